//! Packets from a container to its host, and through it to the outside.

use overlay_common::{
    address::Address,
    flow::STAND_IN_IPV4,
    interface::Interface,
    network::{NETWORK_INTERNAL, Network},
    node::Node,
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    answer::time_exceeded,
    arrival::admission::{ETHERNET, Packet},
    decision::{
        budget::Answer, cache::OUTSIDE_RECEIVER, outbound, path_mtu, socket::is_same,
        verdict::Verdict,
    },
    packet::{
        header::{Ipv4, Ipv6, PROTOCOL_TCP},
        side::Side,
    },
};

use super::{nat, transit_nat};
use crate::{
    map::{
        self, config, scratch,
        work::{Work, barrier},
    },
    program::{TcFrame, answer, outlined::outlined_verdict},
};

/// Sends a packet for an address outside the network to the host, with the container's transit address as its source.
/// `work.key` is its flow, or has the scope 0.
#[inline(always)]
pub(in crate::program) fn leave(
    frame: &mut TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    outlined_verdict(frame, work, |frame, work| {
        if work.key.scope != 0 {
            let key = &work.key;
            map::contact::note(&key.destination, key.destination_port, key.protocol());
        }
        // The way to the DNS server depends on the port.
        work.is_cacheable &= !outbound::is_dns(&work.packet.destination);
        work.tracking.needs |= OUTSIDE_RECEIVER;
        barrier();
        send(frame, interface, &work.packet)
    })
}

#[inline(always)]
fn send(frame: &mut TcFrame, interface: &Interface, packet: &Packet) -> Result<Verdict, Reason> {
    let node = map::node::get().ok_or(Reason::NoRoute)?;
    if node.gateway_ifindex == 0 {
        return Err(Reason::NoRoute);
    }
    let network = map::network::get(interface.vni).ok_or(Reason::NoRoute)?;
    may_leave(frame, network, packet)?;
    let (own, transit) = if packet.is_v4 {
        (&interface.ipv4, &interface.transit_ipv4)
    } else {
        (&interface.ipv6, &interface.transit_ipv6)
    };
    // The only other source that is admitted is a link-local one.
    if outbound::source(frame, packet.is_v4)? != *own {
        return Err(Reason::NoRoute);
    }
    if transit.is_unspecified() {
        return Err(Reason::NoTransitAddress);
    }
    if outbound::expires_at_next_hop(frame, packet)? && !is_of_this_node(&packet.destination) {
        let mut verdict = Verdict::PASS;
        send_time_exceeded(frame, network, packet, &mut verdict)?;
        return Ok(verdict);
    }

    if packet.protocol == PROTOCOL_TCP && frame.0.is_tunnelled_aggregate() {
        map::relay::note(frame.0.ifindex());
        return Err(Reason::TunnelledAggregate);
    }
    // In a map, so that the verifier checks the following code only once.
    let verdict = &mut map::work::current()?.verdict;
    *verdict = if is_for_dns_namespace(frame, node, packet) {
        Verdict::redirect(node.dns_ifindex, Walk::Outside)
    } else {
        Verdict::to_host(node.gateway_near, Walk::Outside)
    };
    barrier();

    // Point of no return.
    transit_nat::translate(frame, Side::Source, own, transit)?;
    frame.0.store(0, &node.gateway_mac)?;
    Ok(*verdict)
}

/// Lets the host's kernel put the fragments of a packet for a virtual address together. Its transit address keeps the
/// container's packets apart from those of others.
#[inline(always)]
pub(in crate::program) fn reassemble(
    frame: &mut TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    outlined_verdict(frame, work, |frame, work| {
        let node = map::node::get().ok_or(Reason::UnknownFragment)?;
        let transit = if work.packet.is_v4 {
            &interface.transit_ipv4
        } else {
            &interface.transit_ipv6
        };
        if node.gateway_ifindex == 0 || transit.is_unspecified() {
            return Err(Reason::UnknownFragment);
        }

        // Point of no return.
        nat::address(frame, &work.transport, Side::Source, transit)?;
        frame.0.store(0, &node.gateway_mac)?;
        Ok(Verdict::redirect(node.gateway_ifindex, Walk::Outside))
    })
}

/// DNS queries go to the server's own namespace, where no rule of the host applies. It ends with the agent; then the
/// host's stack says at once that nobody answers.
#[inline(always)]
fn is_for_dns_namespace(frame: &TcFrame, node: &Node, packet: &Packet) -> bool {
    node.dns_ifindex != 0
        && outbound::asks_dns(frame, packet)
        && frame.0.has_device(node.dns_ifindex)
}

#[inline(always)]
fn may_leave(frame: &TcFrame, network: &Network, packet: &Packet) -> Result<(), Reason> {
    if outbound::asks_dns(frame, packet) {
        return Ok(());
    }
    if network.flags & NETWORK_INTERNAL != 0 {
        return Err(Reason::Internal);
    }
    // Clouds have services at link-local IPv4 addresses. IPv6 has them on every link, and never routes them.
    let is_link_local = !packet.is_v4 && outbound::is_link_local(&packet.destination);
    if is_link_local || is_same(&packet.destination, &STAND_IN_IPV4) {
        return Err(Reason::NoRoute);
    }
    if map::transit::behind(&packet.destination).is_some() {
        return Err(Reason::TransitDestination);
    }
    if outbound::looks_like_vxlan(frame, packet, config::port()) {
        return Err(Reason::TunnelPort);
    }
    Ok(())
}

/// Whether the packet is for this node itself, which does not count as a hop.
#[inline(always)]
fn is_of_this_node(address: &Address) -> bool {
    outbound::is_dns(address) || map::transit::is_own(address)
}

/// Sends the container an ICMP "time exceeded" from its network's gateway.
#[inline(always)]
fn send_time_exceeded(
    frame: &mut TcFrame,
    network: &Network,
    packet: &Packet,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    if path_mtu::is_icmp_error_forbidden(frame, packet)? {
        return Err(Reason::HopLimit);
    }
    map::budget::take(Answer::TimeExceeded, frame.0.ifindex())?;
    *verdict = if packet.is_v4 {
        let (ethernet, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
        let start = frame.header(ETHERNET + size_of::<Ipv4>())?;
        let gateway = &network.gateway_ipv4;
        let reply =
            scratch::fill(|reply| time_exceeded::reply_v4(ethernet, ip, start, gateway, reply))?;
        answer::back_to_container(frame, reply, Walk::TimeExceeded)?
    } else {
        let (ethernet, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
        let start = frame.header(ETHERNET + size_of::<Ipv6>())?;
        let gateway = &network.gateway_ipv6;
        let reply =
            scratch::fill(|reply| time_exceeded::reply_v6(ethernet, ip, start, gateway, reply))?;
        answer::back_to_container(frame, reply, Walk::TimeExceeded)?
    };
    Ok(())
}
