//! The [lanes](overlay_common::lane). They are in arrays, where an entry only changes hands when it has not been used for a while.

use aya_ebpf::{helpers::generated::bpf_ktime_get_coarse_ns, macros::map, maps::Array};
use overlay_common::{
    address::Address,
    lane::{History, LANES, Lane, PEERS, Watch},
};
use overlay_ebpf::decision::{
    lane::place::{self, HASHES},
    socket::is_same,
};
use zerocopy::FromZeros as _;

#[map]
static LANE: Array<Lane> = Array::pinned(LANES, 0);

/// Numbers of entries of `LANE`, which may have gone to other lanes since.
#[map]
static LANE_INDEX: Array<u32> = Array::pinned(2 * HASHES, 0);

#[map]
static LANE_PEER: Array<History> = Array::pinned(PEERS, 0);

#[map]
static LANE_WATCH: Array<Watch> = Array::pinned(HASHES, 0);

/// The unit of [`Watch::until`].
const WATCH_BITS: u32 = 30;

#[inline(always)]
pub(crate) fn now() -> u64 {
    // SAFETY: takes no argument.
    unsafe { bpf_ktime_get_coarse_ns() }
}

#[inline(always)]
fn entry<T>(map: &Array<T>, index: u32) -> Option<&'static mut T> {
    // SAFETY: plain numbers, which another CPU may change meanwhile; `decision::lane` says what that costs. No caller holds two
    // references to one entry.
    map.get_ptr_mut(index).map(|entry| unsafe { &mut *entry })
}

#[inline(always)]
pub(crate) fn get(number: u32) -> Option<&'static mut Lane> {
    entry(&LANE, number)
}

#[inline(always)]
pub(crate) fn index(place: u32) -> Option<&'static mut u32> {
    entry(&LANE_INDEX, place)
}

/// Begins anew if the entry was that of another peer.
#[inline(always)]
pub(crate) fn history(id: u32, peer: &Address) -> Option<&'static mut History> {
    let history = entry(&LANE_PEER, id % PEERS)?;
    if !is_same(&history.peer, peer) {
        history.zero();
        history.peer.words = peer.words;
    }
    Some(history)
}

#[inline(always)]
pub(crate) fn watch(ports: u32) -> Option<&'static mut Watch> {
    entry(&LANE_WATCH, place::watch(ports))
}

/// Whether a connection with these ports may have a lane.
#[inline(always)]
pub(crate) fn is_watched(ports: u32) -> bool {
    let Some(watch) = watch(ports).filter(|it| it.until != 0) else {
        return false;
    };
    if (now() >> WATCH_BITS) as u32 > watch.until {
        watch.until = 0;
    }
    watch.until != 0
}

/// Keeps a lane's connection from the flow cache for as long as the lane lasts.
#[inline(always)]
pub(crate) fn keep_watched(lane: &Lane) {
    let until = (lane.until >> WATCH_BITS) as u32;
    if let Some(watch) = watch(lane.terms.connection.ports).filter(|it| it.until != until) {
        watch.until = until;
    }
}
