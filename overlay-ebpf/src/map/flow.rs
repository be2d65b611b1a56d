//! The table of connections, its queue and its counters.
//!
//! An agent that makes another table replaces the programs one hook after the other. Until the last one is replaced, the
//! new programs also read the earlier table, and write new flows to both. So a flow may pass programs of both kinds.

use core::ptr::NonNull;

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    helpers::generated::{bpf_get_smp_processor_id, bpf_ktime_get_coarse_ns},
    macros::map,
    maps::{Array, HashMap, PerCpuArray},
};
use overlay_common::flow::{
    Flow, FlowKey,
    quota::{self, COUNTERS, EVICTED, Pending, Queued},
};
use overlay_ebpf::packet::copy::copy;

use super::{
    cache,
    config::{self, earlier_flows},
    ignore, state,
};

#[map]
static FLOW: HashMap<FlowKey, Flow> = HashMap::pinned(524_288, BPF_F_NO_PREALLOC);

/// 1 once there was a flow. Until then, packets need no lookup.
#[map]
static FLOW_SEEN: Array<u32> = Array::pinned(1, 0);

#[map]
static FLOW_QUEUE: Array<Queued> = Array::pinned(65_536, 0);

#[map]
static FLOW_USE: Array<u32> = Array::pinned(COUNTERS, 0);

#[map]
static FLOW_PENDING: PerCpuArray<Pending> = PerCpuArray::pinned(1, 0);

#[map]
static EARLIER_FLOW: HashMap<FlowKey, Flow> = HashMap::with_max_entries(1, BPF_F_NO_PREALLOC);

const NANOSECONDS: u64 = 1_000_000_000;

/// An entry of `FLOW`, in place.
#[derive(Clone, Copy)]
pub(crate) struct FlowEntry(NonNull<Flow>);

/// Declares a setter for each field. Other CPUs may write the same field meanwhile.
macro_rules! setters {
    ($($name:ident: $field:ident: $type:ty;)+) => {$(
        #[inline(always)]
        pub(crate) fn $name(self, value: $type) {
            // SAFETY: a valid entry, see `flow`.
            let place = unsafe { &raw mut (*self.0.as_ptr()).$field };
            // SAFETY: the same; a port may be read half written, which costs one SYN.
            unsafe { place.write_volatile(value) };
        }
    )+};
}

impl FlowEntry {
    /// A copy, because setters and other CPUs write to the entry. The compiler only loads the fields that the caller uses, unless
    /// the copy is passed to a function that is not inlined.
    #[inline(always)]
    pub(crate) fn flow(self) -> Flow {
        // SAFETY: a valid entry. Programs on other CPUs may write the fields that have a setter meanwhile. If they
        // remove it, its memory may be another flow's by then, which sends one packet astray.
        unsafe { self.0.read() }
    }

    /// Copies the whole entry without using the stack.
    #[inline(always)]
    pub(crate) fn copy_to(self, flow: &mut Flow) {
        // SAFETY: as above. `flow` is no entry, as there are no references to those.
        unsafe { self.0.copy_to_nonoverlapping(flow.into(), 1) };
    }

    setters! {
        set_last_seen: last_seen: u32;
        set_backend: backend: u32;
        set_peer: location: u32;
        set_ifindex: location: u32;
        set_state: state: u8;
        set_client_port: client_port: [u8; 2];
        set_flags: flags: u8;
        set_session: session: u8;
        set_allowed: allowed: u32;
    }
}

/// Seconds of `CLOCK_MONOTONIC`.
#[inline(always)]
pub(crate) fn now() -> u32 {
    // SAFETY: takes no argument.
    (unsafe { bpf_ktime_get_coarse_ns() } / NANOSECONDS) as u32
}

#[inline(always)]
pub(crate) fn lookup(key: &FlowKey) -> Option<FlowEntry> {
    FLOW_SEEN.get(0).filter(|seen| **seen != 0)?;
    let mut flow = FLOW.get_ptr_mut(key);
    if earlier_flows() != 0 && flow.is_none() {
        // It stays in its table until the agent copies it.
        flow = EARLIER_FLOW.get_ptr_mut(key);
    }
    NonNull::new(flow?).map(FlowEntry)
}

/// Stores an entry for the quota holder with this counter. False if the table or the memory is full.
#[inline(always)]
pub(crate) fn insert(key: &FlowKey, flow: &Flow, counter: u32) -> bool {
    if FLOW.insert(key, flow, 0).is_err() {
        return false;
    }
    if earlier_flows() != 0 {
        // After a failure, the earlier programs miss the flow until they are replaced.
        ignore(EARLIER_FLOW.insert(key, flow, 0));
    }
    count(counter, 1);
    true
}

/// Removes an entry, and that of the other direction.
#[inline(always)]
pub(crate) fn remove(key: &FlowKey, reverse_key: Option<&FlowKey>, counter: u32) {
    let removed = reverse_key.map_or(0, erase) + erase(key);
    count(counter, -removed);
}

/// Returns 1 if `FLOW` had the entry.
#[inline(always)]
fn erase(key: &FlowKey) -> i32 {
    let was_there = FLOW.remove(key).is_ok();
    if earlier_flows() != 0 {
        ignore(EARLIER_FLOW.remove(key));
    }
    cache::invalidate_flow(key);
    was_there.into()
}

/// The entries of the quota holder with this counter, or all for 0, without what the CPUs have gathered.
#[inline(always)]
pub(crate) fn used(counter: u32) -> u32 {
    FLOW_USE
        .get(counter)
        .map_or(0, |used| (*used).cast_signed().max(0).cast_unsigned())
}

#[inline(always)]
pub(crate) fn count_evicted(connections: i32) {
    add(EVICTED, connections);
}

#[inline(always)]
fn count(counter: u32, change: i32) {
    add(0, change);
    add(counter, change);
}

/// Most changes stay with this CPU. As long as connections end as fast as they begin, all do.
#[inline(never)]
fn add(index: u32, change: i32) {
    let Some(pending) = FLOW_PENDING.get_ptr_mut(0) else {
        return;
    };
    // The compiler knows the range of the index, but the verifier must see it checked.
    let index = state::opaque(index.into()) as u32 % COUNTERS;
    // SAFETY: a valid entry of this CPU, to which no reference is kept.
    let pending = unsafe { &mut (*pending)[index as usize] };
    let sum = i32::from(*pending) + change;
    *pending = sum as i8;
    if sum * sum >= (config::flow_batch() * config::flow_batch()).cast_signed()
        && let Some(count) = FLOW_USE.get_ptr_mut(index)
    {
        *pending = 0;
        // SAFETY: a valid entry.
        unsafe { atomic_add(count, sum.cast_unsigned()) };
    }
}

/// `core` has no such operation for BPF. This one does not fetch the former value, which needs Linux 5.18 on arm64.
///
/// # Safety
///
/// `place` must be valid and aligned.
#[inline(always)]
unsafe fn atomic_add(place: *mut u32, value: u32) {
    // SAFETY: the caller's.
    unsafe {
        #[cfg(target_arch = "bpf")]
        core::arch::asm!("lock *(u32 *)({} + 0) += {}", in(reg) place, in(reg) u64::from(value), options(nostack));
        #[cfg(not(target_arch = "bpf"))]
        core::sync::atomic::AtomicU32::from_ptr(place)
            .fetch_add(value, core::sync::atomic::Ordering::Relaxed);
    }
}

/// Must be called before a flow is stored.
#[inline(always)]
pub(crate) fn mark_table_used() {
    // SAFETY: a valid entry, which is never set back.
    if let Some(seen) = FLOW_SEEN.get_ptr_mut(0).map(|seen| unsafe { &mut *seen })
        && *seen == 0
    {
        *seen = 1;
    }
}

/// Queues a connection in place of the oldest one of this CPU's current shard. `evict` gets a copy of that one's key and time:
/// another CPU may overwrite the queue's.
#[inline(always)]
pub(crate) fn replace_oldest(key: &FlowKey, flow: &Flow, evict: impl FnOnce(&FlowKey, u32)) {
    let Some(place) = take_oldest() else { return };
    // SAFETY: a valid entry.
    let Queued {
        key: oldest, made, ..
    } = unsafe { *place };
    // One key at a time: Linux 6.1 leaves this path no spare stack.
    state::barrier();
    // SAFETY: the same, and no other reference exists.
    let place = unsafe { &mut *place };
    copy(key, &mut place.key);
    place.made = flow.last_seen;
    evict(&oldest, made);
}

#[inline(always)]
fn take_oldest() -> Option<*mut Queued> {
    // SAFETY: the entry is this CPU's, and nothing else uses this field.
    let opened = unsafe { &mut (*state::per_cpu().ok()?).opened };
    *opened = opened.wrapping_add(1);
    // SAFETY: takes no argument.
    let shard = quota::shard(unsafe { bpf_get_smp_processor_id() }, *opened);
    let start = shard.checked_rem(config::shards())? * config::shard_length();
    // SAFETY: a valid entry. If two CPUs take the same place, one connection is left to the agent.
    let first = unsafe { &mut *FLOW_QUEUE.get_ptr_mut(start)? };
    let place = first.oldest.checked_rem(config::shard_length())?;
    first.oldest = place + 1;
    FLOW_QUEUE.get_ptr_mut(start + place)
}
