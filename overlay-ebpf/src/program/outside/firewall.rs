//! On a host with rules in `DOCKER-USER`, the kernel forwards the first packet of a published port's client, and one more
//! every few seconds. The agent's rules send back what the host lets pass.

use overlay_common::{
    flow::{FLOW_TRACKED, check},
    marks::{ADMIT, ADMITTED, RECHECK, TRACKED},
    node::checks_family,
};
use overlay_ebpf::{
    decision::outbound,
    packet::{
        flow as keys,
        header::{PROTOCOL_TCP, PROTOCOL_UDP, Tcp},
        transport,
        transport::FragmentKind,
    },
};

use crate::{
    map::{
        self,
        flow::{Found, find, now},
        work::{Work, barrier},
    },
    program::TcFrame,
};

/// Whether the host's rules must see a client's packet `work.key`.
#[inline(never)]
pub(in crate::program) fn takes(frame: &mut TcFrame, work: &mut Work) -> bool {
    let Some(node) = map::node::get().filter(|node| checks_family(node, work.packet.is_v4)) else {
        return false;
    };
    if node.gateway_near == frame.0.ifindex() {
        note_return(frame, work);
        return false;
    }
    // The kernel forwards nothing from a link-local IPv6 address. A later fragment follows its first one.
    if !work.packet.is_v4 && outbound::is_link_local(&work.key.source)
        || work.transport.fragment == FragmentKind::Later
    {
        return false;
    }
    let priority = match find(&work.key) {
        Some(found) if found.flow().is_outside() => return false,
        Some(found) if !transport::is_start(work.flags) => {
            if !is_due(found, work) {
                return false;
            }
            found.set_flags(check::pending(found.flow().flags, now()) | FLOW_TRACKED);
            RECHECK
        }
        _ => ADMIT,
    };
    frame.0.set_priority(priority);
    barrier();
    if work.transport.fragment == FragmentKind::First
        && let Ok(key) = keys::fragment_key(frame, work.vni, &work.transport)
    {
        work.fragment = key;
        map::fragment::leave_fragments(&work.fragment);
    }
    true
}

/// The same for XDP, which leaves all such packets to `from_underlay`.
#[inline(never)]
pub(in crate::program) fn may_take(work: &Work) -> bool {
    map::node::get().is_some_and(|node| checks_family(node, work.packet.is_v4))
        && (transport::is_start(work.flags) || find(&work.key).is_none_or(|it| is_due(it, work)))
}

/// The agent cannot give connection tracking an open connection of another protocol.
#[inline(always)]
fn is_due(found: Found, work: &Work) -> bool {
    matches!(work.key.protocol(), PROTOCOL_TCP | PROTOCOL_UDP) && check::is_due(found.flow(), now())
}

/// A packet comes back without [`ADMITTED`] if connection tracking does not know its connection.
#[inline(never)]
fn note_return(frame: &mut TcFrame, work: &Work) {
    let is_admitted = frame.0.mark() == ADMITTED;
    if is_admitted {
        frame.0.set_mark(0);
    }
    let Some(found) = find(&work.key) else {
        return;
    };
    if is_admitted {
        found.set_flags(check::passed(found.flow().flags, now()));
    } else if found.flow().flags & FLOW_TRACKED != 0 {
        map::outside::ask_tracking(&work.key);
    }
}

/// Whether the host resets the connection `work.key`, seen from the outside, only because it has got one of its segments
/// while the agent's rules were gone. While they are there, they give the resets of the host's rules a priority.
#[inline(always)]
pub(in crate::program) fn is_stray_reset(frame: &TcFrame, work: &mut Work) -> bool {
    if frame.0.priority() == TRACKED || work.result.flags & Tcp::RST == 0 {
        return false;
    }
    work.key.set_opposite(&work.result.key.flow);
    find(&work.key).is_some_and(|found| found.flow().flags & FLOW_TRACKED != 0)
}
