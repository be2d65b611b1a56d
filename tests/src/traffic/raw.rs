//! Packets that a test builds itself, and raw sockets that send them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use anyhow::{Context as _, Result, bail};
use etherparse::{IpHeaders, IpNumber, Ipv4Header, Ipv6Header, checksum::Sum16BitWords};
use socket2::{Domain, Protocol, Socket, Type};

use crate::Namespace;

/// `IPPROTO_RAW`: the packet has its own IP header. For IPv4, the kernel fills in its length and checksum.
pub const WHOLE: i32 = 255;

/// Offset of the destination in an IPv4 header.
const DESTINATION: usize = 16;

/// A raw socket for an IP protocol, in the family of `to`. Use `send_to` with port 0, and `recv_from`.
pub fn open(namespace: &Namespace, to: IpAddr, protocol: i32) -> Result<UdpSocket> {
    let family = Domain::for_address((to, 0).into());
    let raw = namespace.run(|| Socket::new(family, Type::RAW, Some(Protocol::from(protocol))))?;
    Ok(raw.context("opening a raw socket")?.into())
}

/// Sends IPv4 packets from inside `namespace` to the destinations in their headers, such as captured ones.
pub fn send(namespace: &Namespace, packets: &[Vec<u8>]) -> Result<()> {
    let socket = open(namespace, Ipv4Addr::UNSPECIFIED.into(), WHOLE)?;
    for packet in packets {
        let to: Option<&[u8; 4]> = packet.get(DESTINATION..).and_then(<[u8]>::first_chunk);
        let to = Ipv4Addr::from(*to.context("a packet cut short")?);
        let sent = socket.send_to(packet, SocketAddr::new(to.into(), 0));
        sent.with_context(|| format!("sending a packet to {to}"))?;
    }
    Ok(())
}

/// The IP header for a `PacketBuilder`. It allows fragmentation.
pub fn ip_header(source: IpAddr, destination: IpAddr) -> Result<IpHeaders> {
    Ok(match (source, destination) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let mut header = Ipv4Header::new(0, 64, IpNumber::UDP, from.octets(), to.octets())?;
            header.dont_fragment = false;
            IpHeaders::Ipv4(header, etherparse::Ipv4Extensions::default())
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            let header = Ipv6Header {
                source: from.octets(),
                destination: to.octets(),
                hop_limit: 64,
                ..Ipv6Header::default()
            };
            IpHeaders::Ipv6(header, etherparse::Ipv6Extensions::default())
        }
        _ => bail!("{source} and {destination} differ in family"),
    })
}

/// The Internet checksum (RFC 1071).
pub fn checksum(bytes: &[u8]) -> u16 {
    u16::from_be(Sum16BitWords::new().add_slice(bytes).ones_complement())
}
