//! TC ingress of the collect-metadata vxlan device: packets that the kernel decapsulated, and decrypted if needed.

use overlay_common::{
    address::Address,
    encryption,
    endpoint::{ENDPOINT_BALANCED, ENDPOINT_ENCRYPTED, Endpoint, EndpointKey},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    admission::Packet,
    header::{ETHERTYPE_IPV6, Ethernet},
    outbound,
    protection::Protection,
    underlay::{self, Inner},
    verdict::Verdict,
};

use super::{TcFrame, answer, deliver, mesh, service};
use crate::map::{self, config};

/// Decides about a packet from the vxlan device.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    let (source, vni) = frame.0.tunnel().ok_or(Reason::Malformed)?;
    let peer_id = map::peer::id_of(&source).ok_or(Reason::UnknownPeer)?;
    let received = received_protection(frame, peer_id)?;

    // Ethernet and IPv4, or Ethernet and ARP.
    frame.0.pull(42);
    if frame.header::<Ethernet>(0)?.ethertype == ETHERTYPE_IPV6 {
        // Ethernet, IPv6 and a neighbour solicitation.
        frame.0.pull(78);
    }
    match underlay::inner::<_, 0>(frame)? {
        Inner::Packet(packet) if mesh::is_ingress(vni) => {
            mesh::peer::serve(frame, vni, (peer_id, received), packet.is_v4)
        }
        Inner::Packet(packet) => to_container(frame, vni, (peer_id, received), &packet),
        Inner::ArpRequest { target } => {
            let key = EndpointKey::new(vni, target);
            let endpoint = deliver::endpoint(&key)?;
            required_protection(endpoint, received)?;
            let peer = map::peer::get(peer_id).ok_or(Reason::NoPeer)?;
            answer::arp_through_device(frame, vni, peer, endpoint)
        }
        Inner::NeighbourSolicitation { target } => {
            let key = EndpointKey::new(vni, target);
            let endpoint = deliver::endpoint(&key)?;
            required_protection(endpoint, received)?;
            let peer = map::peer::get(peer_id).ok_or(Reason::NoPeer)?;
            answer::neighbour_through_device(frame, peer, &key, endpoint)
        }
    }
}

/// A packet for a container of this node.
#[inline(always)]
fn to_container(
    frame: &mut TcFrame,
    vni: u32,
    (peer_id, received): (u32, Protection),
    packet: &Packet,
) -> Result<Verdict, Reason> {
    let endpoint = deliver::endpoint(&EndpointKey::new(vni, packet.destination))?;
    if required_protection(endpoint, received)? == Protection::Encrypted {
        let source = outbound::source(frame, packet.is_v4)?;
        if !is_owner(vni, &source, peer_id) {
            return Err(Reason::ForeignSender);
        }
    }
    if endpoint.flags & ENDPOINT_BALANCED != 0 {
        let work = map::work::get(vni, Protection::Plain)?;
        work.packet.is_v4 = packet.is_v4;
        if service::restore(frame, work)? {
            return deliver::into_container(frame, endpoint, Walk::BalancedAnswer);
        }
    }
    let walk = if endpoint.flags & ENDPOINT_ENCRYPTED != 0 {
        Walk::Decrypted
    } else {
        Walk::Tunnelled
    };
    deliver::into_container(frame, endpoint, walk)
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

/// Whether a peer has the source address of its packet. Not inlined: its stack depends on where the route was found,
/// and the verifier would check the following code once for each case.
#[inline(never)]
fn is_owner(vni: u32, source: &Address, peer_id: u32) -> bool {
    let route = map::route::get(&EndpointKey::new(vni, *source));
    route.is_some_and(|route| route.peer == peer_id)
}
