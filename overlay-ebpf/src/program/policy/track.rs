//! Conntrack for connections without NAT: connections of endpoints with rules, and connections that could be mistaken for a service's.
//!
//! On a network with services, a client's direct UDP flows have entries, so that no flow through a virtual IP takes their
//! replies. TCP needs none: the task's reply to the SYN shows such a clash.

use overlay_common::{
    endpoint::EndpointKey,
    flow::{FLOW_FORWARD, FLOW_NO_NAT, FLOW_REVERSE, Flow, progress},
};
use overlay_ebpf::packet::header::PROTOCOL_UDP;

use super::Check;
use crate::{
    map::{
        self,
        flow::{FlowEntry, lookup},
        state::{Slot, barrier},
    },
    program::conntrack::{self, Direction},
};

/// Tracks a packet that has passed its endpoint's rules, if there are any. False if the rules need an entry, and there is no
/// room for one.
#[inline(always)]
pub(super) fn packet(check: &mut Check, slot: &mut Slot<Flow>) -> bool {
    if update(check) || !check.is_ingress && !needs_entry(check) {
        return true;
    }
    insert(check, slot) || check.session == 0
}

/// False if the connection has no entry.
#[inline(never)]
fn update(check: &mut Check) -> bool {
    let Some(entry) = lookup(&check.key) else {
        return false;
    };
    if entry.flow().kind == FLOW_NO_NAT {
        if check.is_syn
            && conntrack::state(entry, &check.key).is_evictable()
            && !is_retransmission(entry, check)
        {
            conntrack::remove(entry, &check.key);
            return false;
        }
        entry.set_ifindex(check.ifindex);
        let direction = if check.is_ingress {
            Direction::Opposite
        } else {
            Direction::Own
        };
        conntrack::update(entry, direction, check.transport.protocol, check.tcp_flags);
    } else if !check.is_ingress {
        check.needs_port_remap = entry.flow().kind == FLOW_FORWARD && entry.flow().backend == 0;
    }
    barrier();
    if check.session != 0 {
        entry.set_session(check.session);
        conntrack::allow(entry, &check.key, check.epochs);
    }
    true
}

#[inline(always)]
fn is_retransmission(entry: FlowEntry, check: &Check) -> bool {
    progress::are_opening(entry.flow().state, 0) && check.now <= entry.flow().last_seen + 1
}

/// Whether the first packet from an endpoint gets an entry here. Otherwise it needs none, or `service` inserts two.
#[inline(never)]
fn needs_entry(check: &mut Check) -> bool {
    let is_udp = check.transport.protocol == PROTOCOL_UDP;
    let has_rules = check.session != 0;
    if !check.is_balanced || check.key.is_per_interface() || !(has_rules || is_udp || check.is_syn)
    {
        return has_rules;
    }
    let destination = EndpointKey::new(check.vni, check.key.destination);
    if map::service::vip(&destination).is_some() {
        return false;
    }
    if (is_udp || check.is_syn)
        && let Some(reverse) = lookup(&check.key.opposite())
        && reverse.flow().kind == FLOW_REVERSE
        && reverse.flow().vni == check.vni
    {
        check.needs_port_remap = true;
        return false;
    }
    barrier();
    check.session != 0 || is_udp && map::route::get(&destination).is_some()
}

#[inline(never)]
fn insert(check: &Check, slot: &mut Slot<Flow>) -> bool {
    let flow = slot.zeroed();
    let first = progress::first(check.transport.protocol, check.tcp_flags);
    (flow.kind, flow.last_seen) = (FLOW_NO_NAT, check.now);
    flow.set_ifindex(check.ifindex);
    flow.state = if check.is_ingress { first << 4 } else { first };
    conntrack::set_rules(flow, check.session, check.epochs);
    barrier();
    conntrack::insert(&check.key, flow)
}
