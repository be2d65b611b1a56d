//! Endpoints that pass TCP from other nodes on to the outside. Before Linux 7.3, a GSO packet that the programs have
//! decapsulated stays marked as a tunnel's, which a card may believe. So the vxlan device decapsulates those for them.

use aya_ebpf::{macros::map, maps::LruHashMap};

use super::{cache, ignore};

/// By the interface index of the host end. Not pinned: new programs learn it again.
#[map]
static RELAY: LruHashMap<u32, u32> = LruHashMap::with_max_entries(1, 0);

/// In place of a receiver that is not known yet.
pub(crate) const ANY: u32 = 0;

#[inline(always)]
pub(crate) fn note(ifindex: u32) {
    // After a failure, the next GSO packet is dropped, too.
    ignore(RELAY.insert(ifindex, 1, 0));
    ignore(RELAY.insert(ANY, 1, 0));
    cache::invalidate_all();
}

#[inline(never)]
pub(crate) fn is_known(ifindex: u32) -> bool {
    RELAY.get_ptr(ifindex).is_some()
}
