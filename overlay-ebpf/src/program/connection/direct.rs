//! Connections that an endpoint's rules are about, and those that could be mistaken for a service's.
//!
//! On a network with services, a client's direct UDP flows have entries, so that no flow through a service takes their
//! answers. TCP needs none: the task's answer to the SYN shows such a clash.

use overlay_common::{
    endpoint::EndpointKey,
    flow::{FLOW_DIRECT, FLOW_FORWARD, FLOW_REVERSE, progress},
    policy::ALLOWED_BY_SENDER,
};
use overlay_ebpf::{decision::cache::BALANCED_SENDER, packet::header::PROTOCOL_UDP};

use super::table::{self, Direction};
use crate::map::{
    self,
    flow::find,
    policy::Check,
    work::{Work, barrier},
};

/// Notes a packet that has passed its endpoint's rules, if there are any. False if it needs an entry and gets none.
#[inline(always)]
pub(in crate::program) fn note(check: &mut Check, work: &mut Work) -> bool {
    if update(check, work) || !check.is_inbound && !is_wanted(check, work) {
        return true;
    }
    open(check, work) || check.session == 0
}

/// Whether the connection has an entry.
#[inline(never)]
fn update(check: &Check, work: &mut Work) -> bool {
    let Some(found) = find(&check.key) else {
        return false;
    };
    if found.flow().kind == FLOW_DIRECT {
        if check.is_start
            && table::standing(found, &check.key).is_transient()
            && !is_repeated(found, check)
        {
            table::forget(found, &check.key);
            return false;
        }
        found.set_peer(check.ifindex);
        let direction = if check.is_inbound {
            Direction::Opposite
        } else {
            Direction::Own
        };
        table::advance(found, direction, check.transport.protocol, check.flags);
    } else if !check.is_inbound {
        work.is_displaced = found.flow().kind == FLOW_FORWARD && found.flow().backend == 0;
    }
    barrier();
    if check.session != 0 {
        found.set_session(check.session);
        table::allow(found, &check.key, check.epochs);
    }
    true
}

#[inline(always)]
fn is_repeated(found: map::flow::Found, check: &Check) -> bool {
    let state = found.flow().state;
    progress::are_young(state, 0) && check.now <= found.flow().seen + 1
}

/// Whether the first packet from an endpoint gets an entry here. Otherwise it needs none, or `service` makes them.
#[inline(never)]
fn is_wanted(check: &mut Check, work: &mut Work) -> bool {
    let is_udp = check.transport.protocol == PROTOCOL_UDP;
    let has_rules = check.session != 0;
    if work.tracking.needs & BALANCED_SENDER == 0
        || check.key.is_of_interface()
        || !(has_rules || is_udp || check.is_start)
    {
        return has_rules;
    }
    let peer = EndpointKey::new(check.vni, check.key.destination);
    if map::service::vip(&peer).is_some() {
        return false;
    }
    check.related.set_opposite(&check.key);
    if (is_udp || check.is_start)
        && let Some(answers) = find(&check.related)
        && answers.flow().kind == FLOW_REVERSE
        && answers.flow().vni == check.vni
    {
        work.is_displaced = true;
        return false;
    }
    barrier();
    check.session != 0 || is_udp && map::route::get(&peer).is_some()
}

#[inline(never)]
fn open(check: &Check, work: &mut Work) -> bool {
    let flow = &mut work.direct;
    let first = progress::first(check.transport.protocol, check.flags);
    (flow.kind, flow.peer, flow.seen) = (FLOW_DIRECT, check.ifindex, check.now);
    flow.state = if check.is_inbound { first << 4 } else { first };
    flow.session = check.session;
    flow.allowed =
        table::sum(check.epochs, flow) | (u32::from(check.session != 0) * ALLOWED_BY_SENDER);
    barrier();
    table::open(&check.key, &work.direct)
}
