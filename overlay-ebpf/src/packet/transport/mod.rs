//! The transport header: its offset and its ports. Its offset varies (IPv4 options, IPv6's fragment header), so it is
//! copied, not read in place.

use overlay_common::reason::Reason;
use zerocopy::{FromBytes, FromZeros};

use crate::{
    arrival::admission::ETHERNET,
    packet::{
        frame::{Bytes, Copied, Frame},
        header::{
            FragmentHeader, Ipv4, Ipv6, PROTOCOL_DCCP, PROTOCOL_FRAGMENT, PROTOCOL_ICMP,
            PROTOCOL_ICMPV6, PROTOCOL_SCTP, PROTOCOL_TCP, PROTOCOL_UDP, PROTOCOL_UDP_LITE, Tcp,
        },
    },
};

/// IPv6 extension headers that may stand before a transport header; such a packet is not read (RFC 8200, 4.1):
/// hop-by-hop options, routing, destination options.
const EXTENSIONS: [u8; 3] = [0, 43, 60];
/// "More fragments" in IPv4's flags, and in IPv6's.
const MORE_V4: u16 = 0x2000;
const MORE_V6: u16 = 1;

/// How much of an IP packet a frame has.
#[repr(u8)]
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
pub enum FragmentKind {
    /// All of it.
    Whole,
    /// The first fragment, with the ports.
    First,
    /// Another fragment.
    Later,
}

/// The transport header of a packet.
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
pub struct Transport {
    /// Offset of the header in the frame; in a later fragment, of the payload.
    pub at: u32,
    /// Common to all fragments of one packet; IPv4's two bytes first.
    pub identification: [u8; 4],
    pub protocol: u8,
    /// Which fragment it is, if it is one. Later ones have no header.
    pub fragment: FragmentKind,
    /// Whether the packet is IPv4.
    pub is_v4: bool,
}

/// What an ICMP message is to a flow.
#[repr(u8)]
#[derive(Clone, Copy, Debug, Eq, FromZeros, PartialEq)]
pub enum Icmp {
    /// Another protocol.
    No,
    /// A request with an identifier.
    Query,
    /// The reply to one.
    Reply,
    /// About another packet, which it quotes.
    Error,
    Other,
}

/// The ports of a packet, or its ICMP identifier. Aligned, because the verifier requires that on the stack.
#[repr(C, align(8))]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Ports {
    /// Source port, an ICMP identifier, or zero.
    pub source: [u8; 2],
    /// Destination port, the same ICMP identifier, or zero.
    pub destination: [u8; 2],
    /// What it is, if it is ICMP.
    pub icmp: Icmp,
}

impl Transport {
    /// Offset of the checksum, if it covers the pseudo-header.
    #[inline(always)]
    pub fn pseudo_checksum(&self) -> Option<u32> {
        let offset = match self.protocol {
            PROTOCOL_TCP => 16,
            PROTOCOL_UDP | PROTOCOL_UDP_LITE | PROTOCOL_DCCP => 6,
            PROTOCOL_ICMPV6 if !self.is_v4 => 2,
            _ => return None,
        };
        self.has_header().then_some(self.at + offset)
    }

    /// Offset of the Internet checksum over the ports. SCTP has another checksum.
    #[inline(always)]
    pub fn checksum(&self) -> Option<u32> {
        if self.is_v4 && self.protocol == PROTOCOL_ICMP {
            return self.has_header().then_some(self.at + 2);
        }
        self.pseudo_checksum()
    }

    /// Whether the transport header is in this frame.
    #[inline(always)]
    pub fn has_header(&self) -> bool {
        self.fragment != FragmentKind::Later
    }

    /// Whether the protocol is ICMP of the packet's own family.
    #[inline(always)]
    pub fn is_icmp(&self) -> bool {
        self.protocol
            == if self.is_v4 {
                PROTOCOL_ICMP
            } else {
                PROTOCOL_ICMPV6
            }
    }

    /// Whether the transport header begins with two ports.
    #[inline(always)]
    pub fn has_ports(&self) -> bool {
        matches!(
            self.protocol,
            PROTOCOL_TCP | PROTOCOL_UDP | PROTOCOL_SCTP | PROTOCOL_UDP_LITE | PROTOCOL_DCCP
        )
    }
}

/// Finds the transport header of a frame, or `None` behind extension headers that are not read.
#[inline(always)]
pub fn find<B: Bytes>(frame: &Frame<B>, is_v4: bool) -> Result<Option<Transport>, Reason> {
    if is_v4 {
        let ip = frame.header::<Ipv4>(ETHERNET)?;
        return Ok(Some(behind_v4(ip, ETHERNET as u32)));
    }
    let next = frame.header::<Ipv6>(ETHERNET)?.next_header;
    behind_v6(frame, next, ETHERNET as u32)
}

/// The transport header behind an IPv4 header at `at`.
#[inline(always)]
pub fn behind_v4(ip: &Ipv4, at: u32) -> Transport {
    let flags = ip.flags_offset.get();
    let [first, second] = ip.identification.get().to_be_bytes();
    Transport {
        at: at + ip.header_length(),
        identification: [first, second, 0, 0],
        protocol: ip.protocol,
        fragment: fragment_kind(flags & Ipv4::OFFSET != 0, flags & MORE_V4 != 0),
        is_v4: true,
    }
}

/// The transport header behind an IPv6 header at `at` that says `next`.
#[inline(always)]
pub fn behind_v6<B: Bytes>(
    frame: &Frame<B>,
    next: u8,
    at: u32,
) -> Result<Option<Transport>, Reason> {
    let behind = at + size_of::<Ipv6>() as u32;
    let mut transport = Transport {
        at: behind,
        identification: [0; 4],
        protocol: next,
        fragment: FragmentKind::Whole,
        is_v4: false,
    };
    if next == PROTOCOL_FRAGMENT {
        let Copied(bytes) = frame.0.copy::<{ size_of::<FragmentHeader>() }>(behind)?;
        let fragment =
            FragmentHeader::ref_from_bytes(&bytes).map_err(|_never| Reason::Malformed)?;
        let flags = fragment.offset_flags.get();
        transport.at = behind + size_of::<FragmentHeader>() as u32;
        transport.identification = fragment.identification;
        transport.protocol = fragment.next_header;
        transport.fragment = fragment_kind(flags >> 3 != 0, flags & MORE_V6 != 0);
    }
    let is_read =
        !EXTENSIONS.contains(&transport.protocol) && transport.protocol != PROTOCOL_FRAGMENT;
    Ok(is_read.then_some(transport))
}

#[inline(always)]
fn fragment_kind(has_offset: bool, has_more: bool) -> FragmentKind {
    match (has_offset, has_more) {
        (true, _) => FragmentKind::Later,
        (false, true) => FragmentKind::First,
        (false, false) => FragmentKind::Whole,
    }
}

/// Reads the ports from a transport header that is in the frame. Eight bytes are enough, so this also works for
/// packets that ICMP errors quote.
#[inline(always)]
pub fn ports<B: Bytes>(frame: &Frame<B>, transport: &Transport) -> Result<Ports, Reason> {
    if transport.has_ports() {
        let Copied([a, b, c, d, ..]) = frame.0.copy::<8>(transport.at)?;
        return Ok(Ports {
            source: [a, b],
            destination: [c, d],
            icmp: Icmp::No,
        });
    }
    let no_ports = Ports {
        source: [0; 2],
        destination: [0; 2],
        icmp: Icmp::No,
    };
    if !transport.is_icmp() {
        return Ok(no_ports);
    }
    let Copied([kind, _, _, _, a, b, ..]) = frame.0.copy::<8>(transport.at)?;
    let icmp = icmp(kind, transport.is_v4);
    let has_identifier = matches!(icmp, Icmp::Query | Icmp::Reply);
    let identifier = if has_identifier { [a, b] } else { [0; 2] };
    Ok(Ports {
        source: identifier,
        destination: identifier,
        icmp,
    })
}

/// What the type of an ICMP message means (RFC 792, RFC 950; RFC 4443).
#[inline(always)]
fn icmp(kind: u8, is_v4: bool) -> Icmp {
    match (is_v4, kind) {
        (true, 8 | 13 | 15 | 17) | (false, 128) => Icmp::Query,
        (true, 0 | 14 | 16 | 18) | (false, 129) => Icmp::Reply,
        (true, 3 | 4 | 5 | 11 | 12) | (false, 0..128) => Icmp::Error,
        _ => Icmp::Other,
    }
}

/// The flags of a TCP header that is in the frame up to its checksum, or 0 for other protocols.
#[inline(always)]
pub fn tcp_flags<B: Bytes>(frame: &Frame<B>, transport: &Transport) -> Result<u8, Reason> {
    if transport.protocol != PROTOCOL_TCP || !transport.has_header() {
        return Ok(0);
    }
    let Copied([flags, ..]) = frame.0.copy::<5>(transport.at + 13)?;
    Ok(flags)
}

/// Whether these TCP flags are those of a SYN without an ACK.
#[inline(always)]
pub fn is_syn(flags: u8) -> bool {
    flags & (Tcp::SYN | Tcp::ACK | Tcp::RST) == Tcp::SYN
}

#[cfg(test)]
mod tests;
