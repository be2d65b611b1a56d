//! Copies between places that may overlap for all that LLVM knows.

use core::slice;

/// Copies `from` to `to`. For a plain assignment between map entries or packets, LLVM calls `memmove`, a loop over
/// each byte, because they might overlap. With slices it knows that they do not.
#[inline(always)]
pub fn copy<T: Copy>(from: &T, to: &mut T) {
    slice::from_mut(to).copy_from_slice(slice::from_ref(from));
}
