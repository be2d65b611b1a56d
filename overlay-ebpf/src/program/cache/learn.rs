//! Makes an entry by comparing a packet before and after the full path.

use overlay_common::{interface::INTERFACE_SHORTCUT, walk::Walk};
use overlay_ebpf::{
    arrival::{
        admission::ETHERNET,
        underlay::{INNER_V4, INNER_V6},
    },
    decision::{
        cache::{self, Entry, Gso, Hints, ParsedHeaders, RECEIVER_RULES, Scope},
        socket::is_same,
        verdict::{Delivery, Verdict},
    },
    departure::outer::{OuterV4, OuterV6},
    packet::{
        copy::copy,
        flow,
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6},
    },
};
use zerocopy::FromBytes as _;

use super::{Miss, find::read};
use crate::{
    context,
    map::{
        self,
        cache::{Bucket, Index},
        state::{Slot, barrier},
    },
    program::{TcFrame, outlined::outlined},
};

/// Whether the verdict can be replayed, and the packet's flow is busy enough for an entry.
#[inline(never)]
pub(super) fn is_worthwhile(
    miss: &Miss,
    verdict: &Verdict,
    hints: &Hints,
    index: &mut Index,
) -> bool {
    // A packet that is decapsulated and then encrypted has no entry.
    let is_encrypted = hints.encrypted.peer != 0 && miss.headers.key.outer_length == 0;
    !hints.is_uncacheable
        && (hints.scope == Scope::Pair || cache::is_steady(&miss.headers))
        && (is_encrypted || cache::is_replayable(verdict))
        && index.note_miss(&miss.headers.key, hints.scope)
}

/// Makes the entry for a packet that is about to leave with this verdict.
#[inline(always)]
pub(super) fn insert(
    frame: &TcFrame,
    miss: &Miss,
    verdict: &Verdict,
    hints: &mut Hints,
    index: &mut Index,
    slot: &mut Slot<ParsedHeaders>,
) {
    let _always_ok = outlined((), || {
        let skips_host_end =
            verdict.delivery == Delivery::ThroughHostEnd && may_skip_rules(miss, verdict, hints);
        let Some(entry) = claim(miss, hints, index) else {
            return Ok(());
        };
        let rewritten = slot.zeroed();
        if read_rewritten(frame, &miss.headers, rewritten, entry) {
            entry.record(&miss.headers, rewritten);
            copy(verdict, &mut entry.verdict);
            copy(&hints.encrypted, &mut entry.encrypted);
            entry.gso = if verdict.walk == Some(Walk::Outside) {
                Gso::WithoutTunnel
            } else {
                hints.gso
            };
            if skips_host_end {
                entry.verdict.delivery = Delivery::RedirectPeer;
            }
            entry.random = context::random();
            // The route lookup would not pay for a short flow.
            if entry.outer_length != 0 && entry.missed > 1 {
                store_next_hop(frame, entry);
            }
        }
        Ok(())
    });
}

/// Whether the next packets may skip the receiver's rules: if they come from a published port, or once conntrack says that
/// their connection is allowed.
#[inline(never)]
fn may_skip_rules(miss: &Miss, verdict: &Verdict, hints: &mut Hints) -> bool {
    // A decrypted packet passes the host end to lose its xfrm states.
    if miss.headers.key.sender != 0 {
        return false;
    }
    let receiver = map::interface::get(verdict.ifindex);
    let Some(receiver) = receiver.filter(|receiver| receiver.flags & INTERFACE_SHORTCUT != 0)
    else {
        return false;
    };
    if hints.scope == Scope::Flow {
        return matches!(verdict.walk, Some(Walk::Published | Walk::MeshDelivered));
    }
    hints.tracking.vni = receiver.vni;
    hints.tracking.needs |= RECEIVER_RULES;
    true
}

/// Takes the bucket for a packet. `None` if another flow uses the bucket, or if its entry is complete already.
#[inline(never)]
fn claim<'a>(miss: &Miss, hints: &mut Hints, index: &'a mut Index) -> Option<&'a mut Entry> {
    let (headers, now, lifetime) = (&miss.headers, &miss.generation, map::cache::lifetime());
    if hints.scope == Scope::Flow {
        hints.tracking.needs = 0;
    } else {
        let pair = Bucket::of(&headers.key, Scope::Pair, 0).entry()?.get(index);
        if pair.is_in_use(now, lifetime) && !pair.tracking.has_task_of(&hints.tracking) {
            hints.scope = Scope::Task;
        }
    }
    barrier();
    let bucket = Bucket::of(&headers.key, hints.scope, hints.tracking.backend);
    let cached = bucket.entry()?;
    let entry = cached.get(index);
    barrier();
    let is_own = matches(entry, miss, hints);
    if is_own && is_complete(entry, miss, hints) || !is_own && entry.is_in_use(now, lifetime) {
        return None;
    }
    index.insert(bucket);
    let entry = cached.get_mut(index);
    entry.begin(headers, hints.scope, is_own, now, lifetime);
    copy(&hints.tracking, &mut entry.tracking);
    Some(entry)
}

#[inline(never)]
fn matches(entry: &Entry, miss: &Miss, hints: &Hints) -> bool {
    entry.matches(&miss.headers, hints.scope)
}

/// That is so for most first packets of connections, which take the full path in spite of a valid entry.
#[inline(never)]
fn is_complete(entry: &Entry, miss: &Miss, hints: &Hints) -> bool {
    let lifetime = map::cache::lifetime();
    hints.scope != Scope::Flow
        && entry.missed > 1
        && entry.tracking.needs == hints.tracking.needs
        && entry.tracking.has_task_of(&hints.tracking)
        && entry.is_valid_for(&miss.headers, hints.scope, &miss.generation, lifetime)
}

/// Lets the entry write the outer Ethernet header, if the host has resolved the next hop. The packets that miss the cache
/// keep the host's neighbour entry fresh.
#[inline(never)]
fn store_next_hop(frame: &TcFrame, entry: &mut Entry) {
    let is_v4 = usize::from(entry.outer_length) == INNER_V4;
    let Ok((source, destination)) = flow::addresses(frame, is_v4) else {
        return;
    };
    let Some(hop) = frame.0.resolved_route(&source, &destination) else {
        return;
    };
    let verdict = &mut entry.verdict;
    let is_same_way = verdict.delivery == Delivery::RedirectNeighbour
        && hop.device() == verdict.ifindex
        && (verdict.next_hop.is_unspecified() || is_same(&hop.next_hop(), &verdict.next_hop));
    if is_same_way {
        let ethernet = &mut entry.headers.ethernet;
        copy(&hop.receiver, &mut ethernet.destination);
        copy(&hop.sender, &mut ethernet.source);
        ethernet.ethertype = if is_v4 {
            ETHERTYPE_IPV4
        } else {
            ETHERTYPE_IPV6
        };
        entry.changes |= cache::ETHERNET;
        verdict.delivery = Delivery::Redirect;
    }
}

#[inline(never)]
fn read_plain(frame: &TcFrame, headers: &mut ParsedHeaders) -> bool {
    read::<0>(frame, headers)
}

/// Parses the packet as it leaves into `rewritten`, and copies its new outer headers into the entry.
#[inline(never)]
fn read_rewritten(
    frame: &TcFrame,
    arrived: &ParsedHeaders,
    rewritten: &mut ParsedHeaders,
    entry: &mut Entry,
) -> bool {
    let added = (frame.0.length() - arrived.frame_length) as usize;
    barrier();
    if added == 0 {
        return read_plain(frame, rewritten);
    }
    // If a replay cannot add the new headers, it must be able to restore the packet as it has arrived.
    if arrived.key.outer_length != 0 {
        return false;
    }
    if added == INNER_V4 {
        let to = OuterV4::mut_from_prefix(&mut entry.headers.outer);
        let (Ok(outer), Ok((to, _))) = (frame.header(ETHERNET), to) else {
            return false;
        };
        copy(outer, to);
        read::<INNER_V4>(frame, rewritten)
    } else {
        let to = OuterV6::mut_from_bytes(&mut entry.headers.outer);
        let (Ok(outer), Ok(to)) = (frame.header(ETHERNET), to) else {
            return false;
        };
        copy(outer, to);
        added == INNER_V6 && read::<INNER_V6>(frame, rewritten)
    }
}
