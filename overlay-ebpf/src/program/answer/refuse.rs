//! Refuses packets at once if no task takes them, or no rule allows them.

use overlay_common::{reason::Reason, walk::Walk};
use overlay_ebpf::{
    answer::refusal,
    arrival::admission::{ETHERNET, Packet},
    decision::{budget::Answer, path_mtu},
    packet::{
        header::{Ipv4, Ipv6, PROTOCOL_SCTP, PROTOCOL_TCP, Tcp},
        sctp::{abort, abort::Sctp},
        transport,
        transport::{FragmentKind, Transport},
    },
};

use crate::{
    map::{budget, counter, scratch, work::Work},
    program::{
        TcFrame,
        count::traffic::{Outcome, count_outcome},
    },
};

/// Turns a packet from a container into its refusal, or drops it for `reason` if no ICMP error may be sent.
#[inline(always)]
pub(in crate::program) fn to_container(
    frame: &mut TcFrame,
    work: &mut Work,
    reason: Reason,
) -> Result<Walk, Reason> {
    let mut walk = Walk::Reset;
    turn_into_refusal(frame, &work.packet, &work.transport, reason, &mut walk)?;
    if reason == Reason::TableFull {
        counter::count_reason(reason, frame.0.length());
    }
    let outcome = if reason == Reason::DeadBackend {
        Outcome::Failed
    } else {
        Outcome::Refused
    };
    count_outcome(work.service, 0, outcome);
    Ok(walk)
}

/// Fails with `reason` if no refusal may be sent.
#[inline(never)]
pub(in crate::program) fn turn_into_refusal(
    frame: &mut TcFrame,
    packet: &Packet,
    transport: &Transport,
    reason: Reason,
    walk: &mut Walk,
) -> Result<(), Reason> {
    *walk = refuse(frame, packet, transport, reason)?;
    Ok(())
}

#[inline(always)]
fn refuse(
    frame: &mut TcFrame,
    packet: &Packet,
    transport: &Transport,
    reason: Reason,
) -> Result<Walk, Reason> {
    let usual = ETHERNET as u32 + if packet.is_v4 { 20 } else { 40 };
    let is_plain = transport.at == usual && transport.fragment == FragmentKind::Whole;
    if is_plain && transport.protocol == PROTOCOL_TCP {
        if transport::tcp_flags(frame, transport)? & Tcp::RST != 0 {
            return Err(reason);
        }
        budget::take(Answer::Reset, frame.0.ifindex())?;
        return reset(frame, packet.is_v4);
    }
    if is_plain && transport.protocol == PROTOCOL_SCTP {
        return if packet.is_v4 {
            end::<{ ETHERNET + size_of::<Ipv4>() }>(frame, reason)
        } else {
            end::<{ ETHERNET + size_of::<Ipv6>() }>(frame, reason)
        };
    }
    if transport.fragment == FragmentKind::Later
        || path_mtu::is_icmp_error_forbidden(frame, packet)?
    {
        return Err(reason);
    }
    budget::take(Answer::Unreachable, frame.0.ifindex())?;
    unreachable(frame, packet.is_v4, reason == Reason::Forbidden)
}

/// Ends an association of SCTP, whose header is at `AT`.
#[inline(always)]
fn end<const AT: usize>(frame: &mut TcFrame, reason: Reason) -> Result<Walk, Reason> {
    let sctp = frame.header::<Sctp>(AT)?;
    if sctp.is_final() {
        return Err(reason);
    }
    let tag = if sctp.is_start() {
        Some(*frame.header::<[u8; 4]>(AT + size_of::<Sctp>())?)
    } else {
        None
    };
    budget::take(Answer::Unreachable, frame.0.ifindex())?;
    let ethernet = frame.header(0)?;
    if AT == ETHERNET + size_of::<Ipv4>() {
        let ip = frame.header(ETHERNET)?;
        let reply = scratch::fill(|reply| abort::end_v4(ethernet, ip, sctp, tag, reply))?;
        super::turn_into(frame, reply)?;
    } else {
        let ip = frame.header(ETHERNET)?;
        let reply = scratch::fill(|reply| abort::end_v6(ethernet, ip, sctp, tag, reply))?;
        super::turn_into(frame, reply)?;
    }
    Ok(Walk::Unreachable)
}

#[inline(always)]
fn reset(frame: &mut TcFrame, is_v4: bool) -> Result<Walk, Reason> {
    let ethernet = frame.header(0)?;
    if is_v4 {
        let ip = frame.header(ETHERNET)?;
        let tcp = frame.header(ETHERNET + size_of::<Ipv4>())?;
        let reply = scratch::fill(|reply| refusal::reset_v4(ethernet, ip, tcp, reply))?;
        super::turn_into(frame, reply)?;
    } else {
        let ip = frame.header(ETHERNET)?;
        let tcp = frame.header(ETHERNET + size_of::<Ipv6>())?;
        let reply = scratch::fill(|reply| refusal::reset_v6(ethernet, ip, tcp, reply))?;
        super::turn_into(frame, reply)?;
    }
    Ok(Walk::Reset)
}

#[inline(always)]
fn unreachable(frame: &mut TcFrame, is_v4: bool, is_forbidden: bool) -> Result<Walk, Reason> {
    let ethernet = frame.header(0)?;
    if is_v4 {
        let ip = frame.header(ETHERNET)?;
        let start = frame.header(ETHERNET + size_of::<Ipv4>())?;
        let reply = scratch::fill(|reply| {
            refusal::unreachable_v4(ethernet, ip, start, is_forbidden, reply);
        })?;
        super::turn_into(frame, reply)?;
    } else {
        let ip = frame.header(ETHERNET)?;
        let start = frame.header(ETHERNET + size_of::<Ipv6>())?;
        let reply = scratch::fill(|reply| {
            refusal::unreachable_v6(ethernet, ip, start, is_forbidden, reply);
        })?;
        super::turn_into(frame, reply)?;
    }
    Ok(Walk::Unreachable)
}
