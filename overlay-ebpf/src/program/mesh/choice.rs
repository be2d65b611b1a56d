//! Chooses the task for a client's packet, and stores the flow. It does not touch the packet itself, so all programs
//! share it.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::{
        FLOW_ENCRYPTED, FLOW_FORWARD, FLOW_THROUGH_ENTRY_NODE, FLOW_THROUGH_HOST,
        progress::{self, OPEN},
    },
    reason::Reason,
    service::{PORT_BY_CLIENT, PORT_DIRECT_RETURN, Port, Ring},
};
use overlay_ebpf::{
    decision::protection::Protection,
    packet::{
        copy::copy,
        flow as keys,
        header::{PROTOCOL_TCP, Tcp},
        transport,
    },
};

use crate::{
    map::{self, flow::Found, service::ATTEMPTS, work::Work},
    program::{
        connection::{table, table::Direction},
        count::traffic::{Outcome, count_outcome},
    },
};

/// The result of a flow lookup.
pub(in crate::program) enum Remembered {
    /// The flow has a task.
    Task(Found),
    /// The flow has ended, or its task is gone.
    Ended(Found),
    /// There is no flow.
    Nothing,
}

/// Looks up the flow of `work.key`, and puts its task into `work`, and whether packets to it must be encrypted.
#[inline(always)]
pub(in crate::program) fn remembered(port: &Port, flags: u8, work: &mut Work) -> Remembered {
    let Some(found) = map::flow::find(&work.key) else {
        return Remembered::Nothing;
    };
    copy(&found.flow().address, &mut work.task);
    work.peer = found.flow().peer;
    work.reverse_key = found.flow().reverse_key(&work.key);
    let is_over = transport::is_start(flags) && table::is_over(found, &work.key);
    let flow = found.flow();
    let is_ours =
        !is_over && !flow.is_outside() && flow.kind == FLOW_FORWARD && flow.service == port.service;
    // Its service may have left the network meanwhile: then the task drains there.
    if is_ours && is_live(flow.vni, flow.backend, &work.task) {
        work.network = flow.vni;
        work.is_through_entry_node = flow.flags & FLOW_THROUGH_ENTRY_NODE != 0;
        if flow.flags & FLOW_ENCRYPTED != 0 {
            work.protection = Protection::Encrypted;
        }
        Remembered::Task(found)
    } else {
        Remembered::Ended(found)
    }
}

/// Whether a packet may begin a flow.
#[inline(always)]
pub(in crate::program) fn is_start(flags: u8, work: &Work) -> bool {
    work.transport.protocol != PROTOCOL_TCP || transport::is_start(flags)
}

/// Whether a task may get packets. A task without a number was chosen by the entry node, and only that node knows the
/// number.
#[inline(always)]
pub(super) fn is_live(vni: u32, backend: u32, task: &Address) -> bool {
    if backend == 0 {
        return map::endpoint::get(&EndpointKey::new(vni, *task)).is_some();
    }
    map::service::backend(backend).is_some_and(|backend| backend.vni == vni)
}

/// Chooses a live task from a ring, puts it into `work` and returns its number. If the slot still names a task that
/// has just gone, the next slots are tried.
#[inline(always)]
pub(in crate::program) fn from_ring(
    port: &Port,
    ring: Ring,
    work: &mut Work,
) -> Result<u32, Reason> {
    let hash = keys::choice(&work.key, port.flags & PORT_BY_CLIENT != 0);
    let mut attempt = 0;
    while attempt < ATTEMPTS {
        let number = map::service::choose(ring, hash.wrapping_add(attempt));
        let number = number.ok_or(Reason::NoBackend)?;
        attempt += 1;
        if let Some(backend) = map::service::backend(number)
            && backend.vni == port.vni
        {
            copy(&backend.address, &mut work.task);
            work.peer = backend.peer;
            return Ok(number);
        }
    }
    Err(Reason::NoBackend)
}

/// Fills `work` with the entry of a new flow to its task, which has this number.
#[inline(always)]
pub(in crate::program) fn begin_flow(port: &Port, number: u32, flags: u8, work: &mut Work) {
    work.is_through_entry_node = false;
    // Field by field: a whole value would be built on the stack.
    let flow = &mut work.flow;
    copy(&work.task, &mut flow.address);
    flow.partner.words = [0; 2];
    (flow.backend, flow.service) = (number, port.service);
    (flow.vni, flow.peer) = (port.vni, work.peer);
    flow.seen = map::flow::now();
    flow.port = port.target_of(work.key.destination_port);
    flow.kind = FLOW_FORWARD;
    flow.state = progress::first(work.transport.protocol, flags);
    let encrypted = u8::from(work.protection == Protection::Encrypted) * FLOW_ENCRYPTED;
    flow.flags = encrypted | (u8::from(work.is_through_host) * FLOW_THROUGH_HOST);
    (flow.partner_port, flow.session, flow.allowed) = ([0; 2], 0, 0);
    work.reverse_key = work.flow.reverse_key(&work.key);
}

/// Lets the answers of the new flow in `work` come back through this node if its connection tracking must see them, or if
/// the task's node may not reach the client: it is on a link of this node, and not on the one to the other node.
#[inline(never)]
pub(in crate::program) fn choose_way_back(
    work: &mut Work,
    route: impl FnOnce(&Address, &Address) -> Result<(u32, Address), Reason>,
) {
    let client = work.key.source;
    let is_hidden = work.is_through_host
        || route(&work.key.destination, &client).is_ok_and(|(ifindex, next_hop)| {
            next_hop == client
                && map::peer::get(work.peer).is_some_and(|peer| peer.ifindex != ifindex)
        });
    if is_hidden {
        work.flow.flags |= FLOW_THROUGH_ENTRY_NODE;
        work.is_through_entry_node = true;
    }
}

/// Stores the new flow in `work`, whose task is on another node. False if there is no room.
#[inline(always)]
pub(in crate::program) fn open(port: &Port, work: &Work) -> bool {
    let is_stored = table::open(&work.key, &work.flow);
    if is_stored {
        count_outcome(port.service, work.flow.backend, Outcome::Opened);
    }
    is_stored
}

/// Notes a later packet of such a flow.
#[inline(always)]
pub(in crate::program) fn note(port: &Port, flags: u8, found: Found, work: &Work) {
    table::advance(found, Direction::Own, work.transport.protocol, flags);
    // With direct return no answer passes this node, so the server is taken to do as its client does. If it still sends
    // after the client's FIN, the client's ACKs keep the entry.
    let own = table::own(found);
    if port.flags & PORT_DIRECT_RETURN != 0 && (own == OPEN || flags & Tcp::FIN != 0) {
        found.set_state(own << 4 | own);
    }
}
