//! How many errors, resets and aborts the programs may still send, per CPU.

use aya_ebpf::{helpers::generated::bpf_ktime_get_coarse_ns, macros::map, maps::PerCpuArray};
use overlay_common::reason::Reason;
use overlay_ebpf::decision::{
    rate_limit,
    rate_limit::{BUDGETS, Limited},
};

#[map]
static ANSWER_BUDGET: PerCpuArray<u64> = PerCpuArray::with_max_entries(BUDGETS, 0);

/// Takes one response to a packet from a device, or fails if there were too many.
#[inline(always)]
pub(crate) fn take(kind: Limited, ifindex: u32) -> Result<(), Reason> {
    if is_taken(rate_limit::number(kind, ifindex)) {
        Ok(())
    } else {
        Err(Reason::TooManyAnswers)
    }
}

// Not inlined, so that the verifier checks the following code only once.
#[inline(never)]
fn is_taken(number: u32) -> bool {
    let Some(place) = ANSWER_BUDGET.get_ptr_mut(number) else {
        return false;
    };
    // SAFETY: takes no argument.
    let now = unsafe { bpf_ktime_get_coarse_ns() };
    // SAFETY: a valid entry of this CPU, where programs do not interrupt one another.
    let used = unsafe { *place };
    let Some(used) = rate_limit::take(number, used, now) else {
        return false;
    };
    // SAFETY: as above.
    unsafe { *place = used };
    true
}
