//! Makes the packets that open and close lanes, and takes the peers' offers. It runs at the vxlan device, which has time and stack to
//! spare.

use core::mem::offset_of;

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    holder::{NO_ENDPOINT, stamped},
    lane::{FIRST_PORT, LANES, Lane, PORTS, state::OFFERED},
    marks::LANE_ERRAND,
    peer::Peer,
    reason::Reason,
    switch::mac_number,
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{admission::ETHERNET, switch},
    decision::{
        lane::{self, history, place},
        verdict::Verdict,
    },
    departure::lane::{Control, OFFER_MAC, Offer, PROTOCOL_OFFER, flags_of},
    packet::{
        copy::copy,
        frame::{Bytes as _, Copied},
        header::{PROTOCOL_TCP, Tcp},
    },
};
use zerocopy::FromBytes as _;

use super::{NONE, Use, Work, find, find_free, is_taken, use_of, wire};
use crate::{
    context,
    map::{
        self, config, scratch,
        state::{Slot, barrier},
    },
    program::{TcFrame, forward::neighbour},
};

/// How many ports are tried for a lane.
const ATTEMPTS: u32 = 3;

const NO_TUNNEL: u32 = u32::MAX;

/// Whether a VXLAN frame with this Ethernet destination is an offer.
#[inline(always)]
pub(in crate::program) fn is_offer(vni: u32, mac: u64) -> bool {
    vni == 0 && mac == mac_number(&OFFER_MAC)
}

/// Whether a packet at the vxlan device is for [`run`].
#[inline(never)]
pub(in crate::program) fn is_due(frame: &TcFrame) -> bool {
    barrier();
    frame.0.mark() & !(LANES - 1) == LANE_ERRAND && vni_of(frame) == NO_TUNNEL
        || switch::receiver::<_, 0>(frame) == Ok(mac_number(&OFFER_MAC)) && vni_of(frame) == 0
}

/// Not inlined: LLVM would compare a register that holds nothing if the packet has no VNI.
#[inline(never)]
fn vni_of(frame: &TcFrame) -> u32 {
    frame.0.tunnel().map_or(NO_TUNNEL, |(_, vni)| vni)
}

#[inline(never)]
pub(in crate::program) fn run(
    frame: &mut TcFrame,
    slot: &mut Slot<Work>,
    verdict: &mut Verdict,
) -> Result<(), Reason> {
    let work = slot.zeroed();
    let is_offer = begin(frame, work)?;
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    if is_offer {
        take_offer(frame, peer, work)?;
    }
    barrier();
    match map::lane::get(work.number) {
        Some(entry) if entry.state != OFFERED => {
            make_control(frame, peer, entry, work)?;
            *verdict = Verdict::to_peer(peer, Walk::DirectProbe);
            return Ok(());
        }
        Some(entry) => make_offer(frame, peer, entry, work)?,
        None => decline(frame)?,
    }
    frame.0.set_tunnel(0, peer)?;
    *verdict = Verdict::redirect(config::tunnel_ifindex(), Walk::DirectProbe);
    Ok(())
}

/// Finds the peer, and the lane of an errand. Returns whether the packet is an offer.
#[inline(never)]
fn begin(frame: &mut TcFrame, work: &mut Work) -> Result<bool, Reason> {
    (work.number, work.now) = (frame.0.mark() % LANES, map::lane::now());
    frame.0.set_mark(0);
    let sender = frame.0.tunnel();
    work.terms.peer = match sender {
        Some((address, _)) => address,
        None => map::lane::get(work.number).ok_or(Reason::Torn)?.terms.peer,
    };
    barrier();
    work.peer = map::peer::id_of(&work.terms.peer).ok_or(Reason::UnknownPeer)?;
    Ok(sender.is_some())
}

#[inline(always)]
fn payload_at() -> u32 {
    wire::payload_at(config::local_ipv6().is_unspecified())
}

/// Gives the offer a lane, or else the number [`NONE`]. Fails if the peer is to hear nothing, and to ask ever more rarely.
#[inline(always)]
fn take_offer(frame: &TcFrame, peer: &Peer, work: &mut Work) -> Result<(), Reason> {
    read_offer(frame, work)?;
    if use_of(work.terms.connection.vni, peer) == Use::Never {
        return Err(Reason::Housekeeping);
    }
    work.number = if has_same_containers(work) {
        find_entry(work)
    } else {
        NONE
    };
    barrier();
    if work.number == NONE || !(0..ATTEMPTS).any(|_| try_port(frame, peer, work)) {
        work.number = NONE;
        return Ok(());
    }
    call(work)
}

#[inline(never)]
fn read_offer(frame: &TcFrame, work: &mut Work) -> Result<(), Reason> {
    barrier();
    let Copied::<{ size_of::<Offer>() }>(bytes) = &frame.0.copy(payload_at())?;
    let offer = Offer::ref_from_bytes(bytes).or(Err(Reason::Malformed))?;
    let history = map::lane::history(work.peer, &work.terms.peer).ok_or(Reason::Torn)?;
    if offer.is_declined.get() != 0 {
        history::note_decline(history);
        return Err(Reason::Housekeeping);
    }
    if offer.port.get() != config::lane_port() || history.is_paused(work.now) {
        return Err(Reason::Housekeeping);
    }
    offer.read(&mut work.terms);
    work.stamps = [offer.stamps[1].get(), offer.stamps[0].get()];
    Ok(())
}

/// Whether this node has the container, and knows no other holders of the two addresses than the peer. A lane's packets have no stamps.
#[inline(never)]
fn has_same_containers(work: &mut Work) -> bool {
    let connection = &work.terms.connection;
    let agrees = |address, told: u32| {
        let known = stamp_of(connection.vni, address);
        known == told || known == NO_ENDPOINT || told == NO_ENDPOINT
    };
    let own = map::endpoint::get(&EndpointKey::new(connection.vni, connection.source));
    work.terms.ifindex = own.map_or(0, |endpoint| endpoint.ifindex);
    barrier();
    work.terms.ifindex != 0
        && agrees(&connection.source, work.stamps[0])
        && agrees(&connection.destination, work.stamps[1])
}

#[inline(never)]
fn stamp_of(vni: u32, address: &Address) -> u32 {
    map::holder::stamp(&EndpointKey::new(vni, *address)).map_or(NO_ENDPOINT, |stamp| *stamp)
}

#[inline(never)]
fn find_entry(work: &mut Work) -> u32 {
    work.number = find(&work.terms.connection, work.now);
    barrier();
    match map::lane::get(work.number) {
        Some(live) if lane::yields(live) && live.terms.ifindex == work.terms.ifindex => work.number,
        Some(_) => NONE,
        None => find_free(&work.terms.connection, work.now),
    }
}

/// Chooses a port by chance. False if a lane, a published port or a socket of the host has it.
#[inline(never)]
fn try_port(frame: &TcFrame, peer: &Peer, work: &mut Work) -> bool {
    let port = FIRST_PORT + context::random() as u16 % PORTS;
    wire::set_ends(
        &mut work.new_ends,
        peer,
        u32::from(port) << 16 | u32::from(config::lane_port()),
    );
    barrier();
    !map::service::may_be_published(port.to_be_bytes())
        && !is_taken(place::by_ports(&peer.remote, work.new_ends.ports), work.now)
        && !frame.0.has_tcp_socket(&work.new_ends)
}

#[inline(never)]
fn call(work: &mut Work) -> Result<(), Reason> {
    barrier();
    let at = place::by_ports(&work.terms.peer, work.new_ends.ports);
    let (entry, index) = map::lane::get(work.number)
        .zip(map::lane::index(at))
        .ok_or(Reason::Torn)?;
    lane::call(entry, &work.terms, work.new_ends.ports, work.now);
    *index = work.number;
    map::lane::keep_watched(entry);
    set_peers_mac(entry, work.stamps[1]);
    Ok(())
}

#[inline(never)]
fn set_peers_mac(entry: &mut Lane, stamp: u32) {
    let key = EndpointKey::new(
        entry.terms.connection.vni,
        entry.terms.connection.destination,
    );
    let derived = switch::derived(&key.address);
    let real =
        map::route::get(&key).map_or(derived, |route| neighbour::remote_mac(route, &key.address));
    entry.peers_mac = match stamp {
        NO_ENDPOINT => real,
        stamp => stamped(stamp, real == derived),
    };
}

/// Replaces the packet by one for the peer, whose payload of `work.length` bytes is undefined.
#[inline(never)]
fn start_packet(frame: &mut TcFrame, work: &Work, protocol: u8) -> Result<(), Reason> {
    barrier();
    let is_v4 = config::local_ipv6().is_unspecified();
    wire::set_family(frame, is_v4)?;
    let length = wire::payload_at(is_v4) + work.length;
    frame.0.make_room(length)?;
    // Otherwise it would still have a container's data.
    if frame.0.length() != length {
        return Err(Reason::Torn);
    }
    frame
        .0
        .store(0, &*scratch::fill(|macs| *macs = [OFFER_MAC; 2])?)?;
    wire::store_ip(frame, work, protocol)
}

#[inline(never)]
fn make_control(
    frame: &mut TcFrame,
    peer: &Peer,
    entry: &Lane,
    work: &mut Work,
) -> Result<(), Reason> {
    barrier();
    // The connection has ended before its offer was made.
    if entry.ports == 0 {
        return Err(Reason::Housekeeping);
    }
    work.segment.flags = flags_of(entry.state);
    wire::set_ends(&mut work.new_ends, peer, entry.ports);
    work.length = Control::length(work.segment.flags);
    start_packet(frame, work, PROTOCOL_TCP)?;
    barrier();
    let headers = payload_at() + (size_of::<Tcp>() - ETHERNET) as u32;
    let mss = peer.mtu.saturating_sub(headers).min(u16::MAX.into()) as u16;
    let flags = work.segment.flags;
    let control = scratch::fill(|it: &mut Control| it.write(entry, &work.new_ends, flags, mss))?;
    if flags & Tcp::SYN == 0 {
        frame.0.store(payload_at(), &control.tcp)
    } else {
        frame.0.store(payload_at(), &*control)
    }
}

#[inline(never)]
fn make_offer(
    frame: &mut TcFrame,
    peer: &Peer,
    entry: &mut Lane,
    work: &mut Work,
) -> Result<(), Reason> {
    copy(&entry.terms, &mut work.terms);
    let connection = &work.terms.connection;
    work.stamps[0] = stamp_of(connection.vni, &connection.source);
    work.stamps[1] = stamp_of(connection.vni, &connection.destination);
    set_peers_mac(entry, work.stamps[1]);
    wire::set_ends(&mut work.new_ends, peer, 0);
    work.length = size_of::<Offer>() as u32;
    start_packet(frame, work, PROTOCOL_OFFER)?;
    let offer =
        scratch::fill(|it: &mut Offer| it.write(&work.terms, work.stamps, config::lane_port()))?;
    frame.0.store(payload_at(), &*offer)
}

#[inline(always)]
fn decline(frame: &mut TcFrame) -> Result<(), Reason> {
    frame
        .0
        .store(payload_at() + offset_of!(Offer, is_declined) as u32, &1_u8)
}
