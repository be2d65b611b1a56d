//! Published ports that are not open to all clients. The entry node decides, for each packet, so that a change also ends
//! the flows of clients that may not use the port any more.

use overlay_common::{
    reason::Reason,
    service::{PORT_RESTRICTED, Port, every_like},
};

use crate::map::{self, work::Work};

/// Fails if the client of the packet in `work` may not use the published port that it is for.
#[inline(always)]
pub(in crate::program) fn check(port: &Port, work: &Work) -> Result<(), Reason> {
    if port.flags & PORT_RESTRICTED == 0 || is_allowed(port, work) {
        Ok(())
    } else {
        Err(Reason::ClientNotAllowed)
    }
}

/// A container of this node has its node's address, as it has when it connects to another node.
#[inline(never)]
fn is_allowed(port: &Port, work: &Work) -> bool {
    let address = work.packet.destination;
    let mut client = work.key.source;
    if map::transit::behind(&client).is_some() {
        client = address;
    }
    let protocol = work.transport.protocol;
    let mut key = port.key(every_like(&address), protocol, work.key.destination_port);
    if map::service::is_client(&key, client) {
        return true;
    }
    key.address = address;
    map::service::is_client(&key, client)
}
