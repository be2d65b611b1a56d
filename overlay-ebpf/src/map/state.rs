//! Per-CPU memory for data that does not fit into the 512 bytes of stack.
//!
//! Each hook borrows the memory once, as a struct of empty [`Slot`]s, and passes slots to its stages. A slot can only be
//! read through the reference that writing it returns. So no stage sees data of an earlier packet.

use core::{
    mem::MaybeUninit,
    sync::atomic::{Ordering, compiler_fence},
};

use aya_ebpf::{macros::map, maps::PerCpuArray};
use overlay_common::reason::Reason;
use zerocopy::FromZeros;

use super::{cache, scratch};

/// Room for the slots of one program.
type Memory = MaybeUninit<[u64; 224]>;

#[repr(C)]
pub(super) struct PerCpu {
    slots: Memory,
    /// For `to_container`, which also runs inside another program while that program sends a copy of a packet.
    nested_slots: Memory,
    pub(super) scratch: scratch::Space,
    /// The number of connections that this CPU has opened.
    pub(super) opened: u32,
    cache: cache::Index,
}

#[map]
static STATE: PerCpuArray<PerCpu> = PerCpuArray::with_max_entries(1, 0);

/// Packet programs run with softirqs disabled, so they do not interrupt one another on a CPU. Socket programs can be
/// interrupted, and must not use this memory.
#[inline(always)]
pub(super) fn per_cpu() -> Result<*mut PerCpu, Reason> {
    STATE.get_ptr_mut(0).ok_or(Reason::Torn)
}

/// The empty slots of a packet program, and this CPU's index of the flow cache.
///
/// # Safety
///
/// A program may call this once, and must not be one that runs inside another.
#[inline(always)]
pub(crate) unsafe fn borrow<T: Default>()
-> Result<(&'static mut T, &'static mut cache::Index), Reason> {
    let all = per_cpu()?;
    // SAFETY: the caller has the only reference to this field.
    let memory = unsafe { &mut (*all).slots };
    // SAFETY: the same; any bytes are a valid index.
    let index = unsafe { &mut (*all).cache };
    Ok((as_slots(memory), index))
}

/// The empty slots of `to_container`.
///
/// # Safety
///
/// Only that program may call this, once.
#[inline(always)]
pub(crate) unsafe fn borrow_nested<T: Default>() -> Result<&'static mut T, Reason> {
    // SAFETY: the caller has the only reference to this field.
    Ok(as_slots(unsafe { &mut (*per_cpu()?).nested_slots }))
}

/// Compiles to no instruction if `T` consists of slots.
#[inline(always)]
fn as_slots<T: Default>(memory: &mut Memory) -> &mut T {
    const { assert!(size_of::<T>() <= size_of::<Memory>() && align_of::<T>() <= align_of::<Memory>()) };
    // SAFETY: the memory is large enough and aligned, and a slot may hold any bytes.
    let slot = unsafe { &mut *memory.as_mut_ptr().cast::<Slot<T>>() };
    slot.set(T::default())
}

/// Room for one value. The verifier does not track values in map memory. So it checks the code after a write once, and not
/// once for each value that was written.
#[repr(transparent)]
pub(crate) struct Slot<T>(MaybeUninit<T>);

impl<T> Default for Slot<T> {
    #[inline(always)]
    fn default() -> Self {
        Self(MaybeUninit::uninit())
    }
}

impl<T> Slot<T> {
    #[inline(always)]
    pub(crate) fn set(&mut self, value: T) -> &mut T {
        self.0.write(value)
    }

    #[inline(always)]
    pub(crate) fn zeroed(&mut self) -> &mut T
    where
        T: FromZeros,
    {
        self.set(T::new_zeroed())
    }

    /// Stores the result of `make`, which runs in a stack frame of its own.
    #[inline(always)]
    pub(crate) fn fill(
        &mut self,
        make: impl FnOnce() -> Result<T, Reason>,
    ) -> Result<&mut T, Reason> {
        self.write(make)?;
        // SAFETY: just written.
        Ok(unsafe { self.0.assume_init_mut() })
    }

    #[inline(never)]
    fn write(&mut self, make: impl FnOnce() -> Result<T, Reason>) -> Result<(), Reason> {
        // Without it, LLVM may pass the packet's bounds as 32-bit arguments, which the verifier refuses.
        barrier();
        self.0.write(make()?);
        Ok(())
    }

    /// Returns `value`, which the verifier no longer knows.
    #[inline(always)]
    pub(crate) fn hide(&mut self, value: T) -> T
    where
        T: Copy,
    {
        // SAFETY: a reference is valid for reads.
        unsafe { core::ptr::read_volatile(self.set(value)) }
    }
}

/// Makes the compiler read slots again instead of keeping their values in registers, where the verifier would track them.
/// Compiles to no instruction.
#[inline(always)]
pub(crate) fn barrier() {
    compiler_fence(Ordering::SeqCst);
}

/// Hides from the compiler what it knows of a number. Unlike `black_box`, this compiles to no instruction.
#[inline(always)]
pub(crate) fn opaque(number: u64) -> u64 {
    #[cfg(target_arch = "bpf")]
    let number = {
        let mut hidden = number;
        // SAFETY: no instruction.
        unsafe { core::arch::asm!("/* {} */", inout(reg) hidden, options(nomem, nostack, pure)) };
        hidden
    };
    number
}
