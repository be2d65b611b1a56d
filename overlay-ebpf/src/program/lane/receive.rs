//! Takes the packets that arrive in lanes, and leaves those of the host's own connections alone.

use core::mem::offset_of;

use overlay_common::{endpoint::EndpointKey, lane::Lane, reason::Reason};
use overlay_ebpf::{
    decision::{
        cache::peek_ports,
        lane::{self, Arrival, place},
        socket::is_same,
    },
    departure::lane::{OPTIONS, WINDOW},
    packet::{
        copy::copy,
        header::{PROTOCOL_TCP, Tcp, Udp},
    },
};
use zerocopy::FromZeros;

use super::{Work, is_taken, make_errand, wire};
use crate::{
    map::{
        self, config,
        state::{Slot, barrier},
    },
    program::{
        TcFrame,
        forward::{deliver, stamp},
        origin::Origin,
        receive::Step,
    },
};

/// Whether a packet from the underlay may be a lane's.
#[inline(always)]
pub(in crate::program) fn has_port(protocol: u8, ports: &Udp) -> bool {
    let port = config::lane_port();
    protocol == PROTOCOL_TCP && (ports.source.get() == port || ports.destination.get() == port)
}

/// What is known of a packet that has left its lane.
#[derive(FromZeros)]
pub(crate) struct Taken {
    receiver: EndpointKey,
    /// The host end of the lane's container.
    ifindex: u32,
    /// Key into `PEER`; 0 for all other packets.
    peer: u32,
}

/// Turns a lane's data into the other container's packet, and fills `taken`. True if the packet has become an errand instead.
#[inline(never)]
pub(in crate::program) fn take(
    frame: &mut TcFrame,
    slot: &mut Slot<Work>,
    taken: &mut Taken,
) -> Result<bool, Reason> {
    let Some(work) = read(frame, slot) else {
        return Ok(false);
    };
    match decide(work) {
        Arrival::Foreign => Ok(false),
        Arrival::Consume if work.segment.length == 0 => Err(Reason::Housekeeping),
        Arrival::Consume => Err(Reason::DirectRefused),
        Arrival::Reply => {
            make_errand(frame, work.number);
            Ok(true)
        }
        Arrival::Deliver => {
            restore(frame, work, taken)?;
            wire::translate(frame, work).map(|()| false)
        }
    }
}

impl Taken {
    #[inline(always)]
    pub(in crate::program) fn is_set(&self) -> bool {
        self.peer != 0
    }

    #[inline(never)]
    pub(in crate::program) fn classify(
        &self,
        origin: &mut Origin,
        step: &mut Step,
    ) -> Result<(), Reason> {
        barrier();
        (origin.vni, origin.peer, origin.is_in_lane) = (self.receiver.vni, self.peer, true);
        let Some(endpoint) = map::endpoint::get(&self.receiver) else {
            return Err(deliver::why_missing(&self.receiver));
        };
        *step = Step::Endpoint(endpoint);
        barrier();
        let is_same = matches!(step, Step::Endpoint(it) if it.ifindex == self.ifindex);
        is_same.then_some(()).ok_or(Reason::NoEndpoint)
    }
}

/// `None` unless the packet has the port, and comes from a peer at a device that leads to that peer.
#[inline(never)]
fn read<'a>(frame: &mut TcFrame, slot: &'a mut Slot<Work>) -> Option<&'a mut Work> {
    barrier();
    peek_ports(frame, |_, protocol, ports| has_port(protocol, ports)).filter(|it| *it)?;
    if frame.0.is_for_another_host() || !frame.0.remove_priority_tag() {
        return None;
    }
    frame
        .0
        .pull(wire::payload_at(config::local_ipv6().is_unspecified()) + size_of::<Tcp>() as u32);
    let work = slot.zeroed();
    wire::read(frame, work).ok()?;
    let is_own = |own| is_same(&work.ends.destination, &own);
    let is_for_node =
        work.is_v4 && is_own(config::local_ipv4()) || !work.is_v4 && is_own(config::local_ipv6());
    work.peer = map::peer::id_at(&work.ends.source, frame.0.ifindex()).filter(|_| is_for_node)?;
    work.now = map::lane::now();
    work.segment.is_suitable = work.segment.length == 0 && is_like_handshake(frame, work);
    Some(work)
}

/// Only the MSS and the timestamps of a SYN may have changed on the way.
#[inline(never)]
fn is_like_handshake(frame: &TcFrame, work: &Work) -> bool {
    barrier();
    if work.segment.flags & Tcp::SYN != 0 {
        let behind_mss = wire::field(frame, work, size_of::<Tcp>() + 4);
        return behind_mss
            .is_some_and(|it| u64::from_ne_bytes(it.0) == u64::from_ne_bytes(OPTIONS));
    }
    let window = wire::field(frame, work, offset_of!(Tcp, window));
    work.length == size_of::<Tcp>() as u32
        && window.is_some_and(|it| u16::from_be_bytes(it.0) == WINDOW)
}

#[inline(always)]
fn decide(work: &mut Work) -> Arrival {
    let is_syn = work.segment.flags & (Tcp::SYN | Tcp::ACK) == Tcp::SYN;
    let arrival = if is_syn {
        answer(work)
    } else {
        Arrival::Foreign
    };
    if arrival == Arrival::Foreign {
        step(work)
    } else {
        arrival
    }
}

/// The live lane to the packet's sender that an entry of `LANE_INDEX` names.
#[inline(always)]
fn lane_at(at: u32, work: &mut Work) -> Option<&'static mut Lane> {
    work.number = *map::lane::index(at)?;
    map::lane::get(work.number)
        .filter(|it| it.is_live(work.now) && is_same(&it.terms.peer, &work.ends.source))
}

/// Takes a SYN if an offer has asked for it.
#[inline(never)]
fn answer(work: &mut Work) -> Arrival {
    barrier();
    let at = place::by_sequence(&work.ends.source, work.segment.sequence);
    let Some(entry) = lane_at(at, work).filter(|it| lane::is_syn_of(it, &work.segment)) else {
        return Arrival::Foreign;
    };
    let ports = work.ends.ports.rotate_left(16);
    let at = place::by_ports(&work.ends.source, ports);
    let Some(index) =
        map::lane::index(at).filter(|it| **it == work.number || !is_taken(at, work.now))
    else {
        return Arrival::Consume;
    };
    let arrival = lane::answer(entry, &work.segment, ports, work.now);
    if arrival == Arrival::Reply {
        *index = work.number;
    }
    arrival
}

#[inline(never)]
fn step(work: &mut Work) -> Arrival {
    barrier();
    let ports = work.ends.ports.rotate_left(16);
    let entry = lane_at(place::by_ports(&work.ends.source, ports), work);
    let (Some(entry), Some(history)) = (
        entry.filter(|it| it.ports == ports),
        map::lane::history(work.peer, &work.ends.source),
    ) else {
        return Arrival::Foreign;
    };
    let arrival = lane::receive(entry, history, &work.segment, work.now);
    barrier();
    map::lane::keep_watched(entry);
    arrival
}

/// Sets the packet's new ends, and gives it the Ethernet source that it would have in the tunnel.
#[inline(never)]
fn restore(frame: &mut TcFrame, work: &mut Work, taken: &mut Taken) -> Result<(), Reason> {
    barrier();
    let entry = map::lane::get(work.number).ok_or(Reason::Torn)?;
    copy(&entry.terms.connection.opposite(), &mut work.new_ends);
    taken.receiver = EndpointKey::new(work.new_ends.vni, work.new_ends.destination);
    (taken.ifindex, taken.peer) = (entry.terms.ifindex, work.peer);
    stamp::set_sender(frame, entry.peers_mac)
}
