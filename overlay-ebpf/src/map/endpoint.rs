//! Containers of this node.

use core::ops::Deref;

use aya_ebpf::{macros::map, maps::HashMap};
use overlay_common::{
    endpoint::{ENDPOINT_UNCHECKED, Endpoint, EndpointKey},
    switch::mac_bytes,
};
use overlay_ebpf::packet::copy::copy;
use zerocopy::FromZeros as _;

use super::{state::barrier, switch::announced_mac};

#[map]
static ENDPOINT: HashMap<EndpointKey, Endpoint> = HashMap::pinned(16384, 0);

/// The copy of an entry. Aligned, because the verifier requires that on the stack.
#[repr(C, align(8))]
#[derive(Clone, Copy)]
pub(crate) struct Copied(Endpoint);

impl Deref for Copied {
    type Target = Endpoint;

    #[inline(always)]
    fn deref(&self) -> &Endpoint {
        &self.0
    }
}

/// The container with this address. `None` also if the kernel gave the entry to another container while it was copied.
#[inline(always)]
pub(crate) fn get(key: &EndpointKey) -> Option<Copied> {
    let mut found = Copied(Endpoint::new_zeroed());
    read(key, &mut found).then_some(found)
}

#[inline(always)]
pub(crate) fn exists(key: &EndpointKey) -> bool {
    ENDPOINT.get_ptr(key).is_some()
}

// Not inlined, so that the verifier checks the caller's code only once.
#[inline(never)]
fn read(key: &EndpointKey, Copied(found): &mut Copied) -> bool {
    // SAFETY: plain data, of any container; see [`super`].
    let Some(entry) = (unsafe { ENDPOINT.get(key) }) else {
        return false;
    };
    copy(entry, found);
    barrier();
    if found.flags & ENDPOINT_UNCHECKED != 0
        && let Some(mac) = announced_mac(found.ifindex)
    {
        found.mac = mac_bytes(mac);
    }
    found.belongs_to(key)
}
