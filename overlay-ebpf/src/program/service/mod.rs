//! Virtual IPs: a container's packet to a virtual IP gets DNAT to one of the service's tasks. The task sees the client's own
//! address. [`reply`] reverses the DNAT.

pub(super) mod reply;

use overlay_common::{
    endpoint::EndpointKey,
    flow::{FLOW_NO_NAT, Flow, FlowKey, progress::STARTED},
    interface::Interface,
    marks::MARK_REFUSAL,
    reason::Reason,
    route::NOBODY,
    service::{VIP_BY_CLIENT, Vip},
    walk::Walk,
};
use overlay_ebpf::{
    arrival::switch,
    decision::{cache::Hints, socket::is_same, verdict::Verdict},
    packet::{
        copy::copy,
        header::{PROTOCOL_TCP, PROTOCOL_UDP, Tcp},
        quote::Quote,
        transport::Icmp,
    },
};
use zerocopy::FromZeros as _;

use super::{
    TcFrame,
    conntrack::{self, Direction},
    count::traffic::{Outcome, count_outcome},
    forward::{
        deliver,
        encapsulate::{self, Outgoing, Tunnel},
        outside, stamp,
    },
    nat::{self, Frontend, Translation, fragments, ports, reassembly},
    origin::Sender,
    outlined::{outlined, outlined_into},
    parse::{self, Parsed},
    respond,
};
use crate::map::{self, flow::FlowEntry, state::Slot};

/// The frontend of a virtual IP. Without a `vip`, the packet keeps its destination, and only gets another source port.
#[inline(always)]
pub(super) fn frontend(vip: Option<&Vip>, vni: u32) -> Frontend {
    let vip = vip.copied().unwrap_or(Vip::new_zeroed());
    Frontend {
        ring: vip.ring,
        service: vip.service,
        vni,
        port: [0; 2],
        is_by_client: vip.flags & VIP_BY_CLIENT != 0,
    }
}

/// A container's packet for a virtual IP.
pub(super) struct Request<'a> {
    pub(super) interface: &'a Interface,
    pub(super) sender: &'a Sender,
    pub(super) parsed: &'a Parsed,
    pub(super) frontend: &'a Frontend,
}

/// Sends the packet to a task, or refuses it. If the task is on another node, returns what is left to send there.
#[inline(always)]
pub(super) fn to_task<'a>(
    frame: &mut TcFrame,
    request: &Request<'_>,
    slots: &'a mut nat::Slots,
    hints: &mut Hints,
    verdict: &mut Verdict,
) -> Result<Option<&'a Outgoing>, Reason> {
    let Request {
        interface,
        sender,
        parsed,
        frontend,
    } = *request;
    if outlined(false, || needs_reassembly(frame, parsed))? {
        return outlined_into(verdict, || outside::reassemble(frame, interface, parsed))
            .map(|()| None);
    }
    let translation = slots.translation.zeroed();
    translation.protection = sender.protection;
    if parsed.icmp == Icmp::Error {
        let quote = parse::quote(frame, &parsed.transport, &mut slots.quote);
        let quote = quote.ok_or(Reason::UnknownFlow)?;
        lookup_quoted(parsed, quote, translation)?;
        nat::translate_error(frame, parsed, quote, &translation.reverse_key)?;
    } else {
        let flow = &mut slots.flow;
        let response = match track(frame, request, flow, translation, hints) {
            Ok(()) => translation.is_too_big.then_some(Walk::MtuReported),
            Err(reason) => Some(nat::refuse(
                frame,
                parsed,
                frontend,
                reason,
                &mut slots.refusal,
            )?),
        };
        if let Some(walk) = response {
            // The mark exempts the response from the container's rules.
            frame.0.set_mark(MARK_REFUSAL);
            *verdict = respond::back(frame, walk);
            return Ok(None);
        }
        fragments::track_request(parsed);
        nat::translate(frame, parsed, &translation.reverse_key)?;
    }
    if translation.peer == 0 {
        return outlined_into(verdict, || to_local_task(frame, translation)).map(|()| None);
    }
    let outgoing = to_remote_task(parsed, translation, &mut slots.outgoing);
    stamp::outgoing(frame, outgoing, sender, translation.backend);
    Ok(Some(outgoing))
}

#[inline(always)]
fn needs_reassembly(frame: &mut TcFrame, parsed: &Parsed) -> Result<bool, Reason> {
    let is_reassembled = reassembly::take_mark(frame);
    if !parsed.lacks_ports {
        return Ok(!is_reassembled && reassembly::join(frame, parsed));
    }
    // The kernel of a container with a netkit pair sends in order, and nothing can be sent back to it.
    if !frame.0.was_received() || !reassembly::begin(parsed) {
        return Err(Reason::UnknownFragment);
    }
    Ok(true)
}

/// Updates or inserts the packet's connection, and fills `translation`. A packet that is too big for the path to its task opens
/// no connection.
#[inline(never)]
fn track(
    frame: &mut TcFrame,
    request: &Request<'_>,
    slot: &mut Slot<Flow>,
    translation: &mut Translation,
    hints: &mut Hints,
) -> Result<(), Reason> {
    map::state::barrier();
    let (parsed, frontend) = (request.parsed, request.frontend);
    if lookup(parsed, frontend, translation, hints)? {
        translation.is_too_big = encapsulate::refuse_oversize_to(frame, &parsed.ip, translation)?;
        return Ok(());
    }
    let flow = nat::new_flow(slot, parsed, frontend);
    select(parsed, frontend, request.sender, flow, translation)?;
    if encapsulate::refuse_oversize_to(frame, &parsed.ip, translation)? {
        translation.is_too_big = true;
        return Ok(());
    }
    open(parsed, flow, translation, hints)
}

/// Updates the packet's connection, and loads its translation. False if the packet needs a new entry.
#[inline(always)]
fn lookup(
    parsed: &Parsed,
    frontend: &Frontend,
    translation: &mut Translation,
    hints: &mut Hints,
) -> Result<bool, Reason> {
    let key = &parsed.key;
    let Some(entry) = map::flow::lookup(key) else {
        return Ok(false);
    };
    // A direct entry is from before the address became a virtual IP.
    let is_over = entry.flow().kind == FLOW_NO_NAT || nat::is_superseded(entry, parsed, frontend);
    if is_over || !load(entry, key, translation) {
        conntrack::remove(entry, key);
        if is_over || parsed.may_open() {
            return Ok(false);
        }
        return Err(Reason::DeadBackend);
    }
    hints.depend_on(&entry.flow());
    // After `reply::remap_port`, the client's RST responds to the challenge ACK of an older connection, and must not end this one.
    let is_clash = parsed.tcp_flags & Tcp::RST != 0
        && entry.flow().client_port != [0; 2]
        && conntrack::own_progress(entry) == STARTED;
    if !is_clash {
        let protocol = parsed.transport.protocol;
        conntrack::update(entry, Direction::Own, protocol, parsed.tcp_flags);
    }
    Ok(true)
}

/// Loads the translation of a connection, with the node that has its task now. False if the task is gone.
#[inline(always)]
fn load(entry: FlowEntry, key: &FlowKey, translation: &mut Translation) -> bool {
    translation.load_entry(entry, key);
    let flow = entry.flow();
    if flow.backend == 0 {
        translation.peer = node_of(key);
        return true;
    }
    let Some(backend) = map::service::backend(flow.backend) else {
        return false;
    };
    (translation.peer, translation.backend) = (backend.peer, flow.backend);
    backend.vni == key.vni()
}

/// Key into `PEER` for the destination of `key`, or 0 for this node.
#[inline(never)]
fn node_of(key: &FlowKey) -> u32 {
    let destination = EndpointKey::new(key.vni(), key.destination);
    if map::endpoint::exists(&destination) {
        return 0;
    }
    map::route::get(&destination).map_or(NOBODY, |route| route.peer)
}

/// Selects the task of a new connection, and completes its entry.
#[inline(never)]
fn select(
    parsed: &Parsed,
    frontend: &Frontend,
    sender: &Sender,
    flow: &mut Flow,
    translation: &mut Translation,
) -> Result<(), Reason> {
    let key = &parsed.key;
    if parsed.icmp == Icmp::Reply {
        return Err(Reason::UnknownFlow);
    }
    if frontend.service == 0 {
        copy(&key.destination, &mut flow.server_address);
        flow.set_peer(node_of(key));
    } else {
        nat::select_backend(frontend, key, flow)?;
    }
    flow.server_port = key.destination_port;
    // Hairpin: a task's kernel would drop a packet from its own address, so the task sees the virtual IP as its client.
    if is_same(&flow.server_address, &key.source) {
        copy(&key.destination, &mut flow.client_address);
    }
    conntrack::set_rules(flow, sender.session, sender.epochs);
    translation.load(flow, key);
    translation.backend = flow.backend;
    // Both entries are on the client's node, wherever the task is.
    flow.set_peer(0);
    Ok(())
}

/// Inserts both directions of a new connection.
#[inline(always)]
fn open(
    parsed: &Parsed,
    flow: &mut Flow,
    translation: &mut Translation,
    hints: &mut Hints,
) -> Result<(), Reason> {
    let (key, reverse_key) = (&parsed.key, &mut translation.reverse_key);
    // Other protocols have no port to change, or another checksum over it.
    let has_port = if matches!(parsed.transport.protocol, PROTOCOL_TCP | PROTOCOL_UDP) {
        ports::allocate(key, flow, reverse_key)
    } else {
        ports::evict(reverse_key)
    };
    if !has_port {
        return Err(Reason::TableFull);
    }
    hints.depend_on(flow);
    nat::insert(key, reverse_key, flow, 0)?;
    if parsed.transport.protocol != PROTOCOL_TCP {
        fragments::expect_replies(reverse_key);
    }
    if flow.service != 0 {
        count_outcome(flow.service, flow.backend, Outcome::Opened);
    }
    Ok(())
}

/// Loads the translation for a client's ICMP error about a task's reply.
#[inline(never)]
fn lookup_quoted(
    error: &Parsed,
    quote: &Quote,
    translation: &mut Translation,
) -> Result<(), Reason> {
    let key = quote.opposite_key(error.key.vni());
    let entry = map::flow::lookup(&key).ok_or(Reason::UnknownFlow)?;
    if entry.flow().kind == FLOW_NO_NAT || !is_same(&key.destination, &error.key.destination) {
        return Err(Reason::UnknownFlow);
    }
    if !load(entry, &key, translation) {
        return Err(Reason::DeadBackend);
    }
    Ok(())
}

#[inline(always)]
fn to_local_task(frame: &mut TcFrame, translation: &Translation) -> Result<Verdict, Reason> {
    let Some(endpoint) = map::endpoint::get(&translation.receiver()) else {
        return Err(Reason::NoEndpoint);
    };
    deliver::into_container(frame, &endpoint, Walk::Balanced)
}

#[inline(never)]
fn to_remote_task<'a>(
    parsed: &Parsed,
    translation: &Translation,
    slot: &'a mut Slot<Outgoing>,
) -> &'a mut Outgoing {
    let task = translation.receiver();
    let outgoing = slot.set(Outgoing {
        packet: parsed.ip,
        mac: switch::derived(&task.address),
        sender: 0,
        tunnel: Tunnel {
            vni: task.vni,
            protection: translation.protection,
        },
        peer: translation.peer,
        walk: Walk::Balanced,
    });
    copy(&task.address, &mut outgoing.packet.destination);
    outgoing
}
