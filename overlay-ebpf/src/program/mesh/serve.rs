//! Finds or selects the task for a client's packet, and tracks the connection.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::{
        FLOW_ENCRYPTED, FLOW_REASSIGNED, FLOW_THROUGH_ENTRY_NODE, FLOW_THROUGH_HOST, Flow, FlowKey,
        SNAT_IPV4, SNAT_IPV6,
    },
    node::dns_address,
    reason::Reason,
    service::{PORT_DIRECT_RETURN, PORT_ENCRYPTED},
    walk::Walk,
};
use overlay_ebpf::{
    decision::{mesh, protection::Protection, socket::is_same},
    packet::{
        copy::copy,
        header::{Ethernet, PROTOCOL_TCP},
    },
};

use super::{Next, flow, forwarded, host, port::Published};
use crate::{
    map::{self, flow::FlowEntry, state::Slot},
    program::{
        TcFrame,
        conntrack::{self, Direction},
        count::traffic::{Outcome, count_outcome},
        forward::encapsulate,
        nat::{self, Translation, fragments, gateway, ports},
        origin::Origin,
        parse::Parsed,
    },
};

/// Fills `translation` for a packet to a published port. Fails with a reason for [`nat::refuse`] if no task takes the packet.
#[inline(always)]
pub(super) fn request(
    frame: &mut TcFrame,
    origin: &Origin,
    parsed: &Parsed,
    published: &Published,
    slot: &mut Slot<Flow>,
    translation: &mut Translation,
) -> Result<Next, Reason> {
    let key = &parsed.key;
    translation.protection = Protection::from_flag(published.has(PORT_ENCRYPTED));
    match map::flow::lookup(key) {
        Some(entry) if flow::is_current(entry, parsed, &published.frontend) => {
            update(entry, origin, parsed, published, translation)?;
        }
        stale => {
            if let Some(entry) = stale {
                conntrack::remove(entry, key);
                if !parsed.may_open() {
                    return Err(Reason::DeadBackend);
                }
            }
            let flow = nat::new_flow(slot, parsed, &published.frontend);
            select(frame, origin, key, published, flow)?;
            if flow.peer() == 0 {
                open_local(origin, key, published, flow, translation)?;
            } else {
                translation.load(flow, key);
                flow::open_remote(key, flow)?;
            }
        }
    }
    map::state::barrier();
    if translation.peer == 0 {
        return Ok(Next::ToLocalTask);
    }
    fragments::track_request(parsed);
    if encapsulate::refuse_oversize_to(frame, &parsed.ip, translation)? {
        return Ok(Next::Responded(Walk::MtuReported));
    }
    Ok(Next::ToRemoteTask)
}

/// Tracks a later packet of a connection.
#[inline(never)]
fn update(
    entry: FlowEntry,
    origin: &Origin,
    parsed: &Parsed,
    published: &Published,
    translation: &mut Translation,
) -> Result<(), Reason> {
    translation.load_entry(entry, &parsed.key);
    super::peer::check_encryption(origin, translation.protection)?;
    host::follow_client(entry, origin, translation);
    if translation.peer != 0 {
        flow::update_remote(entry, parsed, published);
        return Ok(());
    }
    if !map::endpoint::exists(&translation.receiver()) {
        return Err(Reason::DeadBackend);
    }
    // The client's destination may be an address that moves between nodes, so replies go to the node from which the requests
    // come now. One lookup in each second is enough. With direct server return, replies pass no node.
    if origin.peer != 0
        && entry.flow().last_seen != map::flow::now()
        && let Some(reverse) = map::flow::lookup(&translation.reverse_key)
        && reverse.flow().peer() != 0
    {
        reverse.set_peer(origin.peer);
    }
    let protocol = parsed.transport.protocol;
    conntrack::update(entry, Direction::Own, protocol, parsed.tcp_flags);
    Ok(())
}

/// Selects the task of a new connection, and sets the entry's flags. If another node is the entry node, the task that it has
/// named replaces the one from this node's ring, unless that task is gone.
#[inline(never)]
fn select(
    frame: &TcFrame,
    origin: &Origin,
    key: &FlowKey,
    published: &Published,
    flow: &mut Flow,
) -> Result<(), Reason> {
    if published.task.is_unspecified() {
        nat::select_backend(&published.frontend, key, flow)?;
    } else {
        copy(&published.task, &mut flow.server_address);
    }
    flow.flags = (u8::from(published.has(PORT_ENCRYPTED)) * FLOW_ENCRYPTED)
        | (u8::from(origin.is_through_host) * FLOW_THROUGH_HOST);
    if origin.peer == 0 {
        if flow.peer() != 0 && published.has(PORT_DIRECT_RETURN) {
            flow::choose_return_path(key, flow, |from, to| frame.0.route(from, to));
        }
        return Ok(());
    }
    flow.set_peer(0);
    let ethernet = frame.header::<Ethernet>(0)?;
    if mesh::is_through_entry_node(ethernet) {
        flow.flags |= FLOW_THROUGH_ENTRY_NODE;
    }
    if let Some(named) = mesh::task_of(ethernet, &flow.server_address)
        && !is_same(&named, &flow.server_address)
    {
        // The entry node may not know that the address has gone to another container.
        let backend = map::service::local_task(&named, flow.vni, flow.service);
        if backend != 0 {
            (flow.server_address, flow.backend) = (named, backend);
            return Ok(());
        }
        // The replies must tell the entry node, or it resets the connection when it hears that its task is gone.
        flow.flags |= u8::from(key.protocol() == PROTOCOL_TCP) * FLOW_REASSIGNED;
    }
    if published.is_drained {
        return Err(Reason::NoBackend);
    }
    Ok(())
}

/// Inserts both directions of a new connection whose task is on this node.
#[inline(always)]
fn open_local(
    origin: &Origin,
    key: &FlowKey,
    published: &Published,
    flow: &mut Flow,
    translation: &mut Translation,
) -> Result<(), Reason> {
    choose_client_address(origin, key, flow)?;
    translation.load(flow, key);
    if !published.task.is_unspecified() {
        forwarded::take_over(&translation.reverse_key);
    }
    if !ports::allocate(key, flow, &mut translation.reverse_key)
        && !allocate_at_own_address(origin, key, flow, translation)
    {
        return Err(Reason::NoBackend);
    }
    let reply_peer = reply_peer(origin, key, published, flow);
    nat::insert(key, &translation.reverse_key, flow, reply_peer)?;
    // Otherwise the entry node, or `forwarded`, has counted the connection.
    if origin.peer == 0 && published.task.is_unspecified() {
        count_outcome(flow.service, flow.backend, Outcome::Opened);
    }
    Ok(())
}

/// The processes of all nodes share the ports of the task's gateway. If those are in use, a client keeps its node's address.
#[inline(never)]
fn allocate_at_own_address(
    origin: &Origin,
    key: &FlowKey,
    flow: &mut Flow,
    translation: &mut Translation,
) -> bool {
    if !host::is_own_client(origin, &key.source) || is_in_network(flow.vni, &key.source) {
        return false;
    }
    copy(&key.source, &mut flow.client_address);
    flow.client_port = key.source_port;
    translation.load(flow, key);
    ports::allocate(key, flow, &mut translation.reverse_key)
}

#[inline(never)]
fn is_in_network(vni: u32, client: &Address) -> bool {
    map::route::get(&EndpointKey::new(vni, *client)).is_some()
}

/// A client needs SNAT if its address is in a subnet of the task's network: the task would look for the client there. The processes
/// of the entry node appear as the task's gateway. Fails if the task is gone.
#[inline(never)]
fn choose_client_address(origin: &Origin, key: &FlowKey, flow: &mut Flow) -> Result<(), Reason> {
    let task = map::endpoint::get(&EndpointKey::new(flow.vni, flow.server_address));
    let ifindex = task.ok_or(Reason::DeadBackend)?.ifindex;
    if host::is_own_client(origin, &key.source)
        || origin.is_through_host && gateway::is_of_host(&key.source)
    {
        if !map::node::keeps_addresses() {
            gateway::read(ifindex, key.source.is_v4(), &mut flow.client_address);
            return Ok(());
        }
        if origin.peer == 0 {
            flow.client_address = dns_address(key.source.is_v4());
            return Ok(());
        }
    }
    if is_in_network(flow.vni, &key.source) {
        flow.client_address = if key.source.is_v4() {
            SNAT_IPV4
        } else {
            SNAT_IPV6
        };
    }
    Ok(())
}

/// The node to which replies are sent, or 0 if this node sends them to the client.
#[inline(never)]
fn reply_peer(origin: &Origin, key: &FlowKey, published: &Published, flow: &Flow) -> u32 {
    // A packet that is sent out of a device does not reach a client on this very node.
    let is_direct = published.has(PORT_DIRECT_RETURN)
        && flow.flags & FLOW_THROUGH_ENTRY_NODE == 0
        && !map::transit::is_own(&key.source);
    if is_direct { 0 } else { origin.peer }
}
