//! A packet for a multicast group, a broadcast, or one for an address that only a container itself knows.

use std::net::IpAddr;

use overlay_datapath::{
    bpf::KernelInspector,
    control::{Inspect as _, Key, OperationError, Row},
};
use overlay_model::{
    OverlayAddress, count,
    switch::{ALL_HOSTS, BROADCAST, List, ListenerKey, UNCHECKED},
};

use super::{query::Query, steps::Steps};

/// The group of the destination, if it is no single endpoint.
pub(super) fn group(query: &Query) -> Option<IpAddr> {
    let address = query.destination.address;
    let subnet = query
        .network
        .subnet_of(address)
        .filter(|_| address.is_ipv4());
    let is_broadcast =
        address == BROADCAST || subnet.is_some_and(|subnet| subnet.broadcast() == address);
    if is_broadcast || ALL_HOSTS.contains(&address) {
        return Some(BROADCAST);
    }
    address.is_multicast().then_some(address)
}

/// Returns whether anybody gets a copy.
pub(super) fn to_group(
    inspector: &KernelInspector,
    query: &Query,
    group: IpAddr,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let Some(listeners) = listeners(inspector, query, group)? else {
        let detail = "no other endpoint listens (multicast); listeners on other nodes need a network with --opt multicast";
        return Ok(steps.stop("group", detail));
    };
    steps.pass("group", format!("copied to {listeners}"));
    Ok(true)
}

/// Notes who else may have an address that has no route.
pub(super) fn note_unchecked(
    inspector: &KernelInspector,
    query: &Query,
    steps: &mut Steps,
) -> Result<(), OperationError> {
    if let Some(asked) = listeners(inspector, query, UNCHECKED)? {
        let detail = format!(
            "the packet is delivered if a container with source-check=off has given itself this address; {asked} would be asked"
        );
        steps.note("neighbour", detail);
    }
    Ok(())
}

/// How many endpoints and nodes get the sender's frames for a group, if any do.
fn listeners(
    inspector: &KernelInspector,
    query: &Query,
    address: IpAddr,
) -> Result<Option<String>, OperationError> {
    let group = OverlayAddress {
        address,
        ..query.target()
    };
    let length = |list, except: u32| {
        let (mut position, mut length) = (0, 0_u64);
        while let Some(Row::Listener(_, listener)) = inspector.get(&Key::Listener(ListenerKey {
            group,
            list,
            position,
        }))? {
            length += u64::from(listener != 0 && listener != except);
            position += 1;
        }
        Ok::<_, OperationError>(length)
    };
    let sender = query
        .source
        .endpoint
        .as_ref()
        .map_or(0, |it| it.host_ifindex);
    let (endpoints, nodes) = (length(List::Endpoints, sender)?, length(List::Nodes, 0)?);
    Ok((endpoints + nodes > 0).then(|| {
        format!(
            "{} of this node and {}",
            count(endpoints, "endpoint"),
            count(nodes, "other node")
        )
    }))
}
