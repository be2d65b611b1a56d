//! Scratch space for outgoing headers. They have no alignment, which the verifier requires on the stack but not here.

use core::{marker::PhantomData, ops::Deref, ptr::NonNull};

use overlay_common::reason::Reason;
use overlay_ebpf::packet::header::Header;

/// Enough for the longest header: packet too big (110 bytes).
const LENGTH: usize = 128;

#[repr(C)]
pub(super) struct Space {
    bytes: [u8; LENGTH],
    /// Not 0 while a [`Filled`] exists.
    is_borrowed: u32,
}

/// A header in this CPU's scratch space, which stays borrowed until this is dropped.
pub(crate) struct Filled<T>(NonNull<Space>, PhantomData<T>);

/// Lets `write` fill a `T` in this CPU's scratch space. Bytes that it does not write keep their old value.
///
/// Like a `RefCell`, it fails while the result of an earlier call is alive.
#[inline(always)]
pub(crate) fn fill<T: Header>(write: impl FnOnce(&mut T)) -> Result<Filled<T>, Reason> {
    const { assert!(size_of::<T>() <= LENGTH) };
    let state = super::state::per_cpu()?;
    // SAFETY: a valid entry.
    let space = unsafe { &raw mut (*state).scratch };
    // SAFETY: the entry is this CPU's, and no reference to this field is kept.
    let is_borrowed = unsafe { &mut (*space).is_borrowed };
    if *is_borrowed != 0 {
        return Err(Reason::Torn);
    }
    *is_borrowed = 1;
    // SAFETY: nobody else has borrowed the bytes. There are enough, and `T` has alignment 1 and accepts every bit pattern.
    write(unsafe { &mut *space.cast::<T>() });
    // SAFETY: it points into a valid entry.
    Ok(Filled(
        unsafe { NonNull::new_unchecked(space) },
        PhantomData,
    ))
}

impl<T> Deref for Filled<T> {
    type Target = T;

    #[inline(always)]
    fn deref(&self) -> &T {
        // SAFETY: as in `fill`, which writes nothing while `self` exists.
        unsafe { self.0.cast().as_ref() }
    }
}

impl<T> Drop for Filled<T> {
    #[inline(always)]
    fn drop(&mut self) {
        // SAFETY: as in `fill`.
        unsafe { (*self.0.as_ptr()).is_borrowed = 0 };
    }
}
