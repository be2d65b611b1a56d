//! Delivers packets to containers of this node.

use overlay_common::{
    endpoint::{ENDPOINT_PASSES_HOST_END, Endpoint, EndpointKey},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{decision::verdict::Verdict, packet::header::Ethernet};

use crate::{map, program::TcFrame};

/// The container for which a peer sent a packet or a request; no other node answers for it.
#[inline(always)]
pub(in crate::program) fn endpoint(key: &EndpointKey) -> Result<&'static Endpoint, Reason> {
    match map::endpoint::get(key) {
        Some(endpoint) => Ok(endpoint),
        None if map::network::get(key.vni).is_some() => Err(Reason::NoEndpoint),
        None => Err(Reason::UnknownNetwork),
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
    Ok(hand_over(frame, endpoint, walk))
}

/// Delivers a frame that has the container's Ethernet address already.
#[inline(always)]
pub(in crate::program) fn hand_over(
    frame: &mut TcFrame,
    endpoint: &Endpoint,
    walk: Walk,
) -> Verdict {
    frame.0.set_packet_host();
    if endpoint.flags & ENDPOINT_PASSES_HOST_END == 0 {
        Verdict::to_container(endpoint.ifindex, walk)
    } else {
        Verdict::through_host_end(endpoint.ifindex, walk)
    }
}
