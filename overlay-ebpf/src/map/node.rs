//! This node.

use aya_ebpf::{macros::map, maps::Array};
use overlay_common::{
    address::Address,
    flow::{FRONT_IPV4, FRONT_IPV6},
    node::Node,
};

#[map]
static NODE: Array<Node> = Array::pinned(1, 0);

/// The entry of this node.
#[inline(always)]
pub(crate) fn get() -> Option<&'static Node> {
    NODE.get(0)
}

/// The network in which nodes forward the packets of published ports, or 0.
#[inline(always)]
pub(crate) fn ingress_vni() -> u32 {
    get().map_or(0, |node| node.ingress_vni)
}

#[inline(always)]
pub(crate) fn is_ingress(vni: u32) -> bool {
    vni != 0 && ingress_vni() == vni
}

/// Whether containers see the host, and the host sees them, as with 0.4.0.
#[inline(always)]
pub(crate) fn keeps_addresses() -> bool {
    get().is_none_or(|node| node.has_front == 0)
}

#[inline(always)]
pub(crate) fn front(is_v4: bool) -> Address {
    if is_v4 {
        Address::from_v4(front_ipv4().to_ne_bytes())
    } else {
        FRONT_IPV6
    }
}

#[inline(always)]
fn front_ipv4() -> u32 {
    let kept = u32::from_ne_bytes(FRONT_IPV4.last_four());
    // Without a branch, which would double the verifier's work.
    get().map_or(kept, |node| {
        kept ^ (kept ^ u32::from_ne_bytes(node.front_ipv4)).wrapping_mul(node.has_front.into())
    })
}
