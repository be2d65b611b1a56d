//! A packet from a container of this node, as `from_container` sees it.

use overlay_config::Cluster;
use overlay_datapath::{
    bpf::KernelInspector,
    control::{Hook, Inspect as _, Key, OperationError, Program, Row, planner},
};
use overlay_kernel::netlink::Socket;
use overlay_model::{
    Encap, InterfaceEntry, OverlayAddress, PeerEntry, PeerId, Protocol, RouteEntry, chain,
};

use super::{delivery, ipsec, outside, path, query::Query, service, steps::Steps, switch};
use crate::{doctor, host_network::TUNNEL_NAME, shared::Shared, status::lanes::Survey};

/// Walks to the end or to the step that stops the packet; returns whether it arrives.
pub(super) fn walk(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let Some(interface) = may_send(inspector, query, steps)? else {
        return Ok(false);
    };
    if let Some(dropped) = doctor::spoofed_packets(shared) {
        steps.note(
            "source",
            format!("this node has {dropped}; {}", doctor::SOURCE_CHECK_ADVICE),
        );
    }
    if let Some(group) = switch::group(query) {
        return switch::to_group(inspector, query, group, steps);
    }
    if let Some(Row::Endpoint(_, entry)) = inspector.get(&Key::Endpoint(query.target()))? {
        return Ok(delivery::explain(&entry, "on this node, through", steps));
    }
    if let Some(vip) = service::at(inspector, query)? {
        let is_served = service::walk(shared, inspector, query, &vip, steps)?;
        if is_served && interface.is_encrypted {
            let detail = "done by the kernel (xfrm) if the task is on another node";
            steps.pass("encryption", detail);
        }
        return Ok(is_served);
    }
    if query.network.gateways.contains(&query.destination.address) || is_outside(inspector, query)?
    {
        return outside::walk(shared, inspector, query, &interface, steps);
    }
    let Some(route) = find_route(shared, inspector, query, steps)? else {
        return Ok(false);
    };
    let Some(Row::Peer(_, peer)) = inspector.get(&Key::Peer(route.peer))? else {
        return Ok(steps.stop(
            "peer",
            format!(
                "the route points to peer {}, which is missing from the PEER map; run `overlay repair`",
                route.peer.0
            ),
        ));
    };
    let desired = shared.desired();
    let node = desired.node_at(peer.remote);
    let name = node.map_or("unknown", |node| node.name.as_str());
    steps.pass("peer", format!("node {name} at {}", peer.remote));
    Ok(is_in_use(shared, query, name, steps)
        && send(shared, query, (&peer, interface.is_encrypted), steps)
        && path::walk(shared, &[Some(peer.remote)], query.carriage(shared), steps))
}

/// Whether an endpoint of the node has the destination, as far as this node knows.
fn is_in_use(shared: &Shared, query: &Query, node: &str, steps: &mut Steps) -> bool {
    let address = query.destination.address;
    if let Cluster::Static(_) = shared.settings.cluster {
        let detail = format!("in a static cluster, only {node} knows whether {address} is in use");
        steps.note("endpoint", detail);
        return true;
    }
    let zone = shared.names.zone();
    let Some(name) = zone.endpoint_at(query.target()) else {
        let detail =
            format!("{address} is not in use, so node {node} drops the packet (no-endpoint)");
        return steps.stop("endpoint", detail);
    };
    steps.pass(
        "endpoint",
        format!("{address} belongs to {name} on that node"),
    );
    true
}

/// The other node that leases an address. A node that is down has no routes.
pub(super) fn lease_holder(shared: &Shared, place: OverlayAddress) -> Option<String> {
    let zone = shared.names.zone();
    let leases = zone.view().leases_of(place.vni);
    let around = leases.filter(|it| it.block.contains(&place.address));
    let lease = around.max_by_key(|lease| lease.block.prefix_len())?;
    let member = zone.view().members.get(&lease.node)?;
    (member.data_path != shared.desired().this).then(|| member.hostname.clone())
}

fn may_send(
    inspector: &KernelInspector,
    query: &Query,
    steps: &mut Steps,
) -> Result<Option<InterfaceEntry>, OperationError> {
    let mut stop = |step: &str, detail: String| {
        steps.stop(step, detail);
        Ok(None)
    };
    let Some(endpoint) = &query.source.endpoint else {
        return stop("interface", "the sender is not on this node".to_owned());
    };
    let ifindex = endpoint.host_ifindex;
    let interface = &endpoint.host_interface;
    let hook = Hook {
        program: Program::FromContainer,
        ifindex,
    };
    if let Some(reason) = &endpoint.conflict {
        return stop(
            "endpoint",
            format!("{} is disconnected: {reason}", endpoint.name),
        );
    }
    if !inspector.is_attached(hook)? {
        return stop(
            "program",
            format!(
                "from_container is not attached to {interface}; run `overlay repair` to attach it"
            ),
        );
    }
    steps.pass(
        "program",
        format!("from_container is attached to {interface}"),
    );

    let Some(Row::Interface(_, entry)) = inspector.get(&Key::Interface(ifindex))? else {
        steps.stop(
            "interface",
            format!(
                "{interface} is missing from the INTERFACE map (unknown-interface); run `overlay repair`"
            ),
        );
        return Ok(None);
    };
    let source = query.source.address;
    let allowed = if source.is_ipv4() {
        entry.ipv4
    } else {
        entry.ipv6
    };
    if entry.vni != query.network.vni || allowed != Some(source) {
        steps.stop(
            "source",
            format!("{interface} is not allowed to send from {source} (spoofed-address); run `overlay repair`"),
        );
        return Ok(None);
    }
    steps.pass(
        "source",
        format!(
            "{interface} is allowed to send from {source} and {}",
            entry.mac
        ),
    );
    Ok(Some(entry))
}

/// Whether no subnet of the network and no route has the destination.
fn is_outside(inspector: &KernelInspector, query: &Query) -> Result<bool, OperationError> {
    let target = query.target();
    let is_inside = query.network.subnet_of(target.address).is_some()
        || inspector.get(&Key::Route(target))?.is_some()
        || inspector
            .block_around(target.vni, target.address)?
            .is_some();
    Ok(!is_inside)
}

fn find_route(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    steps: &mut Steps,
) -> Result<Option<RouteEntry>, OperationError> {
    let target = query.target();
    if let Some(Row::Route(_, entry)) = inspector.get(&Key::Route(target))? {
        steps.pass("route", format!("{} has its own route", target.address));
        return Ok(Some(entry));
    }
    if let Some(Row::Block((_, block), entry)) =
        inspector.block_around(target.vni, target.address)?
        && entry.peer != PeerId::NOBODY
    {
        steps.pass("route", format!("{} is in block {block}", target.address));
        return Ok(Some(entry));
    }
    switch::note_unchecked(inspector, query, steps)?;
    let network = &query.network;
    let why = if network.subnet_of(target.address).is_none() {
        format!("it is not in any subnet of network {}", network.name)
    } else if let Some(node) = lease_holder(shared, target) {
        format!("it belongs to node {node}, which is unreachable")
    } else {
        let desired = shared.desired();
        let this = desired.this_node();
        let own = this.and_then(|node| node.blocks.get(&target.vni));
        let is_own =
            own.is_some_and(|blocks| blocks.iter().any(|block| block.contains(&target.address)));
        if is_own {
            "it is in this node's block but is not assigned to an endpoint".to_owned()
        } else {
            "it is not in any node's block and has no route of its own".to_owned()
        }
    };
    steps.stop(
        "route",
        format!("no route to {} (no-route): {why}", target.address),
    );
    Ok(None)
}

fn send(
    shared: &Shared,
    query: &Query,
    (peer, is_encrypted): (&PeerEntry, bool),
    steps: &mut Steps,
) -> bool {
    if peer.ifindex == 0 {
        return steps.stop(
            "underlay",
            format!(
                "the host has no route to {} (no-underlay); see `ip route get {}`",
                peer.remote, peer.remote
            ),
        );
    }
    let mut socket = match Socket::open() {
        Ok(socket) => socket,
        Err(error) => return steps.stop("underlay", chain(&error)),
    };
    match socket.link_by_index(peer.ifindex) {
        Ok(link) if link.is_up() => {
            let via = peer.next_hop.filter(|hop| *hop != peer.remote);
            let via = via.map_or_else(String::new, |hop| format!(" via {hop}"));
            steps.pass(
                "underlay",
                format!("sent on {}{via} from {}", link.name, peer.local),
            );
        }
        Ok(link) => {
            return steps.stop("underlay", format!("{} is down; bring it up", link.name));
        }
        Err(_gone) => {
            return steps.stop(
                "underlay",
                format!(
                    "interface {} no longer exists; run `overlay repair` to find another route",
                    peer.ifindex
                ),
            );
        }
    }
    note_lanes(shared, query, peer, steps);
    if is_encrypted || peer.encap == Encap::Device {
        match socket.find_link(TUNNEL_NAME) {
            Ok(Some(link)) if link.is_up() => {
                steps.pass(
                    "encapsulation",
                    format!("done by the kernel device {TUNNEL_NAME}"),
                );
            }
            Ok(Some(_) | None) | Err(_) => {
                return steps.stop(
                    "encapsulation",
                    format!("{TUNNEL_NAME} is missing or down; run `overlay repair` to restore it"),
                );
            }
        }
    } else if peer.is_gso_by_device {
        steps.pass("encapsulation", format!("done by the eBPF program; for GSO packets by {TUNNEL_NAME}, if the host's output rules allow it"));
    } else {
        steps.pass("encapsulation", "done by the eBPF program");
    }
    if is_encrypted {
        let mark = shared.settings.encryption.mark.outbound();
        steps.pass(
            "encryption",
            format!("done by the kernel (xfrm), selected by mark {mark:#010x}"),
        );
    }
    if !ipsec::explain(shared, (peer, is_encrypted), true, steps) {
        return false;
    }
    note_mtu(shared, query, (peer, is_encrypted), steps);
    true
}

fn note_lanes(shared: &Shared, query: &Query, peer: &PeerEntry, steps: &mut Steps) {
    let (desired, lanes) = (shared.desired(), Survey::of(shared));
    let network = desired.network_by_vni(query.network.vni);
    if query.network.subnet_of(query.source.address).is_some()
        && query.port.is_none_or(|it| it.protocol == Protocol::Tcp)
        && network.is_some_and(|it| lanes.is_wanted(it, peer.remote))
    {
        if let Some(reason) = lanes.obstacle(peer.remote) {
            steps.note("lanes", format!("not used, because {reason}"));
        } else {
            let port = shared.settings.lane_port;
            let text = format!("a busy TCP connection leaves the tunnel for a lane to port {port}");
            steps.pass("lanes", text);
        }
    }
}

fn note_mtu(
    shared: &Shared,
    query: &Query,
    (peer, is_encrypted): (&PeerEntry, bool),
    steps: &mut Steps,
) {
    let overhead = planner::overhead(peer.remote);
    let outer = if is_encrypted {
        planner::within_esp(peer.remote, peer.mtu, peer.is_esp_in_udp)
    } else {
        peer.mtu
    };
    let largest = outer.saturating_sub(overhead);
    let network = shared.summary().mtus.get(&query.network.vni).copied();
    match network {
        Some(mtu) if mtu > largest => steps.note(
            "mtu",
            format!("the network's MTU is {mtu}, but the path only allows {largest} bytes: larger packets are rejected \
                 with an ICMP error or fragmented"),
        ),
        Some(_) | None => steps.pass("mtu", format!("the path allows packets of up to {largest} bytes")),
    }
}
