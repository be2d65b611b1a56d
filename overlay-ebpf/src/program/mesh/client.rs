//! Packets from the underlay that are not VXLAN: a client's packet for a published port, an error about an answer, or
//! mostly the host's own traffic, which is left alone.

use overlay_common::{
    flow::{FLOW_ENCRYPTED, FLOW_FORWARD, SCOPE_HOST},
    marks::{ADMITTED, TRACKED},
    reason::Reason,
};
use overlay_ebpf::{
    decision::{cache::Scope, next::Next, outbound, protection::Protection},
    packet::{copy::copy, flow as keys, header::PROTOCOL_UDP, quote, transport, transport::Icmp},
};

use super::{clients, published, read, serve};
use crate::{
    map::{
        self,
        work::{Work, barrier},
    },
    program::{
        TcFrame,
        outlined::outlined,
        outside,
        outside::{carry, firewall},
        service::{flow, reassembly},
    },
};

/// The largest frame of an Ethernet device with the usual MTU, bytes.
const USUAL_FRAME: u32 = 1514;

/// Decides about a packet from outside, also about ICMP errors; `work` has the scope of the host. Only devices with
/// Ethernet headers have answers that the programs carry to containers.
#[inline(always)]
pub(in crate::program) fn next<const HAS_ANSWERS: bool>(
    frame: &mut TcFrame,
    work: &mut Work,
) -> Result<Next, Reason> {
    let next = decide(frame, work)?;
    if next == Next::Error {
        return report(frame, work);
    }
    if next == Next::Published {
        return outlined(frame, work, Next::NotOurs, by_ports::<HAS_ANSWERS>);
    }
    Ok(next)
}

/// Reads a packet from outside: [`Next::Published`] if it has ports. Unreadable packets are left to the host.
#[inline(always)]
fn decide(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    outlined(frame, work, Next::NotOurs, decide_here)
}

#[inline(always)]
#[expect(clippy::unnecessary_wraps, reason = "`outlined` takes such functions")]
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
    work.is_returned = reassembly::is_done(frame) || frame.0.mark() == ADMITTED;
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
    (work.packet, work.ports) = (packet, ports);
    barrier();
    Ok(Next::Published)
}

/// Decides about a packet with ports, which `work` has.
#[inline(always)]
fn by_ports<const HAS_ANSWERS: bool>(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    if serve::read_key(frame, work).is_err() {
        return Ok(Next::NotOurs);
    }
    if HAS_ANSWERS
        && outside::is_contacted(&work.key.source, work.key.source_port, work.key.protocol())
        && let Some(next) = carry::answer(frame, work)
    {
        return Ok(next);
    }
    barrier();
    let (address, protocol) = (work.packet.destination, work.transport.protocol);
    let Some(port) = published(address, protocol, work.ports.destination) else {
        return Ok(Next::NotOurs);
    };
    // A port may be published at every address of the node, but never at the one where the node answers DNS.
    if outbound::is_dns(&work.packet.destination) || !map::transit::is_own(&work.packet.destination)
    {
        return Ok(Next::NotOurs);
    }
    let next = serve::take_port(work, port);
    if firewall::takes(frame, work)
        || !work.is_returned
            && (is_left_to_tracking(frame, work) || reassembly::is_awaited(frame, work)?)
    {
        return Ok(Next::NotOurs);
    }
    if work.is_returned && work.packet.is_v4
        || frame.0.length() > USUAL_FRAME && is_put_together(frame, work)
    {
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
    let is_left = has_gateway
        && outside::may_be_answer(work)
        && map::flow::find(&work.key).is_none_or(|found| found.flow().is_outside());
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
    if found.flow().kind != FLOW_FORWARD
        || found.flow().is_outside()
        || destination != work.key.destination
    {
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
