//! The address in a system call on a socket (`struct bpf_sock_addr`), and the identity of the socket.

use aya_ebpf::{
    bindings::{BPF_F_CURRENT_NETNS, SO_BINDTODEVICE, SOL_SOCKET, bpf_sock, bpf_sock_addr},
    helpers::{
        bpf_get_netns_cookie, bpf_get_socket_cookie, bpf_set_retval, bpf_setsockopt,
        bpf_sk_lookup_udp, bpf_sk_release,
    },
    programs::{SockAddrContext, SockContext},
};
use overlay_common::address::Address;

/// The return value of a socket program: [`ALLOW`] or [`REFUSE`].
pub(crate) type Allowed = i32;

/// The system call continues.
pub(crate) const ALLOW: Allowed = 1;
/// It fails.
pub(crate) const REFUSE: Allowed = 0;

/// `ECONNREFUSED` as a system call returns it.
pub(crate) const CONNECTION_REFUSED: i32 = -111;
/// `EADDRINUSE`.
pub(crate) const ADDRESS_IN_USE: i32 = -98;

/// The address of one system call.
pub(crate) struct Sock {
    context: SockAddrContext,
    is_v4: bool,
}

impl Sock {
    /// Of a program for IPv4 addresses.
    #[inline(always)]
    pub(crate) fn v4(context: SockAddrContext) -> Self {
        Self {
            context,
            is_v4: true,
        }
    }

    /// Of a program for IPv6 addresses.
    #[inline(always)]
    pub(crate) fn v6(context: SockAddrContext) -> Self {
        Self {
            context,
            is_v4: false,
        }
    }

    #[inline(always)]
    fn get(&self) -> &bpf_sock_addr {
        // SAFETY: the kernel passes a valid context that lives as long as the program runs.
        unsafe { &*self.context.sock_addr }
    }

    #[inline(always)]
    fn get_mut(&mut self) -> &mut bpf_sock_addr {
        // SAFETY: as above, and it is this program's alone.
        unsafe { &mut *self.context.sock_addr }
    }

    /// Whether the address is an IPv4 one; those of IPv6 sockets may be IPv4-mapped.
    #[inline(always)]
    pub(crate) fn is_v4(&self) -> bool {
        self.is_v4
    }

    #[inline(always)]
    pub(crate) fn protocol(&self) -> u32 {
        read(&self.get().protocol)
    }

    #[inline(always)]
    pub(crate) fn address(&self) -> Address {
        let context = self.get();
        if self.is_v4 {
            return Address::from_v4(read(&context.user_ip4).to_ne_bytes());
        }
        let [a, b, c, d] = &context.user_ip6;
        Address {
            words: [join(read(a), read(b)), join(read(c), read(d))],
        }
    }

    /// The port in network byte order.
    #[inline(always)]
    pub(crate) fn port(&self) -> [u8; 2] {
        let [first, second, ..] = read(&self.get().user_port).to_ne_bytes();
        [first, second]
    }

    /// Replaces the address and the port.
    #[inline(always)]
    pub(crate) fn set(&mut self, address: Address, port: [u8; 2]) {
        let is_v4 = self.is_v4;
        let context = self.get_mut();
        if is_v4 {
            let word = u32::from_ne_bytes(address.last_four());
            write(&mut context.user_ip4, word);
        } else {
            let [first, second] = address.words.map(split);
            let [a, b, c, d] = &mut context.user_ip6;
            write(a, first[0]);
            write(b, first[1]);
            write(c, second[0]);
            write(d, second[1]);
        }
        let port = u32::from_ne_bytes([port[0], port[1], 0, 0]);
        write(&mut context.user_port, port);
    }

    /// The cookie of the socket's network namespace.
    #[inline(always)]
    pub(crate) fn namespace(&self) -> u64 {
        // SAFETY: the context is valid.
        unsafe { bpf_get_netns_cookie(self.context.sock_addr.cast()) }
    }

    /// The mark of the socket (`SO_MARK`).
    #[inline(always)]
    pub(crate) fn mark(&self) -> u32 {
        self.socket().map_or(0, |socket| read(&socket.mark))
    }

    /// The socket's own port in network byte order, unless it has none yet, or is bound to an address or a device.
    #[inline(always)]
    pub(crate) fn wildcard_port(&self) -> Option<[u8; 2]> {
        let socket = self.socket()?;
        let port = read(&socket.src_port) as u16;
        // An IPv6 socket that is bound to an address has a placeholder in `src_ip4`.
        let is_wildcard = read(&socket.src_ip4) | read(&socket.bound_dev_if) == 0;
        (port != 0 && is_wildcard).then_some(port.to_be_bytes())
    }

    /// In `sendmsg`: sets the source address of the datagram, unless the process has chosen one.
    #[inline(always)]
    pub(crate) fn suggest_source(&mut self, address: &Address) {
        let is_v4 = self.is_v4;
        let context = self.get_mut();
        if is_v4 {
            if read(&context.msg_src_ip4) == 0 {
                write(
                    &mut context.msg_src_ip4,
                    u32::from_ne_bytes(address.last_four()),
                );
            }
            return;
        }
        let [a, b, c, d] = &mut context.msg_src_ip6;
        if read(a) | read(b) | read(c) | read(d) == 0 {
            let [first, second] = address.words.map(split);
            write(a, first[0]);
            write(b, first[1]);
            write(c, second[0]);
            write(d, second[1]);
        }
    }

    /// In `connect`: binds the socket to the device with this name, until the process disconnects it. False if there is none.
    #[inline(always)]
    pub(crate) fn bind_to_device(&mut self, name: &[u8; 16]) -> bool {
        // SAFETY: the context is valid, and the helper only reads the value, which has the size that is passed.
        let result = unsafe {
            bpf_setsockopt(
                self.context.sock_addr.cast(),
                SOL_SOCKET.cast_signed(),
                SO_BINDTODEVICE.cast_signed(),
                name.as_ptr().cast_mut().cast(),
                16,
            )
        };
        result == 0
    }

    #[inline(always)]
    fn socket(&self) -> Option<&bpf_sock> {
        // SAFETY: the kernel sets the pointer, and checks that this is its only use.
        let socket = unsafe { (&raw const self.get().__bindgen_anon_1.sk).read_volatile() };
        // SAFETY: a socket in a system call is valid.
        unsafe { socket.as_ref() }
    }

    /// Whether a UDP socket of this namespace is bound to this very address and port.
    #[inline(always)]
    pub(crate) fn has_udp_server(&self, address: [u8; 4], port: u16) -> bool {
        let address = u32::from_ne_bytes(address);
        let [high, low] = port.to_be_bytes();
        // `bpf_sock_tuple.ipv4`: source and destination address, source and destination port.
        let mut tuple = [address, address, u32::from_ne_bytes([0, 0, high, low])];
        // SAFETY: the context is valid, and the tuple has the size that is passed.
        let socket = unsafe {
            bpf_sk_lookup_udp(
                self.context.sock_addr.cast(),
                tuple.as_mut_ptr().cast(),
                size_of_val(&tuple) as u32,
                i64::from(BPF_F_CURRENT_NETNS).cast_unsigned(),
                0,
            )
        };
        if socket.is_null() {
            return false;
        }
        // SAFETY: the socket is valid until it is released.
        let bound = read(unsafe { &(*socket).src_ip4 });
        // SAFETY: it is released once, and not used afterwards.
        unsafe { bpf_sk_release(socket.cast()) };
        bound == address
    }

    /// The cookie of the socket.
    #[inline(always)]
    pub(crate) fn cookie(&self) -> u64 {
        // SAFETY: the context is valid.
        unsafe { bpf_get_socket_cookie(self.context.sock_addr.cast()) }
    }
}

/// Makes the system call fail with this error number. Since Linux 5.18.
#[inline(always)]
pub(crate) fn refuse(error: i32) -> Allowed {
    // SAFETY: takes an integer only.
    unsafe { bpf_set_retval(error) };
    REFUSE
}

/// The cookie of a socket that ends.
#[inline(always)]
pub(crate) fn cookie_of(context: &SockContext) -> u64 {
    // SAFETY: the kernel passes a valid context.
    unsafe { bpf_get_socket_cookie(context.sock.cast()) }
}

/// Reads one field. The kernel refuses access to several at once, which the compiler might make of it.
#[inline(always)]
fn read(field: &u32) -> u32 {
    // SAFETY: a reference is valid and aligned.
    unsafe { core::ptr::from_ref(field).read_volatile() }
}

/// Writes one field, for the same reason.
#[inline(always)]
fn write(field: &mut u32, word: u32) {
    // SAFETY: as above.
    unsafe { core::ptr::from_mut(field).write_volatile(word) };
}

/// Joins two words in memory order.
#[inline(always)]
fn join(first: u32, second: u32) -> u64 {
    let (first, second) = (u64::from(first), u64::from(second));
    if cfg!(target_endian = "big") {
        first << 32 | second
    } else {
        second << 32 | first
    }
}

#[inline(always)]
fn split(both: u64) -> [u32; 2] {
    let halves = [(both >> 32) as u32, both as u32];
    if cfg!(target_endian = "big") {
        halves
    } else {
        [halves[1], halves[0]]
    }
}
