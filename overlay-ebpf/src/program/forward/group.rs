//! Multicast and broadcast: one copy for each endpoint of this node that listens, and one for each node that has
//! listeners. The last of them gets the frame itself.

use overlay_common::{
    address::Address,
    marks::MARK_BORROWED,
    reason::Reason,
    switch::{
        GROUP_ANNOUNCEMENT, GROUP_BROADCAST, GROUP_UNCHECKED, LIST_ENDPOINTS, LIST_NODES,
        ListenerKey, MAX_ENDPOINTS, MAX_NODES,
    },
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{admission::Packet, switch},
    decision::{rate_limit::Limited, socket::is_same, verdict::Verdict},
};

use super::{encapsulate, stamp};
use crate::{
    map::{
        self, config, counter, rate_limit,
        state::{barrier, opaque},
    },
    program::{TcFrame, origin::Sender},
};

/// The progress of a frame through the lists of its group.
pub(in crate::program) struct Fanout {
    /// The group, and the listener whose turn it is.
    listener: ListenerKey,
    /// The device of the listener for which the frame is ready, and which has no copy yet; or 0.
    device: u32,
    /// The copies that were made, and how many of them a device has taken.
    copies: u32,
    sent_copies: u32,
}

impl Fanout {
    #[inline(always)]
    pub(in crate::program) fn new(vni: u32, group: Address) -> Self {
        Self {
            listener: ListenerKey {
                group,
                vni,
                number: LIST_ENDPOINTS,
            },
            device: 0,
            copies: 0,
            sent_copies: 0,
        }
    }
}

/// Chooses the group of a multicast or broadcast packet. Membership reports reach nobody: a listener that heard one
/// would keep its own back.
#[inline(always)]
pub(in crate::program) fn of_packet(frame: &TcFrame, packet: &Packet) -> Result<Address, Reason> {
    if switch::is_membership(frame, packet) {
        return Err(Reason::Housekeeping);
    }
    Ok(switch::group_of(&packet.destination))
}

/// Tells the agent if a container's packet is a membership report.
#[inline(always)]
pub(in crate::program) fn note_membership(frame: &TcFrame, packet: &Packet) {
    let ifindex = frame.0.ifindex();
    if switch::is_membership(frame, packet)
        && rate_limit::take(Limited::Membership, ifindex).is_ok()
    {
        map::switch::note_membership(ifindex);
    }
}

/// Sends a container's frame to the listeners of its group.
#[inline(always)]
pub(in crate::program) fn from_container(
    frame: &mut TcFrame,
    fanout: &mut Fanout,
    sender: &Sender,
) -> Result<Verdict, Reason> {
    if !is_within_rate(frame, fanout) {
        return Err(Reason::BroadcastRate);
    }
    if sender.is_borrowing {
        frame.0.set_mark(MARK_BORROWED);
    }
    let group = fanout.listener.group;
    to_endpoints(frame, fanout);
    fanout.listener.group = group;
    to_nodes(frame, fanout, sender);
    to_last(frame, fanout, Reason::NoNeighbour)
}

/// Delivers a peer's frame to the listeners of its group.
#[inline(always)]
pub(in crate::program) fn from_peer(
    frame: &mut TcFrame,
    fanout: &mut Fanout,
) -> Result<Verdict, Reason> {
    to_endpoints(frame, fanout);
    to_last(frame, fanout, Reason::NoEndpoint)
}

/// Only broadcasts are limited: frames for groups that no listener has joined by itself.
#[inline(never)]
fn is_within_rate(frame: &TcFrame, fanout: &Fanout) -> bool {
    let group = &fanout.listener.group;
    let is_limited = is_same(group, &GROUP_BROADCAST)
        || is_same(group, &GROUP_ANNOUNCEMENT)
        || is_same(group, &GROUP_UNCHECKED);
    !is_limited || rate_limit::take(Limited::Broadcast, frame.0.ifindex()).is_ok()
}

/// Sends the frame itself to the last listener. Without any, an ARP request or a neighbour solicitation is dropped as
/// `unresolved`.
#[inline(always)]
fn to_last(frame: &TcFrame, fanout: &Fanout, unresolved: Reason) -> Result<Verdict, Reason> {
    counter::count_copies(
        fanout.sent_copies,
        fanout.copies - fanout.sent_copies,
        frame.0.length(),
    );
    if fanout.device != 0 {
        Ok(Verdict::redirect(fanout.device, Walk::Copied))
    } else if is_same(&fanout.listener.group, &GROUP_UNCHECKED) {
        Err(unresolved)
    } else {
        Err(Reason::Multicast)
    }
}

#[inline(always)]
fn to_endpoints(frame: &mut TcFrame, fanout: &mut Fanout) {
    if is_same(&fanout.listener.group, &GROUP_ANNOUNCEMENT) {
        fanout.listener.group = GROUP_BROADCAST;
    }
    barrier();
    visit::<MAX_ENDPOINTS>(frame, fanout, to_endpoint);
    // The last one has no copy yet.
    fanout.copies -= one_unless_zero(fanout.device);
}

#[inline(always)]
fn to_nodes(frame: &mut TcFrame, fanout: &mut Fanout, sender: &Sender) {
    fanout.listener.number = LIST_NODES;
    barrier();
    if map::switch::listener(&fanout.listener).is_none() {
        return;
    }
    if end_endpoints(frame, fanout, sender).is_ok() {
        visit::<MAX_NODES>(frame, fanout, to_node);
    }
}

/// Not inlined, so that the verifier checks the following loop once for both kinds of protection.
#[inline(never)]
fn end_endpoints(frame: &mut TcFrame, fanout: &mut Fanout, sender: &Sender) -> Result<(), Reason> {
    copy_to(frame, fanout, fanout.device);
    fanout.device = 0;
    // Peers read the stamp instead, and the host's rules must not see the mark.
    if sender.is_borrowing {
        frame.0.set_mark(0);
    }
    encapsulate::mark(frame, sender.protection);
    // No rule applies to neighbour discovery, and peers learn its Ethernet source.
    let group = &fanout.listener.group;
    if is_same(group, &GROUP_ANNOUNCEMENT) || is_same(group, &GROUP_UNCHECKED) {
        return Ok(());
    }
    stamp::switched(frame, sender)
}

/// Calls `serve` for each listener from `fanout.listener` on. The verifier checks the loop's body `MAX` times, and each
/// branch in it multiplies that work, which delays the agent's start.
#[inline(never)]
fn visit<const MAX: u32>(
    frame: &mut TcFrame,
    fanout: &mut Fanout,
    serve: impl Fn(&mut TcFrame, &mut Fanout, u32),
) {
    let mut visited = 0;
    while visited < u64::from(MAX) {
        barrier();
        let Some(listener) = map::switch::listener(&fanout.listener) else {
            return;
        };
        fanout.listener.number += 1;
        serve(frame, fanout, listener);
        visited += 1;
    }
    count_excess(frame, fanout);
}

#[inline(never)]
fn count_excess(frame: &TcFrame, fanout: &Fanout) {
    if map::switch::listener(&fanout.listener).is_some() {
        counter::count_reason(Reason::TooManyListeners, frame.0.length());
    }
}

#[inline(always)]
fn to_endpoint(frame: &mut TcFrame, fanout: &mut Fanout, ifindex: u32) {
    let (wide, own) = (opaque(ifindex.into()), u64::from(frame.0.ifindex()));
    // All ones for a listener; 0 for a gap, and for the sender.
    let sign = (wide.wrapping_neg() & (wide ^ own).wrapping_neg()).cast_signed() >> 63;
    let mask = opaque(sign.cast_unsigned()) as u32;
    let previous = fanout.device;
    fanout.device = ifindex & mask | previous & !mask;
    fanout.copies = fanout.copies.wrapping_sub(mask);
    fanout.sent_copies += one_if_zero(frame.0.send_copy(previous & mask));
}

#[inline(never)]
fn to_node(frame: &mut TcFrame, fanout: &mut Fanout, number: u32) {
    let Some(peer) = map::peer::get(number) else {
        return;
    };
    copy_to(frame, fanout, fanout.device);
    // The mark is the same for all nodes, and set before.
    let is_ready = u32::from(frame.0.set_tunnel(fanout.listener.vni, peer).is_ok());
    fanout.device = config::tunnel_ifindex() * is_ready;
    fanout.copies += 1 - is_ready;
}

/// Sends a copy to the listener for which the frame is ready, now that there is another. 0 stands for nobody.
#[inline(always)]
fn copy_to(frame: &mut TcFrame, fanout: &mut Fanout, device: u32) {
    fanout.copies += one_unless_zero(device);
    fanout.sent_copies += one_if_zero(frame.0.send_copy(device));
}

/// A comparison would compile to a branch.
#[inline(always)]
fn one_unless_zero(number: u32) -> u32 {
    ((u64::from(number) + u64::from(u32::MAX)) >> 32) as u32
}

#[inline(always)]
fn one_if_zero(number: u32) -> u32 {
    (u64::from(number).wrapping_sub(1) >> 63) as u32
}
