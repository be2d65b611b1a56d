//! Connection tracking: inserts, updates and removes the entries of `FLOW`.
//!
//! [`policy`](super::policy), [`service`](super::service) and [`mesh`](super::mesh) decide about the first packet of a
//! connection. [`cached`] tracks the later packets that hit the flow cache.

pub(super) mod cached;

use overlay_common::{
    flow::{
        Flow, FlowKey,
        progress::{self, ConnState},
        quota::{self, QuotaHolder},
    },
    policy::{ALLOWED_BY_RECEIVER, ALLOWED_BY_SENDER, EPOCH_STEP},
};
use zerocopy::FromZeros as _;

use crate::map::{
    self, config,
    flow::{FlowEntry, lookup, now},
};

/// The direction of a packet, as the number of bits by which [`Flow::state`] is shifted.
#[derive(Clone, Copy)]
pub(super) enum Direction {
    /// The packet has the entry's key.
    Own = 0,
    /// The packet goes the other way, and that direction has no entry of its own.
    Opposite = 4,
}

/// Inserts the first entry of a connection. False if the quota is used up.
#[inline(never)]
pub(super) fn insert(key: &FlowKey, flow: &Flow) -> bool {
    map::flow::replace_oldest(key, flow, evict);
    map::flow::mark_table_used();
    let counter = counter(key, flow);
    // The flow cache may have an entry for an earlier connection with the same ports.
    map::cache::invalidate_flow(key);
    quota::admits(
        map::flow::used(counter),
        map::flow::used(0),
        config::flows(),
    ) && map::flow::insert(key, flow, counter)
}

/// Inserts the entry for the replies to `key`. If that fails, removes the entry of `key`.
#[inline(never)]
pub(super) fn insert_reverse(key: &FlowKey, reverse_key: &FlowKey, flow: &Flow) -> bool {
    let counter = counter(reverse_key, flow);
    map::cache::invalidate_flow(reverse_key);
    let is_inserted = map::flow::insert(reverse_key, flow, counter);
    if !is_inserted {
        map::flow::remove(key, None, counter);
    }
    is_inserted
}

/// Moves an entry to another key.
#[inline(always)]
pub(super) fn replace(old_key: &FlowKey, key: &FlowKey, flow: &Flow) -> bool {
    let counter = counter(key, flow);
    map::flow::remove(old_key, None, counter);
    map::flow::insert(key, flow, counter)
}

#[inline(never)]
fn counter(key: &FlowKey, flow: &Flow) -> u32 {
    QuotaHolder::of(key, flow).counter()
}

#[inline(never)]
fn counter_of_entry(key: &FlowKey, entry: FlowEntry) -> u32 {
    QuotaHolder::of(key, &entry.flow()).counter()
}

/// Removes a queued connection, unless it is established.
#[inline(always)]
fn evict(key: &FlowKey, made: u32) {
    let Some(entry) = lookup(key) else {
        return;
    };
    let (state, last_seen) = (state(entry, key), entry.flow().last_seen);
    // A later connection may have the same key, and have its first or last packets on their way.
    let is_quiet = last_seen <= made || state == ConnState::Ended && now() > last_seen + 1;
    if state.is_evictable() && is_quiet {
        map::flow::count_evicted((state == ConnState::Opening).into());
        remove(entry, key);
    }
}

/// Removes both directions of a connection.
#[inline(never)]
pub(super) fn remove(entry: FlowEntry, key: &FlowKey) {
    let counter = counter_of_entry(key, entry);
    let mut reverse_key = FlowKey::new_zeroed();
    let is_paired = write_reverse_key(entry, key, &mut reverse_key);
    map::flow::remove(key, is_paired.then_some(&reverse_key), counter);
}

/// False if the other direction has no entry of its own. Not inlined, which saves the callers stack.
#[inline(never)]
fn write_reverse_key(entry: FlowEntry, key: &FlowKey, reverse_key: &mut FlowKey) -> bool {
    let flow = entry.flow();
    if flow.is_paired() {
        *reverse_key = flow.reverse_key(key);
    }
    flow.is_paired()
}

/// Removes a connection without NAT, unless it is established. Returns whether it did.
#[inline(always)]
pub(super) fn evict_direct(entry: FlowEntry, key: &FlowKey) -> bool {
    let state = entry.flow().state;
    let is_evictable = progress::conn_state(state, state >> 4).is_evictable();
    if is_evictable {
        let holder = QuotaHolder::Endpoint(key.vni(), key.source);
        map::flow::remove(key, None, holder.counter());
    }
    is_evictable
}

/// The entry of the other direction, if there is one.
#[inline(never)]
fn reverse_entry(entry: FlowEntry, key: &FlowKey) -> Option<FlowEntry> {
    let flow = entry.flow();
    if !flow.is_paired() {
        return None;
    }
    lookup(&flow.reverse_key(key))
}

/// The progress of the entry's own direction.
#[inline(always)]
pub(super) fn own_progress(entry: FlowEntry) -> u8 {
    entry.flow().state & 0xf
}

/// The progress of the other direction.
#[inline(always)]
pub(super) fn opposite_progress(entry: FlowEntry, key: &FlowKey) -> u8 {
    reverse_entry(entry, key).map_or(entry.flow().state >> 4, own_progress)
}

#[inline(always)]
pub(super) fn state(entry: FlowEntry, key: &FlowKey) -> ConnState {
    progress::conn_state(own_progress(entry), opposite_progress(entry, key))
}

/// Updates the state and the time of a connection for a packet.
#[inline(never)]
pub(super) fn update(entry: FlowEntry, direction: Direction, protocol: u8, tcp_flags: u8) {
    let (state, last_seen, now) = (entry.flow().state, entry.flow().last_seen, now());
    let shift = direction as u8;
    let before = state >> shift & 0xf;
    let after = progress::advance(before, protocol, tcp_flags, now.wrapping_sub(last_seen));
    if after != before {
        entry.set_state(state & !(0xf << shift) | after << shift);
    }
    if last_seen != now && !progress::are_opening(state, after) {
        entry.set_last_seen(now);
    }
}

/// Whether the current rules have allowed a connection for all `parties`, which are `ALLOWED_` flags.
#[inline(never)]
pub(super) fn is_allowed(entry: FlowEntry, key: &FlowKey, parties: u32) -> bool {
    let current = epoch_sum(map::policy::epochs(key), &entry.flow());
    entry.flow().allowed & (!(EPOCH_STEP - 1) | parties) == current | parties
}

/// Stores in both directions that the rules of the sender of `key` have allowed a connection. `epochs` are those of the key.
#[inline(never)]
pub(super) fn allow(entry: FlowEntry, key: &FlowKey, epochs: u32) {
    let sum = epoch_sum(epochs, &entry.flow());
    add_party(entry, sum, ALLOWED_BY_SENDER);
    if let Some(reverse) = reverse_entry(entry, key) {
        add_party(reverse, sum, ALLOWED_BY_RECEIVER);
    }
}

#[inline(always)]
fn add_party(entry: FlowEntry, sum: u32, party: u32) {
    let before = entry.flow().allowed;
    let others = if (before ^ sum) < EPOCH_STEP {
        before
    } else {
        sum
    };
    entry.set_allowed(others | party);
}

/// Sets what the sender's rules have said about a new connection. `session` is 0 without rules.
#[inline(always)]
pub(super) fn set_rules(flow: &mut Flow, session: u8, epochs: u32) {
    flow.session = session;
    flow.allowed = epoch_sum(epochs, flow) | (u32::from(session != 0) * ALLOWED_BY_SENDER);
}

/// Both directions have the same sum, since they have the same three addresses: client, virtual IP and task.
#[inline(always)]
fn epoch_sum(epochs: u32, flow: &Flow) -> u32 {
    epochs.wrapping_add(map::policy::epoch(&flow.server_address))
}
