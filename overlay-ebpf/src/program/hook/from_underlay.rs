//! TC ingress of the underlay device: decapsulates VXLAN, serves clients of published ports, and lets the rest pass.

use overlay_common::{
    address::Mac,
    encryption,
    endpoint::{ENDPOINT_BALANCED, ENDPOINT_ENCRYPTED, Endpoint, EndpointKey},
    flow::SCOPE_HOST,
    reason::Reason,
    switch::mac_number,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{
        admission::{ETHERNET, Packet},
        switch, underlay,
        underlay::{INNER_V4, INNER_V6, Inner, Outer, OuterHeader},
    },
    decision::{next::Next, protection::Protection, verdict::Verdict},
    departure::{ecn, ecn::EcnAction},
    packet::header::{
        ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_UDP,
    },
};

use super::from_tunnel;
use crate::{
    context::Headroom,
    map::{self, config, scratch, work::Work},
    program::{
        TcFrame, answer,
        forward::{deliver, detour, next_hop, oversize, path},
        mesh, service,
    },
};

/// What handles a packet next.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Handler {
    /// Nothing: the verdict is final.
    Done,
    /// The packet is for a container that uses services, and is decapsulated.
    ServiceClient,
    /// The packet was encrypted by its peer, and is decapsulated.
    Decrypted,
    /// Another node sent the packet in the ingress network, and it is decapsulated.
    Mesh,
    /// The packet is no VXLAN for this node: a client's, or the host's own.
    NotVxlan,
}

/// Decides about a packet from the underlay.
#[inline(always)]
pub(crate) fn decide(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    let mut handler = Handler::Done;
    classify(frame, &mut handler)?;
    let work = map::work::current()?;
    let next = match handler {
        Handler::Done => return Ok(work.verdict),
        Handler::ServiceClient => return to_client(frame, work),
        Handler::Decrypted => return from_tunnel::decrypted(frame, work),
        Handler::Mesh => mesh::peer::next(frame, work)?,
        Handler::NotVxlan => {
            path::learn(frame);
            let next = mesh::client::next(frame, work)?;
            if next == Next::NotOurs {
                if work.is_through_host {
                    return Err(Reason::ClosedPort);
                }
                return pass(frame);
            }
            next
        }
    };
    mesh::serve_and_carry_out(frame, work, next)
}

/// Leaves a packet to the host's kernel.
#[inline(always)]
pub(crate) fn pass(frame: &mut TcFrame) -> Result<Verdict, Reason> {
    if frame.0.length() > oversize::USUAL_FRAME && frame.0.gso_size() == 0 {
        oversize::allow_fragments(frame)?;
    }
    Ok(Verdict::PASS)
}

// Not inlined: its stack is free again afterwards, and the verifier checks the following code only once for all kinds
// of outer headers. The verdict is in `Work`, because the stack is too small for it.
#[inline(never)]
fn classify(frame: &mut TcFrame, handler: &mut Handler) -> Result<(), Reason> {
    let verdict = parse_outer(frame, handler)?;
    map::work::current()?.verdict = verdict;
    Ok(())
}

#[inline(always)]
fn parse_outer(frame: &mut TcFrame, handler: &mut Handler) -> Result<Verdict, Reason> {
    if let Some(verdict) = oversize::receive(frame) {
        return Ok(verdict);
    }
    // A packet with a VLAN tag is for the device of that VLAN, where this program sees it again.
    let is_anothers = frame.0.is_for_another_host() && !mesh::host::has_forwarded(frame);
    if is_anothers || !frame.0.remove_priority_tag() {
        return Ok(Verdict::PASS);
    }
    // Every TCP packet of the host has this much at its start anyway. Making more readable would copy the host's own
    // traffic.
    frame.0.pull(INNER_V4 as u32);
    let Ok(ethernet) = frame.header::<Ethernet>(0) else {
        return Ok(Verdict::PASS);
    };
    match ethernet.ethertype {
        ETHERTYPE_IPV4 => {
            let local = config::local_ipv4().last_four();
            let outer = underlay::outer_v4(frame, local, config::port())?;
            receive::<INNER_V4>(frame, Headroom::V4, outer, handler)
        }
        ETHERTYPE_IPV6 => {
            frame.0.pull(INNER_V6 as u32);
            let local = config::local_ipv6().bytes();
            let outer = underlay::outer_v6(frame, local, config::port())?;
            receive::<INNER_V6>(frame, Headroom::V6, outer, handler)
        }
        _ => Ok(Verdict::PASS),
    }
}

#[inline(always)]
fn receive<const AT: usize>(
    frame: &mut TcFrame,
    headroom: Headroom,
    outer: Outer,
    handler: &mut Handler,
) -> Result<Verdict, Reason> {
    let header = match outer {
        Outer::NotOurs => {
            *handler = Handler::NotVxlan;
            let work = map::work::get(SCOPE_HOST, Protection::Plain)?;
            work.packet.is_v4 = matches!(headroom, Headroom::V4);
            return Ok(Verdict::PASS);
        }
        Outer::KernelOnly | Outer::Vxlan(_) if config::kernel_vxlan() != 0 => {
            return Ok(Verdict::PASS);
        }
        Outer::KernelOnly => {
            frame.0.pull(AT as u32 + 54);
            return Ok(detour::begin::<AT>(frame));
        }
        Outer::Vxlan(header) => header,
    };
    let Some(peer_id) = map::peer::id_at(&header.source, frame.0.ifindex()) else {
        // The host's firewall, `rp_filter` and xfrm policies decide; `from_tunnel` gets what they let pass.
        map::peer::id_of(&header.source).ok_or(Reason::UnknownPeer)?;
        return Ok(Verdict::leave(Walk::LeftToKernel));
    };

    // Inner Ethernet and IPv4.
    frame.0.pull(AT as u32 + 34);
    if frame.header::<Ethernet>(AT)?.ethertype == ETHERTYPE_IPV6 {
        // Inner Ethernet, IPv6 and a neighbour solicitation.
        frame.0.pull(AT as u32 + 78);
    }
    if detour::is_followed::<AT>(frame) {
        return Ok(Verdict::leave(Walk::LeftToKernel));
    }
    // GRO decrypts before this program runs, if the kernel has the module for that.
    if let Some(sender) = encryption::sender(config::mark(), frame.0.mark()) {
        if sender != peer_id || mesh::is_ingress(header.vni) {
            return Ok(Verdict::leave(Walk::LeftToKernel));
        }
        return decapsulate_decrypted::<AT>(frame, headroom, &header, peer_id, handler);
    }
    if mesh::is_ingress(header.vni) {
        return from_ingress::<AT>(frame, headroom, &header, peer_id, handler);
    }
    match underlay::inner::<_, AT>(frame)? {
        Inner::Packet(packet) => decapsulate::<AT>(frame, headroom, &header, &packet, handler),
        Inner::Announcement | Inner::Group(_) => Ok(Verdict::leave(Walk::LeftToKernel)),
        Inner::ArpRequest { target } => {
            let Some(endpoint) = map::endpoint::get(&EndpointKey::new(header.vni, target)) else {
                return Ok(Verdict::leave(Walk::LeftToKernel));
            };
            let mac = unencrypted(endpoint)?.mac;
            let peer = map::peer::get(peer_id).ok_or(Reason::NoPeer)?;
            answer::arp_to_peer::<AT>(frame, header.vni, peer, mac)
        }
        Inner::NeighbourSolicitation { target } => {
            let key = EndpointKey::new(header.vni, target);
            let Some(endpoint) = map::endpoint::get(&key) else {
                return Ok(Verdict::leave(Walk::LeftToKernel));
            };
            let mac = unencrypted(endpoint)?.mac;
            let peer = map::peer::get(peer_id).ok_or(Reason::NoPeer)?;
            answer::neighbour_to_peer::<AT>(frame, peer, &key, mac)
        }
    }
}

#[inline(always)]
fn decapsulate<const AT: usize>(
    frame: &mut TcFrame,
    headroom: Headroom,
    header: &OuterHeader,
    packet: &Packet,
    handler: &mut Handler,
) -> Result<Verdict, Reason> {
    let key = EndpointKey::new(header.vni, packet.destination);
    let mac = switch::receiver::<_, AT>(frame)?;
    let found = deliver::endpoint(&key);
    let is_addressed = found.is_ok_and(|endpoint| mac == mac_number(&endpoint.mac));
    // `from_tunnel` serves next hops.
    if !is_addressed && next_hop::may_be_here(header.vni, mac) {
        return Ok(Verdict::leave(Walk::LeftToKernel));
    }
    let endpoint = unencrypted(found?)?;
    if !strip_outer::<AT>(frame, headroom, header, packet, Some(endpoint.mac), || {
        map::relay::is_known(endpoint.ifindex)
    })? {
        return Ok(detour::begin::<AT>(frame));
    }
    if endpoint.flags & ENDPOINT_BALANCED != 0 {
        *handler = Handler::ServiceClient;
        map::work::get(header.vni, Protection::Plain)?.packet = *packet;
        return Ok(Verdict::PASS);
    }
    Ok(deliver::hand_over(frame, endpoint, Walk::Decapsulated))
}

/// Only takes packets for the container that has their destination. `from_tunnel` sees the mark of all others again.
#[inline(always)]
fn decapsulate_decrypted<const AT: usize>(
    frame: &mut TcFrame,
    headroom: Headroom,
    header: &OuterHeader,
    peer_id: u32,
    handler: &mut Handler,
) -> Result<Verdict, Reason> {
    let left = Ok(Verdict::leave(Walk::LeftToKernel));
    let Inner::Packet(packet) = underlay::inner::<_, AT>(frame)? else {
        return left;
    };
    let mac = switch::receiver::<_, AT>(frame)?;
    let found = map::endpoint::get(&EndpointKey::new(header.vni, packet.destination));
    let Some(endpoint) = found.filter(|endpoint| mac == mac_number(&endpoint.mac)) else {
        return left;
    };
    if !strip_outer::<AT>(frame, headroom, header, &packet, None, || {
        map::relay::is_known(endpoint.ifindex)
    })? {
        return Ok(detour::begin::<AT>(frame));
    }
    *handler = Handler::Decrypted;
    let work = map::work::get(header.vni, Protection::Plain)?;
    (work.packet, work.mesh_peer) = (packet, peer_id);
    Ok(Verdict::PASS)
}

/// Fails if packets and requests for a container must be encrypted.
#[inline(always)]
fn unencrypted(endpoint: &Endpoint) -> Result<&Endpoint, Reason> {
    if endpoint.flags & ENDPOINT_ENCRYPTED != 0 {
        return Err(Reason::Cleartext);
    }
    Ok(endpoint)
}

/// A decapsulated packet for a container that uses services.
#[inline(always)]
fn to_client(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let key = EndpointKey::new(work.vni, work.packet.destination);
    let endpoint = deliver::endpoint(&key)?;
    let walk = if service::restore(frame, work)? {
        Walk::BalancedAnswer
    } else {
        Walk::Decapsulated
    };
    Ok(deliver::hand_over(frame, endpoint, walk))
}

/// A packet that another node sent in the ingress network.
#[inline(always)]
fn from_ingress<const AT: usize>(
    frame: &mut TcFrame,
    headroom: Headroom,
    header: &OuterHeader,
    peer_id: u32,
    handler: &mut Handler,
) -> Result<Verdict, Reason> {
    let Inner::Packet(packet) = underlay::inner::<_, AT>(frame)? else {
        return Err(Reason::UnexpectedMeshFrame);
    };
    // A first fragment that did not fit the tunnel waits for the vxlan device. The others must not overtake it.
    if !packet.is_plain || packet.protocol == PROTOCOL_FRAGMENT {
        return Ok(detour::begin::<AT>(frame));
    }
    let is_answer =
        frame.0.gso_size() != 0 && mesh::peer::is_answer(frame, AT + ETHERNET, packet.is_v4);
    if !strip_outer::<AT>(frame, headroom, header, &packet, None, || {
        is_answer || map::relay::is_known(map::relay::ANY)
    })? {
        return Ok(detour::begin::<AT>(frame));
    }
    *handler = Handler::Mesh;
    let work = map::work::get(header.vni, Protection::Plain)?;
    work.mesh_peer = peer_id;
    work.received = Protection::Plain;
    work.packet.is_v4 = packet.is_v4;
    Ok(Verdict::PASS)
}

/// Removes the outer headers, and replaces the frame's receiver. `false`: only the kernel can, and nothing has changed.
#[inline(always)]
fn strip_outer<const AT: usize>(
    frame: &mut TcFrame,
    headroom: Headroom,
    header: &OuterHeader,
    packet: &Packet,
    receiver: Option<Mac>,
    leaves_again: impl FnOnce() -> bool,
) -> Result<bool, Reason> {
    let congestion = ecn::decapsulate(header.class, packet.class);
    if congestion == EcnAction::Drop {
        return Err(Reason::Congestion);
    }
    let is_mixed = matches!(headroom, Headroom::V4) != packet.is_v4;
    if is_mixed && config::decap_l3() == 0 {
        return Ok(false);
    }
    let inner = frame.header::<Ethernet>(AT)?;
    let ethernet = scratch::fill(|ethernet: &mut Ethernet| {
        *ethernet = *inner;
        if let Some(receiver) = receiver {
            ethernet.destination = receiver;
        }
    })?;
    // UDP splits aggregates for its sockets.
    let may_be_split = || packet.protocol == PROTOCOL_UDP || leaves_again();
    if frame
        .0
        .decapsulate(headroom, packet.is_v4, may_be_split)
        .is_err()
    {
        return Ok(false);
    }

    // Point of no return.
    frame.0.store(0, ethernet)?;
    if congestion == EcnAction::MarkCongestion {
        mark_congestion(frame, packet)?;
    }
    Ok(true)
}

#[inline(always)]
fn mark_congestion(frame: &mut TcFrame, packet: &Packet) -> Result<(), Reason> {
    if packet.is_v4 {
        let arrived = frame.header::<Ipv4>(ETHERNET)?;
        let marked = scratch::fill(|ip: &mut Ipv4| {
            *ip = *arrived;
            ip.mark_congestion();
        })?;
        frame.0.store(ETHERNET as u32, marked)
    } else {
        let arrived = frame.header::<Ipv6>(ETHERNET)?;
        let marked = scratch::fill(|ip: &mut Ipv6| {
            *ip = *arrived;
            ip.mark_congestion();
        })?;
        frame.0.store_summed(ETHERNET as u32, marked)
    }
}
