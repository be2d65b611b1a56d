//! Multicast and broadcast: one copy for each endpoint of this node that listens, and one for each node that has
//! listeners. The last of them gets the frame itself.

use overlay_common::{
    address::Address,
    reason::Reason,
    switch::{
        GROUP_ANNOUNCEMENT, GROUP_BROADCAST, GROUP_UNCHECKED, LIST_ENDPOINTS, LIST_NODES,
        MAX_ENDPOINTS, MAX_NODES,
    },
    walk::Walk,
};
use overlay_ebpf::{
    arrival::{admission::Packet, switch},
    decision::{budget::Answer, socket::is_same, verdict::Verdict},
};

use super::encapsulate;
use crate::{
    map::{
        self, budget, config, counter,
        work::{Work, barrier, opaque},
    },
    program::TcFrame,
};

/// Chooses the group of a multicast or broadcast packet. Membership reports reach nobody: a listener that heard one
/// would keep its own back.
#[inline(always)]
pub(in crate::program) fn of_packet(frame: &TcFrame, packet: &Packet) -> Result<Address, Reason> {
    if switch::is_membership(frame, packet) {
        return Err(Reason::Multicast);
    }
    Ok(switch::group_of(&packet.destination))
}

/// Tells the agent if a container's packet is a membership report.
#[inline(always)]
pub(in crate::program) fn note_membership(frame: &TcFrame, packet: &Packet) {
    let ifindex = frame.0.ifindex();
    if switch::is_membership(frame, packet) && budget::take(Answer::Membership, ifindex).is_ok() {
        map::switch::note_membership(ifindex);
    }
}

/// Sends a container's frame to the group `work.listener.group`.
#[inline(always)]
pub(in crate::program) fn from_container(
    frame: &mut TcFrame,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    if !is_within_rate(frame, work) {
        return Err(Reason::BroadcastRate);
    }
    let group = work.listener.group;
    to_endpoints(frame, work);
    work.listener.group = group;
    to_nodes(frame, work);
    to_last(frame, work, Reason::NoNeighbour)
}

/// Delivers a peer's frame to the group `work.listener.group`.
#[inline(always)]
pub(in crate::program) fn from_peer(
    frame: &mut TcFrame,
    work: &mut Work,
) -> Result<Verdict, Reason> {
    to_endpoints(frame, work);
    to_last(frame, work, Reason::NoEndpoint)
}

/// Only frames that nobody has asked for are limited.
#[inline(never)]
fn is_within_rate(frame: &TcFrame, work: &Work) -> bool {
    let group = &work.listener.group;
    let is_limited = is_same(group, &GROUP_BROADCAST)
        || is_same(group, &GROUP_ANNOUNCEMENT)
        || is_same(group, &GROUP_UNCHECKED);
    !is_limited || budget::take(Answer::Broadcast, frame.0.ifindex()).is_ok()
}

/// `unresolved` is the reason if the frame asks for an address, and nobody could answer.
#[inline(always)]
fn to_last(frame: &TcFrame, work: &Work, unresolved: Reason) -> Result<Verdict, Reason> {
    counter::count_copies(
        work.sent_copies,
        work.copies - work.sent_copies,
        frame.0.length(),
    );
    if work.device != 0 {
        Ok(Verdict::redirect(work.device, Walk::Copied))
    } else if is_same(&work.listener.group, &GROUP_UNCHECKED) {
        Err(unresolved)
    } else {
        Err(Reason::Multicast)
    }
}

#[inline(always)]
fn to_endpoints(frame: &mut TcFrame, work: &mut Work) {
    if is_same(&work.listener.group, &GROUP_ANNOUNCEMENT) {
        work.listener.group = GROUP_BROADCAST;
    }
    (work.device, work.copies, work.sent_copies) = (0, 0, 0);
    work.listener.vni = work.vni;
    work.listener.number = LIST_ENDPOINTS;
    barrier();
    visit::<MAX_ENDPOINTS>(frame, work, to_endpoint);
    // The last one has no copy yet.
    work.copies -= one_unless_zero(work.device);
}

#[inline(always)]
fn to_nodes(frame: &mut TcFrame, work: &mut Work) {
    work.listener.number = LIST_NODES;
    barrier();
    if map::switch::listener(&work.listener).is_none() {
        return;
    }
    end_endpoints(frame, work);
    visit::<MAX_NODES>(frame, work, to_node);
}

/// Not inlined, so that the verifier checks the following loop once for both kinds of protection.
#[inline(never)]
fn end_endpoints(frame: &mut TcFrame, work: &mut Work) {
    copy_to(frame, work, work.device);
    work.device = 0;
    encapsulate::mark(frame, work.protection);
}

/// Calls `serve` for each listener from `work.listener` on. The verifier checks the loop's body `MAX` times, and each
/// branch in it multiplies that work, which delays the agent's start.
#[inline(never)]
fn visit<const MAX: u32>(
    frame: &mut TcFrame,
    work: &mut Work,
    serve: impl Fn(&mut TcFrame, &mut Work, u32),
) {
    let mut visited = 0;
    while visited < u64::from(MAX) {
        barrier();
        let Some(listener) = map::switch::listener(&work.listener) else {
            return;
        };
        work.listener.number += 1;
        serve(frame, work, listener);
        visited += 1;
    }
    count_excess(frame, work);
}

#[inline(never)]
fn count_excess(frame: &TcFrame, work: &Work) {
    if map::switch::listener(&work.listener).is_some() {
        counter::count_reason(Reason::TooManyListeners, frame.0.length());
    }
}

#[inline(always)]
fn to_endpoint(frame: &mut TcFrame, work: &mut Work, ifindex: u32) {
    let (wide, own) = (opaque(ifindex.into()), u64::from(frame.0.ifindex()));
    // All ones for a listener; 0 for a gap, and for the sender.
    let sign = (wide.wrapping_neg() & (wide ^ own).wrapping_neg()).cast_signed() >> 63;
    let mask = opaque(sign.cast_unsigned()) as u32;
    let previous = work.device;
    work.device = ifindex & mask | previous & !mask;
    work.copies = work.copies.wrapping_sub(mask);
    work.sent_copies += one_if_zero(frame.0.send_copy(previous & mask));
}

#[inline(never)]
fn to_node(frame: &mut TcFrame, work: &mut Work, number: u32) {
    let Some(peer) = map::peer::get(number) else {
        return;
    };
    copy_to(frame, work, work.device);
    // The mark is the same for all nodes, and set before.
    let is_ready = u32::from(frame.0.set_tunnel(work.vni, peer).is_ok());
    work.device = config::tunnel_ifindex() * is_ready;
    work.copies += 1 - is_ready;
}

/// Sends a copy to the listener for which the frame is ready, now that there is another. 0 stands for nobody.
#[inline(always)]
fn copy_to(frame: &mut TcFrame, work: &mut Work, device: u32) {
    work.copies += one_unless_zero(device);
    work.sent_copies += one_if_zero(frame.0.send_copy(device));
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
