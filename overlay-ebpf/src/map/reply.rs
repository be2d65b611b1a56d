//! The endpoints through which containers reply to the clients of published ports.

use aya_ebpf::{bindings::BPF_F_NO_PREALLOC, macros::map, maps::HashMap};
use overlay_common::reply::{ReplyKey, ReplyPath};

#[map]
static REPLY_PATH: HashMap<ReplyKey, ReplyPath> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

#[inline(always)]
pub(crate) fn path(key: &ReplyKey) -> Option<&'static ReplyPath> {
    // SAFETY: plain data; see [`super`]. With a wrong value, one packet is looked up among the connections of another endpoint.
    unsafe { REPLY_PATH.get(key) }
}
