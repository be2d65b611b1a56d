//! Replaces single addresses and ports, and corrects the checksums. The functions are not inlined, so that all callers share
//! one copy. After an error the packet may be changed in part, and must be dropped.

use overlay_common::{address::Address, flow::FlowKey, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::{
        checksum,
        copy::copy,
        flow,
        frame::{Bytes, Copied},
        header::{Ipv4, PROTOCOL_UDP, PROTOCOL_UDP_LITE},
        quote::Quote,
        side::Side,
        transport::Transport,
    },
};

use crate::{context::Change, map::scratch, program::TcFrame};

/// Offset of the frame's own IP header.
const IP: u32 = ETHERNET as u32;
/// Offsets of the checksum in an IPv4 header, and in an ICMP message.
const IP_CHECKSUM: u32 = 10;
const ICMP_CHECKSUM: u32 = 2;

#[inline(never)]
pub(in crate::program) fn address(
    frame: &mut TcFrame,
    transport: &Transport,
    side: Side,
    new: &Address,
) -> Result<(), Reason> {
    if transport.is_v4 {
        return address_v4(frame, transport, side, word(new));
    }
    let at = IP + side.address_at(false);
    let (source, destination) = flow::addresses(frame, false)?;
    let old = match side {
        Side::Source => source,
        Side::Destination => destination,
    };
    if let Some(sum) = transport.pseudo_checksum() {
        let change = Change::Pseudo(checksum::difference(&old, new));
        frame.0.correct(sum, has_optional_sum(transport), change)?;
    }
    // The kernel keeps a device's sum over the whole packet as if an IP checksum compensated for the address. IPv6
    // has none, so the address itself must be counted too.
    frame.0.store_summed(at, &new.bytes())
}

/// Writes the header's checksum together with the addresses, which saves a helper call.
#[inline(always)]
fn address_v4(
    frame: &mut TcFrame,
    transport: &Transport,
    side: Side,
    new: u32,
) -> Result<(), Reason> {
    let ip = frame.header::<Ipv4>(ETHERNET)?;
    let mut old = 0;
    let header = scratch::fill(|header: &mut Ipv4| {
        copy(ip, header);
        let address = match side {
            Side::Source => &mut header.source,
            Side::Destination => &mut header.destination,
        };
        old = u32::from_ne_bytes(core::mem::replace(address, new.to_ne_bytes()));
        header.checksum = checksum::corrected(header.checksum.to_bytes(), old, new).into();
    })?;
    if let Some(sum) = transport.pseudo_checksum() {
        frame.0.correct(
            sum,
            has_optional_sum(transport),
            Change::PseudoWord(old, new),
        )?;
    }
    frame.0.store(IP, &*header)
}

/// Replaces a port, or an ICMP identifier. SCTP's checksum is left as it was.
#[inline(never)]
pub(in crate::program) fn port(
    frame: &mut TcFrame,
    transport: &Transport,
    side: Side,
    new: [u8; 2],
) -> Result<(), Reason> {
    if !transport.has_header() {
        return Ok(());
    }
    let at = transport.at + side.port_at(transport);
    if let Some(sum) = transport.checksum() {
        let Copied(old) = frame.0.copy::<2>(at)?;
        let change = Change::Half(u16::from_ne_bytes(old), u16::from_ne_bytes(new));
        frame.0.correct(sum, has_optional_sum(transport), change)?;
    }
    frame.0.store(at, &new)
}

/// Makes an ICMP error quote a packet with the key `original`.
#[inline(never)]
pub(in crate::program) fn quote(
    frame: &mut TcFrame,
    error: &Transport,
    quote: &Quote,
    original: &FlowKey,
) -> Result<(), Reason> {
    if quote.source != original.source {
        let change = (&quote.source, &original.source);
        quoted_address(frame, error, quote.ip_at, Side::Source, change)?;
    }
    if quote.destination != original.destination {
        let change = (&quote.destination, &original.destination);
        quoted_address(frame, error, quote.ip_at, Side::Destination, change)?;
    }
    if quote.ports.source != original.source_port {
        quoted_port(frame, error, quote, Side::Source, original.source_port)?;
    }
    if quote.ports.destination != original.destination_port {
        let port = original.destination_port;
        quoted_port(frame, error, quote, Side::Destination, port)?;
    }
    Ok(())
}

/// Replaces the first address by the second in the packet that an ICMP error quotes. Its IP header is at `ip_at`.
#[inline(always)]
pub(in crate::program) fn quoted_address(
    frame: &mut TcFrame,
    error: &Transport,
    ip_at: u32,
    side: Side,
    (old, new): (&Address, &Address),
) -> Result<(), Reason> {
    let at = ip_at + side.address_at(error.is_v4);
    if error.is_v4 {
        // The quoted header's checksum compensates for the address in the sum over the message.
        let checksum = ip_at + IP_CHECKSUM;
        frame.0.correct_ip(checksum, word(old), word(new))?;
        return frame.0.store(at, &new.last_four());
    }
    let change = Change::Payload(checksum::difference(old, new));
    frame.0.correct(error.at + ICMP_CHECKSUM, false, change)?;
    frame.0.store(at, &new.bytes())
}

/// An IPv4 address in memory order.
#[inline(always)]
fn word(address: &Address) -> u32 {
    u32::from_ne_bytes(address.last_four())
}

/// Replaces a port of the packet that an ICMP error quotes.
#[inline(always)]
fn quoted_port(
    frame: &mut TcFrame,
    error: &Transport,
    quote: &Quote,
    side: Side,
    new: [u8; 2],
) -> Result<(), Reason> {
    let at = quote.transport.at + side.port_at(&quote.transport);
    let Copied(old) = frame.0.copy::<2>(at)?;
    let change = Change::Half(u16::from_ne_bytes(old), u16::from_ne_bytes(new));
    frame.0.correct(error.at + ICMP_CHECKSUM, false, change)?;
    frame.0.store(at, &new)
}

/// Whether a checksum of zero means that there is none.
#[inline(always)]
fn has_optional_sum(transport: &Transport) -> bool {
    matches!(transport.protocol, PROTOCOL_UDP | PROTOCOL_UDP_LITE)
}
