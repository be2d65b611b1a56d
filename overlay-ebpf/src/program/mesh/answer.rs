//! Answers of tasks to outside clients.

use overlay_common::{
    flow::{FLOW_ENCRYPTED, FLOW_REVERSE, SCOPE_HOST},
    reason::Reason,
    walk::Walk,
};
use overlay_ebpf::{
    decision::{next::Next, protection::Protection},
    packet::{copy::copy, flow as keys, quote, side::Side, transport, transport::Icmp},
};

use super::{host, ingress, rewrite};
use crate::{
    map::{
        self,
        flow::Found,
        work::{Work, barrier},
    },
    program::{
        TcFrame,
        connection::{table, table::Direction},
        forward::{encapsulate, nat},
        outlined::outlined,
        service::{answer_fragments, flow},
    },
};

/// Rewrites a container's packet if it is an answer to an outside client; `work` has the packet and its network.
/// Afterwards `work.key` is the packet's flow, or has the scope 0.
#[inline(always)]
pub(in crate::program) fn decide(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    answer_fragments::track(frame, work)?;
    outlined(frame, work, Next::NotOurs, decide_here)
}

#[inline(always)]
fn decide_here(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    work.mesh_peer = 0;
    work.key.scope = 0;
    let is_v4 = work.packet.is_v4;
    let Some(transport) = transport::find(frame, is_v4)? else {
        return Ok(Next::NotOurs);
    };
    work.transport = transport;
    let Some(ports) = flow::ports(frame, work)? else {
        return Ok(Next::NotOurs);
    };
    if ports.icmp == Icmp::Error {
        return Ok(Next::Error);
    }
    work.key = keys::key(frame, work.vni, &work.transport, &ports)?;
    work.ports = ports;
    barrier();
    let ports = work.ports;
    let Some(found) = client_flow(work) else {
        return Ok(Next::NotOurs);
    };
    let port = found.flow().port;
    work.partner_port = found.flow().partner_port;
    rewrite::check(work, ports.source, port)?;
    if answer_if_too_big(frame, work)? {
        return Ok(Next::Answered(Walk::MtuReported));
    }
    let flags = transport::tcp_flags(frame, &work.transport)?;
    table::advance(found, Direction::Own, work.transport.protocol, flags);
    work.port = port;
    if !work.partner.is_unspecified() {
        copy(&work.partner, &mut work.packet.destination);
    }
    Ok(next(work))
}

/// The flow of `work.key`, if its client is outside; puts the client's entry node into `work`.
#[inline(always)]
fn client_flow(work: &mut Work) -> Option<Found> {
    let ingress = ingress();
    let found = map::flow::find(&work.key)?;
    let flow = found.flow();
    let is_outside = matches!(flow.vni, SCOPE_HOST) || flow.vni == ingress;
    if flow.kind != FLOW_REVERSE || !is_outside {
        return None;
    }
    copy(&flow.address, &mut work.task);
    copy(&flow.partner, &mut work.partner);
    (work.peer, work.is_through_host) = (flow.peer, flow.peer == 0 && flow.is_through_host());
    work.reverse_key = flow.reverse_key(&work.key);
    // If the container's own network is encrypted, that stays in force.
    if flow.flags & FLOW_ENCRYPTED != 0 {
        work.protection = Protection::Encrypted;
    }
    Some(found)
}

/// Rewrites a task's ICMP error about a client's packet, so that it quotes what the client sent. Called after
/// [`decide`] returned [`Next::Error`].
#[inline(always)]
pub(in crate::program) fn report(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    outlined(frame, work, Next::NotOurs, report_here)
}

#[inline(always)]
fn report_here(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    let Ok(Some(quote)) = quote::read(frame, &work.transport) else {
        return Ok(Next::NotOurs);
    };
    work.quote = quote;
    work.key = work.quote.answer_key(work.vni);
    work.port = [0; 2];
    if client_flow(work).is_none() || work.packet.destination != work.key.destination {
        return Ok(Next::NotOurs);
    }

    // Point of no return.
    nat::requote(frame, &work.transport, &work.quote, &work.reverse_key)?;
    nat::address(frame, &work.transport, Side::Source, &work.task)?;
    if !work.partner.is_unspecified() {
        nat::address(frame, &work.transport, Side::Destination, &work.partner)?;
        copy(&work.partner, &mut work.packet.destination);
    }
    Ok(next(work))
}

#[inline(always)]
fn answer_if_too_big(frame: &mut TcFrame, work: &Work) -> Result<bool, Reason> {
    if work.peer == 0 {
        return host::refuse_oversize(frame, work, &work.reverse_key.source);
    }
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    encapsulate::refuse_oversize(frame, &work.packet, peer, work.protection)
}

#[inline(always)]
fn next(work: &Work) -> Next {
    if work.peer == 0 {
        Next::ToClient
    } else {
        Next::ToEntryNode
    }
}
