//! What SCTP needs besides NAT: its checksum is a CRC, and its first packets list further addresses.

use overlay_common::{flow::FlowKey, reason::Reason};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    packet::{
        frame::{Bytes as _, Copied},
        header::{Ipv4, Ipv6, PROTOCOL_SCTP},
        sctp::{addresses::Addresses, checksum},
        transport::{FragmentKind, Transport},
    },
};

use crate::program::{TcFrame, parse::Parsed};

/// Offset of the checksum in an SCTP header.
const SCTP_CHECKSUM: u32 = 8;

/// Prepares an SCTP packet for [`translate`](super::translate). Other packets stay as they are.
#[inline(never)]
pub(in crate::program) fn prepare(
    frame: &mut TcFrame,
    parsed: &Parsed,
    reverse_key: &FlowKey,
) -> Result<(), Reason> {
    let (key, transport) = (&parsed.key, &parsed.transport);
    // Not in the caller: Linux 6.1 would take the protocol for SCTP there, and remove the code for all others.
    if transport.protocol != PROTOCOL_SCTP {
        return Ok(());
    }
    if key.source_port != reverse_key.destination_port
        || key.destination_port != reverse_key.source_port
    {
        // The CRC covers all fragments.
        if transport.fragment != FragmentKind::Whole {
            return Err(Reason::SctpFragment);
        }
        correct_sum(frame, transport, transport.at, reverse_key.destination_port)?;
        correct_sum(frame, transport, transport.at + 2, reverse_key.source_port)?;
    }
    hide_addresses(frame, transport)
}

/// Turns the address lists of an association into padding: its two ends can only reach each other through this NAT.
#[inline(never)]
fn hide_addresses(frame: &mut TcFrame, transport: &Transport) -> Result<(), Reason> {
    let Some(addresses) = Addresses::of(frame, transport)? else {
        return Ok(());
    };
    for (at, new) in (addresses.at..).step_by(2).zip(addresses.as_padding()) {
        correct_sum(frame, transport, at, new)?;
        frame.0.store(at, &new)?;
    }
    Ok(())
}

/// Corrects SCTP's checksum for the two bytes at `at`, which will be `new`.
#[inline(never)]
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
