//! Routes of the host, as the kernel's tables and rules give them (`bpf_fib_lookup`).

use core::ffi::c_void;

use aya_ebpf::{
    bindings::{
        BPF_FIB_LKUP_RET_FRAG_NEEDED, BPF_FIB_LKUP_RET_NO_NEIGH, BPF_FIB_LKUP_RET_SUCCESS,
        bpf_fib_lookup,
    },
    helpers::bpf_fib_lookup,
};
use overlay_common::{
    address::{Address, Mac},
    reason::Reason,
};
use overlay_ebpf::packet::header::headers;

use super::{AF_INET, AF_INET6, padded};
use crate::map::{
    config,
    scratch::{self, Filled},
};

headers! {
    /// `struct bpf_fib_lookup`, laid out in bytes so that it can be put together in the scratch space.
    pub struct FibLookup [64] {
        /// `AF_INET` or `AF_INET6`.
        pub family: u8,
        /// Zero: for rules that ask for a protocol.
        pub protocol: u8,
        /// Zero: for rules that ask for ports.
        pub ports: [u8; 4],
        /// Length of the layer-3 packet, a number in host byte order; the MTU of the path if that is smaller.
        pub length: [u8; 2],
        /// The incoming device, a number in host byte order; after the lookup the outgoing one.
        pub ifindex: [u8; 4],
        /// Zero; after the lookup the metric of the route.
        pub class: [u8; 4],
        /// IPv4 in the first four bytes, or IPv6.
        pub source: [u8; 16],
        /// The same; after the lookup the next hop.
        pub destination: [u8; 16],
        /// Zero.
        pub vlan: [u8; 4],
        /// After the lookup the Ethernet address of the outgoing device.
        pub sender: Mac,
        /// After the lookup the Ethernet address of the next hop.
        pub receiver: Mac,
    }
}

/// Length of `struct bpf_fib_lookup`.
const LENGTH: i32 = 64;

const _: () = assert!(size_of::<FibLookup>() == size_of::<bpf_fib_lookup>());
const _: () = assert!(size_of::<FibLookup>() == LENGTH as usize);

impl FibLookup {
    #[inline(always)]
    pub(crate) fn device(&self) -> u32 {
        u32::from_ne_bytes(self.ifindex)
    }

    /// The next hop: a router, or the destination itself.
    #[inline(always)]
    pub(crate) fn next_hop(&self) -> Address {
        if u32::from(self.family) == AF_INET {
            let [a, b, c, d, ..] = self.destination;
            Address::from_v4([a, b, c, d])
        } else {
            Address::from_v6(self.destination)
        }
    }
}

/// The route by which the kernel would send a packet between these addresses: the device and the next hop.
#[inline(always)]
pub(super) fn route(
    context: *mut c_void,
    source: &Address,
    destination: &Address,
) -> Result<(u32, Address), Reason> {
    let (result, hop) = look_up(context, source, destination, 0)?;
    // The other two mean that the next hop's Ethernet address is not known yet, and that the packet is larger than
    // the device's MTU.
    if result == i64::from(BPF_FIB_LKUP_RET_SUCCESS)
        || result == i64::from(BPF_FIB_LKUP_RET_NO_NEIGH)
        || result == i64::from(BPF_FIB_LKUP_RET_FRAG_NEEDED)
    {
        Ok((hop.device(), hop.next_hop()))
    } else {
        Err(Reason::NoWayBack)
    }
}

/// Looks up the route of a packet; returns what the helper returns, a `BPF_FIB_LKUP_RET_` number. `context` is that of
/// the program; `length` is that of the layer-3 packet, or 0.
///
/// The kernel only answers for incoming devices that have forwarding on, which the host's devices may not have. So the
/// lookup names our own vxlan device as the incoming one.
#[inline(always)]
pub(super) fn look_up(
    context: *mut c_void,
    source: &Address,
    destination: &Address,
    length: u16,
) -> Result<(i64, Filled<FibLookup>), Reason> {
    let mut result = -1;
    let hop = scratch::fill(|hop: &mut FibLookup| {
        (hop.protocol, hop.ports, hop.class, hop.vlan) = (0, [0; 4], [0; 4], [0; 4]);
        hop.length = length.to_ne_bytes();
        hop.ifindex = config::tunnel_ifindex().to_ne_bytes();
        if destination.is_v4() {
            hop.family = AF_INET as u8;
            hop.source = padded(source.last_four());
            hop.destination = padded(destination.last_four());
        } else {
            hop.family = AF_INET6 as u8;
            (hop.source, hop.destination) = (source.bytes(), destination.bytes());
        }
        let request = core::ptr::from_mut(hop).cast();
        // SAFETY: the program passes its own context, and `hop` is as long as said.
        result = unsafe { bpf_fib_lookup(context, request, LENGTH, 0) };
    })?;
    Ok((result, hop))
}
