//! Servers that only listen on their container's loopback interface.

use std::net::{Ipv4Addr, SocketAddr};

use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, Place, Protocol};

use super::{port::Port, steps::Steps};
use crate::{plumbing::port_users::listeners, shared::Shared};

/// Docker's resolver listens there in every container.
const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// Names such servers among the receivers that are on this node. Returns whether a receiver is left for the port.
pub(super) fn walk(
    shared: &Shared,
    receivers: &[Place],
    port: Option<Port>,
    steps: &mut Steps,
) -> bool {
    let found = receivers.iter().filter_map(|place| {
        let endpoint = shared.directory().at(*place).cloned()?;
        Some(format!(
            "{} only listens on {}",
            endpoint.name,
            only_loopback(&endpoint, port)?
        ))
    });
    let found: Vec<String> = found.collect();
    let Some(first) = found.first() else {
        return true;
    };
    let detail = format!("{first}, so it refuses other clients; let its program listen on 0.0.0.0");
    if port.is_some() && found.len() == receivers.len() {
        return steps.stop("listener", detail);
    }
    steps.note("listener", detail);
    true
}

/// Without a port, all TCP servers count.
fn only_loopback(endpoint: &Attachment, port: Option<Port>) -> Option<SocketAddr> {
    let protocol = port.map_or(Protocol::Tcp, |port| port.protocol);
    let mut sockets = Namespace::open(&endpoint.netns)
        .ok()?
        .run(|| listeners(protocol))
        .ok()?;
    sockets.retain(|it| {
        it.address.ip() != RESOLVER && port.is_none_or(|port| port.number == it.address.port())
    });
    let first = sockets.first()?.address;
    sockets
        .iter()
        .all(|it| it.address.ip().is_loopback())
        .then_some(first)
}
