//! The entries of clients' connections. Nothing here touches the packet, so the TC programs and XDP share this code.

use overlay_common::{
    address::Address,
    endpoint::EndpointKey,
    flow::{
        FLOW_FORWARD, FLOW_THROUGH_ENTRY_NODE, FLOW_THROUGH_HOST, Flow, FlowKey, progress::OPEN,
    },
    reason::Reason,
    service::PORT_DIRECT_RETURN,
};
use overlay_ebpf::packet::header::Tcp;

use super::port::Published;
use crate::{
    map::{self, flow::FlowEntry},
    program::{
        conntrack::{self, Direction},
        count::traffic::{Outcome, count_outcome},
        nat::{self, Frontend},
        parse::Parsed,
    },
};

/// Whether the entry that has a client's key still applies to the packet. It does not if its connection is over, its task is
/// gone, or another service has the port now. An open TCP connection stays with the former service's task until that ends.
#[inline(never)]
pub(in crate::program) fn is_current(
    entry: FlowEntry,
    parsed: &Parsed,
    frontend: &Frontend,
) -> bool {
    let flow = entry.flow();
    if flow.kind != FLOW_FORWARD
        || flow.service != frontend.service && parsed.may_open()
        || nat::is_superseded(entry, parsed, frontend)
    {
        return false;
    }
    // Compares with the entry's network, not the service's present one, so that connections outlive the service's move.
    if flow.backend == 0 {
        // If the task's node has selected the task, only that node knows when the task is gone.
        return flow.peer() != 0
            || map::endpoint::exists(&EndpointKey::new(flow.vni, flow.server_address));
    }
    map::service::backend(flow.backend).is_some_and(|backend| backend.vni == flow.vni)
}

/// Inserts the entry of a new connection whose task is on another node.
#[inline(always)]
pub(in crate::program) fn open_remote(key: &FlowKey, flow: &Flow) -> Result<(), Reason> {
    if !conntrack::insert(key, flow) {
        return Err(Reason::TableFull);
    }
    count_outcome(flow.service, flow.backend, Outcome::Opened);
    Ok(())
}

/// Lets the replies of a new connection pass this node in spite of direct server return, if the host's conntrack must see
/// them, or if the task's node may not reach the client: the client is a container of this node, or on a link that does not lead to that node.
/// `route` finds the device and the next hop between two addresses.
#[inline(never)]
pub(in crate::program) fn choose_return_path(
    key: &FlowKey,
    flow: &mut Flow,
    route: impl FnOnce(&Address, &Address) -> Result<(u32, Address), Reason>,
) {
    let needs_entry_node = flow.flags & FLOW_THROUGH_HOST != 0
        || map::transit::endpoint_of(&key.source).is_some()
        || route(&key.destination, &key.source).is_ok_and(|(ifindex, next_hop)| {
            next_hop == key.source
                && map::peer::get(flow.peer()).is_some_and(|peer| peer.ifindex != ifindex)
        });
    if needs_entry_node {
        flow.flags |= FLOW_THROUGH_ENTRY_NODE;
    }
}

/// Updates the entry of a connection whose task is on another node.
#[inline(always)]
pub(in crate::program) fn update_remote(entry: FlowEntry, parsed: &Parsed, published: &Published) {
    let flags = parsed.tcp_flags;
    conntrack::update(entry, Direction::Own, parsed.transport.protocol, flags);
    // With direct server return, no reply passes this node, so the server's state is assumed to be the client's. If the server
    // still sends after the client's FIN, the client's ACKs keep the entry.
    let own = conntrack::own_progress(entry);
    if published.has(PORT_DIRECT_RETURN) && (own == OPEN || flags & Tcp::FIN != 0) {
        entry.set_state(own << 4 | own);
    }
}
