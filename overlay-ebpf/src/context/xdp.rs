//! The packet of an XDP program (`struct xdp_md`): a buffer of the driver, before the kernel has made a packet of it.

use aya_ebpf::{
    bindings::{BPF_FIB_LKUP_RET_SUCCESS, xdp_md},
    helpers::{bpf_xdp_adjust_head, bpf_xdp_get_buff_len},
    programs::XdpContext,
};
use overlay_common::{address::Address, reason::Reason};
use overlay_ebpf::packet::{
    frame::{Bytes, Copied},
    header::Header,
};

use super::{FibLookup, Headroom, fib};
use crate::map::scratch::Filled;

/// The packet of an XDP program.
pub(crate) struct Buffer(XdpContext);

// SAFETY: the kernel sets the bounds, and all methods that change the packet take `&mut self`.
unsafe impl Bytes for Buffer {
    #[inline(always)]
    fn start(&self) -> *const u8 {
        self.get().data as usize as *const u8
    }

    #[inline(always)]
    fn end(&self) -> *const u8 {
        self.get().data_end as usize as *const u8
    }

    /// Only for offsets that are known at compile time: the verifier could not follow others.
    #[inline(always)]
    fn copy<const N: usize>(&self, at: u32) -> Result<Copied<N>, Reason> {
        let start = self.start() as usize + at as usize;
        if start + N > self.end() as usize {
            return Err(Reason::Malformed);
        }
        // SAFETY: the bytes lie inside the packet, as just compared, and any are valid.
        Ok(Copied(unsafe { *(start as *const [u8; N]) }))
    }
}

impl Buffer {
    #[inline(always)]
    pub(crate) fn new(context: XdpContext) -> Self {
        Self(context)
    }

    #[inline(always)]
    fn get(&self) -> &xdp_md {
        // SAFETY: the kernel passes a valid context that lives as long as the program runs.
        unsafe { &*self.0.ctx }
    }

    /// Length with the Ethernet header, bytes, of all buffers of a large frame.
    #[inline(always)]
    pub(crate) fn length(&self) -> u32 {
        // SAFETY: the context is valid.
        (unsafe { bpf_xdp_get_buff_len(self.0.ctx) }) as u32
    }

    /// The device that received it.
    #[inline(always)]
    pub(crate) fn ifindex(&self) -> u32 {
        self.get().ingress_ifindex
    }

    /// Whether the whole frame is in its first buffer. Not every driver sends others.
    #[inline(always)]
    pub(crate) fn is_one_buffer(&self) -> bool {
        self.end() as usize - self.start() as usize == self.length() as usize
    }

    /// The Ethernet addresses for a packet between these addresses. `None` if the kernel does not know them, or if the route
    /// leaves through another device than `ifindex`.
    #[inline(always)]
    pub(crate) fn next_hop_through(
        &self,
        source: &Address,
        destination: &Address,
        ifindex: u32,
    ) -> Option<Filled<FibLookup>> {
        let (result, hop) = fib::look_up(self.0.ctx.cast(), source, destination, 0).ok()?;
        let is_known = result == i64::from(BPF_FIB_LKUP_RET_SUCCESS);
        (is_known && hop.device() == ifindex).then_some(hop)
    }

    /// Makes room for outer headers before the packet. On an error the packet is as it was.
    #[inline(always)]
    pub(crate) fn prepend(&mut self, headroom: Headroom) -> Result<(), i64> {
        // SAFETY: the context is valid; no reference into the packet is alive (`&mut self`).
        let result = unsafe { bpf_xdp_adjust_head(self.0.ctx, -headroom.bytes()) };
        if result == 0 { Ok(()) } else { Err(result) }
    }

    /// Lets `write` fill the header at `at` bytes. Bytes that it does not write keep their old value.
    #[inline(always)]
    pub(crate) fn fill<T: Header>(
        &mut self,
        at: usize,
        write: impl FnOnce(&mut T),
    ) -> Result<(), Reason> {
        let start = self.start() as usize + at;
        if start + size_of::<T>() > self.end() as usize {
            return Err(Reason::Torn);
        }
        // SAFETY: all of `T` lies inside the packet, as just compared; it has alignment 1 and accepts every bit
        // pattern; and nobody else holds a reference into the packet (`&mut self`).
        write(unsafe { &mut *(start as *mut T) });
        Ok(())
    }

    /// The route by which the kernel would send a packet between these addresses: the device and the next hop.
    #[inline(always)]
    pub(crate) fn route(
        &self,
        source: &Address,
        destination: &Address,
    ) -> Result<(u32, Address), Reason> {
        fib::route(self.0.ctx.cast(), source, destination)
    }
}
