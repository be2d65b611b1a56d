//! Makes entries of what the host's kernel has done to packets between containers and the outside.
//!
//! A packet is seen before it enters the kernel, and again when it comes out. If it does, then the host's rules, routes
//! and policies have let it pass, and it shows its new address and port.

use overlay_common::{
    flow::{
        FLOW_FORWARD, FLOW_OUTSIDE, FLOW_REVERSE, FLOW_TRACKED, Flow, SCOPE_HOST, check, progress,
    },
    marks::ticket,
};
use overlay_ebpf::{
    decision::{cache, cache::Seen, socket::is_same},
    packet::{
        copy::copy,
        header::{PROTOCOL_TCP, Tcp},
    },
};

use crate::{
    map::{
        self,
        flow::{find, now},
        outside::Departure,
        work::{Miss, Work, barrier},
    },
    program::{TcFrame, cache::read_plain, connection::table},
};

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
    if is_same_packet(frame, &departure.miss, &mut work.result, false)
        && describe(frame, departure, work)
        && !renew(departure, work)
        && departure.miss.seen.flags & (Tcp::FIN | Tcp::RST) == 0
    {
        open(departure, work);
    }
}

/// Makes `work.flow` the entry of the packet `work.result`. False if the programs would not send it the same way.
#[inline(never)]
fn describe(frame: &TcFrame, departure: &Departure, work: &mut Work) -> bool {
    let (sent, flow) = (&work.result.key.flow, &mut work.flow);
    // While the agent's rules are gone, the host may forward a packet as it is.
    if !map::transit::is_own(&sent.source) {
        return false;
    }
    let Some(mtu) = frame.0.mtu_here(&sent.source, &sent.destination) else {
        return false;
    };
    copy(&sent.source, &mut flow.address);
    flow.partner.words = [0; 2];
    (flow.backend, flow.vni, flow.peer) = (0, SCOPE_HOST, 0);
    (flow.port, flow.partner_port, flow.session) = (sent.source_port, [0; 2], 0);
    flow.set_way(departure.miss.seen.key.ifindex, mtu);
    true
}

/// Whether the connection has its entries already.
#[inline(never)]
fn renew(departure: &Departure, work: &Work) -> bool {
    let Some(found) = find(&departure.connection) else {
        return false;
    };
    let known = found.flow();
    let is_known = is_same(&known.address, &work.flow.address) && known.port == work.flow.port;
    if is_known {
        found.set_mtu(work.flow.mtu());
        found.set_flags(check::passed(known.flags, now()));
    } else {
        table::forget(found, &departure.connection);
    }
    is_known
}

/// Without room or without an agent, the kernel carries the connection.
#[inline(never)]
fn open(departure: &Departure, work: &mut Work) {
    let (connection, flags, now) = (&departure.connection, departure.miss.seen.flags, now());
    if now >= map::outside::time(check::UNATTENDED) {
        return;
    }
    work.reverse_key.set_opposite(&work.result.key.flow);
    if let Some(former) = find(&work.reverse_key) {
        if !former.flow().is_outside() {
            return;
        }
        table::forget(former, &work.reverse_key);
    }
    // The kernel takes such a connection for established, and will not see its end.
    let is_old = connection.protocol() == PROTOCOL_TCP && flags & Tcp::SYN == 0;
    let kind = FLOW_OUTSIDE | (u8::from(is_old) * FLOW_TRACKED);
    let flow = &mut work.flow;
    (flow.kind, flow.seen) = (FLOW_REVERSE, now);
    flow.state = progress::first(connection.protocol(), flags);
    flow.flags = check::passed(kind, now);
    barrier();
    if !table::open(connection, &work.flow) {
        return;
    }
    let flow: &mut Flow = &mut work.flow;
    copy(&connection.source, &mut flow.address);
    (flow.kind, flow.port) = (FLOW_FORWARD, connection.source_port);
    (flow.state, flow.flags) = (progress::SILENT, check::pending(kind, now));
    let _is_stored: bool = table::open_reverse(connection, &work.reverse_key, &work.flow);
}

/// Learns from a packet for a container with this MTU, if it is the one that `from_underlay` has just let pass.
#[inline(never)]
pub(in crate::program) fn arrive(frame: &TcFrame, mtu: u32) {
    let Ok(work) = map::work::current() else {
        return;
    };
    let is_expected = work.is_cacheable;
    work.is_cacheable = false;
    if !is_expected || !is_same_packet(frame, &work.miss, &mut work.result, true) {
        return;
    }
    let answer = &work.miss.seen.key.flow;
    map::outside::note_contact(&answer.source, answer.source_port, answer.protocol());
    if let Some(found) = find(answer).filter(|found| found.flow().is_outside()) {
        found.set_mtu(mtu);
        found.set_flags(check::passed(found.flow().flags, now()));
    }
}

/// A mark or a priority shows that a rule of the host treats the packet in a way that the programs would not.
#[inline(always)]
fn is_same_packet(frame: &TcFrame, miss: &Miss, result: &mut Seen, is_inbound: bool) -> bool {
    !frame.0.is_tagged()
        && frame.0.priority() == 0
        && frame.0.flow_hash() == miss.hash
        && read_plain(frame, result)
        && cache::is_only_masqueraded(&miss.seen, result, is_inbound)
}
