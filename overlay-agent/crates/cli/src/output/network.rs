//! Output of `overlay network`.

use overlay_api::types::{NetworkContainer, NetworkInfo, NetworkPeer};
use serde_json::{Value, json};

use super::{OutputError, Row, aligned, joined, list, pairs, short, time, with_fields};
use crate::format::{DOCKER_FIELDS, Format};

impl Row for NetworkInfo {
    /// Docker's columns, then ours.
    const HEADERS: &'static [&'static str] = &[
        "NETWORK ID",
        "NAME",
        "DRIVER",
        "SCOPE",
        "VNI",
        "SUBNETS",
        "MTU",
    ];

    /// The driver is always `overlay`, which a reader takes for Docker's.
    fn on_terminal(header: &str) -> Option<&str> {
        (header != "DRIVER").then_some(header)
    }

    fn cells(&self, in_full: bool) -> Vec<String> {
        vec![
            joined(self.id.map(|id| short(&id.to_string(), in_full))),
            self.name.clone(),
            self.driver.clone(),
            self.scope.to_string(),
            self.vni.to_string(),
            joined(&self.subnets),
            self.mtu.to_string(),
        ]
    }

    fn handle(&self, in_full: bool) -> String {
        match self.id {
            Some(id) => short(&id.to_string(), in_full),
            None => self.name.clone(),
        }
    }

    fn fields(&self, in_full: bool) -> Result<Value, serde_json::Error> {
        let id = self.id.map(|id| short(&id.to_string(), in_full));
        with_fields(
            self,
            [
                ("id", json!(id)),
                ("labels", json!(pairs(&self.labels))),
                ("ipv4", json!(self.enable_ipv4)),
                ("ipv6", json!(self.enable_ipv6)),
                ("created_at", json!(self.created.map(time::seconds))),
                (DOCKER_FIELDS, json!({"Label": self.labels})),
            ],
        )
    }
}

/// Networks in full. Templates see Docker's fields as well.
pub(crate) fn networks(networks: &[NetworkInfo], format: &Format) -> Result<String, OutputError> {
    match format {
        Format::Table | Format::Json => list(networks, format, |all| aligned(all, true)),
        Format::Template(_) | Format::TableOf(_) => {
            let all: Result<Vec<Value>, _> = networks.iter().map(with_docker_fields).collect();
            list(&all?, format, |_| String::new())
        }
    }
}

/// Docker nests subnets, and lists containers by their endpoints' identifiers.
fn with_docker_fields(network: &NetworkInfo) -> Result<Value, serde_json::Error> {
    let subnets = network.subnets.iter().zip(&network.gateways);
    let subnets = subnets.map(|(subnet, gateway)| {
        let range = network.ranges.iter().find(|range| subnet.contains(*range));
        json!({"Subnet": subnet, "Gateway": gateway, "IPRange": range})
    });
    let containers = network.containers.iter();
    let containers = containers.map(|one| Ok((one.id.clone(), container(one)?)));
    let peers: Result<Vec<Value>, _> = network.peers.iter().map(peer).collect();
    let fields = json!({
        "IPAM": {"Driver": "default", "Config": subnets.collect::<Vec<Value>>()},
        "Containers": containers.collect::<Result<Value, serde_json::Error>>()?,
        "Peers": peers?,
    });
    with_fields(network, [(DOCKER_FIELDS, fields)])
}

fn container(container: &NetworkContainer) -> Result<Value, serde_json::Error> {
    let text = |address: Option<String>| json!(address.unwrap_or_default());
    with_fields(
        container,
        [
            ("Name", json!(container.name)),
            ("EndpointID", json!(container.id)),
            ("MacAddress", json!(container.mac)),
            ("IPv4Address", text(container.ipv4.map(|ip| ip.to_string()))),
            ("IPv6Address", text(container.ipv6.map(|ip| ip.to_string()))),
        ],
    )
}

fn peer(peer: &NetworkPeer) -> Result<Value, serde_json::Error> {
    let fields = [("Name", json!(peer.name)), ("IP", json!(peer.address))];
    with_fields(peer, fields)
}

/// Lists the removed networks; empty if there are none.
pub(crate) fn pruned(gone: &[NetworkInfo]) -> String {
    if gone.is_empty() {
        return String::new();
    }
    let names: Vec<String> = gone
        .iter()
        .map(|network| network.name.clone() + "\n")
        .collect();
    format!("Deleted Networks:\n{}", names.concat())
}
