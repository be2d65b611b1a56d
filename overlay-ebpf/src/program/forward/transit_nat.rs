//! NAT between containers' own addresses and their transit addresses, also in the packet that an ICMP error quotes.

use overlay_common::{address::Address, flow::DISGUISE, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::{
        header::{Ipv4, Ipv6},
        side::Side,
        transport,
        transport::{FragmentKind, Transport},
    },
};

use super::nat;
use crate::{map::work, program::TcFrame};

const TRANSPORT_V4: u32 = ETHERNET as u32 + 20;
const TRANSPORT_V6: u32 = ETHERNET as u32 + 40;
/// Offset of the quoted packet behind an ICMP header.
const QUOTE: u32 = 8;

/// Replaces `from` by `to` at this side of the packet, and at the other side of a packet that an ICMP error quotes.
/// Errors before the first write say what is wrong with the packet; later ones say that it is torn.
#[inline(always)]
pub(in crate::program) fn translate(
    frame: &mut TcFrame,
    side: Side,
    from: &Address,
    to: &Address,
) -> Result<(), Reason> {
    let transport = translate_error(frame, side, from, to)?;
    nat::address(frame, transport, side, to)
}

/// The same for the quoted packet alone.
#[inline(always)]
pub(in crate::program) fn translate_error(
    frame: &mut TcFrame,
    side: Side,
    from: &Address,
    to: &Address,
) -> Result<&'static Transport, Reason> {
    let transport = &mut work::current()?.transport;
    find_transport(frame, from, transport)?;
    let is_usual = transport.at
        == if transport.is_v4 {
            TRANSPORT_V4
        } else {
            TRANSPORT_V6
        };
    if is_usual && transport.is_icmp() && transport.fragment != FragmentKind::Later {
        translate_quoted(frame, transport, side.other(), from, to)?;
    }
    Ok(transport)
}

// Not inlined, so that the verifier checks the following code only once.
#[inline(never)]
fn find_transport(
    frame: &mut TcFrame,
    like: &Address,
    transport: &mut Transport,
) -> Result<(), Reason> {
    work::barrier();
    *transport = transport::find(frame, like.is_v4())?.ok_or(Reason::ExtensionHeaders)?;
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
    if quoted != *from && quoted != DISGUISE {
        return Ok(());
    }
    nat::quoted_address(frame, error, error.at + QUOTE, side, (&quoted, to))
}
