//! Makes entries of what the programs have done to a packet.

use overlay_common::{interface::INTERFACE_SHORTCUT, walk::Walk};
use overlay_ebpf::{
    arrival::{
        admission::ETHERNET,
        underlay::{INNER_V4, INNER_V6},
    },
    decision::{
        cache,
        cache::{Entry, RECEIVER_RULES, Scope, Seen},
        socket::is_same,
        verdict::Delivery,
    },
    departure::outer::{OuterV4, OuterV6},
    packet::{
        copy::copy,
        flow,
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6},
    },
};
use zerocopy::FromBytes as _;

use super::find::read;
use crate::{
    context,
    map::{
        self,
        cache::Place,
        work::{Miss, Work, barrier},
    },
    program::TcFrame,
};

/// Learns from the packet in `Work`, whose verdict is there, too.
#[inline(never)]
pub(super) fn from_verdict(frame: &TcFrame) {
    let Ok(work) = map::work::current() else {
        return;
    };
    if !work.is_cacheable {
        return;
    }
    work.is_cacheable = false;
    let is_steady = work.scope == Scope::Pair || cache::is_steady(&work.miss.seen);
    if !is_steady || !(work.encrypted.peer != 0 || cache::is_repeatable(&work.verdict)) {
        return;
    }
    if !map::cache::is_busy(&work.miss.seen.key, work.scope) {
        return;
    }
    barrier();
    let is_shortcut = work.verdict.delivery == Delivery::ThroughHostEnd && may_skip_rules(work);
    let Some(entry) = claim_for(work) else {
        return;
    };
    if read_result(frame, work, entry) {
        entry.record(&work.miss.seen, &work.result);
        copy(&work.verdict, &mut entry.verdict);
        copy(&work.encrypted, &mut entry.encrypted);
        if is_shortcut {
            entry.verdict.delivery = Delivery::RedirectPeer;
        }
        entry.random = context::random();
        // It would not pay for a short flow.
        if entry.outer_length != 0 && entry.missed > 1 {
            store_next_hop(frame, entry);
        }
    }
}

/// Whether the next packets may skip the receiver's rules: if they come from a published port, or once their connection
/// says so.
#[inline(never)]
fn may_skip_rules(work: &mut Work) -> bool {
    // See `from_tunnel::decrypted`.
    if work.miss.seen.key.sender != 0 {
        return false;
    }
    let receiver = map::interface::get(work.verdict.ifindex);
    let Some(receiver) = receiver.filter(|receiver| receiver.flags & INTERFACE_SHORTCUT != 0)
    else {
        return false;
    };
    if work.scope == Scope::Flow {
        return matches!(
            work.verdict.walk,
            Some(Walk::Published | Walk::MeshDelivered)
        );
    }
    work.tracking.vni = receiver.vni;
    work.tracking.needs |= RECEIVER_RULES;
    true
}

/// The entry for the packet in `work`.
#[inline(never)]
fn claim_for(work: &mut Work) -> Option<&'static mut Entry> {
    if work.scope == Scope::Flow {
        work.tracking.needs = 0;
    } else {
        let pair = Place::of(&work.miss.seen.key, Scope::Pair, 0).entry()?;
        if pair.is_in_use(&work.miss.moment, map::cache::lifetime())
            && !pair.tracking.has_task_of(&work.tracking)
        {
            work.scope = Scope::Task;
        }
    }
    barrier();
    if work.scope != Scope::Flow && is_known(work) {
        return None;
    }
    let entry = claim(&work.miss, work.scope, work.tracking.backend)?;
    copy(&work.tracking, &mut entry.tracking);
    Some(entry)
}

/// Whether the entry is complete already, as for most first packets of connections.
#[inline(never)]
fn is_known(work: &Work) -> bool {
    let (seen, now) = (&work.miss.seen, &work.miss.moment);
    let place = Place::of(&seen.key, work.scope, work.tracking.backend);
    place.entry().is_some_and(|entry| {
        entry.missed > 1
            && entry.tracking.needs == work.tracking.needs
            && entry.tracking.has_task_of(&work.tracking)
            && entry.is_about(seen, work.scope)
            && entry.holds(seen, work.scope, now, map::cache::lifetime())
    })
}

/// Lets the entry write the outer Ethernet header, if the host knows its neighbour. The packets that miss the cache keep
/// that knowledge fresh.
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
fn read_plain(frame: &TcFrame, seen: &mut Seen) -> bool {
    read::<0>(frame, seen)
}

/// The entry for a packet, unless another flow uses its place.
#[inline(never)]
fn claim(miss: &Miss, scope: Scope, backend: u32) -> Option<&'static mut Entry> {
    let place = Place::of(&miss.seen.key, scope, backend);
    let entry = place.entry()?;
    if entry.is_in_use(&miss.moment, map::cache::lifetime()) && !entry.is_about(&miss.seen, scope) {
        return None;
    }
    place.take();
    entry.begin(&miss.seen, scope, &miss.moment, map::cache::lifetime());
    Some(entry)
}

/// Reads the packet into `work.result`, and its outer headers into the entry.
#[inline(never)]
fn read_result(frame: &TcFrame, work: &mut Work, entry: &mut Entry) -> bool {
    let added = (frame.0.length() - work.miss.seen.frame_length) as usize;
    barrier();
    if added == 0 {
        return read_plain(frame, &mut work.result);
    }
    // If the new headers cannot be added, the packet must still be as it has arrived.
    if work.miss.seen.key.outer_length != 0 {
        return false;
    }
    if added == INNER_V4 {
        let to = OuterV4::mut_from_prefix(&mut entry.headers.outer);
        let (Ok(outer), Ok((to, _))) = (frame.header(ETHERNET), to) else {
            return false;
        };
        copy(outer, to);
        read::<INNER_V4>(frame, &mut work.result)
    } else {
        let to = OuterV6::mut_from_bytes(&mut entry.headers.outer);
        let (Ok(outer), Ok(to)) = (frame.header(ETHERNET), to) else {
            return false;
        };
        copy(outer, to);
        added == INNER_V6 && read::<INNER_V6>(frame, &mut work.result)
    }
}
