//! Whether a packet fits the path to its peer, and what happens if not.

use overlay_common::{encryption, peer, reason::Reason};

use crate::{
    arrival::admission::{ETHERNET, Packet},
    decision::protection::Protection,
    packet::{
        frame::{Bytes, Frame},
        header::{
            Ipv4, Ipv6, PROTOCOL_ICMP, PROTOCOL_ICMPV6, PROTOCOL_SCTP, PROTOCOL_TCP, PROTOCOL_UDP,
            Tcp, Udp,
        },
    },
};

/// The kernel's value for a segment length if the segments of a GSO packet have different lengths (`GSO_BY_FRAGS`):
/// only for SCTP.
pub const GSO_BY_FRAGS: u32 = 0xffff;

/// What every path carries to a peer on IPv6: the largest inner layer-3 packet, bytes (RFC 8200, 5).
#[inline(always)]
pub fn least_inner_mtu(protection: Protection) -> u32 {
    inner_mtu(false, 1280 - encryption::UDP_OVERHEAD, protection)
}

/// Largest inner layer-3 packet for a peer, bytes. `outer`: MTU of the path.
#[inline(always)]
pub fn to_peer(is_v4: bool, peer: &peer::Peer, outer: u32, protection: Protection) -> u32 {
    let outer = match protection {
        Protection::Plain => outer,
        Protection::Encrypted => outer.saturating_sub(peer.before_esp),
    };
    inner_mtu(is_v4, outer, protection)
}

/// Largest inner layer-3 packet for a peer on IPv4 or IPv6, bytes. `outer`: MTU of the path.
#[inline(always)]
pub fn inner_mtu(is_v4: bool, outer: u32, protection: Protection) -> u32 {
    let (overhead, header) = if is_v4 {
        (peer::OVERHEAD_V4, size_of::<Ipv4>() as u32)
    } else {
        (peer::OVERHEAD_V6, size_of::<Ipv6>() as u32)
    };
    let outer = match protection {
        Protection::Plain => outer,
        Protection::Encrypted => header + encryption::payload(outer.saturating_sub(header)),
    };
    outer.saturating_sub(overhead)
}

/// The layer-3 length on the wire: of the packet itself, or of the largest segment of a GSO packet with `gso_size`
/// payload bytes. 0 for GSO packets of SCTP, whose segment lengths are unknown. Their sender knows the MTU of its own
/// device, and the kernel's vxlan device fragments what is longer nevertheless.
#[inline(always)]
pub fn segment_length<B: Bytes>(
    frame: &Frame<B>,
    packet: &Packet,
    length: u32,
    gso_size: u32,
) -> Result<u32, Reason> {
    if gso_size == 0 || !packet.is_plain {
        return Ok(length.saturating_sub(ETHERNET as u32));
    }
    if gso_size == GSO_BY_FRAGS {
        return Ok(0);
    }
    let (ip, transport) = if packet.is_v4 {
        (
            size_of::<Ipv4>() as u32,
            transport_length::<B, { ETHERNET + 20 }>(frame, packet.protocol)?,
        )
    } else {
        (
            size_of::<Ipv6>() as u32,
            transport_length::<B, { ETHERNET + 40 }>(frame, packet.protocol)?,
        )
    };
    Ok(ip + transport + gso_size)
}

#[inline(always)]
fn transport_length<B: Bytes, const AT: usize>(
    frame: &Frame<B>,
    protocol: u8,
) -> Result<u32, Reason> {
    match protocol {
        PROTOCOL_TCP => Ok(u32::from(frame.header::<Tcp>(AT)?.offset_flags.get() >> 12) * 4),
        PROTOCOL_UDP => Ok(size_of::<Udp>() as u32),
        _ => Ok(0),
    }
}

/// What happens to a packet that does not fit.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Oversize {
    /// The sender gets an ICMP error with the MTU.
    Report,
    /// The kernel's device fragments the outer packet, as it would without us.
    Fragment,
    /// No ICMP error may be sent (RFC 1122, 3.2.2; RFC 4443, 2.4): the packet is one itself, or a later fragment.
    Drop,
}

/// Decides about a packet that does not fit the path to `peer`.
///
/// The kernel's device fragments outer IPv4 packets only (`ip6_fragment` refuses tunnelled ones). On an IPv6 underlay
/// the sender gets an ICMP error even if it allows fragments: it then makes smaller ones itself.
#[inline(always)]
pub fn oversize<B: Bytes>(
    frame: &Frame<B>,
    packet: &Packet,
    peer: &peer::Peer,
) -> Result<Oversize, Reason> {
    // SCTP cannot split a chunk twice. After an ICMP error it would send fragments, whose port cannot be rewritten.
    let may_be_cut = !packet.dont_fragment || !packet.is_plain || packet.protocol == PROTOCOL_SCTP;
    if peer.remote.is_v4() && may_be_cut {
        return Ok(Oversize::Fragment);
    }
    if is_icmp_error_forbidden(frame, packet)? {
        Ok(Oversize::Drop)
    } else {
        Ok(Oversize::Report)
    }
}

/// Whether no ICMP error may be sent about a packet.
#[inline(always)]
pub fn is_icmp_error_forbidden<B: Bytes>(
    frame: &Frame<B>,
    packet: &Packet,
) -> Result<bool, Reason> {
    if !packet.is_v4 {
        let kind = *frame.header::<u8>(ETHERNET + size_of::<Ipv6>())?;
        return Ok(packet.protocol == PROTOCOL_ICMPV6 && kind < 128);
    }
    let ip = frame.header::<Ipv4>(ETHERNET)?;
    // The message quotes a header without options, and what follows must be the start of the payload.
    if ip.version_ihl != Ipv4::VERSION_IHL || ip.is_later_fragment() {
        return Ok(true);
    }
    let kind = *frame.header::<u8>(ETHERNET + size_of::<Ipv4>())?;
    Ok(packet.protocol == PROTOCOL_ICMP && kind != 0 && kind != 8)
}

#[cfg(test)]
mod tests {
    use overlay_common::address::Address;
    use zerocopy::FromZeros;

    use super::*;

    const V4: &[u8] = &[192, 0, 2, 1];
    const V6: &[u8] = &[0x20; 16];

    fn packet(is_v4: bool, protocol: u8) -> Packet {
        Packet {
            destination: Address::UNSPECIFIED,
            class: 0,
            is_v4,
            dont_fragment: true,
            is_plain: true,
            protocol,
        }
    }

    fn peer(remote: &[u8]) -> peer::Peer {
        let mut peer = peer::Peer::new_zeroed();
        peer.mtu = 1500;
        peer.remote = match remote {
            [a, b, c, d] => Address::from_v4([*a, *b, *c, *d]),
            bytes => Address::from_v6(bytes.try_into().expect("16 bytes")),
        };
        peer
    }

    /// What happens to `packet`, whose payload begins with `first` and whose IPv4 header says `offset`.
    fn decision(packet: &Packet, first: u8, offset: u16, remote: &[u8]) -> Oversize {
        let mut bytes = [0_u8; 100];
        let payload = ETHERNET + if packet.is_v4 { 20 } else { 40 };
        bytes[ETHERNET] = 0x45;
        bytes[ETHERNET + 6..ETHERNET + 8].copy_from_slice(&offset.to_be_bytes());
        bytes[payload] = first;
        oversize(&Frame(&bytes[..]), packet, &peer(remote)).expect("long enough")
    }

    #[test]
    fn the_underlay_leaves_fifty_bytes_less_or_seventy() {
        assert_eq!(inner_mtu(true, 1500, Protection::Plain), 1450);
        assert_eq!(inner_mtu(false, 1500, Protection::Plain), 1430);
        for protection in [Protection::Plain, Protection::Encrypted] {
            assert_eq!(inner_mtu(true, 40, protection), 0);
        }
    }

    #[test]
    fn esp_takes_its_part_in_whole_blocks() {
        assert_eq!(inner_mtu(true, 1500, Protection::Encrypted), 1416);
        assert_eq!(inner_mtu(false, 1500, Protection::Encrypted), 1396);
        for mtu in 1280..1600 {
            let inner = inner_mtu(true, mtu, Protection::Encrypted);

            // Outer IPv4, ESP's two headers, what it encrypts, its check value.
            let wire = |inner: u32| 20 + 16 + (inner + 30 + 2).next_multiple_of(4) + 16;
            assert!(wire(inner) <= mtu && wire(inner + 1) > mtu, "{mtu}");
        }
    }

    #[test]
    fn a_gso_packet_is_measured_by_its_segments() {
        let mut bytes = [0_u8; 100];
        bytes[ETHERNET + 20 + 12] = 0x80;
        let frame = Frame(&bytes[..]);

        let tcp = segment_length(&frame, &packet(true, PROTOCOL_TCP), 60_000, 1398);
        let whole = segment_length(&frame, &packet(true, PROTOCOL_TCP), 1464, 0);

        assert_eq!(tcp, Ok(20 + 32 + 1398));
        assert_eq!(whole, Ok(1450));
        let sctp = segment_length(&frame, &packet(true, PROTOCOL_SCTP), 60_000, GSO_BY_FRAGS);
        assert_eq!(sctp, Ok(0));
    }

    #[test]
    fn errors_are_never_answered_with_errors() {
        let decision = |is_v4, protocol, first| decision(&packet(is_v4, protocol), first, 0, V4);

        assert_eq!(decision(true, PROTOCOL_ICMP, 3), Oversize::Drop);
        assert_eq!(decision(true, PROTOCOL_ICMP, 8), Oversize::Report);
        assert_eq!(decision(false, PROTOCOL_ICMPV6, 2), Oversize::Drop);
        assert_eq!(decision(false, PROTOCOL_ICMPV6, 128), Oversize::Report);
        assert_eq!(decision(true, PROTOCOL_TCP, 3), Oversize::Report);
    }

    #[test]
    fn what_may_be_fragmented_is_where_the_kernel_does_it() {
        let packet = Packet {
            dont_fragment: false,
            ..packet(true, PROTOCOL_UDP)
        };

        assert_eq!(decision(&packet, 0, 0, V4), Oversize::Fragment);
        assert_eq!(decision(&packet, 0, 0, V6), Oversize::Report);
        let sctp = self::packet(true, PROTOCOL_SCTP);
        assert_eq!(decision(&sctp, 0, 0, V4), Oversize::Fragment);
        assert_eq!(decision(&sctp, 0, 0, V6), Oversize::Report);
    }

    #[test]
    fn only_the_first_fragment_is_answered_with_the_mtu() {
        let packet = Packet {
            dont_fragment: false,
            is_plain: false,
            ..packet(true, PROTOCOL_UDP)
        };

        assert_eq!(decision(&packet, 0, 0x2000, V6), Oversize::Report);
        assert_eq!(decision(&packet, 0, 0x2010, V6), Oversize::Drop);
        assert_eq!(decision(&packet, 0, 0x2010, V4), Oversize::Fragment);
    }
}
