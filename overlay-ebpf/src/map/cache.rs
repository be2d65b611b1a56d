//! The flow cache, and the epochs that invalidate its entries. Each CPU has entries of its own, so none changes while it is read.

use core::ptr::NonNull;

use aya_ebpf::{
    helpers::generated::{bpf_get_smp_processor_id, bpf_jiffies64},
    macros::map,
    maps::Array,
};
use overlay_common::flow::FlowKey;
use overlay_ebpf::decision::{
    cache,
    cache::{Entry, FLOW_EPOCHS, Generation, Key, RECENT, SLOTS, Scope},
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

/// The position of an entry in this CPU's part of the cache. It may hold the entry of another flow.
#[derive(Clone, Copy)]
pub(crate) struct Bucket {
    hash: u32,
}

impl Bucket {
    #[inline(always)]
    pub(crate) fn of(key: &Key, scope: Scope, backend: u32) -> Self {
        Self {
            hash: cache::hash(key, scope, backend),
        }
    }

    #[inline(always)]
    pub(crate) fn entry(self) -> Option<Cached> {
        // SAFETY: takes no argument.
        let first = unsafe { bpf_get_smp_processor_id() } * SLOTS;
        NonNull::new(CACHE.get_ptr_mut(first + cache::slot(self.hash, SLOTS))?).map(Cached)
    }
}

/// An entry of this CPU, in place. A program has one [`Index`], whose borrow stands for that of all entries.
#[derive(Clone, Copy)]
pub(crate) struct Cached(NonNull<Entry>);

impl Cached {
    #[inline(always)]
    pub(crate) fn get(self, _index: &Index) -> &Entry {
        // SAFETY: programs do not interrupt one another on a CPU; zeros are valid; and nobody writes while the index is borrowed.
        unsafe { self.0.as_ref() }
    }

    #[inline(always)]
    pub(crate) fn get_mut(mut self, _index: &mut Index) -> &mut Entry {
        // SAFETY: the same, and no other reference exists while the index is borrowed mutably.
        unsafe { self.0.as_mut() }
    }
}

/// What a CPU knows of its entries without reading them. It is small enough to stay in the processor's cache.
#[repr(C)]
pub(crate) struct Index {
    /// For each bucket, one byte of the hash of its entry.
    tags: [u8; SLOTS as usize],
    /// The hashes of the last packets that have missed the cache.
    recent: [u32; RECENT as usize],
}

impl Index {
    /// False if the bucket holds the entry of another flow.
    #[inline(always)]
    pub(crate) fn may_match(&self, bucket: Bucket) -> bool {
        self.tags[cache::slot(bucket.hash, SLOTS) as usize] == bucket.hash as u8
    }

    #[inline(always)]
    pub(crate) fn insert(&mut self, bucket: Bucket) {
        self.tags[cache::slot(bucket.hash, SLOTS) as usize] = bucket.hash as u8;
    }

    /// Notes a packet that has missed the cache. True if one of the last such packets had the same key. Entries of rarer flows
    /// would drop out of the processor's cache, and then cost more than the full path.
    #[inline(always)]
    pub(crate) fn note_miss(&mut self, key: &Key, scope: Scope) -> bool {
        let hash = cache::hash(key, scope, 0);
        core::mem::replace(&mut self.recent[cache::slot(hash, RECENT) as usize], hash) == hash
    }
}

/// The time and the epochs. They must be read before the tables.
#[inline(always)]
pub(crate) fn generation(flow: &FlowKey, scope: Scope) -> Generation {
    let read = |epochs: &Array<u32>, index| epochs.get(index).map_or(0, |epoch| *epoch);
    Generation {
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

/// Invalidates all entries, after a write to a table.
#[inline(always)]
pub(crate) fn invalidate_all() {
    renew(&CACHE_EPOCH, 0);
}

/// Invalidates the entries of a flow, after its connection has changed.
#[inline(always)]
pub(crate) fn invalidate_flow(flow: &FlowKey) {
    renew(&FLOW_EPOCH, cache::flow_epoch_slot(flow));
}

/// The new epoch is random: two CPUs that counted up at once would write the same number.
#[inline(always)]
fn renew(epochs: &Array<u32>, index: u32) {
    if let Some(epoch) = epochs.get_ptr_mut(index) {
        let new = context::random();
        // SAFETY: a valid entry, written in one piece.
        unsafe { epoch.write_volatile(new) };
    }
}
