//! Ethernet addresses, and the listeners of groups.

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    macros::map,
    maps::{HashMap, LruHashMap, RingBuf},
};
use overlay_common::switch::{Learned, ListenerKey, StationKey};
use overlay_ebpf::decision::socket::is_same;

use super::{cache, ignore};

#[map]
static STATION: HashMap<StationKey, u32> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

/// An entry that the kernel evicts returns when the neighbours that miss it resolve its IP address again.
#[map]
static LEARNED: LruHashMap<StationKey, Learned> = LruHashMap::pinned(16384, 0);

#[map]
static ANNOUNCED_MAC: LruHashMap<u32, u64> = LruHashMap::pinned(4096, 0);

#[map]
static LISTENER: HashMap<ListenerKey, u32> = HashMap::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static MEMBERSHIP: RingBuf = RingBuf::pinned(1 << 19, 0);

/// The host end of the endpoint of this node that has an Ethernet address, or 0.
#[inline(always)]
pub(crate) fn station(key: &StationKey) -> u32 {
    // SAFETY: one word, read at once. Callers compare the network of the interface.
    unsafe { STATION.get(key) }.map_or(0, |ifindex| *ifindex)
}

/// Where an Ethernet address was seen.
#[inline(always)]
pub(crate) fn learned(key: &StationKey) -> Option<&'static Learned> {
    // SAFETY: plain data; see [`super`]. One frame may go to another endpoint of its network.
    unsafe { LEARNED.get(key) }
}

/// Stores where an Ethernet address is. After a failure, frames for it are dropped and counted.
#[inline(always)]
pub(crate) fn learn(key: &StationKey, place: &Learned) {
    let is_known = learned(key).is_some_and(|known| {
        is_same(&known.address, &place.address)
            && known.ifindex == place.ifindex
            && known.peer == place.peer
    });
    if !is_known {
        ignore(LEARNED.insert(key, place, 0));
        cache::invalidate_all();
    }
}

/// The Ethernet address at which an endpoint has last announced its own IP address.
#[inline(always)]
pub(crate) fn announced_mac(ifindex: u32) -> Option<u64> {
    // SAFETY: one word, read at once.
    unsafe { ANNOUNCED_MAC.get(ifindex) }.copied()
}

/// Stores it. After a failure, frames are addressed to the interface itself.
#[inline(always)]
pub(crate) fn announce_mac(ifindex: u32, mac: u64) {
    if announced_mac(ifindex) != Some(mac) {
        ignore(ANNOUNCED_MAC.insert(ifindex, mac, 0));
        cache::invalidate_all();
    }
}

/// The host end or peer at a place of a list; 0 for a gap.
#[inline(always)]
pub(crate) fn listener(key: &ListenerKey) -> Option<u32> {
    // SAFETY: one word, read at once; see [`super`]. One copy may go to the listener of another group.
    unsafe { LISTENER.get(key) }.copied()
}

/// Asks the agent to read an endpoint's groups. The ring only fills while no agent runs, and the next one reads those
/// of all endpoints.
#[inline(always)]
pub(crate) fn note_membership(ifindex: u32) {
    if let Some(mut record) = MEMBERSHIP.reserve::<u32>(0) {
        record.write(ifindex);
        record.submit(0);
    }
}
