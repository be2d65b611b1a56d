//! TC ingress of the collect-metadata vxlan device: packets that the kernel decapsulated, and decrypted if needed.

use overlay_common::{
    encryption,
    endpoint::{ENDPOINT_BALANCED, ENDPOINT_ENCRYPTED, Endpoint, EndpointKey},
    network::NETWORK_ENCRYPTED,
    reason::Reason,
    switch::{GROUP_ANNOUNCEMENT, GROUP_UNCHECKED},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{switch, underlay, underlay::Inner},
    decision::{
        protection::Protection,
        verdict::{Delivery, Verdict},
    },
    packet::header::{ETHERTYPE_IPV6, Ethernet},
};

use crate::{
    map::{
        self, config,
        work::{Work, barrier},
    },
    program::{
        TcFrame, answer,
        forward::{deliver, group, next_hop, next_hop::Holder, sources},
        mesh,
        outlined::{outlined, outlined_verdict},
        service,
    },
};

/// What handles a frame next. It is as wide as a [`Reason`]: otherwise LLVM fills the rest of a result from any register,
/// and the verifier refuses one that holds a pointer.
#[repr(u32)]
#[derive(Clone, Copy, Eq, PartialEq)]
enum Handler {
    /// Nothing: `work.verdict` is final.
    Done,
    /// Another node sent the packet in the ingress network.
    Mesh,
    /// The packet is for a container that uses services.
    ServiceClient,
    /// The packet is for the next hop behind `work.device`.
    NextHop,
    /// The frame is for the listeners of `work.listener.group`.
    Group,
}

/// Decides about a packet from the vxlan device.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    let (source, vni) = frame.0.tunnel().ok_or(Reason::Malformed)?;
    let work = map::work::get(vni, Protection::Plain)?;
    work.mesh_peer = map::peer::id_of(&source).ok_or(Reason::UnknownPeer)?;
    work.received = received_protection(frame, work.mesh_peer)?;
    match outlined(frame, work, Handler::Done, classify)? {
        Handler::Done => Ok(work.verdict),
        Handler::Mesh => mesh::peer::handle(frame, work),
        Handler::Group => outlined_verdict(frame, work, group::from_peer),
        handler @ (Handler::ServiceClient | Handler::NextHop) => to_client(frame, work, handler),
    }
}

/// Decides about a decrypted packet for a container, which `from_underlay` has decapsulated in place of the device.
#[inline(always)]
pub(in crate::program) fn decrypted(
    frame: &mut TcFrame,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    frame.0.unmark();
    work.received = Protection::Encrypted;
    let handler = outlined(frame, work, Handler::Done, |frame, work| {
        to_container(frame, work)
    })?;
    let verdict = if handler == Handler::Done {
        work.verdict
    } else {
        to_client(frame, work, Handler::ServiceClient)?
    };
    // Before Linux 6.15, `redirect_peer` keeps the packet's xfrm states, and the container's kernel would refuse it.
    Ok(Verdict {
        delivery: Delivery::ThroughHostEnd,
        ..verdict
    })
}

#[inline(always)]
fn classify(frame: &mut TcFrame, work: &mut Work) -> Result<Handler, Reason> {
    // Ethernet and IPv4, or Ethernet and ARP.
    frame.0.pull(42);
    if frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV6 {
        // Ethernet, IPv6 and a neighbour solicitation.
        frame.0.pull(78);
    }
    let (vni, mac) = (work.vni, switch::receiver::<_, 0>(frame)?);
    work.listener.group = match underlay::inner::<_, 0>(frame)? {
        Inner::Packet(packet) => {
            work.packet = packet;
            if mesh::is_ingress(vni) {
                return Ok(Handler::Mesh);
            }
            if !next_hop::is_local(mac, work) {
                return to_container(frame, work);
            }
            admit_switched(frame, work)?;
            next_hop::holder(mac, work);
            return Ok(Handler::NextHop);
        }
        Inner::ArpRequest { target } => {
            if let Some(endpoint) = map::endpoint::get(&EndpointKey::new(vni, target)) {
                required_protection(endpoint, work.received)?;
                let peer = map::peer::get(work.mesh_peer).ok_or(Reason::NoPeer)?;
                work.verdict = answer::arp_through_device(frame, vni, peer, endpoint)?;
                return Ok(Handler::Done);
            }
            GROUP_UNCHECKED
        }
        Inner::NeighbourSolicitation { target } => {
            let key = EndpointKey::new(vni, target);
            if let Some(endpoint) = map::endpoint::get(&key) {
                required_protection(endpoint, work.received)?;
                let peer = map::peer::get(work.mesh_peer).ok_or(Reason::NoPeer)?;
                work.verdict = answer::neighbour_through_device(frame, peer, &key, endpoint)?;
                return Ok(Handler::Done);
            }
            GROUP_UNCHECKED
        }
        Inner::Announcement if !switch::is_group(mac) => {
            admit_switched(frame, work)?;
            if next_hop::holder(mac, work) != Holder::Local {
                return Err(Reason::NoEndpoint);
            }
            work.verdict = next_hop::to_endpoint(frame, work)?;
            return Ok(Handler::Done);
        }
        Inner::Announcement => GROUP_ANNOUNCEMENT,
        Inner::Group(packet) => group::of_packet(frame, &packet)?,
    };
    admit_switched(frame, work)?;
    Ok(Handler::Group)
}

/// Checks a frame that does not go to the endpoint of its IP destination. Overwrites `work.device`.
#[inline(never)]
fn admit_switched(frame: &TcFrame, work: &mut Work) -> Result<(), Reason> {
    let network = map::network::get(work.vni).ok_or(Reason::UnknownNetwork)?;
    if network.flags & NETWORK_ENCRYPTED != 0 {
        if work.received == Protection::Plain {
            return Err(Reason::Cleartext);
        }
        if !sources::is_of_peer(frame, work) {
            return Err(Reason::ForeignSender);
        }
    }
    sources::check_peer(frame, work)
}

/// A packet for the container that has its destination.
#[inline(always)]
fn to_container(frame: &mut TcFrame, work: &mut Work) -> Result<Handler, Reason> {
    // First, because it looks up another endpoint.
    let is_of_peer = work.received == Protection::Encrypted && sources::is_of_peer(frame, work);
    let endpoint = deliver::endpoint(&EndpointKey::new(work.vni, work.packet.destination))?;
    if required_protection(endpoint, work.received)? == Protection::Encrypted && !is_of_peer {
        return Err(Reason::ForeignSender);
    }
    if endpoint.flags & ENDPOINT_BALANCED != 0 {
        return Ok(Handler::ServiceClient);
    }
    work.verdict = deliver::into_container(frame, endpoint, walk(endpoint))?;
    Ok(Handler::Done)
}

/// A packet that may be a task's answer.
#[inline(always)]
fn to_client(frame: &mut TcFrame, work: &mut Work, handler: Handler) -> Result<Verdict, Reason> {
    // In the map, where the verifier of Linux 6.1 does not lose one of its values.
    work.verdict.walk = service::restore(frame, work)?.then_some(Walk::BalancedAnswer);
    barrier();
    if handler == Handler::NextHop {
        return next_hop::to_endpoint(frame, work);
    }
    let endpoint = deliver::endpoint(&EndpointKey::new(work.vni, work.packet.destination))?;
    let walk = work.verdict.walk.unwrap_or(walk(endpoint));
    deliver::into_container(frame, endpoint, walk)
}

#[inline(always)]
fn walk(endpoint: &Endpoint) -> Walk {
    if endpoint.flags & ENDPOINT_ENCRYPTED != 0 {
        Walk::Decrypted
    } else {
        Walk::Tunnelled
    }
}

/// Whether the packet was encrypted by the peer that its outer source names. The kernel chooses the state that
/// decrypts by other fields, so these may be two nodes.
#[inline(always)]
fn received_protection(frame: &mut TcFrame, peer_id: u32) -> Result<Protection, Reason> {
    let sender = encryption::sender(config::mark(), frame.0.mark());
    frame.0.unmark();
    match sender {
        None => Ok(Protection::Plain),
        Some(sender) if sender == peer_id => Ok(Protection::Encrypted),
        Some(_) => Err(Reason::ForeignSender),
    }
}

/// Whether packets for an endpoint must be encrypted; fails if this one was not.
#[inline(always)]
fn required_protection(endpoint: &Endpoint, received: Protection) -> Result<Protection, Reason> {
    let protection = Protection::from_flag(endpoint.flags & ENDPOINT_ENCRYPTED != 0);
    if protection == Protection::Encrypted && received == Protection::Plain {
        return Err(Reason::Cleartext);
    }
    Ok(protection)
}
