//! Datagrams with any source address: a raw socket sends them with a given IP header.

use std::net::SocketAddr;

use anyhow::{Context, Result, ensure};
use etherparse::PacketBuilder;

use super::raw;
use crate::Namespace;

const UDP: u8 = 17;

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
        let raw = raw::open(namespace, self.destination.ip(), raw::WHOLE)?;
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
        let ip = PacketBuilder::ip(raw::ip_header(self.source.ip(), self.destination.ip())?);
        let mut packet = Vec::new();
        ip.udp(self.source.port(), self.destination.port())
            .write(&mut packet, self.payload)?;
        Ok(packet)
    }
}
