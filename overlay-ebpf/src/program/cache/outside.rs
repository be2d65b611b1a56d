//! Makes entries of what the host's kernel has done to packets between containers and the outside.
//!
//! A packet is seen before it enters the kernel, and again when it comes out. If it does, then the host's rules, routes
//! and policies have let it pass, and it shows its new addresses, its device and its next hop.

use overlay_common::{address::Address, flow::FlowKey, marks::ticket, walk::Walk};
use overlay_ebpf::{
    decision::{
        cache,
        cache::{BUSY, Scope, Seen},
        verdict::Verdict,
    },
    packet::{
        copy::copy,
        header::{PROTOCOL_TCP, Tcp},
        transport,
    },
};

use super::learn::{claim, read_plain};
use crate::{
    map::{
        self,
        work::{Miss, Work, barrier},
    },
    program::TcFrame,
};

/// How long connection tracking keeps an idle TCP connection by default, seconds.
const TCP_IDLE: u32 = 5 * 24 * 60 * 60;
/// Longer than it keeps any other.
const OTHER_IDLE: u32 = 10 * 60;

/// Whether a packet from this address and port may belong to a container's connection that is not idle.
#[inline(always)]
pub(super) fn is_recent(source: &Address, port: [u8; 2], protocol: u8) -> bool {
    map::outside::is_contacted(source, port, protocol, OTHER_IDLE)
}

/// Whether the packet `work.key` with the TCP flags `work.flags` may be an answer to a container.
#[inline(never)]
pub(in crate::program) fn may_be_answer(work: &Work) -> bool {
    let protocol = work.transport.protocol;
    let idle = match protocol {
        PROTOCOL_TCP if transport::is_start(work.flags) => return false,
        PROTOCOL_TCP => TCP_IDLE,
        _ => OTHER_IDLE,
    };
    map::outside::is_contacted(&work.key.source, work.key.source_port, protocol, idle)
}

/// Notes a packet that the host's kernel is about to get. `work.key` is its flow, if it has one.
#[inline(never)]
pub(in crate::program) fn depart(frame: &mut TcFrame, work: &Work, transit: &Address) {
    let protocol = (work.key.scope >> 24) as u8;
    if protocol == 0 {
        return;
    }
    map::outside::note_contact(&work.key.destination, work.key.destination_port, protocol);
    let Some(departure) = map::outside::departure() else {
        return;
    };
    // Only the last packet counts: otherwise cached ones would overtake those that still wait for the kernel.
    departure.ticket = ticket::next(departure.ticket);
    copy(&work.key, &mut departure.connection);
    copy(transit, &mut departure.connection.source);
    departure.connection.scope = FlowKey::scope(0, protocol);
    barrier();
    if transport::tcp_flags(frame, &work.transport).is_ok_and(|flags| flags & Tcp::SYN != 0) {
        map::outside::forget(&departure.connection);
        map::cache::end_flow(&departure.connection);
    } else if work.is_cacheable && cache::is_steady(&work.miss.seen) {
        copy(&work.miss, &mut departure.miss);
        departure.miss.hash = frame.0.flow_hash();
        frame.0.set_ticket(departure.ticket);
    }
}

/// Learns from a packet that leaves the host, if it is the one that departed last.
#[inline(always)]
pub(in crate::program) fn leave(frame: &mut TcFrame) {
    if frame.0.ticket() & ticket::AWAITED != 0 {
        learn_outbound(frame);
    }
}

#[inline(never)]
fn learn_outbound(frame: &mut TcFrame) {
    let (Some(departure), Ok(work)) = (map::outside::departure(), map::work::current()) else {
        return;
    };
    if frame.0.ticket() != departure.ticket {
        return;
    }
    // It may pass a second device.
    frame.0.set_ticket(0);
    if is_same_packet(frame, &departure.miss, &mut work.result, false) {
        work.verdict = Verdict::redirect(frame.0.ifindex(), Walk::Outside);
        learn(&departure.miss, &departure.connection, work);
    }
}

/// Learns from a packet for the container behind `ifindex`, if it is the one that `from_underlay` has just let pass.
/// `transit` was its destination.
#[inline(never)]
pub(in crate::program) fn arrive(frame: &TcFrame, transit: &Address, ifindex: u32) {
    let Ok(work) = map::work::current() else {
        return;
    };
    let is_expected = work.is_cacheable && cache::is_steady(&work.miss.seen);
    work.is_cacheable = false;
    if !is_expected || !is_same_packet(frame, &work.miss, &mut work.result, true) {
        return;
    }
    let answer = &work.result.key.flow;
    copy(transit, &mut work.key.source);
    copy(&answer.source, &mut work.key.destination);
    work.key.scope = answer.scope;
    (work.key.source_port, work.key.destination_port) =
        (answer.destination_port, answer.source_port);
    map::outside::note_contact(
        &answer.source,
        answer.source_port,
        work.result.key.protocol(),
    );
    // Through the same queue as the packets that the kernel forwards, so that none overtakes another.
    work.verdict = Verdict::through_host_end(ifindex, Walk::FromOutside);
    learn(&work.miss, &work.key, work);
}

/// A mark or a priority shows that a rule of the host treats the packet in a way that the cache would lose.
#[inline(always)]
fn is_same_packet(frame: &TcFrame, miss: &Miss, result: &mut Seen, is_inbound: bool) -> bool {
    !frame.0.is_tagged()
        && frame.0.priority() == 0
        && frame.0.flow_hash() == miss.hash
        && read_plain(frame, result)
        && cache::is_only_masqueraded(&miss.seen, result, is_inbound)
}

/// `work` has the packet's result and its verdict.
#[inline(never)]
fn learn(miss: &Miss, connection: &FlowKey, work: &Work) {
    let Some(entry) = claim(miss, Scope::Flow, 0) else {
        return;
    };
    if entry.missed < BUSY {
        return;
    }
    // Connection tracking refuses TCP segments beyond those that it has seen.
    if miss.seen.key.protocol() == PROTOCOL_TCP
        && !map::outside::is_liberal(connection, miss.seen.progress.into())
    {
        return;
    }
    entry.record(&miss.seen, &work.result);
    copy(&work.verdict, &mut entry.verdict);
}
