//! Looks up the rules for a connection. That takes the same few lookups however many rules and tasks there are.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    node::dns_address,
    policy::{
        self, ALL_PORTS, HOST, ICMP, Identity, Judgement, KIND_IPV4, KIND_IPV6, KIND_NAME,
        LogEntry, LogKey, POLICY_AUDIT, POLICY_PENDING, PRIVATE, Policy, PortsKey, RuleKey,
        SESSION_INBOUND,
    },
};
use overlay_ebpf::packet::{copy::copy, transport::FragmentKind};
use zerocopy::FromZeros;

use super::Check;
use crate::{
    map::{self, policy::TrieKey, state::barrier},
    program::nat::gateway,
};

/// The keys and results of the lookups for one connection.
#[derive(FromZeros)]
pub(super) struct Query {
    pub(super) policy: Policy,
    /// A [`Judgement`].
    pub(super) judgement: u32,
    peer: EndpointKey,
    /// The names of the peer.
    identity: Identity,
    /// Whether the peer is in the network, and has no names yet.
    is_nameless: bool,
    rule: TrieKey<RuleKey>,
    ports: TrieKey<PortsKey>,
    log_key: LogKey,
    log_entry: LogEntry,
}

/// Sets the peer, and the port that rules apply to: that of the server.
#[inline(always)]
fn set_peer(check: &Check, query: &mut Query) {
    let ports = &mut query.ports.key;
    (ports.protocol, ports.port) = if check.transport.is_icmp() {
        (ICMP, [0; 2])
    } else if check.session & SESSION_INBOUND != 0 {
        (check.transport.protocol, check.key.source_port)
    } else {
        (check.transport.protocol, check.key.destination_port)
    };
    copy(&check.key.destination, &mut query.peer.address);
    query.peer.vni = query.policy.vni;
    barrier();
}

/// Looks up the peer's names.
#[inline(never)]
pub(super) fn identify(check: &Check, query: &mut Query) {
    set_peer(check, query);
    if let Some(identity) = map::policy::identity(&query.peer) {
        return copy(identity, &mut query.identity);
    }
    if map::route::get(&query.peer).is_some() {
        return identify_inside(check, query);
    }
    name_outside(check, query);
}

/// The same for a peer that is outside of the network, even if an endpoint has the same address.
#[inline(never)]
pub(super) fn identify_outside(check: &Check, query: &mut Query) {
    set_peer(check, query);
    name_outside(check, query);
}

#[inline(always)]
fn name_outside(check: &Check, query: &mut Query) {
    classify(check, query);
    barrier();
    if map::transit::is_own(&check.key.destination) {
        query.identity.name = HOST;
    }
}

/// The gateway is the host, so a rule for the network's subnet must not match it.
#[inline(never)]
fn identify_inside(check: &Check, query: &mut Query) {
    let interface = map::interface::get(check.ifindex);
    if interface.is_some_and(|interface| gateway::is_of(interface, &check.key.destination)) {
        query.identity.name = HOST;
        query.peer.address = dns_address(check.transport.is_v4);
        query.identity.container = policy::class_of(&query.peer.address);
    } else {
        query.is_nameless = true;
    }
}

#[inline(never)]
fn classify(check: &Check, query: &mut Query) {
    query.identity.container = if map::transit::is_in_lan(&check.key.destination) {
        PRIVATE
    } else {
        policy::class_of(&check.key.destination)
    };
}

#[inline(never)]
pub(super) fn judge(check: &Check, query: &mut Query) -> Judgement {
    if query.policy.flags & POLICY_PENDING != 0 {
        return Judgement::Unknown;
    }
    let is_allowed = if check.session & SESSION_INBOUND != 0 {
        query.policy.from == [0; 2]
            || allows(query.policy.from[0], check, query)
            || allows(query.policy.from[1], check, query)
    } else {
        (query.policy.to[0] == 0 || allows(query.policy.to[0], check, query))
            && (query.policy.to[1] == 0 || allows(query.policy.to[1], check, query))
    };
    barrier();
    if is_allowed {
        Judgement::Allowed
    } else if query.is_nameless {
        Judgement::Unknown
    } else if query.policy.flags & POLICY_AUDIT != 0 {
        Judgement::Audited
    } else {
        Judgement::Refused
    }
}

#[inline(never)]
pub(super) fn allows(list: u64, check: &Check, query: &mut Query) -> bool {
    let rule = &mut query.rule.key;
    rule.list = list.to_ne_bytes();
    rule.peer = query.peer.address.bytes();
    rule.kind = if check.transport.is_v4 {
        KIND_IPV4
    } else {
        KIND_IPV6
    };
    has_rule(check, query)
        || has_rule_for(query.identity.name, check, query)
        || has_rule_for(query.identity.container, check, query)
        || has_rule_for(query.identity.stack, check, query)
}

#[inline(always)]
fn has_rule_for(name: u64, check: &Check, query: &mut Query) -> bool {
    query.rule.key.kind = KIND_NAME;
    query.rule.key.peer = Address { words: [name, 0] }.bytes();
    has_rule(check, query)
}

/// A later fragment has no port. It may overtake the first one, without which its receiver discards it.
#[inline(never)]
fn has_rule(check: &Check, query: &mut Query) -> bool {
    let Some(&set) = map::policy::rule(&mut query.rule) else {
        return false;
    };
    query.ports.key.set = set.to_ne_bytes();
    set == ALL_PORTS
        || check.transport.fragment == FragmentKind::Later
        || map::policy::has_port(&mut query.ports)
}

/// Counts the connection in the flow log.
#[inline(never)]
pub(super) fn log(check: &Check, query: &mut Query) {
    let key = &mut query.log_key;
    (key.own, key.peer, key.vni) = (query.policy.name, query.identity.name, query.policy.vni);
    key.ifindex = if key.own == 0 { check.ifindex } else { 0 };
    key.address.words = if key.peer == 0 {
        check.key.destination.words
    } else {
        [0; 2]
    };
    (key.protocol, key.port) = (query.ports.key.protocol, query.ports.key.port);
    (key.is_inbound, key.judgement) = (check.session & SESSION_INBOUND, query.judgement);
    copy(&check.key.destination, &mut query.log_entry.address);
    (query.log_entry.connections, query.log_entry.seen) = (1, check.now.into());
    barrier();
    map::policy::log(&query.log_key, &query.log_entry);
}
