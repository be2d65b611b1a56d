//! TC ingress of the host's Ethernet devices: decapsulates VXLAN, serves the clients of published ports, and lets the rest pass.

use overlay_common::{
    address::Mac, encryption, endpoint::EndpointKey, holder::is_stamped, reason::Reason,
    switch::mac_number, walk::Walk,
};
use overlay_ebpf::{
    arrival::{
        admission::{ETHERNET, Packet},
        switch,
        underlay::{self, INNER_V4, INNER_V6, Inner, Outer, OuterHeader},
    },
    decision::{protection::Protection, verdict::Verdict},
    departure::ecn::{self, EcnAction},
    packet::header::{
        ETHERTYPE_IPV4, ETHERTYPE_IPV6, Ethernet, Ipv4, Ipv6, PROTOCOL_FRAGMENT, PROTOCOL_UDP,
    },
};

use crate::{
    context::Headroom,
    map::{self, config, scratch, state::Slot},
    program::{
        TcFrame,
        cache::{self, PacketClass},
        forward::{deliver, detour, next_hop, oversize, stamp},
        lane::{self, receive::Taken},
        mesh,
        receive::{self, Received, Step},
    },
};

/// Bytes behind the outer headers: Ethernet, IPv4 and UDP; Ethernet, IPv6 and a neighbour solicitation.
const INNER_IPV4: u32 = 42;
const INNER_IPV6: u32 = 78;

#[derive(Default)]
pub(crate) struct Slots {
    cache: cache::Slots,
    receive: receive::Slots,
    lane: Slot<lane::Work>,
    taken: Slot<Taken>,
}

#[inline(always)]
pub(crate) fn decide(
    frame: &mut TcFrame,
    slots: &mut Slots,
    index: &mut map::cache::Index,
) -> Result<Verdict, Reason> {
    let class = cache::classify_at_underlay(frame);
    if class == PacketClass::ForHost {
        oversize::prepare_for_host(frame)?;
        return Ok(Verdict::PASS);
    }
    let (receive, taken) = (&mut slots.receive, slots.taken.zeroed());
    if class == PacketClass::Uncacheable && lane::receive::take(frame, &mut slots.lane, taken)? {
        return Ok(Verdict::receive(config::tunnel_ifindex()));
    }
    map::state::barrier();
    cache::lookup_or_decide(
        frame,
        class,
        &mut slots.cache,
        index,
        |frame, _, hints, verdict| {
            receive::decide::<true>(frame, receive, hints, verdict, |frame, received| {
                classify(frame, taken, received)
            })
        },
    )
}

#[inline(always)]
fn classify(frame: &mut TcFrame, taken: &Taken, mut received: Received<'_>) -> Result<(), Reason> {
    if taken.is_set() {
        return taken.classify(received.origin, received.step);
    }
    if let Some(verdict) = oversize::receive(frame) {
        *received.step = Step::Done(verdict);
        return Ok(());
    }
    *received.step = Step::Done(Verdict::PASS);
    received.origin.is_through_host = mesh::host::has_forwarded(frame);
    let is_for_another_host = frame.0.is_for_another_host() && !received.origin.is_through_host;
    // A packet with a VLAN tag is for the device of that VLAN, where this program sees it again.
    if is_for_another_host || !frame.0.remove_priority_tag() {
        return Ok(());
    }
    // Every TCP packet of the host has this much in its linear part anyway. Pulling more would copy the host's own traffic.
    frame.0.pull(INNER_V4 as u32);
    let Ok(ethernet) = frame.header::<Ethernet>(0) else {
        return Ok(());
    };
    match ethernet.ethertype {
        // The verifier knows the node's address, and skips VXLAN of the other family.
        ETHERTYPE_IPV4 if config::local_ipv4().is_unspecified() => {
            *received.step = Step::Mesh;
            Ok(())
        }
        ETHERTYPE_IPV4 => {
            let local = config::local_ipv4().last_four();
            let outer = underlay::outer_v4(frame, local, config::port())?;
            classify_outer::<INNER_V4>(frame, outer, &mut received)
        }
        ETHERTYPE_IPV6 => {
            frame.0.pull(INNER_V6 as u32);
            let local = config::local_ipv6().bytes();
            let outer = underlay::outer_v6(frame, local, config::port())?;
            classify_outer::<INNER_V6>(frame, outer, &mut received)
        }
        _ => Ok(()),
    }
}

/// `AT` is the offset of the inner Ethernet header, if the packet is VXLAN.
#[inline(always)]
fn classify_outer<const AT: usize>(
    frame: &mut TcFrame,
    outer: Outer,
    received: &mut Received<'_>,
) -> Result<(), Reason> {
    if outer == Outer::NotOurs {
        *received.step = Step::Mesh;
        return Ok(());
    }
    if config::kernel_vxlan() != 0 {
        return Ok(());
    }
    // From here on, the vxlan device gets every packet for which no other step is set.
    *received.step = Step::Done(Verdict::pass_to_kernel(Walk::LeftToKernel));
    let Outer::Vxlan(header) = outer else {
        frame.0.pull(AT as u32 + INNER_IPV6);
        detour::begin::<AT>(frame);
        return Ok(());
    };
    let Some(peer) = map::peer::id_at(&header.source, frame.0.ifindex()) else {
        // The host's firewall, `rp_filter` and xfrm policies decide; `from_tunnel` gets what they let pass.
        map::peer::id_of(&header.source).ok_or(Reason::UnknownPeer)?;
        return Ok(());
    };
    (received.origin.vni, received.origin.peer) = (header.vni, peer);
    frame.0.pull(AT as u32 + INNER_IPV4);
    if frame.header::<Ethernet>(AT)?.ethertype == ETHERTYPE_IPV6 {
        frame.0.pull(AT as u32 + INNER_IPV6);
    }
    if detour::is_active::<AT>(frame) {
        return Ok(());
    }
    // GRO decrypts before this program runs, if the kernel has the module for that.
    if let Some(encrypted_by) = encryption::sender(config::mark(), frame.0.mark()) {
        if encrypted_by != peer || map::node::is_ingress(header.vni) {
            return Ok(());
        }
        received.origin.protection = Protection::Encrypted;
    } else if map::node::is_ingress(header.vni) {
        return decapsulate_ingress::<AT>(frame, &header, received);
    }
    map::state::barrier();
    match underlay::inner::<_, AT>(frame)? {
        Inner::Packet(packet) => decapsulate::<AT>(frame, &header, &packet, received),
        Inner::ArpRequest { target } | Inner::NeighbourSolicitation { target }
            if received.origin.protection == Protection::Plain =>
        {
            received.respond::<AT>(frame, &target).map(drop)
        }
        Inner::ArpRequest { .. }
        | Inner::NeighbourSolicitation { .. }
        | Inner::Announcement
        | Inner::Group(_) => Ok(()),
    }
}

/// Decapsulates a packet for the container that has its IP destination.
#[inline(always)]
fn decapsulate<const AT: usize>(
    frame: &mut TcFrame,
    header: &OuterHeader,
    packet: &Packet,
    received: &mut Received<'_>,
) -> Result<(), Reason> {
    let key = EndpointKey::new(header.vni, packet.destination);
    let mac = switch::receiver::<_, AT>(frame)?;
    if is_stamped(mac) && stamp::names_other_holder(&key, mac) {
        return Err(Reason::NoEndpoint);
    }
    let endpoint = map::endpoint::get(&key);
    let is_addressed =
        is_stamped(mac) || endpoint.is_some_and(|endpoint| mac == mac_number(&endpoint.mac));
    if !is_addressed
        && (received.origin.protection == Protection::Encrypted || is_for_tunnel(header.vni, mac))
    {
        return Ok(());
    }
    let Some(endpoint) = endpoint else {
        return Err(deliver::why_missing(&key));
    };
    // While the drop's event can still name the network.
    receive::check_encryption(received.origin, &endpoint)?;
    let leaves_again = || map::relay::is_known(endpoint.ifindex);
    if strip_outer::<AT>(frame, header, packet, Some(endpoint.mac), leaves_again)? {
        *received.step = Step::Endpoint(endpoint);
    } else {
        detour::begin::<AT>(frame);
    }
    Ok(())
}

/// Only `from_tunnel` serves next hops, and takes the offers of lanes.
#[inline(never)]
fn is_for_tunnel(vni: u32, mac: u64) -> bool {
    lane::control::is_offer(vni, mac) || next_hop::may_be_local(vni, mac)
}

/// Decapsulates a packet of the ingress network.
#[inline(always)]
fn decapsulate_ingress<const AT: usize>(
    frame: &mut TcFrame,
    header: &OuterHeader,
    received: &mut Received<'_>,
) -> Result<(), Reason> {
    let Inner::Packet(packet) = underlay::inner::<_, AT>(frame)? else {
        return Err(Reason::UnexpectedMeshFrame);
    };
    // A first fragment that did not fit the tunnel waits for the vxlan device. The other fragments must not overtake it.
    let is_whole = packet.is_plain && packet.protocol != PROTOCOL_FRAGMENT;
    let is_reply = frame.0.gso_size() != 0 && detour::is_reply_to_client::<AT>(frame, packet.is_v4);
    let leaves_again = || is_reply || map::relay::is_known(map::relay::ANY);
    if is_whole && strip_outer::<AT>(frame, header, &packet, None, leaves_again)? {
        *received.step = Step::Mesh;
    } else {
        detour::begin::<AT>(frame);
    }
    Ok(())
}

/// Removes the outer headers, and replaces the Ethernet destination. False if only the kernel can: then nothing has changed.
#[inline(always)]
fn strip_outer<const AT: usize>(
    frame: &mut TcFrame,
    header: &OuterHeader,
    packet: &Packet,
    receiver: Option<Mac>,
    leaves_again: impl FnOnce() -> bool,
) -> Result<bool, Reason> {
    let congestion = ecn::decapsulate(header.class, packet.class);
    if congestion == EcnAction::Drop {
        return Err(Reason::Congestion);
    }
    let headroom = Headroom::of_length(AT as u8);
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
    // The kernel segments UDP GSO packets for its sockets.
    let may_be_split = || packet.protocol == PROTOCOL_UDP || leaves_again();
    if frame
        .0
        .decapsulate(headroom, packet.is_v4, may_be_split)
        .is_err()
    {
        return Ok(false);
    }

    // Point of no return.
    frame.0.store(0, &*ethernet)?;
    drop(ethernet);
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
        frame.0.store(ETHERNET as u32, &*marked)
    } else {
        let arrived = frame.header::<Ipv6>(ETHERNET)?;
        let marked = scratch::fill(|ip: &mut Ipv6| {
            *ip = *arrived;
            ip.mark_congestion();
        })?;
        frame.0.store_summed(ETHERNET as u32, &*marked)
    }
}
