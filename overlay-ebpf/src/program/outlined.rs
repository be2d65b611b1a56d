//! Gives a stage a stack frame of its own, which is free again for the next stage.

use overlay_common::reason::Reason;

use crate::map::state::barrier;

/// Calls `stage` in a function that is not inlined. The result overwrites `placeholder`.
#[inline(always)]
pub(super) fn outlined<T>(
    placeholder: T,
    stage: impl FnOnce() -> Result<T, Reason>,
) -> Result<T, Reason> {
    let mut result = placeholder;
    outlined_into(&mut result, stage)?;
    Ok(result)
}

/// The same for a large result, which stays in a slot.
// BPF functions return one register. More than one word would be returned through a pointer into the caller's stack,
// which older verifiers then find in that register and refuse.
#[inline(never)]
pub(super) fn outlined_into<T>(
    result: &mut T,
    stage: impl FnOnce() -> Result<T, Reason>,
) -> Result<(), Reason> {
    barrier();
    *result = stage()?;
    Ok(())
}
