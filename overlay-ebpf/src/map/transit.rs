//! Addresses of this node, and the transit addresses of its containers.

use aya_ebpf::{
    bindings::BPF_F_NO_PREALLOC,
    macros::map,
    maps::{HashMap, LpmTrie},
};
use overlay_common::{address::Address, endpoint::EndpointKey, route::BlockKey};
use overlay_ebpf::decision::socket::is_loopback;

use super::prefix::Aligned;

#[map]
static TRANSIT: HashMap<Address, EndpointKey> = HashMap::pinned(16384, BPF_F_NO_PREALLOC);

#[map]
static OWN_ADDRESS: HashMap<Address, u32> = HashMap::pinned(1024, BPF_F_NO_PREALLOC);

/// The addresses of this node that are not in `OWN_ADDRESS`: ranges, and more than that map can hold.
#[map]
static OWN_RANGE: LpmTrie<BlockKey, u32> = LpmTrie::pinned(65536, BPF_F_NO_PREALLOC);

#[map]
static LAN: LpmTrie<BlockKey, u32> = LpmTrie::pinned(1024, BPF_F_NO_PREALLOC);

/// The device that has this address of this node.
#[inline(always)]
pub(crate) fn device_of(address: &Address) -> Option<u32> {
    // SAFETY: one word, read at once.
    let device = unsafe { OWN_ADDRESS.get(address) }.copied();
    device.filter(|device| *device != 0)
}

/// The container that has a transit address.
#[inline(always)]
pub(crate) fn endpoint_of(address: &Address) -> Option<&'static EndpointKey> {
    // SAFETY: plain data; see [`super`]. One packet of the host may reach another container, which has no such connection.
    unsafe { TRANSIT.get(address) }
}

/// Whether an address is this node's own.
#[inline(always)]
pub(crate) fn is_own(address: &Address) -> bool {
    // SAFETY: as above; only whether there is an entry counts.
    let is_listed = unsafe { OWN_ADDRESS.get(address) }.is_some();
    is_listed || is_in_own_range(address)
}

/// Whether some client reaches this node's published ports at an address, also one of its own processes.
#[inline(never)]
pub(crate) fn is_entry(address: &Address) -> bool {
    is_own(address) || is_loopback(address)
}

#[inline(never)]
fn is_in_own_range(address: &Address) -> bool {
    let key = BlockKey::new(0, *address);
    OWN_RANGE.get(Aligned::new(BlockKey::BITS, key)).is_some()
}

/// Whether a global IPv6 address is on one of this node's links.
#[inline(always)]
pub(crate) fn is_in_lan(address: &Address) -> bool {
    let key = BlockKey::new(0, *address);
    LAN.get(Aligned::new(BlockKey::BITS, key)).is_some()
}
