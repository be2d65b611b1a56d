//! Counters of drops, walks and sockets, per CPU.

use aya_ebpf::{macros::map, maps::PerCpuArray};
use overlay_common::{
    reason::{REASON_CAPACITY, Reason},
    walk::{Count, WALK_CAPACITY, Walk},
};

#[map]
static REASON_COUNT: PerCpuArray<Count> = PerCpuArray::pinned(REASON_CAPACITY, 0);

#[map]
static WALK_COUNT: PerCpuArray<Count> = PerCpuArray::pinned(WALK_CAPACITY, 0);

/// Counts a drop; returns how many of this reason this CPU has counted.
#[inline(always)]
pub(crate) fn count_reason(reason: Reason, length: u32) -> u64 {
    count(&REASON_COUNT, reason as u32, length)
}

/// Counts a packet that was not dropped.
#[inline(always)]
pub(crate) fn count_walk(walk: Walk, length: u32) {
    count(&WALK_COUNT, walk as u32, length);
}

/// Counts the copies of one frame.
#[inline(always)]
pub(crate) fn count_copies(sent: u32, failed: u32, length: u32) {
    count_many(&WALK_COUNT, Walk::Copied as u32, sent.into(), length);
    count_many(
        &REASON_COUNT,
        Reason::CopyFailed as u32,
        failed.into(),
        length,
    );
}

/// Counts a socket that was refused.
#[inline(always)]
pub(crate) fn count_refused_socket(reason: Reason) {
    count_beside(&REASON_COUNT, reason as u32);
}

/// Counts a socket that was redirected.
#[inline(always)]
pub(crate) fn count_socket(walk: Walk) {
    count_beside(&WALK_COUNT, walk as u32);
}

/// Counts where other processes may interrupt: socket programs run in the process that makes the system call.
#[inline(always)]
fn count_beside(counters: &PerCpuArray<Count>, index: u32) {
    if let Some(counter) = counters.get_ptr_mut(index) {
        // SAFETY: a valid entry, to which no reference is made. Packets use other entries. If two increments
        // interrupt each other, one may be lost.
        unsafe { (*counter).packets += 1 };
    }
}

#[inline(always)]
fn count(counters: &PerCpuArray<Count>, index: u32, length: u32) -> u64 {
    count_many(counters, index, 1, length)
}

#[inline(always)]
fn count_many(counters: &PerCpuArray<Count>, index: u32, packets: u64, length: u32) -> u64 {
    let Some(counter) = counters.get_ptr_mut(index) else {
        return 0;
    };
    // SAFETY: the entry belongs to this CPU, and TC programs are not interrupted by one another there.
    let counter = unsafe { &mut *counter };
    counter.packets += packets;
    counter.bytes += packets * u64::from(length);
    counter.packets
}
