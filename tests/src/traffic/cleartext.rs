//! Unencrypted VXLAN packets with any outer source, which encrypted networks must refuse.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use anyhow::{Context as _, Result};
use etherparse::PacketBuilder;

use super::raw;
use crate::Namespace;

const UDP: u8 = 17;

/// Offset of the second fragment in units of eight bytes, behind the headers with the VNI.
const SECOND_PART: usize = 5;

/// The form of the outer packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// One packet.
    Whole,
    /// One packet with IP options, which only the kernel's own path accepts.
    Options,
    /// Two fragments.
    Parts,
}

/// A datagram in a network, sent from one host of the underlay to another, both with IPv4.
#[derive(Clone, Copy, Debug)]
pub struct Cleartext {
    /// Outer source and destination.
    pub hosts: (Ipv4Addr, Ipv4Addr),
    pub vni: u32,
    /// Inner source and destination, of one family.
    pub inner: (IpAddr, IpAddr),
    /// Inner destination port.
    pub port: u16,
}

impl Cleartext {
    /// Sends it `count` times from inside `namespace`.
    pub fn send(&self, namespace: &Namespace, form: Form, count: u32) -> Result<()> {
        let socket = raw::open(namespace, self.hosts.1.into(), raw::WHOLE)?;
        let to = SocketAddr::new(self.hosts.1.into(), 0);
        let mut packets = self.packets(form, self.frame()?);
        for number in 0..count {
            for packet in &mut packets {
                // Identifies the fragments of one packet; the kernel would replace 0.
                let identification = (number % 0xffff + 1) as u16;
                packet[4..6].copy_from_slice(&identification.to_be_bytes());
                let sent = socket.send_to(packet, to);
                sent.with_context(|| format!("sending VXLAN as {}", self.hosts.0))?;
            }
        }
        Ok(())
    }

    /// The outer packets; the kernel fills in their length and checksum.
    fn packets(&self, form: Form, frame: Vec<u8>) -> Vec<Vec<u8>> {
        let mut udp = vec![0x9c, 0x40];
        udp.extend(4789_u16.to_be_bytes());
        udp.extend((16 + frame.len() as u16).to_be_bytes());
        udp.extend([0, 0, 8, 0, 0, 0]);
        udp.extend((self.vni << 8).to_be_bytes());
        udp.extend(frame);
        match form {
            Form::Whole => vec![self.outer(0x45, 0, &udp)],
            Form::Options => vec![self.outer(0x46, 0, &[&[1, 1, 1, 0], &udp[..]].concat())],
            Form::Parts => {
                let (first, second) = udp.split_at(SECOND_PART * 8);
                vec![
                    self.outer(0x45, 0x2000, first),
                    self.outer(0x45, SECOND_PART as u16, second),
                ]
            }
        }
    }

    fn outer(&self, version_and_length: u8, flags_offset: u16, payload: &[u8]) -> Vec<u8> {
        let mut packet = vec![version_and_length, 0, 0, 0, 0, 0];
        packet.extend(flags_offset.to_be_bytes());
        packet.extend([64, UDP, 0, 0]);
        packet.extend(self.hosts.0.octets());
        packet.extend(self.hosts.1.octets());
        packet.extend(payload);
        packet
    }

    /// The inner frame; its destination MAC does not matter.
    fn frame(&self) -> Result<Vec<u8>> {
        let ethernet = PacketBuilder::ethernet2([2, 0x42, 0, 0, 0, 8], [2, 0x42, 0, 0, 0, 9]);
        let ip = ethernet.ip(raw::ip_header(self.inner.0, self.inner.1)?);
        let mut frame = Vec::new();
        ip.udp(0x9c41, self.port).write(&mut frame, b"forgery!")?;
        Ok(frame)
    }
}
