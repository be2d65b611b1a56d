//! The probes that other nodes' agents have sent.

use aya_ebpf::{macros::map, maps::LruHashMap};

use super::ignore;

#[map]
static PROBE: LruHashMap<u64, u32> = LruHashMap::pinned(4096, 0);

/// If that fails, the probe counts as lost, and is repeated.
#[inline(always)]
pub(crate) fn note(number: u64) {
    ignore(PROBE.insert(number, 0, 0));
}
