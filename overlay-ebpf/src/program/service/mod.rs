//! Services: a container's packet for a virtual address goes to one of the service's tasks, and the task's answers
//! have the virtual address as their source. The client's address is kept.

pub(super) mod answer_fragments;
pub(super) mod flow;
pub(super) mod reassembly;

use overlay_common::{
    endpoint::EndpointKey,
    flow::{
        FLOW_DIRECT, FLOW_FORWARD, FLOW_REVERSE, Flow,
        progress::{self, SILENT, STARTED, Standing},
    },
    policy::{ALLOWED_BY_RECEIVER, ALLOWED_BY_SENDER},
    reason::Reason,
    route::NOBODY,
    service::VIP_BY_CLIENT,
    walk::Walk,
};
use overlay_ebpf::{
    decision::cache::{BALANCED_RECEIVER, Scope},
    packet::{
        copy::copy,
        flow as keys,
        header::{PROTOCOL_TCP, PROTOCOL_UDP, Tcp},
        quote,
        side::Side,
        transport,
        transport::Icmp,
    },
};

use super::{
    TcFrame,
    answer::refuse,
    connection::{ports, table, table::Direction},
    count::traffic::{Outcome, count_outcome},
    forward::{encapsulate, nat},
    outlined::outlined,
};
use crate::{
    context,
    map::{
        self,
        flow::Found,
        service::ATTEMPTS,
        work::{Work, barrier},
    },
};

/// The next step for a packet to an address that no endpoint and no route has.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(super) enum Balanced {
    /// No service has the address.
    NotAVip,
    /// The packet was turned into an answer to its sender, and is counted so.
    Answered(Walk),
    /// No task takes the packet: the caller calls [`refuse`], which tells the sender.
    Refused,
    /// The packet is a fragment, and another one came before the first: the kernel puts them together.
    Unordered,
    /// The packet is an error about an answer: the caller calls [`report_to_task`].
    Error,
    /// The packet goes to a task of this node.
    ToLocalTask,
    /// The packet goes to a task of another node.
    ToRemoteTask,
}

/// Sends a container's packet for a virtual address to a task. `work` has the packet and its network; afterwards also
/// its new address and peer.
///
/// Like all functions that are not inlined, it returns at most one word, and no pointers: the verifier does not
/// recognise a pointer that was returned through memory.
#[inline(always)]
pub(super) fn balance(frame: &mut TcFrame, work: &mut Work) -> Result<Balanced, Reason> {
    outlined(frame, work, Balanced::NotAVip, balance_here)
}

#[inline(always)]
fn balance_here(frame: &mut TcFrame, work: &mut Work) -> Result<Balanced, Reason> {
    let key = EndpointKey::new(work.vni, work.packet.destination);
    match map::service::vip(&key) {
        Some(vip) => copy(vip, &mut work.vip),
        None if work.is_displaced => work.vip.service = 0,
        None => return Ok(Balanced::NotAVip),
    }
    barrier();
    work.service = work.vip.service;
    let is_v4 = work.packet.is_v4;
    work.transport = transport::find(frame, is_v4)?.ok_or(Reason::Untranslatable)?;
    let is_reassembled = reassembly::is_done(frame);
    let Some(ports) = flow::ports(frame, work)? else {
        // The kernel of a container with a netkit pair sends in order, and nothing can be sent back to it.
        if !frame.0.was_received() || !reassembly::begin(work) {
            return Err(Reason::UnknownFragment);
        }
        return Ok(Balanced::Unordered);
    };
    if ports.icmp == Icmp::Error {
        return Ok(Balanced::Error);
    }
    if !is_reassembled && reassembly::is_awaited(frame, work)? {
        return Ok(Balanced::Unordered);
    }
    work.flags = transport::tcp_flags(frame, &work.transport)?;
    work.key = keys::key(frame, work.vni, &work.transport, &ports)?;
    work.ports = ports;
    barrier();
    let found = known(work);
    if found.is_none() {
        if work.refusal.is_some() {
            return Ok(Balanced::Refused);
        }
        if work.ports.icmp == Icmp::Reply {
            return Err(Reason::UnknownFlow);
        }
        if !choose(work) {
            return Ok(refused(work, Reason::NoBackend));
        }
    }
    work.is_new = found.is_none();
    barrier();
    if !fits(frame, work)? {
        return Ok(Balanced::Answered(Walk::MtuReported));
    }
    let ports = work.ports;
    flow::expect_fragments(frame, &ports, work)?;
    if work.is_new && !begin_flow(work) {
        return Ok(refused(work, Reason::TableFull));
    }
    // Point of no return.
    let port = work.reverse_key.destination_port;
    if port != work.key.source_port {
        nat::port(frame, &work.transport, Side::Source, port)?;
    }
    address_to_task(frame, work)
}

/// Stores both directions of the flow in `work`. False if there is no room.
#[inline(never)]
fn begin_flow(work: &mut Work) -> bool {
    let protocol = work.transport.protocol;
    // Other protocols have no port to change, or another checksum over it.
    let has_port = if protocol == PROTOCOL_TCP || protocol == PROTOCOL_UDP {
        ports::choose(work)
    } else {
        ports::take(work)
    };
    if !has_port || !remember(work) {
        return false;
    }
    if work.transport.protocol != PROTOCOL_TCP {
        answer_fragments::expect(work);
    }
    if work.service != 0 {
        count_outcome(work.service, work.flow.backend, Outcome::Opened);
    }
    true
}

/// Leaves a packet to [`refuse`], which tells its sender.
#[inline(always)]
fn refused(work: &mut Work, reason: Reason) -> Balanced {
    work.refusal = Some(reason);
    Balanced::Refused
}

/// Turns a packet into its refusal. Called after [`balance`] returned [`Balanced::Refused`].
#[inline(always)]
pub(super) fn refuse(frame: &mut TcFrame, work: &mut Work) -> Result<Balanced, Reason> {
    let reason = work.refusal.ok_or(Reason::NoBackend)?;
    let walk = refuse::to_container(frame, work, reason)?;
    Ok(Balanced::Answered(walk))
}

/// The flow of `work.key`, whose task is then in `work`. A flow whose task is gone is removed; `work.refusal` says if its
/// connection cannot go on.
#[inline(never)]
fn known(work: &mut Work) -> Option<Found> {
    work.refusal = None;
    let found = map::flow::find(&work.key)?;
    let is_tcp = work.transport.protocol == PROTOCOL_TCP;
    let is_start = transport::is_start(work.flags);
    // That is from before the address was a service's.
    let is_over = found.flow().kind == FLOW_DIRECT || is_start && table::is_over(found, &work.key);
    if is_over || !resume(found, work) {
        table::forget(found, &work.key);
        if is_tcp && !is_start && !is_over {
            work.refusal = Some(Reason::DeadBackend);
        }
        return None;
    }
    // The client refuses a packet of another connection, and goes on.
    let is_clash = work.flags & Tcp::RST != 0
        && found.flow().partner_port != [0; 2]
        && table::own(found) == STARTED;
    if !is_clash {
        table::advance(found, Direction::Own, work.transport.protocol, work.flags);
    }
    Some(found)
}

/// Puts the task of a flow into `work`. False if it is gone.
#[inline(never)]
fn resume(found: Found, work: &mut Work) -> bool {
    work.reverse_key = found.flow().reverse_key(&work.key);
    depend_on(found.flow(), work);
    locate(found.flow().backend, work)
}

/// Puts the task with this number into `work`, or for 0 the packet's own destination. False if it is gone.
#[inline(always)]
fn locate(number: u32, work: &mut Work) -> bool {
    if number != 0 {
        return locate_backend(number, work);
    }
    copy(&work.key.destination, &mut work.task);
    let place = EndpointKey::new(work.vni, work.task);
    work.peer = if map::endpoint::get(&place).is_some() {
        0
    } else {
        map::route::get(&place).map_or(NOBODY, |route| route.peer)
    };
    true
}

#[inline(always)]
fn locate_backend(number: u32, work: &mut Work) -> bool {
    let Some(backend) = map::service::backend(number).filter(|backend| backend.vni == work.vni)
    else {
        return false;
    };
    copy(&backend.address, &mut work.task);
    work.peer = backend.peer;
    true
}

/// Tells the cache for which connections the packet's way is the same.
#[inline(always)]
fn depend_on(flow: &Flow, work: &mut Work) {
    work.tracking.backend = flow.backend;
    work.tracking.address = flow.address.words;
    if !flow.is_plain() {
        work.scope = Scope::Flow;
    }
}

/// Chooses a task for the new flow of `work.key`, and fills `work` with its entry. False if there is none.
#[inline(never)]
fn choose(work: &mut Work) -> bool {
    work.flow.backend = 0;
    let is_found = if work.vip.service == 0 {
        locate(0, work)
    } else {
        from_ring(work)
    };
    barrier();
    if is_found {
        write_forward(work);
    }
    is_found
}

/// The next slots are tried if the ring still names a task that has just gone.
#[inline(always)]
fn from_ring(work: &mut Work) -> bool {
    let hash = keys::choice(&work.key, work.vip.flags & VIP_BY_CLIENT != 0);
    let mut attempt = 0;
    while attempt < ATTEMPTS {
        let Some(number) = map::service::choose(work.vip.ring, hash.wrapping_add(attempt)) else {
            return false;
        };
        attempt += 1;
        if locate_backend(number, work) {
            work.flow.backend = number;
            return true;
        }
    }
    false
}

#[inline(always)]
fn write_forward(work: &mut Work) {
    let is_self = work.task == work.key.source;
    // Field by field: a whole value would be built on the stack.
    let flow = &mut work.flow;
    copy(&work.task, &mut flow.address);
    let [high, low] = work.key.destination.words;
    flow.partner.words = if is_self { [high, low] } else { [0, 0] };
    flow.service = work.service;
    flow.vni = work.vni;
    flow.peer = 0;
    flow.seen = map::flow::now();
    flow.port = work.key.destination_port;
    flow.kind = FLOW_FORWARD;
    flow.state = progress::first(work.transport.protocol, work.flags);
    flow.flags = 0;
    flow.partner_port = [0; 2];
    flow.session = work.session;
    flow.allowed =
        table::sum(work.epochs, flow) | (u32::from(work.session != 0) * ALLOWED_BY_SENDER);
    work.reverse_key = work.flow.reverse_key(&work.key);
}

/// Stores the flow in `work`, in both directions.
#[inline(never)]
fn remember(work: &mut Work) -> bool {
    if !table::open(&work.key, &work.flow) {
        return false;
    }
    work.tracking.backend = work.flow.backend;
    work.tracking.address = work.flow.address.words;
    if !work.flow.is_plain() {
        work.scope = Scope::Flow;
    }
    // If a task calls itself with the same port at both ends, both directions have one key.
    if work.reverse_key == work.key {
        return true;
    }
    reverse_flow(work);
    table::open_reverse(&work.key, &work.reverse_key, &work.flow)
}

/// Turns the flow in `work` into its other direction.
#[inline(always)]
fn reverse_flow(work: &mut Work) {
    let flow = &mut work.flow;
    flow.address = work.key.destination;
    if !flow.partner.is_unspecified() {
        flow.partner = work.key.source;
    }
    if flow.partner_port != [0; 2] {
        flow.partner_port = work.key.source_port;
    }
    (flow.kind, flow.state, flow.session) = (FLOW_REVERSE, SILENT, 0);
    let by_client = flow.allowed & ALLOWED_BY_SENDER;
    flow.allowed = flow.allowed & !(ALLOWED_BY_SENDER | ALLOWED_BY_RECEIVER)
        | (by_client * ALLOWED_BY_RECEIVER);
}

/// Checks the path to the task in `work`. A packet that does not fit is answered here, while it is still unchanged.
#[inline(always)]
fn fits(frame: &mut TcFrame, work: &Work) -> Result<bool, Reason> {
    if work.peer == 0 {
        let key = EndpointKey::new(work.vni, work.task);
        map::endpoint::get(&key).ok_or(Reason::NoEndpoint)?;
        return Ok(true);
    }
    let peer = map::peer::get(work.peer).ok_or(Reason::NoPeer)?;
    Ok(!encapsulate::refuse_oversize(
        frame,
        &work.packet,
        peer,
        work.protection,
    )?)
}

/// Replaces the virtual address of a packet by its task `work.task`. A task that calls itself sees the virtual
/// address as its client: its own kernel would refuse a packet with its own address as the source.
#[inline(always)]
fn address_to_task(frame: &mut TcFrame, work: &mut Work) -> Result<Balanced, Reason> {
    nat::address(frame, &work.transport, Side::Destination, &work.task)?;
    if work.task == work.key.source {
        nat::address(frame, &work.transport, Side::Source, &work.key.destination)?;
    }
    work.packet.destination = work.task;
    Ok(if work.peer == 0 {
        Balanced::ToLocalTask
    } else {
        Balanced::ToRemoteTask
    })
}

/// Sends an ICMP error about an answer to the task that sent it, and makes it quote that answer. Called after
/// [`balance`] returned [`Balanced::Error`].
#[inline(always)]
pub(super) fn report_to_task(frame: &mut TcFrame, work: &mut Work) -> Result<Balanced, Reason> {
    outlined(frame, work, Balanced::NotAVip, report_to_task_here)
}

#[inline(always)]
fn report_to_task_here(frame: &mut TcFrame, work: &mut Work) -> Result<Balanced, Reason> {
    work.quote = quote::read(frame, &work.transport)?.ok_or(Reason::UnknownFlow)?;
    work.key = work.quote.answer_key(work.vni);
    if work.key.destination != work.packet.destination {
        return Err(Reason::UnknownFlow);
    }
    let found = map::flow::find(&work.key).ok_or(Reason::UnknownFlow)?;
    if found.flow().kind == FLOW_DIRECT {
        return Err(Reason::UnknownFlow);
    }
    if !resume(found, work) {
        return Err(Reason::DeadBackend);
    }
    if !fits(frame, work)? {
        return Ok(Balanced::Answered(Walk::MtuReported));
    }
    // Point of no return.
    nat::requote(frame, &work.transport, &work.quote, &work.reverse_key)?;
    address_to_task(frame, work)
}

/// Restores the virtual address as the source of a task's answer, before the packet reaches its client. Returns
/// whether it was such an answer. `work` has the network, and the packet's family.
#[inline(always)]
pub(super) fn restore(frame: &mut TcFrame, work: &mut Work) -> Result<bool, Reason> {
    work.tracking.vni = work.vni;
    work.tracking.needs |= BALANCED_RECEIVER;
    answer_fragments::track(frame, work)?;
    let mut answer = Answer::No;
    restore_answer(frame, work, &mut answer)?;
    if answer == Answer::Error {
        // Called from here, because a nested call would need too much stack.
        answer = Answer::No;
        restore_error(frame, work, &mut answer)?;
    }
    Ok(answer == Answer::Restored)
}

/// What a packet for a client of services is.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Answer {
    /// No answer of a task.
    No,
    /// An ICMP error: the caller calls [`restore_error`].
    Error,
    /// A task's answer, whose source is the virtual address now.
    Restored,
}

/// Restores the source of an answer. Unreadable packets are no answers.
#[inline(never)]
fn restore_answer(frame: &mut TcFrame, work: &mut Work, answer: &mut Answer) -> Result<(), Reason> {
    let Ok(Some(transport)) = transport::find(frame, work.packet.is_v4) else {
        return Ok(());
    };
    work.transport = transport;
    let Ok(Some(ports)) = flow::ports(frame, work) else {
        return Ok(());
    };
    match ports.icmp {
        Icmp::Error => {
            *answer = Answer::Error;
            return Ok(());
        }
        Icmp::Query => return Ok(()),
        Icmp::No | Icmp::Reply | Icmp::Other => {}
    }
    work.key = keys::key(frame, work.vni, &work.transport, &ports)?;
    let Some(found) = map::flow::find(&work.key) else {
        return Ok(());
    };
    if found.flow().kind != FLOW_REVERSE {
        return Ok(());
    }
    work.reverse_key = found.flow().reverse_key(&work.key);
    work.flags = transport::tcp_flags(frame, &work.transport)?;
    depend_on(found.flow(), work);
    barrier();
    if !is_answer(found, work) {
        work.scope = Scope::Flow;
        return Ok(());
    }
    // Point of no return.
    let address = &work.reverse_key.destination;
    nat::address(frame, &work.transport, Side::Source, address)?;
    let port = work.reverse_key.source_port;
    if port != work.key.destination_port {
        nat::port(frame, &work.transport, Side::Destination, port)?;
    }
    *answer = Answer::Restored;
    Ok(())
}

/// Notes a packet in the flow `work.key`. False if it belongs to a direct connection with the same ports.
#[inline(never)]
fn is_answer(found: Found, work: &mut Work) -> bool {
    let (flags, is_silent) = (work.flags, table::own(found) == SILENT);
    if work.transport.protocol == PROTOCOL_TCP {
        if flags & Tcp::SYN != 0
            && !is_silent
            && table::standing(found, &work.key) == Standing::Ended
        {
            table::forget(found, &work.key);
            return false;
        }
        if flags & (Tcp::SYN | Tcp::RST) == 0
            && is_silent
            && let Some(forward) = map::flow::find(&work.reverse_key)
            && table::own(forward) == STARTED
        {
            // No answer to the SYN. From the VIP, it makes the client send a reset and repeat its SYN at once. Both must
            // have another port.
            work.scope = Scope::Flow;
            return change_port(forward, found, work);
        }
    }
    table::advance(found, Direction::Own, work.transport.protocol, flags);
    true
}

/// Gives a flow another client port, unless that is taken, too. `work.key` is that of its answers.
#[inline(always)]
fn change_port(forward: Found, answers: Found, work: &mut Work) -> bool {
    let port = keys::spare_port(context::random());
    copy(&work.key, &mut work.other_key);
    work.other_key.destination_port = port;
    if map::flow::find(&work.other_key).is_some() {
        return false;
    }
    copy(answers.flow(), &mut work.flow);
    // A task on this node judges the repeated SYN.
    (work.flow.partner_port, work.flow.session) = (work.reverse_key.source_port, 0);
    forward.set_partner_port(port);
    table::replace(&work.key, &work.other_key, &work.flow)
}

/// Rewrites an ICMP error about a packet that the container sent to a virtual address, so that it quotes what the
/// container sent. The error keeps its source, unless that is the task.
#[inline(never)]
fn restore_error(frame: &mut TcFrame, work: &mut Work, answer: &mut Answer) -> Result<(), Reason> {
    let Ok(Some(quote)) = quote::read(frame, &work.transport) else {
        return Ok(());
    };
    work.quote = quote;
    work.key = quote.answer_key(work.vni);
    let Some(found) = map::flow::find(&work.key) else {
        return Ok(());
    };
    if found.flow().kind != FLOW_REVERSE {
        return Ok(());
    }
    work.reverse_key = found.flow().reverse_key(&work.key);
    let (reporter, _) = keys::addresses(frame, work.transport.is_v4)?;

    // Point of no return.
    nat::requote(frame, &work.transport, &work.quote, &work.reverse_key)?;
    if reporter == work.key.source {
        let address = &work.reverse_key.destination;
        nat::address(frame, &work.transport, Side::Source, address)?;
    }
    *answer = Answer::Restored;
    Ok(())
}
