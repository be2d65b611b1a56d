//! Finds the published port that a packet is addressed to, and checks whether its client may use the port.

use overlay_common::{
    address::Address,
    flow::FlowKey,
    reason::Reason,
    service::{PORT_BY_CLIENT, PORT_HOST, PORT_RESTRICTED, Port, PortKey, wildcard_for},
};
use overlay_ebpf::packet::copy::copy;
use zerocopy::FromZeros;

use super::host;
use crate::{
    map,
    program::nat::{Frontend, gateway},
};

/// A published port, as it applies to one packet.
#[derive(FromZeros)]
pub(in crate::program) struct Published {
    pub(in crate::program) frontend: Frontend,
    /// The task that the host has chosen, or `::`.
    pub(super) task: Address,
    /// `PORT_` flags.
    pub(in crate::program) flags: u16,
    /// Whether another node has sent the packet here, although this node has no task for new connections. The entry node may
    /// not know yet that the last task here drains.
    pub(in crate::program) is_drained: bool,
}

impl Published {
    #[inline(never)]
    pub(in crate::program) fn load(&mut self, port: &Port, key: &FlowKey, is_entry_node: bool) {
        (self.flags, self.is_drained) = (port.flags, !is_entry_node && port.here.size == 0);
        let frontend = &mut self.frontend;
        (frontend.service, frontend.vni) = (port.service, port.vni);
        frontend.port = port.target_of(key.destination_port);
        frontend.is_by_client = port.flags & PORT_BY_CLIENT != 0;
        let may_be_remote = is_entry_node && port.flags & PORT_HOST == 0;
        frontend.ring = if may_be_remote || self.is_drained {
            port.everywhere
        } else {
            port.here
        };
    }

    /// For a packet whose task [the host has chosen](super::forwarded). False for all others.
    #[inline(never)]
    pub(super) fn load_forwarded(&mut self, key: &FlowKey) -> bool {
        let Some(task) = map::transit::endpoint_of(&key.destination) else {
            return false;
        };
        copy(&task.address, &mut self.task);
        (self.frontend.vni, self.frontend.port) = (task.vni, key.destination_port);
        true
    }

    #[inline(always)]
    pub(in crate::program) fn has(&self, flag: u16) -> bool {
        self.flags & flag != 0
    }
}

/// The published port at the destination of `key`.
#[inline(always)]
pub(in crate::program) fn of_packet(key: &FlowKey) -> Option<&'static Port> {
    lookup(&PortKey::single(
        key.destination,
        (key.scope >> 24) as u8,
        key.destination_port,
    ))
}

/// Not inlined, so that the verifier checks the caller's code once, and not for each table in which the port may be.
#[inline(never)]
pub(in crate::program) fn lookup(key: &PortKey) -> Option<&'static Port> {
    if !map::service::may_be_published(key.port) {
        return None;
    }
    let wildcard = PortKey::single(wildcard_for(&key.address), key.protocol, key.port);
    map::service::port(&wildcard)
        .or_else(|| map::service::port(key))
        .or_else(|| map::service::port_in_range(&wildcard))
        .or_else(|| map::service::port_in_range(key))
}

/// Fails if the source of `key` may not use the port. The entry node checks every packet, so that a change of the allowed
/// clients also ends established connections.
#[inline(always)]
pub(in crate::program) fn check_client(port: &Port, key: &FlowKey) -> Result<(), Reason> {
    if port.flags & PORT_RESTRICTED == 0 || is_allowed(port, key) {
        Ok(())
    } else {
        Err(Reason::ClientNotAllowed)
    }
}

/// The containers and processes of this node have its data-path address, and the address of the node that they connect to.
#[inline(never)]
fn is_allowed(port: &Port, key: &FlowKey) -> bool {
    if map::transit::endpoint_of(&key.source).is_none() && !host::is_this_node(&key.source) {
        return admits(port, key, &key.source);
    }
    admits(port, key, &host::data_path())
        || !gateway::is_of_host(&key.destination) && admits(port, key, &key.destination)
}

#[inline(never)]
fn admits(port: &Port, key: &FlowKey, client: &Address) -> bool {
    let every = wildcard_for(&key.destination);
    let mut port = port.key(every, key.protocol(), key.destination_port);
    if map::service::is_client(&port, *client) {
        return true;
    }
    port.address = key.destination;
    map::service::is_client(&port, *client)
}
