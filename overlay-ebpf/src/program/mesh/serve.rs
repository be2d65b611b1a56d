//! Sends clients' packets to tasks.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::{
        FLOW_REVERSE, FLOW_THROUGH_ENTRY_NODE, SCOPE_HOST, STAND_IN_IPV4, STAND_IN_IPV6,
        progress::SILENT,
    },
    reason::Reason,
    service::{PORT_DIRECT_RETURN, PORT_ENCRYPTED, PORT_HOST, Port},
    walk::Walk,
};
use overlay_ebpf::{
    decision::{mesh, next::Next, protection::Protection},
    packet::{
        copy::copy,
        flow as keys,
        header::Ethernet,
        side::Side,
        transport,
        transport::{FragmentKind, Ports},
    },
};

use super::{choice, choice::Remembered, host, ingress, rewrite};
use crate::{
    map::{self, flow::Found, work::Work},
    program::{
        TcFrame,
        answer::refuse,
        connection::{ports, table, table::Direction},
        count::traffic::{Outcome, count_outcome},
        forward::{deliver, encapsulate, nat},
        outlined::outlined,
        service::flow,
    },
};

/// Ethernet, IPv6 and TCP, which a refusal quotes.
const HEADERS: u32 = 74;

/// Puts into `work` what [`serve`] needs for a client's packet to the published port `port`.
#[inline(always)]
pub(super) fn prepare(
    frame: &TcFrame,
    work: &mut Work,
    port: &Port,
    ports: &Ports,
) -> Result<Next, Reason> {
    work.ports = *ports;
    read_key(frame, work)?;
    Ok(take_port(work, port))
}

/// Reads the flags and the key of a packet with `work.ports`.
#[inline(always)]
pub(super) fn read_key(frame: &TcFrame, work: &mut Work) -> Result<(), Reason> {
    work.flags = transport::tcp_flags(frame, &work.transport)?;
    work.key = keys::key(frame, work.vni, &work.transport, &work.ports)?;
    Ok(())
}

#[inline(always)]
pub(super) fn take_port(work: &mut Work, port: &Port) -> Next {
    copy(port, &mut work.published);
    work.published.target = port.target_of(work.ports.destination);
    work.published.first = [0; 2];
    Next::Published
}

/// Sends a client's packet for a published port to a task. `work.mesh_peer` is the entry node, or 0 for this one.
#[inline(always)]
pub(super) fn serve(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    outlined(frame, work, Next::Published, serve_here)
}

#[inline(always)]
fn serve_here(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    let (port, flags) = (work.published, work.flags);
    work.network = port.vni;
    work.service = port.service;
    work.protection = Protection::from_flag(port.flags & PORT_ENCRYPTED != 0);
    match choice::remembered(&port, flags, work) {
        Remembered::Task(_) if is_cleartext(work) => return Err(Reason::Cleartext),
        Remembered::Task(found) => return continue_flow(frame, work, &port, found),
        Remembered::Ended(found) => {
            table::forget(found, &work.key);
            if !choice::is_start(flags, work) {
                return Ok(refused(work, Reason::DeadBackend));
            }
        }
        Remembered::Nothing => {}
    }
    begin_flow(frame, work, &port)
}

/// Whether another node did not encrypt a packet that must be encrypted.
#[inline(always)]
fn is_cleartext(work: &Work) -> bool {
    work.mesh_peer != 0
        && work.protection == Protection::Encrypted
        && work.received == Protection::Plain
}

/// Chooses a task for a new flow, and fills `work` with its entry. If another node is the entry node, this one uses
/// the task that it chose.
#[inline(always)]
fn choose(frame: &TcFrame, port: &Port, flags: u8, work: &mut Work) -> Result<(), Reason> {
    let is_entry_node = work.vni == SCOPE_HOST;
    // Another node would answer the client directly, but cannot reach the transit address of a container on this
    // node.
    let can_be_answered =
        port.flags & PORT_DIRECT_RETURN == 0 || map::transit::behind(&work.key.source).is_none();
    let may_be_remote = is_entry_node && port.flags & PORT_HOST == 0 && can_be_answered;
    // The entry node may not know yet that the last task here drains, and may still choose it.
    let is_drained = !is_entry_node && port.here.size == 0;
    let ring = if may_be_remote || is_drained {
        port.everywhere
    } else {
        port.here
    };
    let mut number = choice::from_ring(port, ring, work)?;
    if !is_entry_node {
        let named = mesh::task_of(frame.header::<Ethernet>(0)?, &work.task);
        if let Some(named) = named
            && named != work.task
            && choice::is_live(port.vni, 0, &named)
        {
            work.task = named;
            number = 0;
        } else if is_drained {
            return Err(Reason::NoBackend);
        }
        work.peer = 0;
    }
    choice::begin_flow(port, number, flags, work);
    if !is_entry_node && mesh::is_through_entry_node(frame.header::<Ethernet>(0)?) {
        work.flow.flags |= FLOW_THROUGH_ENTRY_NODE;
    }
    Ok(())
}

/// Leaves a packet to [`refuse`], which tells its sender.
#[inline(always)]
fn refused(work: &mut Work, reason: Reason) -> Next {
    work.refusal = Some(reason);
    Next::Refused
}

/// Turns a packet into its refusal. Called after [`serve`] returned [`Next::Refused`].
#[inline(always)]
pub(super) fn refuse(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    frame.0.pull(HEADERS);
    let reason = work.refusal.ok_or(Reason::NoBackend)?;
    let walk = refuse::to_container(frame, work, reason)?;
    Ok(Next::Answered(walk))
}

/// A packet of a flow that has a task.
#[inline(always)]
fn continue_flow(
    frame: &mut TcFrame,
    work: &mut Work,
    port: &Port,
    found: Found,
) -> Result<Next, Reason> {
    host::follow_client(found, work);
    let (ports, flags) = (work.ports, work.flags);
    if work.peer != 0 {
        flow::expect_fragments(frame, &ports, work)?;
        choice::note(port, flags, found, work);
        return to_remote_task(frame, work);
    }
    if map::endpoint::get(&EndpointKey::new(work.network, work.task)).is_none() {
        return Ok(refused(work, Reason::DeadBackend));
    }
    work.partner_port = found.flow().partner_port;
    copy(&found.flow().partner, &mut work.partner);
    rewrite::check(work, ports.destination, port.target)?;
    flow::expect_fragments(frame, &ports, work)?;
    update_entry_node(work, found.flow().seen);
    table::advance(found, Direction::Own, work.transport.protocol, flags);
    work.port = port.target;
    Ok(Next::ToLocalTask)
}

/// Sends a flow's answers to the node that its packets come from now: the client's destination may be an address that
/// moves between nodes. Only the first packet of each second looks; `seen` is the second of the last one.
#[inline(never)]
fn update_entry_node(work: &Work, seen: u32) {
    if work.mesh_peer != 0
        && seen != map::flow::now()
        && let Some(answers) = map::flow::find(&work.reverse_key)
        // With direct return they pass no node.
        && answers.flow().peer != 0
    {
        answers.set_peer(work.mesh_peer);
    }
}

/// The first packet of a flow.
#[inline(always)]
fn begin_flow(frame: &mut TcFrame, work: &mut Work, port: &Port) -> Result<Next, Reason> {
    let (ports, flags) = (work.ports, work.flags);
    if let Err(reason) = choose(frame, port, flags, work) {
        return Ok(refused(work, reason));
    }
    if work.peer != 0 {
        if port.flags & PORT_DIRECT_RETURN != 0 {
            choice::choose_way_back(work, |from, to| frame.0.route(from, to));
        }
        flow::expect_fragments(frame, &ports, work)?;
        if !choice::open(port, work) {
            return Ok(refused(work, Reason::TableFull));
        }
        return to_remote_task(frame, work);
    }
    if map::endpoint::get(&EndpointKey::new(work.network, work.task)).is_none() {
        return Ok(refused(work, Reason::DeadBackend));
    }
    choose_client_address(work);
    if !ports::choose(work) {
        return Ok(refused(work, Reason::NoBackend));
    }
    work.partner_port = work.flow.partner_port;
    rewrite::check(work, ports.destination, port.target)?;
    flow::expect_fragments(frame, &ports, work)?;
    if !remember(port, work) {
        return Ok(refused(work, Reason::TableFull));
    }
    // Otherwise the entry node has counted it.
    if work.mesh_peer == 0 {
        count_outcome(port.service, work.flow.backend, Outcome::Opened);
    }
    work.port = port.target;
    Ok(Next::ToLocalTask)
}

/// Sends a packet unchanged to the task `work.task` on the node `work.peer`, encrypted if `work.protection` says so.
#[inline(always)]
pub(super) fn to_remote_task(frame: &mut TcFrame, work: &mut Work) -> Result<Next, Reason> {
    if ingress() == 0 {
        return Err(Reason::NoIngress);
    }
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    if encapsulate::refuse_oversize(frame, &work.packet, peer, work.protection)? {
        return Ok(Next::Answered(Walk::MtuReported));
    }
    Ok(Next::ToRemoteTask)
}

/// Stores the flow in `work`, in both directions.
#[inline(always)]
fn remember(port: &Port, work: &mut Work) -> bool {
    if !table::open(&work.key, &work.flow) {
        return false;
    }
    reverse_flow(port, work);
    table::open_reverse(&work.key, &work.reverse_key, &work.flow)
}

/// Turns the flow in `work` into its other direction.
#[inline(always)]
fn reverse_flow(port: &Port, work: &mut Work) {
    // A packet that is sent out of a device does not reach a client on this very node.
    let is_direct = port.flags & PORT_DIRECT_RETURN != 0
        && work.flow.flags & FLOW_THROUGH_ENTRY_NODE == 0
        && !map::transit::is_own(&work.key.source);
    work.flow.address = work.key.destination;
    work.flow.port = work.key.destination_port;
    work.flow.vni = work.vni;
    work.flow.peer = if is_direct { 0 } else { work.mesh_peer };
    (work.flow.kind, work.flow.state) = (FLOW_REVERSE, SILENT);
    if work.flow.partner_port != [0; 2] {
        work.flow.partner_port = work.key.source_port;
    }
    if !work.flow.partner.is_unspecified() {
        work.flow.partner = work.key.source;
    }
}

/// Replaces the client's address of the new flow in `work` if it belongs to the task's network. The task would look for
/// it there, and could not answer.
#[inline(never)]
fn choose_client_address(work: &mut Work) {
    let inside = EndpointKey::new(work.network, work.key.source);
    work.partner = if map::route::get(&inside).is_none() {
        Address::UNSPECIFIED
    } else if work.key.source.is_v4() {
        STAND_IN_IPV4
    } else {
        STAND_IN_IPV6
    };
    work.flow.partner = work.partner;
    work.reverse_key = work.flow.reverse_key(&work.key);
}

/// Sends an ICMP error about an answer to the task of the flow, and makes it quote what the task sent.
#[inline(always)]
pub(super) fn report_here(
    frame: &mut TcFrame,
    work: &mut Work,
    found: Found,
) -> Result<Next, Reason> {
    work.port = [0; 2];
    copy(&found.flow().address, &mut work.task);
    work.network = found.flow().vni;
    work.reverse_key = found.flow().reverse_key(&work.key);
    deliver::endpoint(&EndpointKey::new(work.network, work.task))?;
    if work.transport.fragment == FragmentKind::Later {
        return Err(Reason::UnknownFragment);
    }

    // Point of no return.
    nat::requote(frame, &work.transport, &work.quote, &work.reverse_key)?;
    nat::address(frame, &work.transport, Side::Destination, &work.task)?;
    Ok(Next::ToLocalTask)
}
