//! A packet from another node, as `from_underlay` and `from_tunnel` see it.

use overlay_datapath::{
    bpf::KernelInspector,
    control::{Hook, Inspect as _, Key, OperationError, Program, Row},
};
use overlay_model::{Encap, OverlayAddress, PeerEntry, PeerId};

use super::{delivery, ipsec, path, query::Query, steps::Steps};
use crate::shared::Shared;

/// Walks to the end or to the step that stops the packet; returns whether it arrives.
pub(super) fn walk(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let Some((id, peer)) = sender(inspector, query)? else {
        return Ok(steps.stop(
            "sender",
            format!("{} does not belong to any other node", query.source.address),
        ));
    };
    let desired = shared.desired();
    let node = desired.node_at(peer.remote);
    let name = node.map_or("unknown", |node| node.name.as_str());
    steps.pass(
        "sender",
        format!(
            "{} is on node {name} at {}",
            query.source.address, peer.remote
        ),
    );

    if !path::walk(shared, &[Some(peer.remote)], query.carriage(shared), steps) {
        return Ok(false);
    }

    let known = inspector.get(&Key::PeerAddress(peer.remote))?;
    if known != Some(Row::PeerAddress(peer.remote, id)) {
        return Ok(steps.stop(
            "outer source",
            format!(
                "{} is missing from the PEER_BY_ADDR map (unknown-peer); run `overlay repair`",
                peer.remote
            ),
        ));
    }
    steps.pass("outer source", format!("{} is a known node", peer.remote));

    if !has_program(shared, inspector, &peer, steps)? {
        return Ok(false);
    }
    let Some(Row::Network(_, network)) = inspector.get(&Key::Network(query.network.vni))? else {
        return Ok(steps.stop(
            "network",
            "the network is missing from the NETWORK map (unknown-network); run `overlay repair`",
        ));
    };
    steps.pass(
        "network",
        format!("{} has VNI {}", query.network.name, query.network.vni),
    );
    if !ipsec::explain(shared, (&peer, network.is_encrypted), false, steps) {
        return Ok(false);
    }
    if network.is_encrypted {
        let mark = shared.settings.encryption.mark.inbound(id);
        steps.pass(
            "encryption",
            format!("accepted only with mark {mark:#010x}, which the kernel (xfrm) sets on packets encrypted \
                 by that node"),
        );
    }
    deliver(inspector, query, steps)
}

/// The peer that has the source address.
fn sender(
    inspector: &KernelInspector,
    query: &Query,
) -> Result<Option<(PeerId, PeerEntry)>, OperationError> {
    let place = OverlayAddress {
        vni: query.network.vni,
        address: query.source.address,
    };
    let route = match inspector.get(&Key::Route(place))? {
        Some(row) => Some(row),
        None => inspector.block_around(place.vni, place.address)?,
    };
    let Some(Row::Route(_, entry) | Row::Block(_, entry)) = route else {
        return Ok(None);
    };
    let peer = inspector.get(&Key::Peer(entry.peer))?;
    Ok(match peer {
        Some(Row::Peer(id, peer)) => Some((id, peer)),
        Some(_) | None => None,
    })
}

fn has_program(
    shared: &Shared,
    inspector: &KernelInspector,
    peer: &PeerEntry,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let underlay = Hook {
        program: Program::FromUnderlay,
        ifindex: peer.ifindex,
    };
    if peer.ifindex != 0 && peer.encap == Encap::Native && inspector.is_attached(underlay)? {
        steps.pass(
            "program",
            format!("from_underlay is attached to interface {}", peer.ifindex),
        );
        return Ok(true);
    }
    let tunnel = Hook {
        program: Program::FromTunnel,
        ifindex: shared.summary().tunnel,
    };
    if inspector.is_attached(tunnel)? {
        steps.pass(
            "program",
            "from_tunnel receives the packet after the kernel decapsulates it",
        );
        return Ok(true);
    }
    Ok(steps.stop(
        "program",
        "neither from_underlay nor from_tunnel is attached; run `overlay repair` to attach them",
    ))
}

fn deliver(
    inspector: &KernelInspector,
    query: &Query,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let conflict = query
        .destination
        .endpoint
        .as_ref()
        .and_then(|endpoint| endpoint.conflict.as_ref());
    if let Some(reason) = conflict {
        return Ok(steps.stop(
            "endpoint",
            format!("{} is disconnected: {reason}", query.destination),
        ));
    }
    let Some(Row::Endpoint(_, entry)) = inspector.get(&Key::Endpoint(query.target()))? else {
        return Ok(steps.stop(
            "delivery",
            format!(
                "{} is missing from the ENDPOINT map (no-endpoint); run `overlay repair`",
                query.destination
            ),
        ));
    };
    Ok(delivery::explain(&entry, "through", steps))
}
