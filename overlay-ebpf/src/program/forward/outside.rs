//! Packets from a container to its host, and through the host to the outside.

use overlay_common::{
    address::Address,
    flow::SNAT_IPV4,
    interface::{INTERFACE_DOCKER_GATEWAY, Interface},
    network::{NETWORK_INTERNAL, Network},
    node::{Node, gateway_address},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::Packet,
    decision::{
        cache::{Hints, OUTSIDE_RECEIVER},
        outbound,
        socket::{is_loopback, is_same},
        verdict::Verdict,
    },
    packet::{
        header::{PROTOCOL_ICMP, PROTOCOL_TCP},
        side::Side,
        transport::Icmp,
    },
};

use crate::{
    map::{self, config, state::barrier},
    program::{
        TcFrame,
        nat::{gateway, rewrite, transit},
        parse::Parsed,
        respond,
    },
};

/// Sends a packet for an address outside of the network to the host, with the container's transit address as its source.
#[inline(always)]
pub(in crate::program) fn send(
    frame: &mut TcFrame,
    interface: &Interface,
    parsed: &Parsed,
    hints: &mut Hints,
) -> Result<Verdict, Reason> {
    let (key, packet) = (&parsed.key, &parsed.ip);
    if !parsed.lacks_ports && parsed.icmp != Icmp::Error {
        map::contact::note(&key.destination, key.destination_port, key.protocol());
    }
    // The way to the DNS server's address depends on the port.
    hints.is_uncacheable |= outbound::is_dns(&key.destination);
    hints.tracking.needs |= OUTSIDE_RECEIVER;
    barrier();
    let node = map::node::get().ok_or(Reason::NoRoute)?;
    if node.gateway_far == 0 {
        return Err(Reason::NoRoute);
    }
    let network = map::network::get(interface.vni).ok_or(Reason::NoRoute)?;
    may_leave(frame, interface, network, packet)?;
    let (own, transit) = if packet.is_v4 {
        (&interface.ipv4, &interface.transit_ipv4)
    } else {
        (&interface.ipv6, &interface.transit_ipv6)
    };
    // The only other source that is admitted is a link-local one.
    if !is_same(&key.source, own) {
        return Err(Reason::NoRoute);
    }
    if transit.is_unspecified() {
        return Err(Reason::NoTransitAddress);
    }
    if outbound::expires_at_next_hop(frame, packet)?
        && !is_of_this_node(interface, &key.destination)
    {
        respond::time_exceeded(frame, network, packet)?;
        return Ok(respond::back(frame, Walk::TimeExceeded));
    }
    if packet.protocol == PROTOCOL_TCP && frame.0.is_tunnel_gso() {
        map::relay::note(frame.0.ifindex());
        return Err(Reason::TunnelledAggregate);
    }

    // Point of no return.
    transit::translate(frame, &parsed.transport, Side::Source, own, transit)?;
    translate_gateway(frame, interface, parsed)?;
    frame.0.store(0, &node.gateway_mac)?;
    barrier();
    Ok(if is_for_dns_namespace(frame, node, packet) {
        Verdict::redirect(node.dns_ifindex, Walk::Outside)
    } else {
        Verdict::to_host(node.gateway_near, Walk::Outside)
    })
}

#[inline(always)]
fn translate_gateway(
    frame: &mut TcFrame,
    interface: &Interface,
    parsed: &Parsed,
) -> Result<(), Reason> {
    let (destination, transport) = (&parsed.key.destination, &parsed.transport);
    if !gateway::is_of(interface, destination) {
        return Ok(());
    }
    let host = gateway_address(transport.is_v4);
    transit::translate(frame, transport, Side::Destination, destination, &host)
}

/// Passes a fragment for a virtual IP to the host's kernel, which reassembles its packet. The transit address keeps the
/// container's packets apart from those of others.
#[inline(always)]
pub(in crate::program) fn reassemble(
    frame: &mut TcFrame,
    interface: &Interface,
    parsed: &Parsed,
) -> Result<Verdict, Reason> {
    let node = map::node::get().ok_or(Reason::UnknownFragment)?;
    let transit = if parsed.ip.is_v4 {
        &interface.transit_ipv4
    } else {
        &interface.transit_ipv6
    };
    if node.gateway_far == 0 || transit.is_unspecified() {
        return Err(Reason::UnknownFragment);
    }

    // Point of no return.
    rewrite::address(frame, &parsed.transport, Side::Source, transit)?;
    frame.0.store(0, &node.gateway_mac)?;
    Ok(Verdict::redirect(node.gateway_far, Walk::Outside))
}

/// DNS queries go to the server's own namespace, where no rule of the host applies. If that namespace has ended
/// with the agent, the host's stack refuses them at once.
#[inline(always)]
fn is_for_dns_namespace(frame: &TcFrame, node: &Node, packet: &Packet) -> bool {
    node.dns_ifindex != 0
        && outbound::asks_dns(frame, packet)
        && frame.0.has_device(node.dns_ifindex)
}

#[inline(always)]
fn may_leave(
    frame: &TcFrame,
    interface: &Interface,
    network: &Network,
    packet: &Packet,
) -> Result<(), Reason> {
    if outbound::asks_dns(frame, packet) {
        return Ok(());
    }
    // On Docker's driver, the gateway of a network answers ping, and nothing else.
    let is_elsewhere = interface.flags & INTERFACE_DOCKER_GATEWAY != 0
        && !(packet.protocol == PROTOCOL_ICMP && gateway::is_of(interface, &packet.destination));
    if network.flags & NETWORK_INTERNAL != 0 || is_elsewhere {
        return Err(Reason::Internal);
    }
    // Clouds have services at link-local IPv4 addresses. IPv6 has them on every link, and never routes them.
    let is_link_local = !packet.is_v4 && outbound::is_link_local(&packet.destination);
    // The gateway has `route_localnet`.
    if is_link_local || is_loopback(&packet.destination) || is_same(&packet.destination, &SNAT_IPV4)
    {
        return Err(Reason::NoRoute);
    }
    if map::transit::endpoint_of(&packet.destination).is_some()
        || gateway::is_of_host(&packet.destination)
    {
        return Err(Reason::TransitDestination);
    }
    if outbound::looks_like_vxlan(frame, packet, config::port()) {
        return Err(Reason::TunnelPort);
    }
    Ok(())
}

/// Whether the packet is for this node itself, which does not count as a hop.
#[inline(always)]
fn is_of_this_node(interface: &Interface, address: &Address) -> bool {
    outbound::is_dns(address) || map::transit::is_own(address) || gateway::is_of(interface, address)
}
