//! Delivers packets to containers of this node.

use overlay_common::{
    endpoint::{ENDPOINT_PASSES_HOST_END, Endpoint, EndpointKey},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{decision::verdict::Verdict, packet::header::Ethernet};

use crate::{map, program::TcFrame};

/// The reason to drop a packet from another node whose endpoint does not exist.
#[inline(always)]
pub(in crate::program) fn why_missing(key: &EndpointKey) -> Reason {
    if map::network::get(key.vni).is_some() {
        Reason::NoEndpoint
    } else {
        Reason::UnknownNetwork
    }
}

/// Hands a frame without outer headers to the container, addressed to its own Ethernet address.
#[inline(always)]
pub(in crate::program) fn into_container(
    frame: &mut TcFrame,
    endpoint: &Endpoint,
    walk: Walk,
) -> Result<Verdict, Reason> {
    // A write would copy the head of a packet that its sender still holds, so it is made only when the
    // sender's neighbour table is stale.
    if frame.header::<Ethernet>(0)?.destination != endpoint.mac {
        frame.0.store(0, &endpoint.mac)?;
    }
    frame.0.set_packet_host();
    Ok(if endpoint.flags & ENDPOINT_PASSES_HOST_END == 0 {
        Verdict::to_container(endpoint.ifindex, walk)
    } else {
        Verdict::through_host_end(endpoint.ifindex, walk)
    })
}
