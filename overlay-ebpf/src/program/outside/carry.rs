//! Packets of containers' connections to the outside.
//!
//! Connection tracking misses most of a TCP connection. If it cannot place a segment, the agent's rules send that back.
//! It is then carried like any other, and the agent is asked to correct the kernel's entry.

use overlay_common::{
    address::Address,
    flow::{
        FLOW_FORWARD, FLOW_TRACKED, FlowKey, SCOPE_HOST, check,
        progress::{self, Standing},
    },
    interface::Interface,
    marks::{MARK_RECHECK, RECHECK, ticket},
    node::DNS_PORT,
    reason::Reason,
};
use overlay_ebpf::{
    arrival::admission::ETHERNET,
    decision::{cache::Scope, next::Next, path_mtu, socket::is_same},
    packet::{
        copy::copy,
        frame::{Bytes as _, Copied},
        header::{PROTOCOL_TCP, PROTOCOL_UDP, Tcp},
        transport,
    },
};

use crate::{
    map::{
        self,
        flow::{Found, find, now},
        work::{Work, barrier},
    },
    program::{
        TcFrame,
        connection::{table, table::Direction},
        forward::nat,
    },
};

/// Offsets of the hops that are left, in IPv4 and in IPv6.
const TTL: u32 = ETHERNET as u32 + 8;
const HOP_LIMIT: u32 = ETHERNET as u32 + 7;

/// Whether the programs carry a container's packet `work.key`: `work` then has its new source. Otherwise the kernel gets it.
#[inline(never)]
pub(in crate::program) fn outbound(
    frame: &mut TcFrame,
    interface: &Interface,
    work: &mut Work,
) -> bool {
    if work.key.scope >> 24 == 0 {
        return false;
    }
    let protocol = work.key.protocol();
    map::outside::note_contact(&work.key.destination, work.key.destination_port, protocol);
    if !has_transit_key(frame, interface, work) {
        return false;
    }
    if let Some(found) = find(&work.key).filter(|found| found.flow().is_outside()) {
        if transport::is_start(work.flags) || found.flow().host_end() != frame.0.ifindex() {
            table::forget(found, &work.key);
        } else if is_carried(frame, work, found) {
            frame.0.set_ticket(0);
            return true;
        } else if is_rechecked(work) {
            frame.0.set_mark(MARK_RECHECK);
        }
    }
    depart(frame, work);
    false
}

/// Gives `work.key` the transit address, as the kernel knows the connection. False for packets that have no entry.
#[inline(never)]
fn has_transit_key(frame: &mut TcFrame, interface: &Interface, work: &mut Work) -> bool {
    let (own, transit) = if work.packet.is_v4 {
        (&interface.ipv4, &interface.transit_ipv4)
    } else {
        (&interface.ipv6, &interface.transit_ipv6)
    };
    let is_own = is_same(&work.key.source, own);
    copy(transit, &mut work.key.source);
    work.key.scope = FlowKey::scope(SCOPE_HOST, work.key.protocol());
    if work.is_returned {
        frame.0.set_mark(0);
    }
    barrier();
    work.flags = transport::tcp_flags(frame, &work.transport).unwrap_or(0);
    is_own && is_usual(work) && !frame.0.is_tunnelled_aggregate()
}

#[inline(always)]
fn is_usual(work: &Work) -> bool {
    work.packet.is_plain && matches!(work.key.protocol(), PROTOCOL_TCP | PROTOCOL_UDP)
}

/// Lets [`learn`](super::learn) recognise a packet when it leaves the host.
#[inline(never)]
fn depart(frame: &mut TcFrame, work: &mut Work) {
    let Some(departure) = map::outside::departure() else {
        return;
    };
    // Only the last packet counts: otherwise carried ones would overtake those that still wait for the kernel.
    departure.ticket = ticket::next(departure.ticket);
    // Most queries have a port of their own, and their entries would only cost time.
    if work.is_cacheable && work.key.destination_port != DNS_PORT {
        copy(&work.key, &mut departure.connection);
        copy(&work.miss, &mut departure.miss);
        departure.miss.hash = frame.0.flow_hash();
        frame.0.set_ticket(departure.ticket);
    }
}

/// Whether the programs carry the packet `work.key` from the outside to a container: `work` then has its new destination.
#[inline(never)]
fn inbound(frame: &mut TcFrame, work: &mut Work) -> bool {
    if !is_usual(work) {
        return false;
    }
    // What a container sends to the host's kernel passes here, too.
    let is_for_answers =
        |found: &Found| found.flow().is_outside() && found.flow().kind == FLOW_FORWARD;
    let Some(found) = find(&work.key).filter(is_for_answers) else {
        return false;
    };
    if is_anothers(found, work) {
        table::forget(found, &work.key);
        return false;
    }
    let Some(interface) = map::interface::get(found.flow().host_end()) else {
        return false;
    };
    if !is_carried(frame, work, found) {
        if is_rechecked(work) {
            frame.0.set_priority(RECHECK);
        }
        work.is_left = true;
        return false;
    }
    let own = if work.packet.is_v4 {
        &interface.ipv4
    } else {
        &interface.ipv6
    };
    copy(own, &mut work.task);
    (work.network, work.scope) = (interface.vni, Scope::Flow);
    true
}

/// Whether the kernel has given the entry's port to the host or to a published port meanwhile.
#[inline(never)]
fn is_anothers(found: Found, work: &Work) -> bool {
    if work.key.protocol() == PROTOCOL_UDP {
        return work.is_returned;
    }
    work.flags & Tcp::SYN != 0 && table::standing(found, &work.key) == Standing::Ended
}

/// Whether a packet for the kernel may come back. It can place those of a handshake, and datagrams.
#[inline(always)]
fn is_rechecked(work: &Work) -> bool {
    work.key.protocol() == PROTOCOL_TCP && work.flags & Tcp::SYN == 0 && !work.is_returned
}

/// Notes a packet in its entry. Unless the kernel must see it, counts its hop and puts its translation into `work`.
#[inline(never)]
fn is_carried(frame: &mut TcFrame, work: &mut Work, found: Found) -> bool {
    let before = found.flow().flags;
    let is_due = note(found, work);
    ask_tracking(found, before, work);
    if is_due && !work.is_returned {
        return false;
    }
    let flow = found.flow();
    copy(&flow.address, &mut work.task);
    (work.port, work.partner_port, work.partner) = (flow.port, [0; 2], Address::UNSPECIFIED);
    barrier();
    let is_carried = forward(frame, work, flow.mtu()).is_ok();
    if !is_carried && is_rechecked(work) {
        found.set_flags(flow.flags | FLOW_TRACKED);
    }
    is_carried
}

/// Also at a connection's first check, so that the kernel can carry it on alone, as after a downgrade.
#[inline(never)]
fn ask_tracking(found: Found, before: u8, work: &Work) {
    if u8::from(work.is_returned) | (found.flow().flags ^ before) & FLOW_TRACKED != 0 {
        map::outside::ask_tracking(&work.key);
    }
}

/// Whether the packet is due.
#[inline(never)]
fn note(found: Found, work: &Work) -> bool {
    let changed = map::outside::time(check::CHANGED);
    let (flow, now) = (found.flow(), now());
    let is_due = check::is_due(flow, now)
        || check::is_outdated(flow, now, changed)
        || work.flags & Tcp::SYN != 0;
    if is_due {
        let tracked = u8::from(is_rechecked(work)) * FLOW_TRACKED;
        found.set_flags(check::pending(flow.flags, now) | tracked);
    }
    // A stray SYN must not take an open connection back to its start.
    if work.flags & Tcp::SYN == 0 || table::own(found) == progress::SILENT {
        table::advance(found, Direction::Own, work.key.protocol(), work.flags);
    }
    is_due
}

/// Fails if a router would answer the packet, or split it.
#[inline(never)]
fn forward(frame: &mut TcFrame, work: &Work, mtu: u32) -> Result<(), Reason> {
    let (length, gso_size) = (frame.0.length(), frame.0.gso_size());
    if path_mtu::segment_length(frame, &work.packet, length, gso_size)? > mtu {
        return Err(Reason::TooBig);
    }
    let Copied([hops]) = frame
        .0
        .copy::<1>(if work.packet.is_v4 { TTL } else { HOP_LIMIT })?;
    if hops <= 1 {
        return Err(Reason::HopLimit);
    }
    nat::count_hop(frame, &work.transport, hops)
}

/// The next step for a packet from the outside, if it has an entry.
#[inline(always)]
pub(in crate::program) fn answer(frame: &mut TcFrame, work: &mut Work) -> Option<Next> {
    work.is_left = false;
    if inbound(frame, work) {
        return Some(Next::FromServer);
    }
    barrier();
    // A datagram may be for a published port, too.
    (work.is_left && work.key.protocol() == PROTOCOL_TCP).then_some(Next::NotOurs)
}
