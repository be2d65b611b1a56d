//! What endpoints send and receive, who talks to whom, and what became of connections to services.

use core::ptr::NonNull;

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    macros::map,
    maps::{LruHashMap, PerCpuArray, PerCpuHashMap},
};
use overlay_common::{
    traffic::{Connections, TRAFFIC_SLOTS, TalkKey, TaskKey, Traffic, slot},
    walk::Count,
};

use super::ignore;

#[map]
static TRAFFIC: PerCpuArray<Traffic> = PerCpuArray::pinned(TRAFFIC_SLOTS, 0);

#[map]
static TRAFFIC_MORE: PerCpuHashMap<u32, Traffic> = PerCpuHashMap::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static TALK: LruHashMap<TalkKey, Count> = LruHashMap::pinned(4096, 0);

#[map]
static CONNECTION: PerCpuHashMap<TaskKey, Connections> =
    PerCpuHashMap::pinned(65536, BPF_F_NO_PREALLOC);

/// This CPU's counters of the endpoint behind an interface. For each packet, the sender's counters are looked up before
/// the receiver's.
#[inline(always)]
pub(crate) fn of(ifindex: u32) -> Option<Counters> {
    let mut first = Counters(NonNull::new(TRAFFIC.get_ptr_mut(slot(ifindex))?)?);
    if first.traffic().ifindex == ifindex {
        return Some(first);
    }
    NonNull::new(TRAFFIC_MORE.get_ptr_mut(ifindex)?).map(Counters)
}

/// An entry of `TRAFFIC` or `TRAFFIC_MORE`, in place. No reference to it leaves a method.
pub(crate) struct Counters(NonNull<Traffic>);

impl Counters {
    #[inline(always)]
    fn traffic(&mut self) -> &mut Traffic {
        // SAFETY: the entry is this CPU's, where TC programs do not interrupt one another, and each method uses one entry. If the
        // agent removes it meanwhile, one packet may be counted for another endpoint.
        unsafe { self.0.as_mut() }
    }

    #[inline(always)]
    pub(crate) fn add_sent(&mut self, length: u32) {
        add(&mut self.traffic().sent, length);
    }

    #[inline(always)]
    pub(crate) fn add_received(&mut self, length: u32) {
        add(&mut self.traffic().received, length);
    }

    #[inline(always)]
    pub(crate) fn until_sample(&mut self) -> u32 {
        self.traffic().until_sample
    }

    #[inline(always)]
    pub(crate) fn set_until_sample(&mut self, packets: u32) {
        self.traffic().until_sample = packets;
    }
}

#[inline(always)]
fn add(count: &mut Count, length: u32) {
    count.packets += 1;
    count.bytes += u64::from(length);
}

/// Adds an estimate to what one address has sent to another.
#[inline(always)]
pub(crate) fn add_talk(key: &TalkKey, estimate: &Count) {
    let Some(known) = TALK.get_ptr_mut(key) else {
        return ignore(TALK.insert(key, estimate, 0));
    };
    // SAFETY: a valid entry, to which no reference is made. Other CPUs may write it meanwhile, or it may be given to
    // another pair: then an estimate is lost, or in the wrong place.
    unsafe { (*known).packets += estimate.packets };
    // SAFETY: as above.
    unsafe { (*known).bytes += estimate.bytes };
}

/// Lets `count` change this CPU's counters of a task's connections. Programs of sockets may interrupt one another: then
/// a connection may be missing in the count.
#[inline(always)]
pub(crate) fn with_connections(key: &TaskKey, count: impl FnOnce(&mut Connections)) {
    if let Some(known) = CONNECTION.get_ptr_mut(key) {
        // SAFETY: a valid entry of this CPU. `count` only adds, and keeps no reference.
        return count(unsafe { &mut *known });
    }
    let mut first = Connections {
        opened: 0,
        refused: 0,
        failed: 0,
    };
    count(&mut first);
    ignore(CONNECTION.insert(key, first, 0));
}
