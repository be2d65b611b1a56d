//! The life of a [lane](overlay_common::lane).
//!
//! One CPU may send while another receives. Whatever they then make of a lane's state, its packets still go to the same container, and a
//! connection that makes no progress returns to the tunnel.

pub mod history;
pub mod place;
#[cfg(test)]
mod tests;

use core::sync::atomic::{Ordering, compiler_fence};

use overlay_common::lane::{
    HANDSHAKE, History, Lane, SECOND, Terms,
    state::{ANSWERED, CALLED, CLOSED, LEFT, OFFERED, OPEN, READY, STALLED},
};
use zerocopy::FromZeros;

use crate::packet::{copy::copy, header::Tcp};

/// A lane that makes no progress for this long and a round trip has stalled. TCP's retransmission timeout is at least twice this and a
/// round trip.
const PATIENCE: u64 = SECOND / 10;

/// A lane in which nothing has arrived for this long is not used again. Firewalls forget connections after a minute or more.
const IDLE: u64 = 10 * SECOND;

/// How long a lane accepts packets after its last one: longer than the peer sends them.
const LIFETIME: u64 = IDLE + 2 * HANDSHAKE;

/// An abandoned lane keeps its entry for this long, so that the agent can reset it.
const FOR_THE_AGENT: u64 = 30 * SECOND;

/// The flags of the packets that only take the tunnel.
const SPECIAL: u8 = Tcp::SYN | Tcp::FIN | Tcp::RST | Tcp::URG;

/// What the decisions need of a TCP packet.
#[derive(Clone, Copy, Debug, Default, Eq, FromZeros, PartialEq)]
pub struct Segment {
    pub sequence: u32,
    pub acknowledged: u32,
    /// Of the payload, bytes.
    pub length: u32,
    /// The values of the timestamp option, or zeros.
    pub timestamps: [u32; 2],
    pub flags: u8,
    /// Of a container's packet: whether a lane can carry it. Of a peer's: whether its window and its options are those of a
    /// lane's handshake.
    pub is_suitable: bool,
    /// Whether its container has had a retransmission timeout since the last progress.
    pub is_overdue: bool,
}

/// How a container's packet travels.
#[repr(u32)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Way {
    Tunnel,
    Lane,
    /// In the tunnel, and the lane needs a reset.
    TunnelAndReset,
}

/// What becomes of a packet that has a lane's addresses and ports.
#[repr(u32)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Arrival {
    Deliver,
    /// It is the lane's own.
    Consume,
    /// It needs the next packet of the handshake as its reply.
    Reply,
    /// It belongs to a connection of the host, to which the lane has given way.
    Foreign,
}

/// Whether the entry may be given to another connection. No CPU still uses it then.
#[inline(always)]
pub fn is_free(lane: &Lane, now: u64) -> bool {
    let kept = if lane.is_established() {
        FOR_THE_AGENT
    } else {
        PATIENCE
    };
    lane.until == 0 || now >= lane.until + kept
}

/// Whether a lane can carry a container's packet.
#[inline(always)]
pub fn can_carry(segment: &Segment) -> bool {
    segment.is_suitable && segment.flags & (SPECIAL | Tcp::ACK) == Tcp::ACK
}

/// Makes a free entry that of an offer.
#[inline(always)]
pub fn offer(lane: &mut Lane, history: &mut History, terms: &Terms, now: u64) {
    history::note_offer(history, now);
    begin(lane, terms, (OFFERED, 0), now);
}

/// Makes an entry that of a peer's offer, which gets a SYN with these ports.
#[inline(always)]
pub fn call(lane: &mut Lane, terms: &Terms, ports: u32, now: u64) {
    begin(lane, terms, (CALLED, ports), now);
}

#[inline(always)]
fn begin(lane: &mut Lane, terms: &Terms, (state, ports): (u32, u32), now: u64) {
    lane.until = 0;
    compiler_fence(Ordering::SeqCst);
    copy(terms, &mut lane.terms);
    (lane.seal, lane.ports, lane.round_trip) = (place::seal(terms), ports, 0);
    (lane.sent, lane.acknowledged, lane.seen) = (terms.first, terms.first, terms.peers_first);
    compiler_fence(Ordering::SeqCst);
    enter(lane, state, now);
}

#[inline(always)]
fn enter(lane: &mut Lane, state: u32, now: u64) {
    (lane.since, lane.heard, lane.waiting) = (now, now, now);
    lane.until = now + if state < READY { HANDSHAKE } else { LIFETIME };
    lane.state = state;
}

/// Whether a peer's offer may replace the live lane of its connection. If both nodes have made an offer, one of them yields.
#[inline(always)]
pub fn yields(lane: &Lane) -> bool {
    let ends = &lane.terms.connection;
    lane.state > OPEN || lane.state == OFFERED && ends.source.words[1] > ends.destination.words[1]
}

/// Whether a SYN is the one that an offer has asked for. Only its sequence number tells, because NAT may change its port. So a device
/// that changes sequence numbers gets no lane.
#[inline(always)]
pub fn is_syn_of(lane: &Lane, segment: &Segment) -> bool {
    segment.sequence.wrapping_add(1) == lane.terms.peers_first
}

/// Takes that SYN. `ports` are those of the reply.
#[inline(always)]
pub fn answer(lane: &mut Lane, segment: &Segment, ports: u32, now: u64) -> Arrival {
    if lane.state != OFFERED || !segment.is_suitable || lane.seal != place::seal(&lane.terms) {
        return Arrival::Consume;
    }
    lane.ports = ports;
    enter(lane, ANSWERED, now);
    Arrival::Reply
}

/// Decides about a container's packet, and may lower its acknowledgement number.
#[inline(always)]
pub fn send(lane: &mut Lane, history: &mut History, segment: &mut Segment, now: u64) -> Way {
    let (state, patience) = (lane.state, patience(lane));
    if state == STALLED && goes_on(lane, segment) {
        history::note_stall(history, lane.since, now);
        return end(lane, CLOSED, now);
    }
    if !can_carry(segment) {
        return end(lane, CLOSED, now);
    }
    let is_waiting = segment.length != 0 && is_after(lane.sent, lane.acknowledged);
    let is_repeated = is_waiting && is_after(lane.sent, segment.sequence);
    if is_repeated && (state == LEFT || state == OPEN && now > lane.waiting + patience) {
        lane.at_stall = [segment.acknowledged, segment.timestamps[1]];
        return end(lane, STALLED, now);
    }
    // What an earlier lane has lost must not be lost again in this one.
    if state != OPEN || segment.is_overdue {
        return Way::Tunnel;
    }
    // A firewall refuses to acknowledge what it has not seen. At first, that is the peer's last data in the tunnel.
    let is_ahead = is_after(segment.acknowledged, lane.seen);
    let has_peer_left =
        is_ahead && now > lane.since + patience || is_waiting && now > lane.waiting + 4 * patience;
    if has_peer_left || now > lane.heard + IDLE {
        return end(lane, LEFT, now);
    }
    // An acknowledgement goes back the way that the data came. So it reaches a peer that has left the lane.
    if segment.length == 0 && (is_ahead || now > lane.heard + patience) {
        return Way::Tunnel;
    }
    if is_ahead {
        segment.acknowledged = lane.seen;
    }
    if !is_after(lane.sent, lane.acknowledged) {
        lane.waiting = now;
    }
    lane.sent = later(lane.sent, segment.sequence.wrapping_add(segment.length));
    lane.until = now + LIFETIME;
    Way::Lane
}

/// Whether the other container has been heard since the stall. Without timestamps, only new data shows that.
#[inline(always)]
fn goes_on(lane: &Lane, segment: &Segment) -> bool {
    let ([acknowledged, echo], [_, new_echo]) = (lane.at_stall, segment.timestamps);
    let is_new = segment.length != 0 && !is_after(lane.sent, segment.sequence);
    segment.flags & (Tcp::SYN | Tcp::RST) == 0
        && (new_echo != echo || is_after(segment.acknowledged, acknowledged) || echo == 0 && is_new)
}

/// Decides about a packet that has arrived in a live lane.
#[inline(always)]
pub fn receive(lane: &mut Lane, history: &mut History, segment: &Segment, now: u64) -> Arrival {
    let (state, flags) = (lane.state, segment.flags & (SPECIAL | Tcp::ACK));
    if flags & Tcp::SYN != 0 && !is_syn_of(lane, segment) {
        (lane.state, lane.until) = (CLOSED, now);
        return Arrival::Foreign;
    }
    let is_handshake =
        segment.is_suitable && segment.length == 0 && segment.acknowledged == lane.terms.first;
    let awaited = if state == CALLED { Tcp::SYN } else { 0 };
    if is_handshake && flags == awaited | Tcp::ACK && state < READY {
        return complete(lane, history, now);
    }
    if flags & (Tcp::FIN | Tcp::RST | Tcp::URG) != 0 && state <= OPEN {
        end(lane, LEFT, now);
    }
    if flags != Tcp::ACK || is_handshake || state < READY {
        return Arrival::Consume;
    }
    if state == READY {
        enter(lane, OPEN, now);
    }
    if is_after(segment.acknowledged, lane.acknowledged) {
        history::note_progress(history, lane.acknowledged, segment.acknowledged);
        (lane.acknowledged, lane.waiting) = (segment.acknowledged, now);
    }
    lane.seen = later(lane.seen, segment.sequence.wrapping_add(segment.length));
    lane.heard = now;
    if state <= OPEN {
        lane.until = now + LIFETIME;
    }
    Arrival::Deliver
}

#[inline(always)]
fn complete(lane: &mut Lane, history: &mut History, now: u64) -> Arrival {
    if lane.seal != place::seal(&lane.terms) {
        return Arrival::Consume;
    }
    history::note_lane(history);
    lane.round_trip = (now - lane.since) as u32;
    if lane.state == CALLED {
        enter(lane, READY, now);
        Arrival::Reply
    } else {
        enter(lane, OPEN, now);
        Arrival::Consume
    }
}

/// An ended lane still delivers the packets that are under way. Unless it is closed, it also lasts until a retransmission would show
/// what it has lost.
#[inline(always)]
fn end(lane: &mut Lane, state: u32, now: u64) -> Way {
    let was_established = lane.is_established();
    if lane.state != CLOSED {
        lane.state = state;
        lane.until = now + patience(lane) * if state == CLOSED { 1 } else { 10 };
    }
    if was_established {
        Way::TunnelAndReset
    } else {
        Way::Tunnel
    }
}

#[inline(always)]
fn patience(lane: &Lane) -> u64 {
    PATIENCE + u64::from(lane.round_trip)
}

#[inline(always)]
fn is_after(one: u32, other: u32) -> bool {
    one.wrapping_sub(other).cast_signed() > 0
}

#[inline(always)]
fn later(one: u32, other: u32) -> u32 {
    if is_after(other, one) { other } else { one }
}
