//! The flow cache, and the epochs that end its entries. Each CPU has entries of its own, so none changes while it is read.

use aya_ebpf::{
    helpers::generated::{bpf_get_smp_processor_id, bpf_jiffies64},
    macros::map,
    maps::Array,
};
use overlay_common::flow::FlowKey;
use overlay_ebpf::decision::{
    cache,
    cache::{Entry, FLOW_EPOCHS, Key, Moment, RECENT, SLOTS, Scope},
};

use super::{config, work};
use crate::context;

/// The agent sizes it for the CPUs that are present. A map per CPU would take memory for all that could be added.
#[map]
static CACHE: Array<Entry> = Array::with_max_entries(SLOTS, 0);

#[map]
static CACHE_EPOCH: Array<u32> = Array::pinned(1, 0);

#[map]
static FLOW_EPOCH: Array<u32> = Array::pinned(FLOW_EPOCHS, 0);

/// The place of an entry, whoever has it.
#[derive(Clone, Copy)]
pub(crate) struct Place {
    hash: u32,
}

impl Place {
    #[inline(always)]
    pub(crate) fn of(key: &Key, scope: Scope, backend: u32) -> Self {
        Self {
            hash: cache::hash(key, scope, backend),
        }
    }

    #[inline(always)]
    pub(crate) fn entry(self) -> Option<&'static mut Entry> {
        // SAFETY: takes no argument.
        let first = unsafe { bpf_get_smp_processor_id() } * SLOTS;
        let entry = CACHE.get_ptr_mut(first + cache::slot(self.hash, SLOTS))?;
        // SAFETY: the entry is this CPU's, where programs do not interrupt one another; zeros are valid; and callers use
        // one entry at a time.
        Some(unsafe { &mut *entry })
    }

    /// False if the entry is another packet's. It does not read the entry, which the processor would have to fetch.
    #[inline(always)]
    pub(crate) fn may_be_own(self) -> bool {
        self.tag().is_some_and(|tag| *tag == self.hash as u8)
    }

    #[inline(always)]
    pub(crate) fn take(self) {
        if let Some(tag) = self.tag() {
            *tag = self.hash as u8;
        }
    }

    #[inline(always)]
    fn tag(self) -> Option<&'static mut u8> {
        let state = work::state().ok()?;
        // SAFETY: see `state`; nothing else uses this field.
        Some(unsafe { &mut (*state).tags[cache::slot(self.hash, SLOTS) as usize] })
    }
}

/// Notes a packet that has no entry. True if one of the last such packets would have had the same. The entries of rarer
/// packets drop out of the processor's caches, and then cost more than the tables.
#[inline(always)]
pub(crate) fn is_busy(key: &Key, scope: Scope) -> bool {
    let hash = cache::hash(key, scope, 0);
    work::state().is_ok_and(|state| {
        // SAFETY: see `state`; nothing else uses this field.
        let last = unsafe { &mut (*state).recent[cache::slot(hash, RECENT) as usize] };
        core::mem::replace(last, hash) == hash
    })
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
