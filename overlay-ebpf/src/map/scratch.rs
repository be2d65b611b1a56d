//! Scratch space for outgoing headers. They have no alignment, which the verifier requires on the stack but not here.

use core::mem::size_of;

use overlay_common::reason::Reason;
use overlay_ebpf::packet::header::Header;

/// Enough for the longest header: packet too big (110 bytes).
pub(super) const LENGTH: usize = 128;

/// Lets `write` fill a `T` in this CPU's scratch space. Bytes that it does not write keep their old value.
#[inline(always)]
pub(crate) fn fill<T: Header>(write: impl FnOnce(&mut T)) -> Result<&'static T, Reason> {
    const { assert!(size_of::<T>() <= LENGTH) };
    let state = super::state::per_cpu()?;
    // SAFETY: a valid entry.
    let buffer = unsafe { &raw mut (*state).scratch }.cast::<T>();
    // SAFETY: the entry is this CPU's, where programs do not interrupt one another; it is long enough,
    // `T` has alignment 1 and accepts every bit pattern, and nobody else holds a reference: each caller
    // uses its own before the next one fills it.
    let buffer = unsafe { &mut *buffer };
    write(buffer);
    Ok(buffer)
}
