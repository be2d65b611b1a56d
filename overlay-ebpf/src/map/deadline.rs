//! The deadlines that the agent renews.

use aya_ebpf::{helpers::generated::bpf_ktime_get_coarse_ns, macros::map, maps::Array};
use overlay_common::deadline::{DEADLINES, Deadline};

#[map]
static DEADLINE: Array<u64> = Array::pinned(DEADLINES, 0);

#[inline(never)]
pub(crate) fn has_passed(deadline: Deadline) -> bool {
    // SAFETY: takes no argument.
    let now = unsafe { bpf_ktime_get_coarse_ns() };
    DEADLINE
        .get(deadline as u32)
        .is_none_or(|until| now >= *until)
}
