//! The flow cache, and the epochs that end its entries. Each CPU has entries of its own, so none changes while it is read.

use aya_ebpf::{
    helpers::generated::{bpf_get_smp_processor_id, bpf_jiffies64},
    macros::map,
    maps::Array,
};
use overlay_common::flow::FlowKey;
use overlay_ebpf::decision::{
    cache,
    cache::{Entry, FLOW_EPOCHS, Key, Moment, SLOTS, Scope},
};

use super::config;
use crate::context;

/// The agent sizes it for the CPUs that are present. A map per CPU would take memory for all that could be added.
#[map]
static CACHE: Array<Entry> = Array::with_max_entries(SLOTS, 0);

#[map]
static CACHE_EPOCH: Array<u32> = Array::pinned(1, 0);

#[map]
static FLOW_EPOCH: Array<u32> = Array::pinned(FLOW_EPOCHS, 0);

/// The place of a packet's entry, whoever has it.
#[inline(always)]
pub(crate) fn entry(key: &Key, scope: Scope, backend: u32) -> Option<&'static mut Entry> {
    // SAFETY: takes no argument.
    let first = unsafe { bpf_get_smp_processor_id() } * SLOTS;
    let entry = CACHE.get_ptr_mut(first + cache::slot(key, scope, backend))?;
    // SAFETY: the entry is this CPU's, where programs do not interrupt one another; zeros are valid; and callers use one
    // entry at a time.
    Some(unsafe { &mut *entry })
}

/// The time and the epochs. They must be read before the tables.
#[inline(always)]
pub(crate) fn moment(flow: &FlowKey, scope: Scope) -> Moment {
    let read = |epochs: &Array<u32>, index| epochs.get(index).map_or(0, |epoch| *epoch);
    Moment {
        // SAFETY: takes no argument.
        time: unsafe { bpf_jiffies64() },
        epoch: read(&CACHE_EPOCH, 0),
        flow_epoch: match scope {
            Scope::Pair | Scope::Task => 0,
            Scope::Flow => read(&FLOW_EPOCH, cache::flow_epoch_slot(flow)),
        },
    }
}

/// How long an entry is used, ticks.
#[inline(always)]
pub(crate) fn lifetime() -> u64 {
    config::cache_ticks().into()
}

/// Ends all entries, after a write to a table.
#[inline(always)]
pub(crate) fn end_all() {
    renew(&CACHE_EPOCH, 0);
}

/// Ends the entries of a flow, after it has changed.
#[inline(always)]
pub(crate) fn end_flow(flow: &FlowKey) {
    renew(&FLOW_EPOCH, cache::flow_epoch_slot(flow));
}

/// Two CPUs that counted at once would write the same number.
#[inline(always)]
fn renew(epochs: &Array<u32>, index: u32) {
    if let Some(epoch) = epochs.get_ptr_mut(index) {
        let new = context::random();
        // SAFETY: a valid entry, written in one piece.
        unsafe { epoch.write_volatile(new) };
    }
}
