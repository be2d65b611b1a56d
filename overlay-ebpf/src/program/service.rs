//! Services: a container's packet for a virtual address goes to one of the service's tasks, and the task's answers
//! have the virtual address as their source. The client's address is kept.

use overlay_common::{
    endpoint::EndpointKey,
    flow::{FLOW_CONNECTING, FLOW_FORWARD, FLOW_REVERSE, STATE_CLOSING, STATE_NEW},
    reason::Reason,
    service::{Backend, VIP_BY_CLIENT, Vip},
    walk::Walk,
};
use overlay_ebpf::{
    copy::copy,
    flow as keys,
    header::{PROTOCOL_TCP, Tcp},
    quote,
    side::Side,
    transport::{self, Icmp, Ports},
};

use super::{
    TcFrame, answer_fragments, encapsulate,
    flow::{self, Direction},
    nat,
    outlined::outlined,
    reassembly, refuse,
    traffic::{Outcome, count_outcome},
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
    let Some(vip) = map::service::vip(&key) else {
        return Ok(Balanced::NotAVip);
    };
    work.service = vip.service;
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
    let (ports, flags) = (work.ports, work.flags);

    let is_start = work.transport.protocol != PROTOCOL_TCP || transport::is_start(flags);
    let next = match known(is_start, work) {
        Known::Task(found, backend) => continue_flow(frame, work, &ports, flags, found, backend)?,
        Known::Dead => return Ok(refused(work, Reason::DeadBackend)),
        Known::Nothing if ports.icmp == Icmp::Reply => return Err(Reason::UnknownFlow),
        Known::Nothing => {
            let Some(backend) = live(work.vni, choose(vip, work)) else {
                return Ok(refused(work, Reason::NoBackend));
            };
            begin_flow(frame, work, &ports, flags, backend)?
        }
    };
    if let Balanced::Answered(_) = next {
        return Ok(next);
    }

    // Point of no return.
    let port = work.reverse_key.destination_port;
    if port != work.key.source_port {
        nat::port(frame, &work.transport, Side::Source, port)?;
    }
    address_to_task(frame, work)
}

/// A packet of a flow that has a task.
#[inline(always)]
fn continue_flow(
    frame: &mut TcFrame,
    work: &mut Work,
    ports: &Ports,
    flags: u8,
    found: Found,
    backend: &Backend,
) -> Result<Balanced, Reason> {
    let next = path_to(frame, work, backend)?;
    if let Balanced::ToLocalTask | Balanced::ToRemoteTask = next {
        flow::expect_fragments(frame, ports, work)?;
        update_flow(found, flags, work);
    }
    Ok(next)
}

/// The first packet of a flow.
#[inline(always)]
fn begin_flow(
    frame: &mut TcFrame,
    work: &mut Work,
    ports: &Ports,
    flags: u8,
    backend: &Backend,
) -> Result<Balanced, Reason> {
    let next = path_to(frame, work, backend)?;
    if let Balanced::ToLocalTask | Balanced::ToRemoteTask = next {
        flow::expect_fragments(frame, ports, work)?;
        remember(flags, work);
        if work.transport.protocol != PROTOCOL_TCP {
            answer_fragments::expect(work);
        }
        count_outcome(work.service, work.flow.backend, Outcome::Opened);
    }
    Ok(next)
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

/// The result of a flow lookup.
enum Known {
    /// The flow has this task.
    Task(Found, &'static Backend),
    /// The flow's task is gone, and so is the connection.
    Dead,
    /// There is no flow, or it has ended.
    Nothing,
}

/// Looks up the flow of `work.key`, and removes it if its task is gone.
#[inline(always)]
fn known(is_start: bool, work: &mut Work) -> Known {
    let Some(found) = map::flow::find(&work.key) else {
        return Known::Nothing;
    };
    work.reverse_key = found.flow().reverse_key(&work.key);
    let is_over = is_start && found.flow().state == STATE_CLOSING;
    if !is_over && let Some(backend) = live(work.vni, found.flow().backend) {
        return Known::Task(found, backend);
    }
    flow::forget_both(&work.key, &work.reverse_key);
    if is_start {
        Known::Nothing
    } else {
        Known::Dead
    }
}

#[inline(always)]
fn live(vni: u32, number: u32) -> Option<&'static Backend> {
    map::service::backend(number).filter(|backend| backend.vni == vni)
}

/// Chooses a task for the new flow of `work.key`, and fills `work` with both directions; 0: there is none. The next
/// slots are tried if the ring still names a task that has just gone, or if the task has a flow of the same client
/// through another VIP that looks the same to it.
#[inline(never)]
fn choose(vip: &Vip, work: &mut Work) -> u32 {
    let hash = keys::choice(&work.key, vip.flags & VIP_BY_CLIENT != 0);
    let mut chosen = 0;
    let mut attempt = 0;
    while attempt < ATTEMPTS {
        let Some(number) = map::service::choose(vip.ring, hash.wrapping_add(attempt)) else {
            break;
        };
        attempt += 1;
        let Some(backend) = live(work.vni, number) else {
            continue;
        };
        write_forward(vip.service, number, backend, work);
        chosen = number;
        if !is_taken(work) {
            break;
        }
    }
    chosen
}

#[inline(always)]
fn write_forward(service: u32, number: u32, backend: &Backend, work: &mut Work) {
    let is_self = backend.address == work.key.source;
    // Field by field: a whole value would be built on the stack.
    let flow = &mut work.flow;
    flow.address = backend.address;
    let [high, low] = work.key.destination.words;
    flow.partner.words = if is_self { [high, low] } else { [0, 0] };
    flow.backend = number;
    flow.service = service;
    flow.vni = work.vni;
    flow.peer = 0;
    flow.seen = map::flow::now();
    flow.port = work.key.destination_port;
    flow.kind = FLOW_FORWARD;
    flow.state = STATE_NEW;
    flow.flags = 0;
    flow.partner_port = [0; 2];
    flow._reserved = [0; 5];
    work.reverse_key = work.flow.reverse_key(&work.key);
}

/// Turns the flow in `work` into its other direction.
#[inline(always)]
fn reverse_flow(work: &mut Work) {
    work.flow.address = work.key.destination;
    if !work.flow.partner.is_unspecified() {
        work.flow.partner = work.key.source;
    }
    if work.flow.partner_port != [0; 2] {
        work.flow.partner_port = work.key.source_port;
    }
    work.flow.port = work.key.destination_port;
    work.flow.flags = 0;
    work.flow.kind = FLOW_REVERSE;
}

/// Whether the answers of the flow in `work` would be mistaken for those of another one.
#[inline(always)]
fn is_taken(work: &Work) -> bool {
    map::flow::find(&work.reverse_key).is_some_and(|found| {
        let other = found.flow();
        (other.address != work.key.destination || other.partner_port != [0; 2])
            && other.state != STATE_CLOSING
            && live(work.vni, other.backend).is_some()
    })
}

/// Stores the flow in `work`, in both directions.
#[inline(always)]
fn remember(flags: u8, work: &mut Work) {
    if flags & (Tcp::FIN | Tcp::RST) != 0 {
        work.flow.state = STATE_CLOSING;
    } else if transport::is_start(flags) {
        work.flow.flags = FLOW_CONNECTING;
    }
    map::flow::remember(&work.key, &work.flow);
    // If a task calls itself with the same port at both ends, both directions have one key.
    if work.reverse_key != work.key {
        reverse_flow(work);
        map::flow::remember(&work.reverse_key, &work.flow);
    }
}

/// Updates a known flow with a packet.
#[inline(never)]
fn update_flow(found: Found, flags: u8, work: &mut Work) {
    // The client refuses a packet of another connection, and goes on.
    if flags & Tcp::RST != 0 && found.flow().partner_port != [0; 2] && is_connecting(&found) {
        return;
    }
    // A task that calls itself sends both directions to the virtual address.
    let direction = if found.flow().kind == FLOW_FORWARD {
        Direction::Forward
    } else {
        Direction::Reverse
    };
    if found.is_new && direction == Direction::Forward && work.reverse_key != work.key {
        if flags & Tcp::SYN == 0 {
            found.set_flags(0);
        }
        copy(found.flow(), &mut work.flow);
        reverse_flow(work);
        flow::remember_missing(&work.reverse_key, &work.flow);
    }
    flow::progress(&found, direction, flags, &work.key, &work.reverse_key);
}

/// Finds the path to a task. A packet that does not fit is answered here, while it is still unchanged.
#[inline(always)]
fn path_to(frame: &mut TcFrame, work: &mut Work, backend: &Backend) -> Result<Balanced, Reason> {
    work.peer = backend.peer;
    copy(&backend.address, &mut work.task);
    if backend.peer == 0 {
        let key = EndpointKey::new(work.vni, backend.address);
        map::endpoint::get(&key).ok_or(Reason::NoEndpoint)?;
        return Ok(Balanced::ToLocalTask);
    }
    let peer = map::peer::get(backend.peer).ok_or(Reason::NoPeer)?;
    if encapsulate::refuse_oversize(frame, &work.packet, peer, work.protection)? {
        Ok(Balanced::Answered(Walk::MtuReported))
    } else {
        Ok(Balanced::ToRemoteTask)
    }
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
    work.reverse_key = found.flow().reverse_key(&work.key);
    let backend = live(work.vni, found.flow().backend).ok_or(Reason::DeadBackend)?;
    let next = path_to(frame, work, backend)?;
    if let Balanced::Answered(_) = next {
        return Ok(next);
    }

    // Point of no return.
    nat::requote(frame, &work.transport, &work.quote, &work.reverse_key)?;
    address_to_task(frame, work)
}

/// Restores the virtual address as the source of a task's answer, before the packet reaches its client. Returns
/// whether it was such an answer. `work` has the network, and the packet's family.
#[inline(always)]
pub(super) fn restore(frame: &mut TcFrame, work: &mut Work) -> Result<bool, Reason> {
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
    let flags = transport::tcp_flags(frame, &work.transport)?;
    let begins = Tcp::SYN | Tcp::ACK;
    if flags & begins == begins && found.flow().state == STATE_CLOSING {
        // The old flow is over: the client has connected directly to the task from the same port.
        flow::forget_both(&work.key, &work.reverse_key);
        return Ok(());
    }
    if flags & (Tcp::SYN | Tcp::RST) == 0
        && found.flow().state == STATE_NEW
        && let Some(forward) = map::flow::find(&work.reverse_key)
        && is_connecting(&forward)
    {
        // No answer to the SYN: it belongs to a direct connection from the same port. From the VIP, it makes the client
        // send a reset and repeat its SYN at once. Both must have another port.
        if !change_port(&forward, work) {
            return Ok(());
        }
    } else {
        flow::progress(
            &found,
            Direction::Reverse,
            flags,
            &work.key,
            &work.reverse_key,
        );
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

#[inline(always)]
fn is_connecting(forward: &Found) -> bool {
    forward.flow().flags & FLOW_CONNECTING != 0 && forward.flow().state == STATE_NEW
}

/// Gives a flow another client port, unless that is taken, too. `work.key` is that of its answers.
#[inline(always)]
fn change_port(forward: &Found, work: &mut Work) -> bool {
    let former = work.key.destination_port;
    map::flow::forget(&work.key);
    work.key.destination_port = keys::spare_port(context::random());
    let is_free = map::flow::find(&work.key).is_none();
    if is_free {
        forward.set_partner_port(work.key.destination_port);
    }
    work.key.destination_port = former;
    is_free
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
