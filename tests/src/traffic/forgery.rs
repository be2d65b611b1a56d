//! Datagrams with any source address: a raw socket sends them with a given IP header.

use std::net::{IpAddr, SocketAddr, UdpSocket};

use anyhow::{Context, Result, bail, ensure};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};

use crate::Namespace;

const UDP: u8 = 17;
const HOPS: u8 = 64;

/// IPv6's fragment header.
const FRAGMENT: u8 = 44;

/// Bytes of a datagram in its first fragment, a multiple of eight.
const FIRST: usize = 800;

/// The order in which two fragments are sent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Order {
    /// The one with the ports first.
    Usual,
    /// That one last.
    Reversed,
}

/// A datagram with forged headers.
#[derive(Clone, Copy, Debug)]
pub struct Forgery<'a> {
    /// Its source address, which may be any.
    pub source: SocketAddr,
    /// Its destination, of the same family.
    pub destination: SocketAddr,
    pub payload: &'a [u8],
}

impl Forgery<'_> {
    pub fn send(&self, namespace: &Namespace) -> Result<()> {
        self.send_all(namespace, &[self.packet()?])
    }

    /// Sends it in two fragments. No other datagram between these addresses may have the same number.
    pub fn send_in_parts(&self, namespace: &Namespace, number: u16, order: Order) -> Result<()> {
        let mut parts = self.parts(number)?;
        if order == Order::Reversed {
            parts.reverse();
        }
        self.send_all(namespace, &parts)
    }

    fn send_all(&self, namespace: &Namespace, packets: &[Vec<u8>]) -> Result<()> {
        let family = if self.destination.is_ipv4() {
            AddressFamily::Inet
        } else {
            AddressFamily::Inet6
        };
        let raw = namespace
            .run(|| {
                socket(
                    family,
                    SockType::Raw,
                    SockFlag::SOCK_CLOEXEC,
                    SockProtocol::Raw,
                )
            })?
            .context("opening a raw socket")?;
        // Only its send_to is used, which works for every kind of IP socket; raw ones ignore the port.
        let raw = UdpSocket::from(raw);
        for packet in packets {
            raw.send_to(packet, SocketAddr::new(self.destination.ip(), 0))
                .with_context(|| format!("sending a datagram as {}", self.source))?;
        }
        Ok(())
    }

    /// Its two fragments (RFC 791, 3.2; RFC 8200, 4.5).
    fn parts(&self, number: u16) -> Result<[Vec<u8>; 2]> {
        let whole = self.packet()?;
        let header = if self.destination.is_ipv4() { 20 } else { 40 };
        let (header, datagram) = whole.split_at(header);
        ensure!(datagram.len() > FIRST, "one fragment is enough");
        let (first, last) = datagram.split_at(FIRST);
        let part = |part: &[u8], offset: usize, has_more: bool| {
            let mut packet = header.to_vec();
            if self.destination.is_ipv4() {
                let place = (offset / 8) as u16 | u16::from(has_more) << 13;
                packet[4..6].copy_from_slice(&number.to_be_bytes());
                packet[6..8].copy_from_slice(&place.to_be_bytes());
            } else {
                let length = 8 + part.len() as u16;
                packet[4..6].copy_from_slice(&length.to_be_bytes());
                packet[6] = FRAGMENT;
                let place = offset as u16 | u16::from(has_more);
                packet.extend([UDP, 0]);
                packet.extend(place.to_be_bytes());
                packet.extend(u32::from(number).to_be_bytes());
            }
            packet.extend(part);
            packet
        };
        Ok([part(first, 0, true), part(last, FIRST, false)])
    }

    fn packet(&self) -> Result<Vec<u8>> {
        let length = 8 + u16::try_from(self.payload.len()).context("too long a payload")?;
        let mut udp = Vec::with_capacity(length.into());
        udp.extend(self.source.port().to_be_bytes());
        udp.extend(self.destination.port().to_be_bytes());
        udp.extend(length.to_be_bytes());
        udp.extend([0, 0]);
        udp.extend(self.payload);

        let mut addresses = Vec::new();
        let mut ip = match (self.source.ip(), self.destination.ip()) {
            (IpAddr::V4(source), IpAddr::V4(destination)) => {
                addresses.extend(source.octets());
                addresses.extend(destination.octets());
                // The kernel fills in total length and checksum.
                vec![0x45, 0, 0, 0, 0, 0, 0, 0, HOPS, UDP, 0, 0]
            }
            (IpAddr::V6(source), IpAddr::V6(destination)) => {
                addresses.extend(source.octets());
                addresses.extend(destination.octets());
                let [high, low] = length.to_be_bytes();
                vec![0x60, 0, 0, 0, high, low, UDP, HOPS]
            }
            (IpAddr::V4(_), IpAddr::V6(_)) | (IpAddr::V6(_), IpAddr::V4(_)) => {
                bail!("{} and {} differ in family", self.source, self.destination)
            }
        };
        let pseudo = [&addresses, &[0, UDP][..], &length.to_be_bytes()].concat();
        let sum = checksum(&[&pseudo, &udp]);
        udp[6..8].copy_from_slice(&sum.to_be_bytes());
        ip.extend(addresses);
        ip.extend(udp);
        Ok(ip)
    }
}

/// RFC 768: the one's complement sum over parts of which only the last may be of odd length; never zero.
fn checksum(parts: &[&[u8]]) -> u16 {
    let pairs = parts.iter().flat_map(|part| part.chunks(2));
    let mut sum: u32 = pairs
        .map(|pair| {
            let low = pair.get(1).copied().unwrap_or(0);
            u32::from(u16::from_be_bytes([pair[0], low]))
        })
        .sum();
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    match !(sum as u16) {
        0 => 0xffff,
        sum => sum,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datagram_sums_to_all_ones() {
        let forgery = Forgery {
            source: "[fd00::1]:7".parse().expect("an address"),
            destination: "[fd00::2]:9".parse().expect("an address"),
            payload: b"odd",
        };

        let packet = forgery.packet().expect("one family");

        let mut pseudo = packet[8..40].to_vec();
        pseudo.extend([0, UDP, 0, 11]);
        assert_eq!(packet.len(), 40 + 8 + 3);
        assert_eq!(checksum(&[&pseudo, &packet[40..]]), 0xffff);
    }

    #[test]
    fn families_do_not_mix() {
        let forgery = Forgery {
            source: "10.0.0.1:7".parse().expect("an address"),
            destination: "[fd00::2]:9".parse().expect("an address"),
            payload: b"",
        };

        assert!(forgery.packet().is_err());
    }
}
