//! Stateless one-to-one NAT at the gateway: between a container's own address and its transit address, and between an address
//! of the node and the front address.

use overlay_common::{address::Address, flow::FIREWALL_ALIAS, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::{
        header::{Ipv4, Ipv6},
        side::Side,
        transport,
        transport::{FragmentKind, Transport},
    },
};

use super::rewrite;
use crate::{map::state::Slot, program::TcFrame};

const TRANSPORT_V4: u32 = ETHERNET as u32 + 20;
const TRANSPORT_V6: u32 = ETHERNET as u32 + 40;
/// Offset of the quoted packet behind an ICMP header.
const QUOTE: u32 = 8;

/// Finds the transport header of a packet that is not parsed otherwise.
#[inline(always)]
pub(in crate::program) fn find_transport<'a>(
    frame: &TcFrame,
    is_v4: bool,
    slot: &'a mut Slot<Transport>,
) -> Result<&'a Transport, Reason> {
    Ok(slot.fill(|| transport::find(frame, is_v4)?.ok_or(Reason::ExtensionHeaders))?)
}

/// Replaces `from` by `to` at this side of the packet, and at the other side of a packet that an ICMP error quotes.
#[inline(always)]
pub(in crate::program) fn translate(
    frame: &mut TcFrame,
    transport: &Transport,
    side: Side,
    from: &Address,
    to: &Address,
) -> Result<(), Reason> {
    translate_error(frame, transport, side, from, to)?;
    rewrite::address(frame, transport, side, to)
}

/// The same for the quoted packet alone.
#[inline(always)]
pub(in crate::program) fn translate_error(
    frame: &mut TcFrame,
    transport: &Transport,
    side: Side,
    from: &Address,
    to: &Address,
) -> Result<(), Reason> {
    let usual_offset = if transport.is_v4 {
        TRANSPORT_V4
    } else {
        TRANSPORT_V6
    };
    if transport.at == usual_offset
        && transport.is_icmp()
        && transport.fragment != FragmentKind::Later
    {
        translate_quoted(frame, transport, side.other(), from, to)?;
    }
    Ok(())
}

/// Errors that quote another address, or not enough of the packet, stay as they are.
#[inline(never)]
fn translate_quoted(
    frame: &mut TcFrame,
    error: &Transport,
    side: Side,
    from: &Address,
    to: &Address,
) -> Result<(), Reason> {
    let (source, destination) = if error.is_v4 {
        frame.0.pull(TRANSPORT_V4 + QUOTE + 20);
        let Ok(kind) = frame.header::<u8>(TRANSPORT_V4 as usize) else {
            return Ok(());
        };
        // Unreachable, quench, redirect, time exceeded, parameter problem (RFC 792).
        if !matches!(*kind, 3 | 4 | 5 | 11 | 12) {
            return Ok(());
        }
        let Ok(quoted) = frame.header::<Ipv4>((TRANSPORT_V4 + QUOTE) as usize) else {
            return Ok(());
        };
        (
            Address::from_v4(quoted.source),
            Address::from_v4(quoted.destination),
        )
    } else {
        frame.0.pull(TRANSPORT_V6 + QUOTE + 40);
        let Ok(kind) = frame.header::<u8>(TRANSPORT_V6 as usize) else {
            return Ok(());
        };
        // RFC 4443, 2.1: errors are below 128.
        if *kind >= 128 {
            return Ok(());
        }
        let Ok(quoted) = frame.header::<Ipv6>((TRANSPORT_V6 + QUOTE) as usize) else {
            return Ok(());
        };
        (
            Address::from_v6(quoted.source),
            Address::from_v6(quoted.destination),
        )
    };
    let quoted = match side {
        Side::Source => source,
        Side::Destination => destination,
    };
    // A rule in `DOCKER-USER` quotes the address that it has seen.
    if quoted != *from && quoted != FIREWALL_ALIAS {
        return Ok(());
    }
    rewrite::quoted_address(frame, error, error.at + QUOTE, side, (&quoted, to))
}
