//! The sockets beside xfrm: the one that makes the kernel accept ESP in UDP, and the one for probes.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    os::fd::{AsRawFd as _, OwnedFd},
};

use netlink_packet_xfrm::constants::UDP_ENCAP_ESPINUDP;
use nix::{
    libc,
    sys::socket::{
        AddressFamily, SockFlag, SockType, SockaddrStorage, bind, setsockopt, socket, sockopt,
    },
};

use super::{ESP_PORT, Error, Identity, Kernel};

/// What the datagrams of a UDP socket contain.
#[derive(Clone, Copy, Debug)]
struct UdpEncap;

nix::setsockopt_impl!(
    UdpEncap,
    libc::IPPROTO_UDP,
    libc::UDP_ENCAP,
    libc::c_int,
    sockopt::SetStruct<libc::c_int>
);

/// Opens [`ESP_PORT`] at all addresses of the family of `local`. The kernel passes ESP on to xfrm for as long as the
/// socket is open, and nobody needs to read it. `None` if the port is in use.
///
/// With `has_gro`, packets are decrypted and merged as they arrive. Before Linux 6.7 they would be merged first, and lost.
pub fn open_esp_port(local: IpAddr, has_gro: bool) -> io::Result<Option<OwnedFd>> {
    let (family, any) = match local {
        IpAddr::V4(_) => (AddressFamily::Inet, IpAddr::from(Ipv4Addr::UNSPECIFIED)),
        IpAddr::V6(_) => (AddressFamily::Inet6, IpAddr::from(Ipv6Addr::UNSPECIFIED)),
    };
    let socket = socket(family, SockType::Datagram, SockFlag::SOCK_CLOEXEC, None)?;
    if local.is_ipv6() {
        setsockopt(&socket, sockopt::Ipv6V6Only, &true)?;
    }
    // Other datagrams would stay in the queue.
    setsockopt(&socket, sockopt::RcvBuf, &0)?;
    setsockopt(&socket, UdpEncap, &UDP_ENCAP_ESPINUDP.into())?;
    setsockopt(&socket, sockopt::UdpGroSegment, &has_gro)?;
    match bind(
        socket.as_raw_fd(),
        &SockaddrStorage::from(SocketAddr::new(any, ESP_PORT)),
    ) {
        Ok(()) => Ok(Some(socket)),
        Err(nix::Error::EADDRINUSE) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The destinations of our states with ESP in UDP.
pub fn udp_destinations(kernel: &mut impl Kernel) -> Result<BTreeSet<IpAddr>, Error> {
    let states = kernel.states()?.into_iter();
    let in_udp = states.filter(|(_, state)| state.udp.is_some());
    Ok(in_udp.map(|(id, _)| id.destination).collect())
}

/// Sends a peer an empty datagram that our policies select. Its vxlan device discards it.
pub fn send_probe(identity: &Identity, peer: IpAddr) -> io::Result<()> {
    let socket = UdpSocket::bind((identity.local, 0))?;
    socket.set_nonblocking(true)?;
    setsockopt(&socket, sockopt::Mark, &identity.mark)?;
    socket.send_to(&[], (peer, identity.port)).map(drop)
}
