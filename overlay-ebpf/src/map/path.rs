//! What routers have reported about the paths to other nodes. The programs alone use these maps, and begin with empty
//! ones when they are loaded. They are pinned for a program that is loaded later.

use aya_ebpf::{
    macros::map,
    maps::{Array, LruHashMap},
};
use overlay_common::{address::Address, peer::Peer};
use overlay_ebpf::response::too_big::{Narrow, Report};

use super::{cache, flow::now};
use crate::context;

#[map]
static NARROW_PATH: LruHashMap<Address, Narrow> = LruHashMap::pinned(4096, 0);

/// 1 once there was a report of a kind. Most hosts have no narrow path, and need no lookup for each packet.
#[map]
static NARROW_SEEN: Array<u32> = Array::pinned(2, 0);

/// The kinds of reports: those in `NARROW_PATH`, and those that only the host's routing table may know.
const STORED: u32 = 0;
const LEFT_TO_HOST: u32 = 1;

/// The secret number in flow labels, or 0 before the first packet.
#[map]
static LABEL_SECRET: Array<u32> = Array::pinned(1, 0);

/// The secret number in the flow labels of our packets.
#[inline(always)]
pub(crate) fn secret() -> u32 {
    let Some(place) = LABEL_SECRET.get_ptr_mut(0) else {
        return 0;
    };
    // SAFETY: a valid entry, read in one piece.
    let secret = unsafe { place.read_volatile() };
    if secret != 0 {
        return secret;
    }
    // If several CPUs do this at once, reports about their first packets may not be accepted.
    let secret = context::random() | 1 << 31;
    // SAFETY: as above.
    unsafe { place.write_volatile(secret) };
    secret
}

/// Stores a router's report.
#[inline(always)]
pub(crate) fn insert(report: &Report) {
    let narrow = Narrow {
        mtu: report.mtu,
        reported: now(),
    };
    if NARROW_PATH.insert(report.receiver, narrow, 0).is_ok() {
        note(STORED);
    }
}

/// Notes that a report was left to the host.
#[inline(always)]
pub(crate) fn leave_to_host() {
    note(LEFT_TO_HOST);
}

/// Whether the host's routing table may know a narrower path than [`mtu`].
#[inline(always)]
pub(crate) fn is_left_to_host() -> bool {
    was_seen(LEFT_TO_HOST)
}

#[inline(always)]
fn note(kind: u32) {
    if let Some(seen) = NARROW_SEEN.get_ptr_mut(kind) {
        // SAFETY: a valid entry, which is never set back.
        unsafe { seen.write_volatile(1) };
    }
    cache::invalidate_all();
}

#[inline(always)]
fn was_seen(kind: u32) -> bool {
    NARROW_SEEN.get(kind).is_some_and(|seen| *seen != 0)
}

/// MTU of the path to a peer: the largest outer layer-3 packet, bytes.
#[inline(always)]
pub(crate) fn mtu(peer: &Peer) -> u32 {
    if peer.remote.is_v4() || !was_seen(STORED) {
        return peer.mtu;
    }
    // SAFETY: plain data. If the entry is given to another path meanwhile, one packet is measured by that.
    let narrow = unsafe { NARROW_PATH.get(peer.remote) };
    narrow.map_or(peer.mtu, |narrow| narrow.mtu_at(now(), peer.mtu))
}
