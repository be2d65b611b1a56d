//! Rewrites one end of a packet: the address, the port, and the address list of SCTP.

use overlay_common::reason::Reason;
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::{
        frame::{Bytes as _, Copied},
        header::{Ipv4, Ipv6, PROTOCOL_SCTP},
        sctp::{addresses::Addresses, checksum},
        side::Side,
        transport::{FragmentKind, Transport},
    },
};

use crate::{
    map::work::Work,
    program::{TcFrame, forward::nat},
};

/// Offset of the checksum in an SCTP header.
const SCTP_CHECKSUM: u32 = 8;

/// Fails unless the port `old` of a packet can be replaced by `new`, and the other port by `work.partner_port`.
#[inline(always)]
pub(super) fn check(work: &Work, old: [u8; 2], new: [u8; 2]) -> Result<(), Reason> {
    let transport = &work.transport;
    let is_other = old != new || work.partner_port != [0; 2];
    let is_sctp = transport.protocol == PROTOCOL_SCTP && is_other;
    if is_sctp && transport.fragment != FragmentKind::Whole {
        return Err(Reason::SctpFragment);
    }
    Ok(())
}

/// Replaces the end `work.side` of a packet by `work.task` and `work.port`, and the other end by `work.partner` and
/// `work.partner_port`.
#[inline(never)]
pub(super) fn end(frame: &mut TcFrame, work: &Work) -> Result<(), Reason> {
    let (transport, port) = (&work.transport, work.port);
    if port == [0; 2] {
        return Ok(());
    }
    // First, because the verifier would check it again for each known value of the side.
    hide_addresses(frame, transport)?;
    let side = work.side;
    nat::address(frame, transport, side, &work.task)?;
    if !work.partner.is_unspecified() {
        nat::address(frame, transport, side.other(), &work.partner)?;
    }
    if !transport.is_here() || !transport.has_ports() {
        return Ok(());
    }
    replace_port(frame, transport, side, port)?;
    if work.partner_port == [0; 2] {
        return Ok(());
    }
    replace_port(frame, transport, side.other(), work.partner_port)
}

/// Hides the address lists of an association: its two ends can reach each other only at the addresses that are
/// translated here.
#[inline(never)]
fn hide_addresses(frame: &mut TcFrame, transport: &Transport) -> Result<(), Reason> {
    // Not in the caller: Linux 6.1 would take the protocol for SCTP there, and remove the code for all others.
    if transport.protocol != PROTOCOL_SCTP {
        return Ok(());
    }
    let Some(addresses) = Addresses::of(frame, transport)? else {
        return Ok(());
    };
    for (at, new) in (addresses.at..).step_by(2).zip(addresses.as_padding()) {
        correct_sum(frame, transport, at, new)?;
        frame.0.store(at, &new)?;
    }
    Ok(())
}

#[inline(never)]
fn replace_port(
    frame: &mut TcFrame,
    transport: &Transport,
    side: Side,
    port: [u8; 2],
) -> Result<(), Reason> {
    if transport.protocol == PROTOCOL_SCTP {
        let at = match side {
            Side::Source => transport.at,
            Side::Destination => transport.at + 2,
        };
        correct_sum(frame, transport, at, port)?;
    }
    nat::port(frame, transport, side, port)
}

/// Corrects SCTP's checksum for the two bytes at `at`, which will be `new`.
#[inline(always)]
fn correct_sum(
    frame: &mut TcFrame,
    transport: &Transport,
    at: u32,
    new: [u8; 2],
) -> Result<(), Reason> {
    let Copied(old) = frame.0.copy::<2>(at)?;
    if old == new {
        return Ok(());
    }
    let length = if transport.is_v4 {
        u32::from(frame.header::<Ipv4>(ETHERNET)?.total_length.get())
    } else {
        let payload = frame.header::<Ipv6>(ETHERNET)?.payload_length.get();
        u32::from(payload) + size_of::<Ipv6>() as u32
    };
    let behind = (length + ETHERNET as u32).saturating_sub(at + 2);
    let sum_at = transport.at + SCTP_CHECKSUM;
    let Copied(sum) = frame.0.copy::<4>(sum_at)?;
    if sum == checksum::NOT_COMPUTED {
        return Ok(());
    }
    let sum = checksum::corrected(sum, old, new, behind as u16);
    frame.0.store(sum_at, &sum)
}
