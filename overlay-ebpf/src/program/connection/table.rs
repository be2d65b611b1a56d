//! The life of an entry.

use overlay_common::{
    flow::{
        Flow, FlowKey,
        progress::{self, Standing},
        room::{self, Owner},
    },
    policy::{ALLOWED_BY_RECEIVER, ALLOWED_BY_SENDER, EPOCH_STEP},
};
use overlay_ebpf::packet::copy::copy;

use crate::map::{
    self, config,
    flow::{Found, find, now},
    work::barrier,
};

/// The direction of a packet, as bits by which [`Flow::state`] is shifted.
#[derive(Clone, Copy)]
pub(in crate::program) enum Direction {
    /// That of the entry's key.
    Own = 0,
    /// The other one, which has no entry.
    Opposite = 4,
}

/// Stores the first entry of a connection. False if its owner gets no room.
#[inline(never)]
pub(in crate::program) fn open(key: &FlowKey, flow: &Flow) -> bool {
    if let Some(place) = map::flow::oldest() {
        reclaim(&place.key, place.made);
        copy(key, &mut place.key);
        place.made = flow.seen;
    }
    map::flow::expect();
    let counter = counter(key, flow);
    // The cache may have an entry for an earlier connection.
    map::cache::end_flow(key);
    room::admits(
        map::flow::used(counter),
        map::flow::used(0),
        config::flows(),
    ) && map::flow::insert(key, flow, counter)
}

/// Stores the entry for the answers to `key`. If it fails, both are gone.
#[inline(never)]
pub(in crate::program) fn open_reverse(key: &FlowKey, reverse_key: &FlowKey, flow: &Flow) -> bool {
    let counter = counter(reverse_key, flow);
    map::cache::end_flow(reverse_key);
    let is_stored = map::flow::insert(reverse_key, flow, counter);
    if !is_stored {
        map::flow::remove(key, None, counter);
    }
    is_stored
}

/// Stores an entry under another key.
#[inline(always)]
pub(in crate::program) fn replace(former: &FlowKey, key: &FlowKey, flow: &Flow) -> bool {
    let counter = counter(key, flow);
    map::flow::remove(former, None, counter);
    map::flow::insert(key, flow, counter)
}

#[inline(never)]
fn counter(key: &FlowKey, flow: &Flow) -> u32 {
    Owner::of(key, flow).counter()
}

/// Removes the connection that began at the second `made`, unless it is established.
#[inline(always)]
fn reclaim(queued: &FlowKey, made: u32) {
    let Ok(work) = map::work::current() else {
        return;
    };
    copy(queued, &mut work.other_key);
    let Some(found) = find(&work.other_key) else {
        return;
    };
    let (standing, seen) = (standing(found, &work.other_key), found.flow().seen);
    // A later one may have the same key, and have its first or last packets on their way.
    let is_quiet = seen <= made || standing == Standing::Ended && now() > seen + 1;
    if standing.is_transient() && is_quiet {
        map::flow::count_evicted((standing == Standing::Opening).into());
        forget(found, &work.other_key);
    }
}

/// Removes a connection that has one entry, unless it is established.
#[inline(always)]
pub(in crate::program) fn end_direct(found: Found, key: &FlowKey) -> bool {
    let state = found.flow().state;
    let is_transient = progress::standing(state, state >> 4).is_transient();
    if is_transient {
        map::flow::remove(key, None, Owner::Endpoint(key.vni(), key.source).counter());
    }
    is_transient
}

/// Removes a connection.
#[inline(never)]
pub(in crate::program) fn forget(found: Found, key: &FlowKey) {
    let counter = counter(key, found.flow());
    map::flow::remove(key, reverse_key(found, key), counter);
}

/// The key of the other direction, if that has an entry. Valid until the next call.
#[inline(never)]
fn reverse_key(found: Found, key: &FlowKey) -> Option<&'static FlowKey> {
    let work = map::work::current()
        .ok()
        .filter(|_| found.flow().is_paired())?;
    work.other_reverse_key = found.flow().reverse_key(key);
    Some(&work.other_reverse_key)
}

/// The progress of the other direction.
#[inline(never)]
fn opposite(found: Found, key: &FlowKey) -> u8 {
    let other = reverse_key(found, key).and_then(find);
    barrier();
    other.map_or(found.flow().state >> 4, |other| other.flow().state & 0xf)
}

#[inline(always)]
pub(in crate::program) fn standing(found: Found, key: &FlowKey) -> Standing {
    progress::standing(own(found), opposite(found, key))
}

/// Whether a SYN with this key begins another connection.
#[inline(never)]
pub(in crate::program) fn is_over(found: Found, key: &FlowKey) -> bool {
    progress::is_over(own(found), opposite(found, key))
}

/// The progress of the entry's own direction.
#[inline(always)]
pub(in crate::program) fn own(found: Found) -> u8 {
    found.flow().state & 0xf
}

/// Notes a packet with these TCP flags.
#[inline(never)]
pub(in crate::program) fn advance(found: Found, direction: Direction, protocol: u8, flags: u8) {
    let (state, seen, now) = (found.flow().state, found.flow().seen, now());
    let shift = direction as u8;
    let before = state >> shift & 0xf;
    let after = progress::advance(before, protocol, flags, now.wrapping_sub(seen));
    if after != before {
        found.set_state(state & !(0xf << shift) | after << shift);
    }
    if seen != now && !progress::are_young(state, after) {
        found.set_seen(now);
    }
}

/// Whether the present rules have allowed a connection for all `parties`, which are `ALLOWED_` flags.
#[inline(never)]
pub(in crate::program) fn is_allowed(found: Found, key: &FlowKey, parties: u32) -> bool {
    let now = sum(map::policy::epochs(key), found.flow());
    found.flow().allowed & (!(EPOCH_STEP - 1) | parties) == now | parties
}

/// Stores that the sender of `key` has allowed a connection, in both directions. `epochs` are those of the key.
#[inline(never)]
pub(in crate::program) fn allow(found: Found, key: &FlowKey, epochs: u32) {
    let sum = sum(epochs, found.flow());
    add(found, sum, ALLOWED_BY_SENDER);
    if let Some(answers) = reverse_key(found, key).and_then(find) {
        add(answers, sum, ALLOWED_BY_RECEIVER);
    }
}

#[inline(always)]
fn add(found: Found, sum: u32, party: u32) {
    let before = found.flow().allowed;
    let others = if (before ^ sum) < EPOCH_STEP {
        before
    } else {
        sum
    };
    found.set_allowed(others | party);
}

/// Both directions have the same sum, since they have the same three addresses.
#[inline(always)]
pub(in crate::program) fn sum(epochs: u32, flow: &Flow) -> u32 {
    epochs.wrapping_add(map::policy::epoch(&flow.address))
}
