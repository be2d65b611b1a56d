//! Turns packets into the answers to them. These functions are not inlined: answers are rare, and their bytes would
//! fill the stack of all other packets.

pub(super) mod refuse;

use overlay_common::{
    address::{Address, Mac},
    endpoint::{ENDPOINT_ENCRYPTED, Endpoint, EndpointKey},
    peer::Peer,
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    answer,
    arrival::admission::ETHERNET,
    decision::{budget::Answer, protection::Protection, verdict::Verdict},
    departure::outer::Encapsulation,
    packet::{
        frame::{Bytes as _, Copied},
        header::{Arp, Header, Ipv4, Ipv6, PROTOCOL_FRAGMENT},
    },
};

use super::{
    TcFrame,
    forward::{encapsulate, encapsulate::Tunnel},
};
use crate::{
    context,
    map::{budget, config, scratch, work::barrier},
};

/// Answers a container's ARP request.
#[inline(never)]
pub(super) fn arp_to_container(frame: &mut TcFrame, mac: Mac) -> Result<Verdict, Reason> {
    let request = frame.header::<Arp>(ETHERNET)?;
    let reply = scratch::fill(|reply| answer::arp(request, mac, reply))?;
    back_to_container(frame, reply, Walk::ArpAnswered)
}

/// Answers a container's neighbour solicitation.
#[inline(never)]
pub(super) fn neighbour_to_container(
    frame: &mut TcFrame,
    target: Address,
    mac: Mac,
) -> Result<Verdict, Reason> {
    let (sender, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
    let reply = scratch::fill(|reply| answer::neighbour(sender, ip, target.bytes(), mac, reply))?;
    back_to_container(frame, reply, Walk::NeighbourAnswered)
}

/// Tells a container the MTU of the path for IPv4.
#[inline(never)]
pub(super) fn fragmentation_needed(frame: &mut TcFrame, mtu: u32) -> Result<(), Reason> {
    budget::take(Answer::TooBig, frame.0.ifindex())?;
    let (ethernet, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
    let start = frame.header(ETHERNET + size_of::<Ipv4>())?;
    let reply = scratch::fill(|reply| {
        answer::fragmentation_needed(ethernet, ip, start, mtu as u16, reply);
    })?;
    turn_into(frame, reply)
}

/// Tells a container the MTU of the path for IPv6.
#[inline(never)]
pub(super) fn packet_too_big(frame: &mut TcFrame, mtu: u32) -> Result<(), Reason> {
    budget::take(Answer::TooBig, frame.0.ifindex())?;
    hide_fragment_header(frame)?;
    let (ethernet, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
    let start = frame.header(ETHERNET + size_of::<Ipv6>())?;
    let reply = scratch::fill(|reply| answer::packet_too_big(ethernet, ip, start, mtu, reply))?;
    turn_into(frame, reply)
}

/// An error quotes eight bytes behind the IP header, and its receiver needs the ports there.
#[inline(never)]
fn hide_fragment_header(frame: &mut TcFrame) -> Result<(), Reason> {
    const NEXT_HEADER: u32 = (ETHERNET + core::mem::offset_of!(Ipv6, next_header)) as u32;
    const BEHIND: u32 = (ETHERNET + size_of::<Ipv6>()) as u32;

    if frame.0.copy(NEXT_HEADER)? != Copied([PROTOCOL_FRAGMENT]) {
        return Ok(());
    }
    let Copied([protocol, _, high, low]) = frame.0.copy(BEHIND)?;
    if u16::from_be_bytes([high, low]) >> 3 != 0 {
        return Ok(());
    }
    let start = frame.0.copy::<8>(BEHIND + 8)?;
    frame.0.store(NEXT_HEADER, &protocol)?;
    frame.0.store(BEHIND, &start.0)
}

#[inline(always)]
pub(super) fn back_to_container<T: Header>(
    frame: &mut TcFrame,
    reply: &T,
    walk: Walk,
) -> Result<Verdict, Reason> {
    frame.0.resize(size_of::<T>() as u32)?;
    frame.0.store(0, reply)?;
    Ok(back(frame, walk))
}

/// Replaces the frame by `reply`. The receiver ignores what follows the IP packet.
#[inline(always)]
fn turn_into<T: Header>(frame: &mut TcFrame, reply: &T) -> Result<(), Reason> {
    make_room(frame, size_of::<T>() as u32)?;
    frame.0.store(0, reply)
}

#[inline(never)]
fn make_room(frame: &mut TcFrame, length: u32) -> Result<(), Reason> {
    frame.0.make_room(length)
}

/// Back to the container that the frame came from.
#[inline(always)]
pub(super) fn back(frame: &TcFrame, walk: Walk) -> Verdict {
    let ifindex = frame.0.ifindex();
    // Otherwise the compiler may merge this read with one of a map, through a pointer that the verifier refuses.
    barrier();
    Verdict::redirect(ifindex, walk)
}

/// Answers an ARP request that a peer sent over the underlay in network `vni`. The inner Ethernet header is at offset
/// `AT`.
#[inline(never)]
pub(super) fn arp_to_peer<const AT: usize>(
    frame: &mut TcFrame,
    vni: u32,
    peer: &Peer,
    mac: Mac,
) -> Result<Verdict, Reason> {
    let request = frame.header::<Arp>(AT + ETHERNET)?;
    let reply = scratch::fill(|reply| answer::arp(request, mac, reply))?;
    over_underlay::<AT, _>(frame, vni, peer, reply)?;
    Ok(Verdict::to_peer(peer, Walk::ArpAnswered))
}

/// Answers a neighbour solicitation that a peer sent over the underlay.
#[inline(never)]
pub(super) fn neighbour_to_peer<const AT: usize>(
    frame: &mut TcFrame,
    peer: &Peer,
    target: &EndpointKey,
    mac: Mac,
) -> Result<Verdict, Reason> {
    let (sender, ip) = (frame.header(AT)?, frame.header(AT + ETHERNET)?);
    let target_bytes = target.address.bytes();
    let reply = scratch::fill(|reply| answer::neighbour(sender, ip, target_bytes, mac, reply))?;
    over_underlay::<AT, _>(frame, target.vni, peer, reply)?;
    Ok(Verdict::to_peer(peer, Walk::NeighbourAnswered))
}

#[inline(always)]
fn over_underlay<const AT: usize, T: Header>(
    frame: &mut TcFrame,
    vni: u32,
    peer: &Peer,
    reply: &T,
) -> Result<(), Reason> {
    frame.0.resize((AT + size_of::<T>()) as u32)?;
    frame.0.store(AT as u32, reply)?;
    wrap::<AT>(frame, vni, peer)
}

/// Writes new outer headers before the frame at `AT`.
#[inline(never)]
fn wrap<const AT: usize>(frame: &mut TcFrame, vni: u32, peer: &Peer) -> Result<(), Reason> {
    let encapsulation = Encapsulation {
        vni,
        length: frame.0.length() - AT as u32,
        class: 0,
        source_port: config::source_port_first(),
        port: config::port(),
        identification: context::random() as u16,
    };
    encapsulate::store_outer::<AT>(frame, &encapsulation, None, peer)
}

/// Answers an ARP request that the vxlan device decapsulated.
#[inline(never)]
pub(super) fn arp_through_device(
    frame: &mut TcFrame,
    vni: u32,
    peer: &Peer,
    endpoint: &Endpoint,
) -> Result<Verdict, Reason> {
    let request = frame.header::<Arp>(ETHERNET)?;
    let reply = scratch::fill(|reply| answer::arp(request, endpoint.mac, reply))?;
    back_through_device(
        frame,
        tunnel(vni, endpoint),
        peer,
        reply,
        reply.ethernet.destination,
        Walk::ArpAnswered,
    )
}

/// Answers a neighbour solicitation that the vxlan device decapsulated.
#[inline(never)]
pub(super) fn neighbour_through_device(
    frame: &mut TcFrame,
    peer: &Peer,
    target: &EndpointKey,
    endpoint: &Endpoint,
) -> Result<Verdict, Reason> {
    let (sender, ip) = (frame.header(0)?, frame.header(ETHERNET)?);
    let target_address = target.address.bytes();
    let reply = scratch::fill(|reply| {
        answer::neighbour(sender, ip, target_address, endpoint.mac, reply);
    })?;
    back_through_device(
        frame,
        tunnel(target.vni, endpoint),
        peer,
        reply,
        reply.ethernet.destination,
        Walk::NeighbourAnswered,
    )
}

#[inline(always)]
fn tunnel(vni: u32, endpoint: &Endpoint) -> Tunnel {
    let protection = Protection::from_flag(endpoint.flags & ENDPOINT_ENCRYPTED != 0);
    Tunnel { vni, protection }
}

#[inline(always)]
fn back_through_device<T: Header>(
    frame: &mut TcFrame,
    tunnel: Tunnel,
    peer: &Peer,
    reply: &T,
    mac: Mac,
    walk: Walk,
) -> Result<Verdict, Reason> {
    frame.0.resize(size_of::<T>() as u32)?;
    frame.0.store(0, reply)?;
    encapsulate::through_device(frame, tunnel, mac, peer, walk)
}
