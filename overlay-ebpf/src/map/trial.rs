//! The outcome of a trial: a program sends a copy of its packet, and another program notes that the copy has reached it.

use aya_ebpf::{
    helpers::generated::bpf_jiffies64,
    macros::map,
    maps::{Array, PerCpuArray},
};

/// Pinned, because the two programs are loaded apart.
#[map]
static TRIAL: PerCpuArray<u32> = PerCpuArray::pinned(1, 0);

const PEERS: u32 = 4096;

/// The last trial of the host's output rules for each peer.
#[map]
static OUTPUT: Array<Output> = Array::with_max_entries(PEERS, 0);

#[repr(C)]
struct Output {
    /// The tick at which the next trial is due.
    until: u64,
    peer: u32,
    has_passed: u32,
}

#[inline(always)]
pub(crate) fn set_passed(has_passed: bool) {
    if let Some(entry) = TRIAL.get_ptr_mut(0) {
        // SAFETY: the entry is this CPU's.
        unsafe { entry.write_volatile(has_passed.into()) };
    }
}

#[inline(always)]
pub(crate) fn has_passed() -> bool {
    TRIAL.get(0).is_some_and(|entry| *entry != 0)
}

/// Whether the output rules let VXLAN pass to a peer. `None` if a trial is due.
#[inline(always)]
pub(crate) fn output(peer: u32) -> Option<bool> {
    // SAFETY: a valid entry. If another CPU writes it meanwhile, one packet goes by the outcome before.
    let last = unsafe { OUTPUT.get_ptr(peer % PEERS)?.read() };
    (last.peer == peer && now() < last.until).then_some(last.has_passed != 0)
}

/// Keeps the outcome of a trial for so many of the kernel's ticks.
#[inline(always)]
pub(crate) fn set_output(peer: u32, has_passed: bool, ticks: u64) {
    if let Some(entry) = OUTPUT.get_ptr_mut(peer % PEERS) {
        let output = Output {
            until: now() + ticks,
            peer,
            has_passed: has_passed.into(),
        };
        // SAFETY: a valid entry, to which nobody keeps a reference.
        unsafe { entry.write(output) };
    }
}

#[inline(always)]
fn now() -> u64 {
    // SAFETY: takes no argument.
    unsafe { bpf_jiffies64() }
}
