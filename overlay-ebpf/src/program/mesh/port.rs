//! Finds the published port that a packet is addressed to, and checks whether its client may use the port.

use overlay_common::{
    flow::FlowKey,
    reason::Reason,
    service::{
        PORT_BY_CLIENT, PORT_DIRECT_RETURN, PORT_HOST, PORT_RESTRICTED, Port, PortKey, wildcard_for,
    },
};
use zerocopy::FromZeros;

use crate::{map, program::nat::Frontend};

/// A published port, as it applies to one packet.
#[derive(FromZeros)]
pub(in crate::program) struct Published {
    pub(in crate::program) frontend: Frontend,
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
        // With direct server return, another node could not reply to a container of this node.
        let may_be_remote = is_entry_node
            && port.flags & PORT_HOST == 0
            && (port.flags & PORT_DIRECT_RETURN == 0
                || map::transit::endpoint_of(&key.source).is_none());
        frontend.ring = if may_be_remote || self.is_drained {
            port.everywhere
        } else {
            port.here
        };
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

/// A container of this node counts as the node's address, which it also has when it connects to another node.
#[inline(never)]
fn is_allowed(port: &Port, key: &FlowKey) -> bool {
    let (address, mut client) = (key.destination, key.source);
    if map::transit::endpoint_of(&client).is_some() {
        client = address;
    }
    let mut port = port.key(wildcard_for(&address), key.protocol(), key.destination_port);
    if map::service::is_client(&port, client) {
        return true;
    }
    port.address = address;
    map::service::is_client(&port, client)
}
