//! A later packet of a connection, whose way the cache knows: one look-up says that it is allowed, and to which task it
//! belongs.

use overlay_common::{
    flow::{FLOW_DIRECT, progress::SILENT},
    policy::{ALLOWED_BY_RECEIVER, ALLOWED_BY_SENDER},
};
use overlay_ebpf::{
    decision::cache::{BALANCED_SENDER, RECEIVER_RULES, SENDER_RULES},
    packet::{
        copy::copy,
        header::{PROTOCOL_TCP, Tcp},
        transport,
    },
};

use super::table::{self, Direction};
use crate::map::{
    config, contact,
    flow::{Found, find},
    work::{Work, barrier},
};

/// Follows the packet `work.miss`, whose addresses have `work.tracking`, and makes that the one of its connection. False
/// if the packet needs a decision.
#[inline(never)]
pub(in crate::program) fn packet(work: &mut Work) -> bool {
    let needs = work.tracking.needs;
    read_key(work);
    work.reverse_key.set_opposite(&work.key);
    let was_direct = work.tracking.backend == 0;
    (work.tracking.backend, work.tracking.address) = (0, [0; 2]);
    barrier();
    // An endpoint has a direct connection to a port, or gets a service's answers from it, but not both.
    let is_from_peer = needs & (SENDER_RULES | BALANCED_SENDER) == 0;
    if is_from_peer && needs & RECEIVER_RULES != 0 && was_direct && is_received(work) {
        return true;
    }
    if needs != RECEIVER_RULES {
        match find(&work.key) {
            Some(found) if found.flow().kind != FLOW_DIRECT => return translated(found, work),
            Some(found) if !is_from_peer => {
                if !is_sent(found, work) {
                    return false;
                }
            }
            None if !is_from_peer && !may_stay_untracked(work) => return false,
            Some(_) | None => {}
        }
    }
    barrier();
    work.is_unjudged = work.tracking.needs & RECEIVER_RULES != 0
        && (is_from_peer && was_direct || !is_received(work));
    true
}

/// The same for a packet that only gets its transit address. Without rules, its connection has no entry.
#[inline(never)]
pub(in crate::program) fn to_outside(work: &mut Work) -> bool {
    read_key(work);
    let key = &work.key;
    if work.miss.seen.hops <= 1 || u16::from_be_bytes(key.destination_port) == config::port() {
        return false;
    }
    let is_own = match find(key) {
        Some(found) => found.flow().kind == FLOW_DIRECT && is_sent(found, work),
        None => work.tracking.needs & SENDER_RULES == 0,
    };
    if is_own {
        contact::note(&key.destination, key.destination_port, key.protocol());
    }
    is_own
}

#[inline(always)]
fn read_key(work: &mut Work) {
    copy(&work.miss.seen.key.flow, &mut work.key);
    work.key.scope = work.key.scope & 0xff00_0000 | work.tracking.vni;
    (work.flags, work.is_unjudged) = (work.miss.seen.flags, false);
}

/// A packet that only the receiver's entry is about.
#[inline(never)]
fn is_received(work: &Work) -> bool {
    let Some(found) = find(&work.reverse_key) else {
        return false;
    };
    let is_allowed = found.flow().kind == FLOW_DIRECT
        && !transport::is_start(work.flags)
        && table::is_allowed(found, &work.reverse_key, ALLOWED_BY_SENDER);
    if is_allowed {
        table::advance(found, Direction::Opposite, work.key.protocol(), work.flags);
    }
    is_allowed
}

#[inline(always)]
fn is_sent(found: Found, work: &Work) -> bool {
    let is_allowed = !transport::is_start(work.flags)
        && (work.tracking.needs & SENDER_RULES == 0
            || table::is_allowed(found, &work.key, ALLOWED_BY_SENDER));
    if is_allowed {
        table::advance(found, Direction::Own, work.key.protocol(), work.flags);
    }
    is_allowed
}

/// As [`direct`](super::direct) decides it.
#[inline(always)]
fn may_stay_untracked(work: &Work) -> bool {
    work.tracking.needs & SENDER_RULES == 0
        && work.key.protocol() == PROTOCOL_TCP
        && (!transport::is_start(work.flags) || find(&work.reverse_key).is_none())
}

/// A packet to a virtual address, or a task's answer.
#[inline(never)]
fn translated(found: Found, work: &mut Work) -> bool {
    let (flow, needs, flags) = (found.flow(), work.tracking.needs, work.flags);
    // All else about a handshake has to do with the connection's port.
    let is_usual = work.key.protocol() != PROTOCOL_TCP
        || (flags & Tcp::SYN != 0) == (table::own(found) == SILENT) && !transport::is_start(flags);
    if !is_usual || !flow.is_plain() {
        return false;
    }
    let parties = needs & (SENDER_RULES | RECEIVER_RULES);
    if parties != 0 && !table::is_allowed(found, &work.key, parties) {
        return false;
    }
    table::advance(found, Direction::Own, work.key.protocol(), flags);
    work.tracking.backend = flow.backend;
    work.tracking.address = flow.address.words;
    true
}

const _: () = assert!(SENDER_RULES == ALLOWED_BY_SENDER && RECEIVER_RULES == ALLOWED_BY_RECEIVER);
