//! The stamps of the endpoints that hold addresses.

use aya_ebpf::{bindings::BPF_F_NO_PREALLOC, macros::map, maps::HashMap};
use overlay_common::endpoint::EndpointKey;

#[map]
static HOLDER: HashMap<EndpointKey, u32> = HashMap::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static BACKEND_STAMP: HashMap<u32, u32> = HashMap::pinned(131_072, BPF_F_NO_PREALLOC);

#[inline(always)]
pub(crate) fn stamp(key: &EndpointKey) -> Option<&'static u32> {
    // SAFETY: plain data; see [`super`]. With a wrong stamp, one packet is dropped.
    unsafe { HOLDER.get(key) }
}

#[inline(always)]
pub(crate) fn of_backend(number: u32) -> Option<&'static u32> {
    // SAFETY: as above.
    unsafe { BACKEND_STAMP.get(number) }
}
