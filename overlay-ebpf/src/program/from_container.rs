//! Everything that a container sends: TC ingress of the host end of its veth pair, or the far end of its netkit pair.

use overlay_common::{
    address::derived_mac,
    endpoint::{ENDPOINT_BALANCED, EndpointKey},
    interface::{INTERFACE_ENCRYPTED, Interface},
    reason::Reason,
    route::NOBODY,
    walk::Walk,
};
use overlay_ebpf::{
    admission::{self, Admitted, Packet},
    header::{ETHERTYPE_IPV6, Ethernet},
    next::Next,
    protection::Protection,
    verdict::Verdict,
};

use super::{
    TcFrame, answer, deliver,
    encapsulate::{self, Tunnel},
    mesh, neighbour,
    outlined::outlined_verdict,
    outside,
    service::{self, Balanced},
};
use crate::map::{
    self,
    work::{Work, barrier},
};

/// Ethernet, IPv4 and TCP without options: what the kernel keeps together at the start of a packet.
const HEADERS_V4: u32 = 54;
/// Ethernet, IPv6 and a neighbour solicitation.
const HEADERS_V6: u32 = 78;

/// The result of the lookup in the network's endpoints and routes.
struct Direct {
    /// The verdict, if it is final.
    verdict: Verdict,
    destination: Destination,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Destination {
    /// An endpoint; the verdict is final.
    Endpoint,
    /// An endpoint that uses services, so that the packet may be a task's answer.
    ServiceClient,
    /// No endpoint: a service, an unused address, or an address outside of the network.
    Other,
}

/// Decides about a packet from a container.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    let mut direct = Direct {
        verdict: Verdict::PASS,
        destination: Destination::Endpoint,
    };
    forward_directly(frame, &mut direct)?;
    if direct.destination == Destination::Endpoint {
        return Ok(direct.verdict);
    }
    let interface = map::interface::get(frame.0.ifindex()).ok_or(Reason::UnknownInterface)?;
    let work = map::work::get(interface.vni, protection(interface))?;
    if direct.destination == Destination::ServiceClient {
        return to_client(frame, work);
    }
    forward_elsewhere(frame, interface, work)
}

// Not inlined, so that its stack is free again for the rest.
#[inline(never)]
fn forward_directly(frame: &mut TcFrame, direct: &mut Direct) -> Result<(), Reason> {
    let ifindex = frame.0.ifindex();
    let interface = map::interface::get(ifindex).ok_or(Reason::UnknownInterface)?;
    // Read before the packet is admitted: if the entry is given to another endpoint meanwhile, that endpoint's addresses
    // do not admit it.
    let network = (interface.vni, protection(interface));
    barrier();
    frame.0.unmark();
    if !frame.0.remove_priority_tag() {
        return Err(Reason::UnsupportedProtocol);
    }
    frame.0.pull(HEADERS_V4);
    if frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV6 {
        frame.0.pull(HEADERS_V6);
    }

    direct.verdict = match admission::admit(frame, interface)? {
        Admitted::ArpRequest { target } => {
            let mac = neighbour::mac_of(interface.vni, target)?;
            answer::arp_to_container(frame, mac)?
        }
        Admitted::NeighbourSolicitation { target } => {
            let mac = neighbour::mac_of(interface.vni, target)?;
            answer::neighbour_to_container(frame, target, mac)?
        }
        Admitted::Packet(packet) => forward(frame, network, &packet, &mut direct.destination)?,
    };
    Ok(())
}

#[inline(always)]
fn forward(
    frame: &mut TcFrame,
    (vni, protection): (u32, Protection),
    packet: &Packet,
    destination: &mut Destination,
) -> Result<Verdict, Reason> {
    let key = EndpointKey::new(vni, packet.destination);
    if let Some(endpoint) = map::endpoint::get(&key) {
        if endpoint.flags & ENDPOINT_BALANCED != 0 {
            *destination = Destination::ServiceClient;
            map::work::get(vni, protection)?.packet = *packet;
            return Ok(Verdict::PASS);
        }
        return deliver::into_container(frame, endpoint, Walk::Local);
    }
    let route = match map::route::get(&key) {
        Some(route) if route.peer != NOBODY => route,
        other => {
            *destination = Destination::Other;
            let work = map::work::get(vni, protection)?;
            work.packet = *packet;
            work.is_outside = other.is_none();
            return Ok(Verdict::PASS);
        }
    };
    let peer = map::peer::get(route.peer).ok_or(Reason::NoPeer)?;
    let mac = neighbour::remote_mac(route, &packet.destination);
    let receiver = (mac, Walk::Encapsulated);
    encapsulate::to_peer(frame, Tunnel { vni, protection }, packet, receiver, peer)
}

/// Whether a container's packets must be encrypted between nodes.
#[inline(always)]
fn protection(interface: &Interface) -> Protection {
    Protection::from_flag(interface.flags & INTERFACE_ENCRYPTED != 0)
}

/// A packet for an endpoint of this node that uses services.
#[inline(always)]
fn to_client(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let key = EndpointKey::new(work.vni, work.packet.destination);
    let endpoint = map::endpoint::get(&key).ok_or(Reason::NoEndpoint)?;
    let walk = if service::restore(frame, work)? {
        Walk::BalancedAnswer
    } else {
        Walk::Local
    };
    deliver::into_container(frame, endpoint, walk)
}

/// A packet for an address that no endpoint and no route has: for a service, or for the outside. `work` has the
/// packet.
#[inline(always)]
fn forward_elsewhere(
    frame: &mut TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    let mut balanced = Balanced::NotAVip;
    if map::config::packet_lb() != 0 {
        balanced = service::balance(frame, work)?;
    }
    if balanced == Balanced::Error {
        balanced = service::report_to_task(frame, work)?;
    }
    if balanced == Balanced::Refused {
        balanced = service::refuse(frame, work)?;
    }
    match balanced {
        Balanced::NotAVip | Balanced::Error if work.is_outside => {
            to_outside(frame, interface, work)
        }
        Balanced::NotAVip | Balanced::Error | Balanced::Refused => Err(Reason::NoRoute),
        Balanced::Answered(walk) => Ok(answer::back(frame, walk)),
        Balanced::Unordered => outside::reassemble(frame, interface, work),
        Balanced::ToLocalTask => outlined_verdict(frame, work, to_local_task),
        Balanced::ToRemoteTask => outlined_verdict(frame, work, to_remote_task),
    }
}

/// A balanced packet for a task of this node.
#[inline(always)]
fn to_local_task(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let key = EndpointKey::new(work.vni, work.packet.destination);
    let endpoint = map::endpoint::get(&key).ok_or(Reason::NoEndpoint)?;
    deliver::into_container(frame, endpoint, Walk::Balanced)
}

/// A balanced packet for a task of another node.
#[inline(always)]
fn to_remote_task(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    let receiver = (derived_mac(&work.packet.destination), Walk::Balanced);
    let tunnel = Tunnel {
        vni: work.vni,
        protection: work.protection,
    };
    encapsulate::to_peer(frame, tunnel, &work.packet, receiver, peer)
}

/// A packet for an address outside the network: a task's answer to an outside client, or a container's own traffic.
#[inline(always)]
fn to_outside(
    frame: &mut TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    let mut next = mesh::answer::decide(frame, work)?;
    if next == Next::Error {
        next = mesh::answer::report(frame, work)?;
    }
    if next == Next::NotOurs || next == Next::Error {
        return outside::leave(frame, interface, work);
    }
    mesh::carry_out(frame, work, next, Reason::NoRoute)
}
