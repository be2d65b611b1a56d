//! The ports of fragmented packets.

use aya_ebpf::{bindings::BPF_NOEXIST, macros::map, maps::LruHashMap};
use overlay_common::flow::{FRAGMENT_TO_KERNEL, Fragment, FragmentKey};

use super::ignore;

#[map]
static FRAGMENT: LruHashMap<FragmentKey, Fragment> = LruHashMap::pinned(4096, 0);

/// The ports of the packet that a later fragment belongs to.
#[inline(always)]
pub(crate) fn ports_of(key: &FragmentKey) -> Option<Fragment> {
    // SAFETY: plain data; a torn entry sends one fragment astray.
    let fragment = unsafe { FRAGMENT.get(key) }.copied();
    fragment.filter(|fragment| fragment.flags & FRAGMENT_TO_KERNEL == 0)
}

/// Stores that the kernel gets all fragments of a packet, unless the first one was seen meanwhile.
#[inline(always)]
pub(crate) fn pass_to_kernel(key: &FragmentKey) {
    let left = Fragment {
        source_port: [0; 2],
        destination_port: [0; 2],
        flags: FRAGMENT_TO_KERNEL,
    };
    // After a failure, the packet is lost.
    ignore(FRAGMENT.insert(key, left, u64::from(BPF_NOEXIST)));
}

/// Whether the kernel gets all fragments of a packet.
#[inline(always)]
pub(crate) fn is_passed_to_kernel(key: &FragmentKey) -> bool {
    // SAFETY: as above.
    unsafe { FRAGMENT.get(key) }.is_some_and(|fragment| fragment.flags & FRAGMENT_TO_KERNEL != 0)
}

/// Stores the ports of a first fragment.
#[inline(always)]
pub(crate) fn insert_ports(key: &FragmentKey, fragment: &Fragment) {
    // After a failure, the other fragments of this packet are dropped.
    ignore(FRAGMENT.insert(key, fragment, 0));
}

/// Stores the ports of a packet, and returns true, unless it has an entry.
#[inline(always)]
pub(crate) fn insert_ports_if_absent(key: &FragmentKey, fragment: &Fragment) -> bool {
    FRAGMENT
        .insert(key, fragment, u64::from(BPF_NOEXIST))
        .is_ok()
}
