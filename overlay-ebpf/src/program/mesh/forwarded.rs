//! Ports of one node alone (`-p`, `mode=host`). The host's rules check the client, choose the task, and translate the
//! destination to its transit address and port. Most such connections are then treated like those that the container opens, without
//! an entry. The others are served like those of the routing mesh. The host sees no difference, so a connection may change over.

use overlay_common::{
    address::Address,
    endpoint::{ENDPOINT_PASSES_HOST_END, Endpoint, EndpointKey},
    flow::{FLOW_NO_NAT, FLOW_REVERSE, FlowKey},
    interface::INTERFACE_POLICY,
    marks::forwarded::{CLIENT, FIRST, TRACKED},
};

use crate::{
    map::{self, flow::lookup, state::Slot},
    program::{
        TcFrame, conntrack,
        count::traffic::{Outcome, count_outcome},
        parse::{self, Parsed},
    },
};

/// Whether the host's rules have translated the packet.
#[inline(always)]
pub(in crate::program) fn is_from_client(frame: &TcFrame) -> bool {
    frame.0.priority() & !(FIRST | TRACKED) == CLIENT
}

/// At the first packet of a connection, counts it, and removes an earlier one with its ports, which would take its replies.
#[inline(never)]
pub(in crate::program) fn open(frame: &TcFrame, task: &EndpointKey, slot: &mut Slot<Parsed>) {
    if frame.0.priority() & FIRST == 0 {
        return;
    }
    if let Some(backend) = map::service::backend(frame.0.mark()) {
        count_outcome(backend.service, frame.0.mark(), Outcome::Opened);
    }
    if frame.0.priority() & TRACKED == 0
        && let Ok(parsed) = parse::packet(frame, task.vni, slot)
    {
        parsed.key = FlowKey {
            source: task.address,
            ..parsed.key.opposite()
        };
        remove(&parsed.key, FLOW_REVERSE);
    }
}

/// Whether the connection needs entries: to exempt it from the task's rules, or for another source port or address.
#[inline(never)]
pub(in crate::program) fn needs_entries(
    frame: &TcFrame,
    client: &Address,
    vni: u32,
    task: &Endpoint,
) -> bool {
    frame.0.priority() & TRACKED != 0
        || task.flags & ENDPOINT_PASSES_HOST_END != 0
            && map::interface::has(task.ifindex, INTERFACE_POLICY)
        || map::route::get(&EndpointKey::new(vni, *client)).is_some()
}

/// Removes the entry that an open connection has got with its task's first rules.
#[inline(always)]
pub(super) fn take_over(reverse_key: &FlowKey) {
    remove(reverse_key, FLOW_NO_NAT);
}

#[inline(never)]
fn remove(key: &FlowKey, kind: u8) {
    if let Some(entry) = lookup(key).filter(|entry| entry.flow().kind == kind) {
        conntrack::remove(entry, key);
        map::cache::invalidate_flow(key);
    }
}
