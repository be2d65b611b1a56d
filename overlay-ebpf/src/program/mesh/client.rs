//! Packets from the underlay that are not VXLAN: a client's packet for a published port, an error about an answer, or
//! mostly the host's own traffic, which is left alone.

use overlay_common::{
    flow::{FLOW_ENCRYPTED, FLOW_FORWARD, SCOPE_HOST},
    marks::TRACKED,
    reason::Reason,
};
use overlay_ebpf::{
    decision::{cache::Scope, next::Next, outbound, protection::Protection},
    packet::{copy::copy, flow as keys, header::PROTOCOL_UDP, quote, transport, transport::Icmp},
};

use super::{clients, published, read, serve};
use crate::{
    map::{self, work::Work},
    program::{
        TcFrame, cache,
        outlined::outlined,
        service::{flow, reassembly},
    },
};

/// The largest frame of an Ethernet device with the usual MTU, bytes.
const USUAL_FRAME: u32 = 1514;

/// Decides about a packet from outside, also about ICMP errors; `work` has the scope of the host.
#[inline(always)]
pub(in crate::program) fn next(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    let next = decide(frame, work)?;
    if next == Next::Error {
        return report(frame, work);
    }
    Ok(next)
}

/// Decides about a packet from outside; `work` has the scope of the host. Unreadable packets are left to the host.
#[inline(always)]
fn decide(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    outlined(frame, work, Next::NotOurs, decide_here)
}

#[inline(always)]
fn decide_here(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    let is_v4 = work.packet.is_v4;
    let Ok(Some(transport)) = transport::find(frame, is_v4) else {
        return Ok(Next::NotOurs);
    };
    if !transport.has_ports() && !transport.is_icmp() {
        return Ok(Next::NotOurs);
    }
    work.transport = transport;
    (work.mesh_peer, work.scope) = (0, Scope::Flow);
    let is_reassembled = reassembly::is_done(frame);
    let ports = match flow::ports(frame, work) {
        Ok(Some(ports)) => ports,
        Ok(None) => {
            // Whoever it is for, the host gets it.
            let _is_left: bool = reassembly::begin(work);
            return Ok(Next::NotOurs);
        }
        Err(_) => return Ok(Next::NotOurs),
    };
    match ports.icmp {
        Icmp::No => {}
        Icmp::Error => return Ok(Next::Error),
        Icmp::Query | Icmp::Reply | Icmp::Other => return Ok(Next::NotOurs),
    }
    let Ok(packet) = read(frame, is_v4) else {
        return Ok(Next::NotOurs);
    };
    let Some(port) = published(packet.destination, transport.protocol, ports.destination) else {
        return Ok(Next::NotOurs);
    };
    // A port may be published at every address of the node, but never at the one where the node answers DNS.
    if outbound::is_dns(&packet.destination) || !map::transit::is_own(&packet.destination) {
        return Ok(Next::NotOurs);
    }
    work.packet = packet;
    let next = serve::prepare(frame, work, port, &ports)?;
    if !is_reassembled && (is_left_to_tracking(frame, work) || reassembly::is_awaited(frame, work)?)
    {
        return Ok(Next::NotOurs);
    }
    if is_reassembled && is_v4 || frame.0.length() > USUAL_FRAME && is_put_together(frame, work) {
        // The agent's rules have set the bit, or the client cannot make smaller packets.
        work.packet.dont_fragment = false;
    }
    clients::check(port, work)?;
    Ok(next)
}

/// Whether a bridge has put the client's fragments together (`br_netfilter`), or the card its segments (LRO).
#[inline(always)]
fn is_put_together(frame: &TcFrame, work: &Work) -> bool {
    !work.packet.is_v4 && work.packet.protocol == PROTOCOL_UDP || frame.0.exceeds_mtu()
}

/// Whether the packet `work.key` may be an answer to a container whose connection has this port, too. Only connection
/// tracking knows. The agent's rules send the packet back through the gateway if it is none.
#[inline(never)]
fn is_left_to_tracking(frame: &mut TcFrame, work: &Work) -> bool {
    let has_gateway = map::node::get()
        .is_some_and(|node| node.gateway_near != 0 && node.gateway_near != frame.0.ifindex());
    let is_left =
        has_gateway && cache::outside::may_be_answer(work) && map::flow::find(&work.key).is_none();
    if is_left {
        frame.0.set_priority(TRACKED);
    }
    is_left
}

/// Sends an ICMP error about an answer to the task that sent it. Called after [`decide`] returned [`Next::Error`].
#[inline(always)]
fn report(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    outlined(frame, work, Next::NotOurs, report_here)
}

#[inline(always)]
fn report_here(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    let Ok(Some(quote)) = quote::read(frame, &work.transport) else {
        return Ok(Next::NotOurs);
    };
    work.quote = quote;
    work.key = work.quote.answer_key(SCOPE_HOST);
    let Some(found) = map::flow::find(&work.key) else {
        return Ok(Next::NotOurs);
    };
    let (_, destination) = keys::addresses(frame, work.transport.is_v4)?;
    if found.flow().kind != FLOW_FORWARD || destination != work.key.destination {
        return Ok(Next::NotOurs);
    }
    if found.flow().peer == 0 {
        return serve::report_here(frame, work, found);
    }
    work.packet = read(frame, work.transport.is_v4)?;
    work.peer = found.flow().peer;
    copy(&found.flow().address, &mut work.task);
    work.protection = Protection::from_flag(found.flow().flags & FLOW_ENCRYPTED != 0);
    serve::to_remote_task(frame, work)
}
