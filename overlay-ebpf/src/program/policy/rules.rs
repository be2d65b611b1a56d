//! Looks up the rules for a session. That takes the same few look-ups however many rules and tasks there are.

use overlay_common::{
    address::Address,
    policy::{
        self, ALL_PORTS, HOST, ICMP, Judgement, KIND_IPV4, KIND_IPV6, KIND_NAME, POLICY_AUDIT,
        POLICY_PENDING, PRIVATE, SESSION_INBOUND,
    },
};
use overlay_ebpf::packet::{copy::copy, transport::FragmentKind};

use crate::map::{self, policy::Check, work::barrier};

/// Finds the peer's names, and the port that rules are about.
#[inline(never)]
pub(super) fn identify(check: &mut Check) {
    let ports = &mut check.ports.key;
    (ports.protocol, ports.port) = if check.transport.is_icmp() {
        (ICMP, [0; 2])
    } else if check.session & SESSION_INBOUND != 0 {
        (check.transport.protocol, check.key.source_port)
    } else {
        (check.transport.protocol, check.key.destination_port)
    };
    copy(&check.key.destination, &mut check.place.address);
    check.place.vni = check.policy.vni;
    check.is_nameless = false;
    barrier();
    if let Some(identity) = map::policy::identity(&check.place) {
        return copy(identity, &mut check.identity);
    }
    let identity = &mut check.identity;
    (identity.name, identity.container, identity.stack) = (0, 0, 0);
    if map::route::get(&check.place).is_some() {
        check.is_nameless = true;
        return;
    }
    classify(check);
    barrier();
    if map::transit::is_own(&check.key.destination) {
        check.identity.name = HOST;
    }
}

#[inline(never)]
fn classify(check: &mut Check) {
    check.identity.container = if map::transit::is_in_lan(&check.key.destination) {
        PRIVATE
    } else {
        policy::class_of(&check.key.destination)
    };
}

#[inline(never)]
pub(super) fn judge(check: &mut Check) -> Judgement {
    if check.policy.flags & POLICY_PENDING != 0 {
        return Judgement::Unknown;
    }
    let is_allowed = if check.session & SESSION_INBOUND != 0 {
        check.policy.from == [0; 2]
            || allows(check.policy.from[0], check)
            || allows(check.policy.from[1], check)
    } else {
        (check.policy.to[0] == 0 || allows(check.policy.to[0], check))
            && (check.policy.to[1] == 0 || allows(check.policy.to[1], check))
    };
    barrier();
    if is_allowed {
        Judgement::Allowed
    } else if check.is_nameless {
        Judgement::Unknown
    } else if check.policy.flags & POLICY_AUDIT != 0 {
        Judgement::Audited
    } else {
        Judgement::Refused
    }
}

#[inline(never)]
fn allows(list: u64, check: &mut Check) -> bool {
    let rule = &mut check.rule.key;
    rule.list = list.to_ne_bytes();
    rule.peer = check.key.destination.bytes();
    rule.kind = if check.transport.is_v4 {
        KIND_IPV4
    } else {
        KIND_IPV6
    };
    has_rule(check)
        || has_rule_for(check.identity.name, check)
        || has_rule_for(check.identity.container, check)
        || has_rule_for(check.identity.stack, check)
}

#[inline(always)]
fn has_rule_for(name: u64, check: &mut Check) -> bool {
    check.rule.key.kind = KIND_NAME;
    check.rule.key.peer = Address { words: [name, 0] }.bytes();
    has_rule(check)
}

/// A later fragment has no port. It may overtake the first one, without which its receiver discards it.
#[inline(never)]
fn has_rule(check: &mut Check) -> bool {
    let Some(&set) = map::policy::rule(&mut check.rule) else {
        return false;
    };
    check.ports.key.set = set.to_ne_bytes();
    set == ALL_PORTS
        || check.transport.fragment == FragmentKind::Later
        || map::policy::has_port(&mut check.ports)
}

/// Counts the session, whose judgement is in `check.log_key`.
#[inline(never)]
pub(super) fn log(check: &mut Check) {
    let key = &mut check.log_key;
    (key.own, key.peer, key.vni) = (check.policy.name, check.identity.name, check.policy.vni);
    key.ifindex = if key.own == 0 { check.ifindex } else { 0 };
    key.address.words = if key.peer == 0 {
        check.key.destination.words
    } else {
        [0; 2]
    };
    (key.protocol, key.port) = (check.ports.key.protocol, check.ports.key.port);
    key.is_inbound = check.session & SESSION_INBOUND;
    copy(&check.key.destination, &mut check.log_entry.address);
    (check.log_entry.connections, check.log_entry.seen) = (1, check.now.into());
    barrier();
    map::policy::log(&check.log_key, &check.log_entry);
}
