//! [Direct routing](overlay_common::direct_routing). Only the Ethernet addresses of a packet change, so the subnet of its IP addresses
//! stands for the VNI.

use overlay_common::{
    address::{Address, Mac},
    deadline::Deadline,
    direct_routing::{PathKey, Probe, REPLY, REQUEST, Stall, Subnet},
    endpoint::EndpointKey,
    peer::Peer,
    reason::Reason,
    switch::mac_bytes,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::admission::{self, ETHERNET},
    decision::{
        cache::{Gso, Hints},
        outbound,
        socket::is_same,
        verdict::Verdict,
    },
    packet::{
        copy::copy,
        flow,
        frame::{Bytes as _, Copied},
        header::{ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_TCP, Tcp},
    },
};

use super::{deliver, encapsulate::Outgoing, neighbour};
use crate::{
    map::{self, config, scratch, state::barrier},
    program::{TcFrame, origin::Origin, receive::Step, respond},
};

/// The subnet with direct routing that has both addresses of a TCP packet. Most of the host's own packets need no lookup.
#[inline(never)]
pub(in crate::program) fn subnet_of(frame: &TcFrame) -> Option<&'static Subnet> {
    barrier();
    let (packet, own) = match frame.header::<Ethernet>(0).ok()?.ethertype {
        ETHERTYPE_IPV4 => (admission::ipv4(frame, ETHERNET).ok()?, config::local_ipv4()),
        ETHERTYPE_IPV6 => (admission::ipv6(frame, ETHERNET).ok()?, config::local_ipv6()),
        _ => return None,
    };
    if is_same(&packet.destination, &own) || packet.protocol != PROTOCOL_TCP || !packet.is_plain {
        return None;
    }
    let subnet = map::direct_routing::subnet(&packet.destination)?;
    // IPv6 can spell an IPv4-mapped address.
    let is_inside = subnet.gateway.is_v4() == packet.is_v4
        && subnet.contains(&outbound::source(frame, packet.is_v4).ok()?);
    is_inside.then_some(subnet)
}

/// Addresses a container's packet to a peer, and sets `verdict`. False if the packet needs the tunnel: then it is unchanged.
#[inline(never)]
pub(super) fn send(
    frame: &mut TcFrame,
    outgoing: &Outgoing,
    peer: &Peer,
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> bool {
    let Some(subnet) = subnet_of(frame) else {
        return false;
    };
    if subnet.vni != outgoing.tunnel.vni
        || subnet.closed != 0
        || !has_own_source(frame, outgoing)
        || frame.0.is_tunnel_gso()
    {
        return false;
    }
    report_stall(frame, subnet, peer);
    let key = PathKey {
        gateway: subnet.gateway,
        peer: peer.remote,
    };
    if !map::direct_routing::with_path(&key, |path| {
        path.ifindex == peer.ifindex && frame.0.store(0, &path.macs).is_ok()
    }) {
        return false;
    }
    let walk = if matches!(outgoing.walk, Walk::Encapsulated | Walk::Balanced) {
        Walk::DirectSent
    } else {
        outgoing.walk
    };
    hints.gso = Gso::WithoutTunnel;
    *verdict = Verdict::redirect(peer.ifindex, walk);
    true
}

#[inline(never)]
fn report_stall(frame: &TcFrame, subnet: &Subnet, peer: &Peer) {
    barrier();
    let timeouts = frame.0.timeouts();
    if timeouts != 0
        && let Ok(Copied(ports)) = frame.0.copy(tcp_at(subnet))
        && let Ok((source, destination)) = flow::addresses(frame, subnet.gateway.is_v4())
    {
        map::direct_routing::report(Stall {
            source,
            destination,
            peer: peer.remote,
            ports,
            timeouts,
        });
    }
}

/// The peer would refuse the further addresses of an endpoint without a source check.
#[inline(never)]
fn has_own_source(frame: &TcFrame, outgoing: &Outgoing) -> bool {
    barrier();
    outbound::source(frame, outgoing.packet.is_v4)
        .is_ok_and(|source| map::endpoint::exists(&EndpointKey::new(outgoing.tunnel.vni, source)))
}

/// Sets `origin` and `step` if a packet without outer headers is a peer's. Leaves the host's own packets alone.
#[inline(never)]
pub(in crate::program) fn receive(
    frame: &mut TcFrame,
    origin: &mut Origin,
    step: &mut Step,
) -> Result<(), Reason> {
    let Some(subnet) = subnet_of(frame) else {
        return Ok(());
    };
    let (source, destination) = flow::addresses(frame, subnet.gateway.is_v4())?;
    if map::transit::is_entry(&destination) {
        return Ok(());
    }
    if is_same(&source, &subnet.gateway) {
        take_probe(frame, subnet)?;
        *step = Step::Done(respond::back(frame, Walk::DirectProbe));
        return Ok(());
    }
    (origin.vni, origin.is_direct) = (subnet.vni, true);
    check_sender(frame, &source, origin)?;
    frame.0.pull(tcp_at(subnet) + size_of::<Tcp>() as u32);
    find_receiver(subnet.vni, &destination, step)
}

#[inline(never)]
fn find_receiver(vni: u32, destination: &Address, step: &mut Step) -> Result<(), Reason> {
    let key = EndpointKey::new(vni, *destination);
    let Some(endpoint) = map::endpoint::get(&key) else {
        return Err(deliver::why_missing(&key));
    };
    *step = Step::Endpoint(endpoint);
    Ok(())
}

/// Fails unless a peer at this device has the source. Restores the Ethernet source of its container.
#[inline(never)]
fn check_sender(frame: &mut TcFrame, source: &Address, origin: &mut Origin) -> Result<(), Reason> {
    barrier();
    let key = EndpointKey::new(origin.vni, *source);
    // An address of this node may lie in a peer's block.
    if map::endpoint::exists(&key) {
        return Err(Reason::DirectRefused);
    }
    let route = map::route::get(&key).ok_or(Reason::DirectRefused)?;
    let peer = map::peer::get(route.peer).ok_or(Reason::DirectRefused)?;
    origin.peer = map::peer::id_at(&peer.remote, frame.0.ifindex()).ok_or(Reason::DirectRefused)?;
    let mac = scratch::fill(|mac| *mac = mac_bytes(neighbour::remote_mac(route, source)))?;
    frame.0.store(size_of::<Mac>() as u32, &*mac)
}

/// Turns a peer's probe round, if this node would accept that peer's packets. All other probes end here.
#[inline(never)]
fn take_probe(frame: &mut TcFrame, subnet: &Subnet) -> Result<(), Reason> {
    barrier();
    let Copied::<{ size_of::<Probe>() }>(bytes) = frame
        .0
        .copy(tcp_at(subnet))
        .or(Err(Reason::DirectRefused))?;
    let probe: Probe = zerocopy::transmute!(bytes);
    let key = |peer| PathKey {
        gateway: subnet.gateway,
        peer,
    };
    if probe.ports == REPLY {
        map::direct_routing::renew(&key(probe.to), probe.nonce);
        return Err(Reason::Housekeeping);
    }
    if probe.ports != REQUEST {
        return Err(Reason::DirectRefused);
    }
    if subnet.closed != 0
        || map::deadline::has_passed(Deadline::DirectRouting)
        || map::peer::id_at(&probe.from, frame.0.ifindex()).is_none()
        || map::direct_routing::is_suspended(&key(probe.from))
    {
        return Err(Reason::Housekeeping);
    }
    let ethernet = frame.header::<Ethernet>(0)?;
    let macs = scratch::fill(|[destination, source]: &mut [Mac; 2]| {
        copy(&ethernet.source, destination);
        copy(&ethernet.destination, source);
    })?;
    frame.0.store(0, &*macs)?;
    frame.0.store(tcp_at(subnet), &REPLY)
}

#[inline(always)]
fn tcp_at(subnet: &Subnet) -> u32 {
    (ETHERNET
        + if subnet.gateway.is_v4() {
            size_of::<Ipv4>()
        } else {
            size_of::<Ipv6>()
        }) as u32
}
