//! A packet to a destination outside its network.

use std::net::IpAddr;

use overlay_datapath::{
    bpf::KernelInspector,
    control::{Inspect as _, Key, PortError, Row},
};
use overlay_model::InterfaceEntry;

use super::{host::HostRoute, published, query::Query, steps::Steps};
use crate::{
    doctor,
    plumbing::{DNS_ADDRESSES, DNS_PORT, GATEWAY_NAME},
    shared::Shared,
};

/// Walks to the host's route, or to the step that stops the packet; returns whether it leaves.
pub(super) fn walk(
    shared: &Shared,
    inspector: &KernelInspector,
    query: &Query,
    interface: &InterfaceEntry,
    steps: &mut Steps,
) -> Result<bool, PortError> {
    let destination = query.destination.address;
    let network = &query.network.name;
    if inspector.get(&Key::Node(()))?.is_none() {
        let why = match &shared.summary().gateway_error {
            Some(trouble) => trouble.clone(),
            None => "the way out is switched off (outside.enabled)".to_owned(),
        };
        let detail = format!("nobody in {network} has {destination} (no-route), and {why}");
        return Ok(steps.stop("way out", detail));
    }
    steps.pass(
        "route",
        format!("{destination} is in no subnet of network {network}: it is outside"),
    );
    if DNS_ADDRESSES.contains(&destination)
        && query.port.is_some_and(|port| port.number == DNS_PORT)
    {
        if !shared.settings.dns.enabled {
            return Ok(steps.stop("names", "the DNS server is switched off (dns.enabled)"));
        }
        steps.pass("names", "this node's DNS server gets it");
        return Ok(true);
    }
    let found = inspector.get(&Key::Network(query.network.vni))?;
    if let Some(Row::Network(_, entry)) = found
        && entry.is_internal
    {
        let detail =
            format!("network {network} is internal (internal): only this node's DNS is reached");
        return Ok(steps.stop("way out", detail));
    }
    if inspector.get(&Key::Transit(destination))?.is_some() {
        let detail = format!(
            "{destination} is a transit address (transit-destination): only the host uses it"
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
            "no transit address stands for the container (no-transit-address); see outside.transit_pools",
        ));
    };
    steps.pass(
        "way out",
        format!(
            "into {GATEWAY_NAME}, where {transit} stands for {}",
            query.source.address
        ),
    );
    through_host(inspector, query, transit, steps)
}

/// The routes and rules of the host, and its published ports.
fn through_host(
    inspector: &KernelInspector,
    query: &Query,
    transit: IpAddr,
    steps: &mut Steps,
) -> Result<bool, PortError> {
    let destination = query.destination.address;
    let route = match HostRoute::find(destination, None) {
        Ok(route) => route,
        Err(error) => {
            let detail = format!("the host has no way to {destination}: {error}");
            return Ok(steps.stop("host", detail));
        }
    };
    let detail = if route.is_local {
        format!("{destination} is this host's own address")
    } else {
        format!("{route} with the host's own address (masqueraded)")
    };
    steps.pass("host", detail);
    let Some(port) = query.port.map(|port| port.at(destination)) else {
        return Ok(true);
    };
    if route.is_local
        && let Some(found) = published::find(inspector, port)?
    {
        // For `from`, a container has the address of its node.
        return published::serve(inspector, destination, port, found, steps);
    }
    let device = (!route.is_local).then_some(route.link.name.as_str());
    Ok(match doctor::rule_against(transit, port, device) {
        Some(rule) => steps.stop("firewall", format!("{rule} drops it")),
        None => true,
    })
}
