//! Networks, and the requests that create, connect and remove them.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use overlay_model::{ClusterNetwork, MacAddress, NetworkId, TaskState, Vni};
use reqwest::Method;
use serde::{Deserialize, Serialize};

use super::EndpointInfo;
use crate::Call;

/// The only driver, as Docker calls it.
pub const DRIVER: &str = "overlay";

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[expect(clippy::struct_excessive_bools, reason = "they are Docker's keys")]
pub struct NetworkInfo {
    /// `None` in a static cluster.
    pub id: Option<NetworkId>,
    pub name: String,
    /// Seconds since 1970; `None` in a static cluster.
    pub created: Option<u64>,
    pub scope: NetworkScope,
    /// Always `overlay`.
    pub driver: String,
    pub vni: Vni,
    pub subnets: Vec<IpNet>,
    /// One gateway for each subnet, in the same order.
    pub gateways: Vec<IpAddr>,
    /// Sub-ranges from which addresses are allocated; empty: the whole subnets.
    pub ranges: Vec<IpNet>,
    /// Largest layer-3 packet, bytes: as configured, else what the underlay leaves.
    pub mtu: u32,
    pub enable_ipv4: bool,
    pub enable_ipv6: bool,
    /// Whether outside access is disabled.
    pub internal: bool,
    /// Whether standalone containers can attach.
    pub attachable: bool,
    /// Whether it is the routing-mesh network.
    pub ingress: bool,
    pub encrypted: bool,
    /// Driver options by name, as typed.
    pub options: BTreeMap<String, String>,
    pub labels: BTreeMap<String, String>,
    /// Its endpoints on this node, sorted by name, or those of all nodes; only when one network is
    /// asked for.
    pub containers: Vec<NetworkContainer>,
    /// Nodes that have addresses in it, sorted by name; only when one network is asked for.
    pub peers: Vec<NetworkPeer>,
    /// Services that are on it, by name; only when those of every node are asked for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub services: BTreeMap<String, NetworkService>,
    /// Only in the reply to an update: the network policies that an audit lifts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum NetworkScope {
    /// Defined in this node's configuration file.
    Local,
    /// Every node of the cluster.
    Swarm,
}

impl NetworkInfo {
    /// A network of a configuration file, without containers and peers; `mtu` is the one in force.
    pub fn of_file(network: &ClusterNetwork, mtu: u32) -> Self {
        Self {
            id: None,
            created: None,
            scope: NetworkScope::Local,
            ..Self::of_cluster(network, mtu)
        }
    }

    /// A network of the cluster, likewise.
    pub fn of_cluster(known: &ClusterNetwork, mtu: u32) -> Self {
        let network = &known.network;
        let has_family = |is_ipv4| {
            let mut subnets = network.subnets.iter();
            subnets.any(|subnet| matches!(subnet, IpNet::V4(_)) == is_ipv4)
        };
        Self {
            id: Some(known.id),
            name: network.name.clone(),
            created: Some(known.created),
            scope: NetworkScope::Swarm,
            driver: DRIVER.to_owned(),
            vni: network.vni,
            subnets: network.subnets.clone(),
            gateways: network.gateways.clone(),
            ranges: known.ranges.clone(),
            mtu,
            enable_ipv4: has_family(true),
            enable_ipv6: has_family(false),
            internal: known.internal,
            attachable: known.attachable,
            ingress: known.ingress,
            encrypted: known.encrypted,
            options: known.options.clone(),
            labels: known.labels.clone(),
            containers: Vec::new(),
            peers: Vec::new(),
            services: BTreeMap::new(),
            warnings: Vec::new(),
        }
    }
}

/// An endpoint as its network lists it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkContainer {
    pub id: String,
    pub name: String,
    /// IPv4 address with prefix length.
    pub ipv4: Option<Ipv4Net>,
    /// IPv6 address with prefix length.
    pub ipv6: Option<Ipv6Net>,
    pub mac: MacAddress,
    /// Host name of its node; only where those of every node are listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

impl From<&EndpointInfo> for NetworkContainer {
    fn from(endpoint: &EndpointInfo) -> Self {
        Self {
            id: endpoint.id.clone(),
            name: endpoint.name.clone(),
            ipv4: endpoint.ipv4,
            ipv6: endpoint.ipv6,
            mac: endpoint.mac,
            node: None,
        }
    }
}

/// A service as one of its networks lists it, with Docker's keys.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkService {
    /// Its virtual IPs in this network, IPv4 first.
    pub vip: Vec<IpAddr>,
    /// Its published ports, as Docker writes them: `Target: 80, Publish: 8080`.
    pub ports: Vec<String>,
    /// Its tasks here, sorted by name.
    pub tasks: Vec<NetworkTask>,
}

/// A task as one of its networks lists it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkTask {
    pub name: String,
    pub endpoint_id: String,
    /// Its addresses, IPv4 first.
    pub endpoint_ip: Vec<IpAddr>,
    /// Host name of its node.
    pub node: String,
    pub state: TaskState,
}

/// Another node of a network.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkPeer {
    pub name: String,
    /// Its data-path address.
    pub address: IpAddr,
    /// Its address blocks in this network.
    pub blocks: Vec<IpNet>,
    /// How many single addresses it has besides.
    pub endpoints: u64,
}

/// Asks for every network, sorted by name, without containers and peers.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListNetworks {}

impl Call for ListNetworks {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/networks";
    type Reply = Vec<NetworkInfo>;
}

/// Asks for one network with its containers and peers.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetNetwork {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
    /// List the containers of every node, not only of this one.
    #[serde(default)]
    pub verbose: bool,
}

impl Call for GetNetwork {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/networks/{name}";
    type Reply = NetworkInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Removes an unused network and returns it, without containers and peers. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkRemove {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
}

impl Call for NetworkRemove {
    const METHOD: Method = Method::DELETE;
    const PATH: &str = "/networks/{name}";
    type Reply = NetworkInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Changes the policy or the direct routing of a network. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NetworkUpdate {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
    /// `allow-from`, `allow-to`, `policy` and `direct-routing`; `null` removes an option.
    pub options: BTreeMap<String, Option<String>>,
}

impl Call for NetworkUpdate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/networks/{name}/update";
    const BODY: Option<&str> = Some("to update a network");
    type Reply = NetworkInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Removes all unused networks and returns them. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkPrune {}

impl Call for NetworkPrune {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/prune";
    type Reply = Vec<NetworkInfo>;
}

/// Creates a network. Managers only.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "switches of the command line"
)]
pub struct NetworkCreate {
    pub name: String,
    /// Its subnets; a family that is wanted and has none gets one from the cluster's pools.
    #[serde(default)]
    pub subnets: Vec<IpNet>,
    /// Sub-ranges from which addresses are allocated; empty: the whole subnets.
    #[serde(default)]
    pub ranges: Vec<IpNet>,
    /// Empty: the first address of each subnet.
    #[serde(default)]
    pub gateways: Vec<IpAddr>,
    /// Addresses that are never allocated, by name.
    #[serde(default)]
    pub reserved: BTreeMap<String, IpAddr>,
    /// Whether it has IPv4 addresses.
    #[serde(default = "yes")]
    pub ipv4: bool,
    /// Whether it has IPv6 addresses.
    #[serde(default)]
    pub ipv6: bool,
    /// Whether standalone containers can attach.
    #[serde(default)]
    pub attachable: bool,
    /// Whether it is the routing-mesh network.
    #[serde(default)]
    pub ingress: bool,
    /// Whether outside access is disabled.
    #[serde(default)]
    pub internal: bool,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Driver options by name, as for `overlay network create --opt`.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

fn yes() -> bool {
    true
}

impl Call for NetworkCreate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/networks";
    const BODY: Option<&str> = Some("to create a network");
    type Reply = NetworkCreated;
}

impl NetworkCreate {
    /// An IPv4 network with default settings.
    pub fn new(name: String) -> Self {
        Self {
            name,
            subnets: Vec::new(),
            ranges: Vec::new(),
            gateways: Vec::new(),
            reserved: BTreeMap::new(),
            ipv4: true,
            ipv6: false,
            attachable: false,
            ingress: false,
            internal: false,
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkCreated {
    pub id: NetworkId,
    pub warnings: Vec<String>,
}

/// Connects a container on this node to another network, under the same name.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NetworkConnect {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub network: String,
    /// Name, ID or unique ID prefix of one of the container's endpoints.
    pub endpoint: String,
    /// Requested addresses, at most one per family.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
    /// `None`: derived from the IP address.
    #[serde(default)]
    pub mac: Option<MacAddress>,
}

impl Call for NetworkConnect {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/networks/{name}/endpoints";
    const BODY: Option<&str> = Some("to connect an endpoint");
    type Reply = EndpointInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.network)
    }
}
