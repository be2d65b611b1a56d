//! NAT for virtual IPs and published ports.
//!
//! As in the kernel's conntrack, a connection has one key for each direction, and a packet is rewritten to the opposite of
//! the other direction's key. That is DNAT to a task on the way in, and its reversal on the way out. A client only gets SNAT
//! if the task could not reply to its own address or port.

pub(super) mod fragments;
pub(super) mod gateway;
pub(super) mod ports;
pub(super) mod reassembly;
pub(super) mod rewrite;
pub(super) mod sctp;
pub(super) mod transit;

use overlay_common::{
    endpoint::EndpointKey,
    flow::{
        FLOW_FORWARD, FLOW_REASSIGNED, FLOW_REVERSE, FLOW_THROUGH_ENTRY_NODE, Flow, FlowKey,
        progress::{self, SILENT},
    },
    policy::{ALLOWED_BY_RECEIVER, ALLOWED_BY_SENDER},
    reason::Reason,
    service::Ring,
    walk::Walk,
};
use overlay_ebpf::{
    decision::{protection::Protection, socket::is_same},
    packet::{copy::copy, flow, quote::Quote, side::Side},
};
use zerocopy::FromZeros;

use super::{
    TcFrame, conntrack,
    count::traffic::{Outcome, count_outcome},
    forward::encapsulate::Outgoing,
    parse::Parsed,
    respond::refuse,
};
use crate::map::{self, counter, flow::FlowEntry, state::Slot};

/// The most slots of a ring, and the most source ports, that are tried for a new connection.
const ATTEMPTS: u32 = 4;

#[derive(Default)]
pub(super) struct Slots {
    pub(super) translation: Slot<Translation>,
    /// The entry of a new connection.
    pub(super) flow: Slot<Flow>,
    pub(super) quote: Slot<Quote>,
    pub(super) refusal: Slot<Reason>,
    pub(super) outgoing: Slot<Outgoing>,
}

/// The virtual IP or published port that a packet is addressed to.
#[derive(FromZeros)]
pub(super) struct Frontend {
    /// The backends for new connections.
    pub(super) ring: Ring,
    pub(super) service: u32,
    /// The network of the backends.
    pub(super) vni: u32,
    /// The port of the backends, in network byte order.
    pub(super) port: [u8; 2],
    /// Whether the client's address alone selects the backend.
    pub(super) is_by_client: bool,
}

/// How a packet is rewritten, and where it goes then.
#[derive(FromZeros)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Translation {
    /// The key of the connection's other direction. Its source is this packet's receiver.
    pub(super) reverse_key: FlowKey,
    /// Key into `PEER`: the node to which the packet is sent, or 0 for this node.
    pub(super) peer: u32,
    /// Key into `BACKEND` for a packet to a virtual IP, or 0.
    pub(super) backend: u32,
    /// Whether the packet must be encrypted on its way to that node.
    pub(super) protection: Protection,
    /// Whether the host's kernel forwards between the programs and the client.
    pub(super) is_through_host: bool,
    /// Whether replies must pass the entry node, even with direct server return.
    pub(super) is_through_entry_node: bool,
    /// Whether the task is not the one that the entry node has named.
    pub(super) is_reassigned: bool,
    /// Whether a packet for a virtual IP did not fit its path, and has become an ICMP error that quotes it as it was sent.
    pub(super) is_too_big: bool,
}

impl Translation {
    /// Takes the translation from the entry of `key`. Encryption that is already required stays required.
    #[inline(never)]
    pub(super) fn load_entry(&mut self, entry: FlowEntry, key: &FlowKey) {
        self.set(&entry.flow(), key);
    }

    /// The same for a connection that is not stored yet.
    #[inline(never)]
    pub(super) fn load(&mut self, flow: &Flow, key: &FlowKey) {
        self.set(flow, key);
    }

    #[inline(always)]
    fn set(&mut self, flow: &Flow, key: &FlowKey) {
        self.peer = flow.peer();
        self.protection = self.protection.or(flow.is_encrypted());
        self.is_through_host = flow.is_through_host();
        self.is_through_entry_node = flow.flags & FLOW_THROUGH_ENTRY_NODE != 0;
        self.is_reassigned = flow.flags & FLOW_REASSIGNED == FLOW_REASSIGNED;
        self.reverse_key = flow.reverse_key(key);
    }

    /// The network and the address of the packet's receiver.
    #[inline(always)]
    pub(super) fn receiver(&self) -> EndpointKey {
        EndpointKey::new(self.reverse_key.vni(), self.reverse_key.source)
    }
}

/// Whether a packet is a SYN that needs a new entry in place of `entry`.
#[inline(always)]
pub(super) fn is_superseded(entry: FlowEntry, parsed: &Parsed, frontend: &Frontend) -> bool {
    parsed.is_syn() && needs_new_task(entry, &parsed.key, frontend)
}

/// A SYN is balanced again if the old connection is over. That also holds if the old task has never replied and no longer
/// gets new connections: its host may be down, while its backend stays for established connections.
#[inline(never)]
fn needs_new_task(entry: FlowEntry, key: &FlowKey, frontend: &Frontend) -> bool {
    let opposite = conntrack::opposite_progress(entry, key);
    if progress::is_over(conntrack::own_progress(entry), opposite) {
        return true;
    }
    let choice = || map::service::choose(frontend.ring, flow::choice(key, frontend.is_by_client));
    opposite <= SILENT && choice().is_some_and(|backend| backend != entry.flow().backend)
}

/// Begins the forward entry of a new connection. It has no task yet.
#[inline(always)]
pub(super) fn new_flow<'a>(
    slot: &'a mut Slot<Flow>,
    parsed: &Parsed,
    frontend: &Frontend,
) -> &'a mut Flow {
    let flow = slot.zeroed();
    (flow.kind, flow.last_seen) = (FLOW_FORWARD, map::flow::now());
    (flow.service, flow.vni, flow.server_port) = (frontend.service, frontend.vni, frontend.port);
    flow.state = progress::first(parsed.transport.protocol, parsed.tcp_flags);
    flow
}

/// Selects the task of a new connection, and writes its backend, address and node into `flow`.
#[inline(never)]
pub(super) fn select_backend(
    frontend: &Frontend,
    key: &FlowKey,
    flow: &mut Flow,
) -> Result<(), Reason> {
    let hash = flow::choice(key, frontend.is_by_client);
    let mut attempt = 0;
    // The ring may still name a backend that has just been removed.
    while attempt < ATTEMPTS {
        let number = map::service::choose(frontend.ring, hash.wrapping_add(attempt));
        let number = number.ok_or(Reason::NoBackend)?;
        attempt += 1;
        if let Some(backend) = map::service::backend(number)
            && backend.vni == frontend.vni
        {
            copy(&backend.address, &mut flow.server_address);
            flow.backend = number;
            flow.set_peer(backend.peer);
            return Ok(());
        }
    }
    Err(Reason::NoBackend)
}

/// Inserts both directions of a new connection. `flow` is the forward entry, and becomes the reverse entry. Replies are sent
/// to the node `reply_peer`, or from this node if that is 0.
#[inline(always)]
pub(super) fn insert(
    key: &FlowKey,
    reverse_key: &FlowKey,
    flow: &mut Flow,
    reply_peer: u32,
) -> Result<(), Reason> {
    // If a task calls itself with the same port at both ends, both directions have one key.
    let is_inserted = conntrack::insert(key, flow)
        && (reverse_key == key || {
            reverse(flow, key, reply_peer);
            conntrack::insert_reverse(key, reverse_key, flow)
        });
    is_inserted.then_some(()).ok_or(Reason::TableFull)
}

/// Turns the forward entry of `key` into the reverse entry.
#[inline(never)]
fn reverse(flow: &mut Flow, key: &FlowKey, peer: u32) {
    copy(&key.destination, &mut flow.server_address);
    (flow.server_port, flow.vni) = (key.destination_port, key.vni());
    if !flow.client_address.is_unspecified() {
        copy(&key.source, &mut flow.client_address);
    }
    if flow.client_port != [0; 2] {
        flow.client_port = key.source_port;
    }
    (flow.kind, flow.state, flow.session) = (FLOW_REVERSE, SILENT, 0);
    flow.set_peer(peer);
    let by_client = flow.allowed & ALLOWED_BY_SENDER;
    flow.allowed = flow.allowed & !(ALLOWED_BY_SENDER | ALLOWED_BY_RECEIVER)
        | (by_client * ALLOWED_BY_RECEIVER);
}

/// Rewrites a packet to the opposite of `reverse_key`.
#[inline(never)]
pub(super) fn translate(
    frame: &mut TcFrame,
    parsed: &Parsed,
    reverse_key: &FlowKey,
) -> Result<(), Reason> {
    let (key, transport) = (&parsed.key, &parsed.transport);
    if !is_same(&key.source, &reverse_key.destination) {
        rewrite::address(frame, transport, Side::Source, &reverse_key.destination)?;
    }
    if !is_same(&key.destination, &reverse_key.source) {
        rewrite::address(frame, transport, Side::Destination, &reverse_key.source)?;
    }
    if key.source_port != reverse_key.destination_port {
        rewrite::port(frame, transport, Side::Source, reverse_key.destination_port)?;
    }
    if key.destination_port != reverse_key.source_port {
        rewrite::port(frame, transport, Side::Destination, reverse_key.source_port)?;
    }
    Ok(())
}

/// Rewrites an ICMP error about a connection, so that it quotes a packet with `reverse_key`, and goes to that packet's
/// sender. A router's error keeps its source.
#[inline(never)]
pub(super) fn translate_error(
    frame: &mut TcFrame,
    error: &Parsed,
    quote: &Quote,
    reverse_key: &FlowKey,
) -> Result<(), Reason> {
    let transport = &error.transport;
    rewrite::quote(frame, transport, quote, reverse_key)?;
    let is_from_other_end = is_same(&error.key.source, &quote.destination);
    if is_from_other_end && !is_same(&quote.destination, &reverse_key.destination) {
        rewrite::address(frame, transport, Side::Source, &reverse_key.destination)?;
    }
    if !is_same(&quote.source, &reverse_key.source) {
        rewrite::address(frame, transport, Side::Destination, &reverse_key.source)?;
    }
    Ok(())
}

/// If `reason` says that no task takes a packet, turns the packet into a reset or an ICMP error, and returns how that is
/// counted. Otherwise fails with `reason`.
#[inline(always)]
pub(super) fn refuse(
    frame: &mut TcFrame,
    parsed: &Parsed,
    frontend: &Frontend,
    reason: Reason,
    slot: &mut Slot<Reason>,
) -> Result<Walk, Reason> {
    let reason = slot.hide(reason);
    if !matches!(
        reason,
        Reason::NoBackend | Reason::DeadBackend | Reason::TableFull
    ) {
        return Err(reason);
    }
    let walk = refuse::packet(frame, parsed, slot.hide(reason))?;
    if reason == Reason::TableFull {
        counter::count_reason(reason, frame.0.length());
    }
    let outcome = if reason == Reason::DeadBackend {
        Outcome::Failed
    } else {
        Outcome::Refused
    };
    count_outcome(frontend.service, 0, outcome);
    Ok(walk)
}
