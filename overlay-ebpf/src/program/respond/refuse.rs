//! Refuses packets at once if no task takes them, or no rule allows them.

use overlay_common::{reason::Reason, walk::Walk};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::{path_mtu, rate_limit::Limited},
    packet::{
        header::{Ipv4, Ipv6, PROTOCOL_SCTP, PROTOCOL_TCP, Tcp},
        sctp::{abort, abort::Sctp},
        transport::FragmentKind,
    },
    response::refusal,
};

use crate::{
    map::{rate_limit, scratch},
    program::{TcFrame, outlined::outlined, parse::Parsed},
};

/// Turns a packet into a TCP reset, an SCTP abort or an ICMP error, and returns how that is counted. Fails with `reason` if no
/// response may be sent.
#[inline(always)]
pub(in crate::program) fn packet(
    frame: &mut TcFrame,
    parsed: &Parsed,
    reason: Reason,
) -> Result<Walk, Reason> {
    outlined(Walk::Reset, || refuse(frame, parsed, reason))
}

#[inline(always)]
fn refuse(frame: &mut TcFrame, parsed: &Parsed, reason: Reason) -> Result<Walk, Reason> {
    let (packet, transport) = (&parsed.ip, &parsed.transport);
    let usual = ETHERNET as u32 + if packet.is_v4 { 20 } else { 40 };
    let is_plain = transport.at == usual && transport.fragment == FragmentKind::Whole;
    if is_plain && transport.protocol == PROTOCOL_TCP {
        if parsed.tcp_flags & Tcp::RST != 0 {
            return Err(reason);
        }
        rate_limit::take(Limited::Reset, frame.0.ifindex())?;
        return reset(frame, packet.is_v4);
    }
    if is_plain && transport.protocol == PROTOCOL_SCTP {
        return if packet.is_v4 {
            abort::<{ ETHERNET + size_of::<Ipv4>() }>(frame, reason)
        } else {
            abort::<{ ETHERNET + size_of::<Ipv6>() }>(frame, reason)
        };
    }
    if transport.fragment == FragmentKind::Later
        || path_mtu::is_icmp_error_forbidden(frame, packet)?
    {
        return Err(reason);
    }
    rate_limit::take(Limited::Unreachable, frame.0.ifindex())?;
    unreachable(frame, packet.is_v4, reason == Reason::Forbidden)
}

/// Aborts an SCTP association. The SCTP header is at `AT`.
#[inline(always)]
fn abort<const AT: usize>(frame: &mut TcFrame, reason: Reason) -> Result<Walk, Reason> {
    let sctp = frame.header::<Sctp>(AT)?;
    if sctp.is_final() {
        return Err(reason);
    }
    let tag = if sctp.is_start() {
        Some(*frame.header::<[u8; 4]>(AT + size_of::<Sctp>())?)
    } else {
        None
    };
    rate_limit::take(Limited::Unreachable, frame.0.ifindex())?;
    let ethernet = frame.header(0)?;
    if AT == ETHERNET + size_of::<Ipv4>() {
        let ip = frame.header(ETHERNET)?;
        let reply = scratch::fill(|reply| abort::end_v4(ethernet, ip, sctp, tag, reply))?;
        super::turn_into(frame, &*reply)?;
    } else {
        let ip = frame.header(ETHERNET)?;
        let reply = scratch::fill(|reply| abort::end_v6(ethernet, ip, sctp, tag, reply))?;
        super::turn_into(frame, &*reply)?;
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
        super::turn_into(frame, &*reply)?;
    } else {
        let ip = frame.header(ETHERNET)?;
        let tcp = frame.header(ETHERNET + size_of::<Ipv6>())?;
        let reply = scratch::fill(|reply| refusal::reset_v6(ethernet, ip, tcp, reply))?;
        super::turn_into(frame, &*reply)?;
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
        super::turn_into(frame, &*reply)?;
    } else {
        let ip = frame.header(ETHERNET)?;
        let start = frame.header(ETHERNET + size_of::<Ipv6>())?;
        let reply = scratch::fill(|reply| {
            refusal::unreachable_v6(ethernet, ip, start, is_forbidden, reply);
        })?;
        super::turn_into(frame, &*reply)?;
    }
    Ok(Walk::Unreachable)
}
