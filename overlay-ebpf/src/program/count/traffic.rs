//! Counts what endpoints send and receive, and samples who talks to whom.

use overlay_common::{
    address::Address,
    interface::Interface,
    reason::Reason,
    traffic::{Connections, SAMPLE, TalkKey, TaskKey},
    walk::Count,
};
use overlay_ebpf::{
    arrival::{
        admission::ETHERNET,
        underlay::{INNER_V4, INNER_V6},
    },
    packet::header::{ETHERTYPE_IPV4, Ethernet, Ipv4, Ipv6},
};

use crate::{
    context,
    map::{
        self,
        traffic::{Counters, add_talk, with_connections},
    },
    program::TcFrame,
};

/// Counts a packet that the endpoint behind this program's device has sent. It had `length` bytes, and may have outer
/// headers now.
#[inline(always)]
pub(crate) fn count_sent(frame: &TcFrame, length: u32) {
    count_sent_by(frame, frame.0.ifindex(), length);
}

/// The same for the endpoint behind any interface.
#[inline(always)]
pub(crate) fn count_sent_by(frame: &TcFrame, ifindex: u32, length: u32) {
    let Some(mut traffic) = map::traffic::of(ifindex) else {
        return;
    };
    traffic.add_sent(length);
    if is_due(&mut traffic) {
        sample(frame, ifindex, length, Direction::Sent);
    }
}

/// Counts a packet that is delivered to the endpoint behind an interface. Packets from this node are sampled when they
/// are sent.
#[inline(always)]
pub(crate) fn count_received(frame: &TcFrame, ifindex: u32, is_from_here: bool) {
    let length = frame.0.length();
    let Some(mut traffic) = map::traffic::of(ifindex) else {
        return;
    };
    traffic.add_received(length);
    if !is_from_here && is_due(&mut traffic) {
        sample(frame, ifindex, length, Direction::Received);
    }
}

/// What became of a connection to a service.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Outcome {
    /// It was given to a task.
    Opened,
    /// No task took it.
    Refused,
    /// Its task was gone.
    Failed,
}

/// Counts what became of a connection; `backend` is 0 if no task is concerned.
#[inline(never)]
pub(crate) fn count_outcome(service: u32, backend: u32, outcome: Outcome) {
    let count = |connections: &mut Connections| match outcome {
        Outcome::Opened => connections.opened += 1,
        Outcome::Refused => connections.refused += 1,
        Outcome::Failed => connections.failed += 1,
    };
    let mut key = TaskKey {
        service,
        backend: 0,
    };
    with_connections(&key, count);
    if backend != 0 {
        key.backend = backend;
        with_connections(&key, count);
    }
}

/// Seen from the endpoint.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Direction {
    Sent,
    Received,
}

/// Whether [`sample`] must be called for this packet. It is also called for the first one that this CPU counts.
#[inline(always)]
fn is_due(traffic: &mut Counters) -> bool {
    let left = traffic.until_sample();
    traffic.set_until_sample(left.wrapping_sub(1));
    left <= 1
}

/// A random number of packets, on average [`SAMPLE`]. With a fixed one, packets that alternate would all be of one
/// pair.
#[inline(always)]
fn interval() -> u32 {
    1 + context::random() % (2 * SAMPLE - 1)
}

/// Adds a packet to what two addresses have sent to each other, weighted for the packets that were not sampled.
#[inline(never)]
fn sample(frame: &TcFrame, ifindex: u32, length: u32, direction: Direction) {
    let Some(mut traffic) = map::traffic::of(ifindex) else {
        return;
    };
    let is_first = traffic.until_sample() != 0;
    traffic.set_until_sample(interval());
    if is_first {
        return;
    }
    let Some(interface) = map::interface::get(ifindex) else {
        return;
    };
    let outer = (frame.0.length() - length) as usize;
    let ends = if outer == INNER_V4 {
        ends::<INNER_V4>(frame, interface, direction)
    } else if outer == INNER_V6 {
        ends::<INNER_V6>(frame, interface, direction)
    } else {
        ends::<0>(frame, interface, direction)
    };
    let Ok((source, destination)) = ends else {
        return;
    };
    let key = TalkKey {
        source,
        destination,
        vni: interface.vni,
        _reserved: 0,
    };
    let estimate = Count {
        packets: SAMPLE.into(),
        bytes: u64::from(length) * u64::from(SAMPLE),
    };
    add_talk(&key, &estimate);
}

/// The endpoint's own address, and the other one that the packet has. The packet's own end may be translated already.
#[inline(always)]
fn ends<const AT: usize>(
    frame: &TcFrame,
    interface: &Interface,
    direction: Direction,
) -> Result<(Address, Address), Reason> {
    let is_v4 = frame.header::<Ethernet>(AT)?.ethertype == ETHERTYPE_IPV4;
    let (own, source, destination) = if is_v4 {
        let ip = frame.header::<Ipv4>(AT + ETHERNET)?;
        let (source, destination) = (ip.source, ip.destination);
        (
            interface.ipv4,
            Address::from_v4(source),
            Address::from_v4(destination),
        )
    } else {
        let ip = frame.header::<Ipv6>(AT + ETHERNET)?;
        let (source, destination) = (ip.source, ip.destination);
        (
            interface.ipv6,
            Address::from_v6(source),
            Address::from_v6(destination),
        )
    };
    Ok(match direction {
        Direction::Sent => (own, destination),
        Direction::Received => (source, own),
    })
}
