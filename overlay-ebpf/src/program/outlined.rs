//! Functions that are not inlined, to save stack.

use overlay_common::reason::Reason;
use overlay_ebpf::decision::verdict::Verdict;

use super::TcFrame;
use crate::map::work::Work;

/// Calls `decide` in a function that is not inlined. `first` is overwritten by the result.
#[inline(always)]
pub(super) fn outlined<T>(
    frame: &mut TcFrame,
    work: &mut Work,
    first: T,
    decide: impl FnOnce(&mut TcFrame, &mut Work) -> Result<T, Reason>,
) -> Result<T, Reason> {
    let mut decided = first;
    into(frame, work, &mut decided, decide)?;
    Ok(decided)
}

/// The same for a verdict, which is large.
#[inline(always)]
pub(super) fn outlined_verdict(
    frame: &mut TcFrame,
    work: &mut Work,
    decide: impl FnOnce(&mut TcFrame, &mut Work) -> Result<Verdict, Reason>,
) -> Result<Verdict, Reason> {
    into_work(frame, work, decide)?;
    Ok(work.verdict)
}

#[inline(never)]
fn into_work(
    frame: &mut TcFrame,
    work: &mut Work,
    decide: impl FnOnce(&mut TcFrame, &mut Work) -> Result<Verdict, Reason>,
) -> Result<(), Reason> {
    work.verdict = decide(frame, work)?;
    Ok(())
}

// BPF functions return one register. More than one word would be returned through a pointer into the caller's stack,
// which older verifiers then find in that register and refuse.
#[inline(never)]
fn into<T>(
    frame: &mut TcFrame,
    work: &mut Work,
    decided: &mut T,
    decide: impl FnOnce(&mut TcFrame, &mut Work) -> Result<T, Reason>,
) -> Result<(), Reason> {
    *decided = decide(frame, work)?;
    Ok(())
}
