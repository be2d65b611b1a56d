//! This node.

use aya_ebpf::{macros::map, maps::Array};
use overlay_common::node::Node;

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
