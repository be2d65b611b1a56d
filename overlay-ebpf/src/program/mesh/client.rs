//! Packets from the underlay that are not VXLAN: a client's packet for a published port, an error about an answer, or
//! mostly the host's own traffic, which is left alone.

use overlay_common::{
    flow::{FLOW_ENCRYPTED, FLOW_FORWARD, SCOPE_HOST},
    marks::CLIENT_PRIORITY,
    reason::Reason,
};
use overlay_ebpf::{
    decision::{cache::Scope, next::Next, outbound, protection::Protection},
    packet::{copy::copy, flow as keys, header::PROTOCOL_UDP, quote, transport, transport::Icmp},
};

use super::{clients, host, published, read, serve};
use crate::{
    map::{
        self,
        work::{Work, barrier},
    },
    program::{
        TcFrame,
        forward::oversize::USUAL_FRAME,
        outlined::outlined,
        service::{flow, reassembly},
    },
};

/// Decides about a packet from outside, also about ICMP errors; `work` has the scope of the host.
#[inline(always)]
pub(in crate::program) fn next(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    work.is_through_host = host::has_forwarded(frame);
    let next = decide(frame, work)?;
    if next == Next::Error {
        return report(frame, work);
    }
    if next == Next::Published {
        return outlined(frame, work, Next::NotOurs, by_ports);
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
    work.is_returned = reassembly::is_done(frame);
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
fn by_ports(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    if serve::read_key(frame, work).is_err() {
        return Ok(Next::NotOurs);
    }
    barrier();
    let (address, protocol) = (work.packet.destination, work.transport.protocol);
    let Some(port) = published(address, protocol, work.ports.destination) else {
        return Ok(Next::NotOurs);
    };
    // A port may be published at every address of the node, but never at the one where the node answers DNS.
    if work.is_through_host {
        host::cache_if_busy(work);
    } else if outbound::is_dns(&work.packet.destination)
        || !map::transit::is_own(&work.packet.destination)
    {
        return Ok(Next::NotOurs);
    }
    let next = serve::take_port(work, port);
    if !work.is_through_host
        && !work.is_returned
        && (!host::is_skipped(frame.0.ifindex(), port, work)
            || reassembly::is_awaited(frame, work)?)
    {
        frame.0.set_priority(CLIENT_PRIORITY);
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
        || found.flow().is_through_host() && !work.is_through_host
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
