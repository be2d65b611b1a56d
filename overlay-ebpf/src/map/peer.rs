//! The other nodes.

use aya_ebpf::{macros::map, maps::HashMap};
use overlay_common::{
    address::Address,
    peer::{Peer, PeerDeviceKey},
};

#[map]
static PEER: HashMap<u32, Peer> = HashMap::pinned(4096, 0);

#[map]
static PEER_BY_ADDR: HashMap<Address, u32> = HashMap::pinned(4096, 0);

// `abi::map::PEER_DEVICE`. The name is that of its pin, which must not change.
#[map]
static ARRIVAL: HashMap<PeerDeviceKey, u32> = HashMap::pinned(16384, 0);

/// The peer with this number.
#[inline(always)]
pub(crate) fn get(id: u32) -> Option<&'static Peer> {
    // SAFETY: plain data; see [`super`]. One packet may go to another node, which drops it: it has no such container.
    unsafe { PEER.get(id) }
}

/// The number of the peer with this underlay address.
#[inline(always)]
pub(crate) fn id_of(address: &Address) -> Option<u32> {
    // SAFETY: one word, read at once.
    unsafe { PEER_BY_ADDR.get(address) }.copied()
}

/// The same, if the address may be trusted on this device without asking the host's rules.
#[inline(always)]
pub(crate) fn id_at(address: &Address, ifindex: u32) -> Option<u32> {
    // SAFETY: one word, read at once.
    unsafe { ARRIVAL.get(PeerDeviceKey::new(*address, ifindex)) }.copied()
}

/// A node has peers of its own family only. The verifier knows the node's address, and so skips the code for IPv6.
#[inline(always)]
pub(crate) fn is_v4(peer: &Peer) -> bool {
    super::config::local_ipv6().is_unspecified() || peer.remote.is_v4()
}
