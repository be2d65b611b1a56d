//! Takes a packet to its container, its node or the host.

pub(super) mod deliver;
pub(super) mod detour;
pub(super) mod encapsulate;
pub(super) mod group;
pub(super) mod neighbour;
pub(super) mod next_hop;
pub(crate) mod offload;
pub(super) mod outside;
pub(super) mod oversize;
pub(super) mod path;
pub(super) mod sources;
pub(super) mod stamp;
