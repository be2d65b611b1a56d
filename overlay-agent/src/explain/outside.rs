//! A packet to a destination outside its network.

use std::net::IpAddr;

use overlay_datapath::{
    bpf::KernelInspector,
    control::{Inspect as _, Key, OperationError, Row},
};
use overlay_model::{Attachment, InterfaceEntry, chain, is_link_local};

use super::{firewall, host::HostRoute, published, query::Query, steps::Steps};
use crate::{
    doctor,
    host_network::{DNS_ADDRESSES, DNS_PORT, docker_gateway, gateway_name, host_address},
    shared::Shared,
};

/// Walks to the host's route, or to the step that stops the packet; returns whether it leaves.
pub(super) fn walk(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    interface: &InterfaceEntry,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let destination = query.destination.address;
    let network = &query.network.name;
    let is_for_gateway =
        query.network.gateways.contains(&destination) || DNS_ADDRESSES.contains(&destination);
    let endpoint = query.source.endpoint.as_ref();
    if let Some(endpoint) = endpoint.filter(|it| it.has_docker_gateway() && !is_for_gateway) {
        return through_docker(shared, inspector, query, endpoint, steps);
    }
    if let Some(reason) = endpoint.and_then(|it| it.gateway?.exception()) {
        steps.note(
            "way out",
            format!("the container does not use Docker's gateway, because {reason}"),
        );
    }
    if inspector.get(&Key::Node(()))?.is_none() {
        let why = match &shared.summary().gateway_error {
            Some(error) => error.clone(),
            None => "outside access is disabled (outside.enabled)".to_owned(),
        };
        let detail = format!("no route to {destination} in network {network} (no-route): {why}");
        return Ok(steps.stop("way out", detail));
    }
    let place = if query.network.gateways.contains(&destination) {
        "the host, as the gateway"
    } else {
        "outside the subnets"
    };
    steps.pass(
        "route",
        format!("{destination} is {place} of network {network}"),
    );
    if DNS_ADDRESSES.contains(&destination)
        && query.port.is_some_and(|port| port.number == DNS_PORT)
    {
        if !shared.settings.dns.enabled {
            return Ok(steps.stop("names", "the DNS server is disabled (dns.enabled)"));
        }
        steps.pass("names", "delivered to this node's DNS server");
        return Ok(true);
    }
    if interface.has_docker_gateway && query.port.is_some() {
        let detail = format!(
            "the container uses Docker's gateway, so {destination} only answers ping (internal); use the host's address on {}",
            docker_gateway::NAME
        );
        return Ok(steps.stop("way out", detail));
    }
    let found = inspector.get(&Key::Network(query.network.vni))?;
    if let Some(Row::Network(_, entry)) = found
        && entry.is_internal
    {
        let detail = format!(
            "network {network} is internal, so only this node's DNS server is reachable (internal)"
        );
        return Ok(steps.stop("way out", detail));
    }
    if destination.is_ipv6() && is_link_local(destination) {
        let detail = format!(
            "{destination} is link-local, and IPv6 does not route such addresses (no-route)"
        );
        return Ok(steps.stop("way out", detail));
    }
    if inspector.get(&Key::Transit(destination))?.is_some() {
        let detail = format!(
            "{destination} is a transit address, which only the host can reach (transit-destination)"
        );
        return Ok(steps.stop("way out", detail));
    }
    let transit = if destination.is_ipv4() {
        interface.transit_ipv4
    } else {
        interface.transit_ipv6
    };
    let Some(transit) = transit else {
        return Ok(steps.stop(
            "way out",
            "the container has no transit address (no-transit-address); check outside.transit_pools",
        ));
    };
    let gateway = gateway_name(shared.transit_pools().unwrap_or_default());
    steps.pass(
        "way out",
        format!(
            "through {gateway}, with {} translated to transit address {transit}",
            query.source.address
        ),
    );
    through_host(shared, inspector, query, (transit, gateway), steps)
}

fn through_docker(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    endpoint: &Attachment,
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let destination = query.destination.address;
    steps.pass(
        "route",
        format!(
            "{destination} is outside the subnets of network {}",
            query.network.name
        ),
    );
    let all: Vec<_> = shared
        .directory()
        .all_of_path(&endpoint.netns)
        .cloned()
        .collect();
    let ports = all.iter().filter_map(|it| it.bridge_port.as_ref());
    let mut addresses = ports.flat_map(|port| &port.addresses);
    let Some(own) = addresses.find(|it| it.is_ipv4() == destination.is_ipv4()) else {
        steps.note(
            "way out",
            "through a network of another driver, which this command cannot follow",
        );
        return Ok(true);
    };
    steps.pass(
        "way out",
        format!(
            "through Docker's gateway ({}), from {own}",
            docker_gateway::NAME
        ),
    );
    through_host(
        shared,
        inspector,
        query,
        (*own, docker_gateway::NAME),
        steps,
    )
}

/// The routes and rules of the host, and its published ports. `source` is the container's address as the host sees it, and
/// the interface at which its packets arrive.
fn through_host(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    source: (IpAddr, &str),
    steps: &mut Steps,
) -> Result<bool, OperationError> {
    let pools = shared.transit_pools().unwrap_or_default();
    let mut clients = vec![shared.desired().this];
    let destination = match query.destination.address {
        gateway if query.network.gateways.contains(&gateway) => {
            host_address(pools, gateway.is_ipv4())
        }
        other => {
            clients.push(other);
            other
        }
    };
    let route = match HostRoute::find(destination, None) {
        Ok(route) => route,
        Err(error) => return Ok(steps.stop("host", chain(&error))),
    };
    let detail = if route.is_local {
        format!("{destination} is a local address of this host")
    } else {
        format!("sent {route}, masqueraded as the host's address")
    };
    steps.pass("host", detail);
    let Some(port) = query.port.map(|port| port.at(destination)) else {
        return Ok(true);
    };
    if route.is_local
        && let Some(found) = published::find(inspector, port)?
    {
        // For `from`, a container has the addresses of its node.
        return published::serve(shared, inspector, &clients, port, found, steps);
    }
    if route.is_local && published::is_dockers(shared, port, steps) {
        return Ok(true);
    }
    let device = (!route.is_local).then_some(route.link.name.as_str());
    Ok(firewall::walk(
        doctor::verdict_for_container(pools, source, port, device),
        steps,
    ))
}
