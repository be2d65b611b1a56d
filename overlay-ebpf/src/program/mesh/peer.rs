//! Decapsulated frames that another node sent in the ingress network: a client's packet for a task of this node, or
//! an answer for a client of this node.

use overlay_common::{
    address::Address,
    flow::{FLOW_ENCRYPTED, FLOW_FORWARD, Flow, FlowKey, SCOPE_HOST},
    reason::Reason,
    service::{PORT_ENCRYPTED, PORT_HOST},
    walk::Walk,
};
use overlay_ebpf::{
    decision::{cache::Scope, next::Next, protection::Protection, verdict::Verdict},
    packet::{
        flow as keys,
        header::{Ipv4, Ipv6},
        quote, transport,
        transport::Icmp,
    },
};

use super::{host, published, read, serve, serve_and_carry_out};
use crate::{
    map::{self, flow::Found, work::Work},
    program::{
        TcFrame,
        connection::{table, table::Direction},
        outlined::outlined,
        service::flow,
    },
};

/// Whether the packet at `at` seems to be an answer for a client of this node, which leaves the node again.
#[inline(always)]
pub(in crate::program) fn is_answer(frame: &TcFrame, at: usize, is_v4: bool) -> bool {
    let source = if is_v4 {
        let ip = frame.header::<Ipv4>(at);
        ip.map(|ip| Address::from_v4(ip.source))
    } else {
        let ip = frame.header::<Ipv6>(at);
        ip.map(|ip| Address::from_v6(ip.source))
    };
    source.is_ok_and(|source| map::transit::is_own(&source))
}

/// Handles a decapsulated frame of the family `work.packet.is_v4` from the node `work.mesh_peer`.
#[inline(always)]
pub(in crate::program) fn handle(frame: &mut TcFrame, work: &mut Work) -> Result<Verdict, Reason> {
    let next = next(frame, work)?;
    serve_and_carry_out(frame, work, next)
}

/// Decides about such a frame, also about ICMP errors.
#[inline(always)]
pub(in crate::program) fn next(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    let next = decide(frame, work)?;
    if next == Next::Error {
        return report(frame, work);
    }
    Ok(next)
}

/// Decides about a decapsulated frame from the node `work.mesh_peer`; `work` has the ingress network.
#[inline(always)]
fn decide(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    outlined(frame, work, Next::NotOurs, decide_here)
}

#[inline(always)]
fn decide_here(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    (work.scope, work.is_through_host) = (Scope::Flow, false);
    let is_v4 = work.packet.is_v4;
    work.packet = read(frame, is_v4)?;
    work.transport = transport::find(frame, is_v4)?.ok_or(Reason::UnexpectedMeshFrame)?;
    let ports = flow::ports(frame, work)?.ok_or(Reason::UnknownFragment)?;
    if ports.icmp == Icmp::Error {
        return Ok(Next::Error);
    }
    work.key = keys::key(frame, SCOPE_HOST, &work.transport, &ports)?;
    reverse(&mut work.key);
    if let Some(found) = client_flow(work) {
        check_encryption(work, is_encrypted(found.flow()))?;
        work.task = work.key.destination;
        (work.port, work.is_through_host) = ([0; 2], found.flow().is_through_host());
        work.protection = Protection::from_flag(is_encrypted(found.flow()));
        let flags = transport::tcp_flags(frame, &work.transport)?;
        flow::expect_fragments(frame, &ports, work)?;
        table::advance(found, Direction::Opposite, work.transport.protocol, flags);
        if host::refuse_oversize(frame, work, &work.key.source)? {
            return Ok(Next::Answered(Walk::MtuReported));
        }
        return Ok(Next::ToClient);
    }
    let protocol = work.transport.protocol;
    let port = published(work.packet.destination, protocol, ports.destination)
        .filter(|port| port.flags & PORT_HOST == 0)
        .ok_or(Reason::UnexpectedMeshFrame)?;
    check_encryption(work, port.flags & PORT_ENCRYPTED != 0)?;
    serve::prepare(frame, work, port, &ports)
}

/// The flow `work.key` of a client of this node whose task is on the node that sent the frame. No other frame from
/// there leaves this node.
#[inline(always)]
fn client_flow(work: &Work) -> Option<Found> {
    if !map::transit::is_own(&work.key.destination) {
        return None;
    }
    map::flow::find(&work.key).filter(|found| {
        let flow = found.flow();
        flow.kind == FLOW_FORWARD && flow.peer == work.mesh_peer
    })
}

/// Fails if a packet of an encrypted port was not encrypted by the node that sent it.
#[inline(always)]
fn check_encryption(work: &Work, is_encrypted: bool) -> Result<(), Reason> {
    if is_encrypted && work.received == Protection::Plain {
        return Err(Reason::Cleartext);
    }
    Ok(())
}

#[inline(always)]
fn is_encrypted(flow: &Flow) -> bool {
    flow.flags & FLOW_ENCRYPTED != 0
}

#[inline(always)]
fn reverse(key: &mut FlowKey) {
    (key.source, key.destination) = (key.destination, key.source);
    (key.source_port, key.destination_port) = (key.destination_port, key.source_port);
}

/// Sends an ICMP error to the client that sent the quoted packet, or to the task that sent the quoted answer.
#[inline(always)]
fn report(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    outlined(frame, work, Next::NotOurs, report_here)
}

#[inline(always)]
fn report_here(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    work.quote = quote::read(frame, &work.transport)?.ok_or(Reason::UnexpectedMeshFrame)?;
    let (from, destination) = keys::addresses(frame, work.transport.is_v4)?;
    work.key = work.quote.answer_key(SCOPE_HOST);
    reverse(&mut work.key);
    let is_for_client = destination == work.key.source && from == work.key.destination;
    if is_for_client && let Some(found) = client_flow(work) {
        check_encryption(work, is_encrypted(found.flow()))?;
        work.task = from;
        (work.port, work.is_through_host) = ([0; 2], found.flow().is_through_host());
        return Ok(Next::ToClient);
    }
    work.key = work.quote.answer_key(work.vni);
    let found = map::flow::find(&work.key).ok_or(Reason::UnexpectedMeshFrame)?;
    if found.flow().kind != FLOW_FORWARD || destination != work.key.destination {
        return Err(Reason::UnexpectedMeshFrame);
    }
    check_encryption(work, is_encrypted(found.flow()))?;
    serve::report_here(frame, work, found)
}
