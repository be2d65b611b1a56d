//! Source ports for new connections. A client may reach one task from the same port through two nodes, through two services,
//! and directly. The task could not tell these connections apart, so all but the first get another source port.
//!
//! Connections that have ended count too, because the task's kernel keeps them in `TIME_WAIT`.

use overlay_common::flow::{FLOW_FORWARD, FLOW_NO_NAT, Flow, FlowKey};
use overlay_ebpf::packet::flow::{hash, spare_port};

use super::ATTEMPTS;
use crate::{
    map::{flow::lookup, state::barrier},
    program::conntrack,
};

/// Keeps the client's port if it is free, or writes another into `flow` and `reverse_key`. False if every port that was tried
/// is in use.
#[inline(never)]
pub(in crate::program) fn allocate(
    key: &FlowKey,
    flow: &mut Flow,
    reverse_key: &mut FlowKey,
) -> bool {
    let hash = hash(key);
    let mut attempt = 0;
    // The loop ends with its condition: Linux 6.1 refuses a loop that jumps back without one.
    while attempt < ATTEMPTS {
        if is_free(reverse_key) {
            return true;
        }
        flow.client_port = spare_port(hash.rotate_left(attempt * 8));
        reverse_key.destination_port = flow.client_port;
        attempt += 1;
    }
    evict_direct(reverse_key) && evict(reverse_key)
}

#[inline(never)]
fn is_free(reverse_key: &FlowKey) -> bool {
    barrier();
    lookup(reverse_key).is_none()
        && lookup(&reverse_key.opposite()).is_none_or(|entry| entry.flow().kind != FLOW_NO_NAT)
}

/// Removes the client's direct connection from the same port, which would get the replies. False if it is established.
#[inline(never)]
fn evict_direct(reverse_key: &FlowKey) -> bool {
    let key = reverse_key.opposite();
    lookup(&key).is_none_or(|entry| {
        entry.flow().kind != FLOW_NO_NAT || conntrack::evict_direct(entry, &key)
    })
}

/// Removes the connection that has `reverse_key`, if there is one. False if it is established.
#[inline(never)]
pub(in crate::program) fn evict(reverse_key: &FlowKey) -> bool {
    let Some(entry) = lookup(reverse_key) else {
        return true;
    };
    let is_evictable =
        entry.flow().kind != FLOW_FORWARD && conntrack::state(entry, reverse_key).is_evictable();
    if is_evictable {
        conntrack::remove(entry, reverse_key);
    }
    is_evictable
}
