//! Containers of this node.

use aya_ebpf::{macros::map, maps::HashMap};
use overlay_common::{
    endpoint::{ENDPOINT_UNCHECKED, Endpoint, EndpointKey},
    switch::mac_bytes,
};
use overlay_ebpf::packet::copy::copy;

use super::{
    switch::announced_mac,
    work::{barrier, state},
};

#[map]
static ENDPOINT: HashMap<EndpointKey, Endpoint> = HashMap::pinned(16384, 0);

/// The container with this address: a copy, which is valid until the next call. `None` also if the entry was given to
/// another container while it was read.
#[inline(always)]
pub(crate) fn get(key: &EndpointKey) -> Option<&'static Endpoint> {
    if is_found(key) {
        last().map(|found| &*found)
    } else {
        None
    }
}

/// The entry that was looked up last.
#[inline(always)]
fn last() -> Option<&'static mut Endpoint> {
    let state = state().ok()?;
    // SAFETY: the copy is this CPU's; any bytes are valid; and callers use their copy before the next call.
    Some(unsafe { &mut (*state).endpoint })
}

// Not inlined, so that the verifier checks the following code only once.
#[inline(never)]
fn is_found(key: &EndpointKey) -> bool {
    // SAFETY: plain data, of any container; see [`super`].
    let Some(entry) = (unsafe { ENDPOINT.get(key) }) else {
        return false;
    };
    let Some(found) = last() else {
        return false;
    };
    copy(entry, found);
    barrier();
    if found.flags & ENDPOINT_UNCHECKED != 0 {
        follow_announcement(found);
    }
    found.belongs_to(key)
}

#[inline(never)]
fn follow_announcement(endpoint: &mut Endpoint) {
    if let Some(mac) = announced_mac(endpoint.ifindex) {
        endpoint.mac = mac_bytes(mac);
    }
}
