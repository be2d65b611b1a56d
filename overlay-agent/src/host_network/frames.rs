//! Sends Ethernet frames past the host's routes and firewall, as the eBPF programs do.

use std::{
    io,
    os::fd::{AsRawFd as _, OwnedFd},
};

use nix::{
    libc,
    sys::socket::{
        AddressFamily, LinkAddr, MsgFlags, SockFlag, SockType, SockaddrLike as _, sendto, socket,
    },
};

/// It has no protocol, so it receives nothing.
#[derive(Debug)]
pub(crate) struct FrameSocket(OwnedFd);

impl FrameSocket {
    pub(crate) fn open() -> io::Result<Self> {
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        Ok(Self(socket(
            AddressFamily::Packet,
            SockType::Raw,
            flags,
            None,
        )?))
    }

    #[expect(unsafe_code, reason = "nix has no other constructor for the address")]
    pub(crate) fn send(&self, ifindex: u32, frame: &[u8]) -> io::Result<()> {
        let address = libc::sockaddr_ll {
            sll_family: libc::AF_PACKET as u16,
            sll_protocol: 0,
            sll_ifindex: ifindex.cast_signed(),
            sll_hatype: 0,
            sll_pkttype: 0,
            sll_halen: 0,
            sll_addr: [0; 8],
        };
        // SAFETY: it points to a whole `sockaddr_ll`.
        let address = unsafe { LinkAddr::from_raw((&raw const address).cast(), None) };
        sendto(
            self.0.as_raw_fd(),
            frame,
            &address.ok_or(io::ErrorKind::InvalidInput)?,
            MsgFlags::empty(),
        )?;
        Ok(())
    }
}
