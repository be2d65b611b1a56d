//! Traffic counters for networks, endpoints and services, and the busiest pairs.

use std::net::IpAddr;

use overlay_model::{NetworkId, ServiceId, Vni};
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

/// The traffic of this node's endpoints since the maps were made. Counters only grow, unless a field says otherwise.
/// Dropped packets do not count, nor do ARP and neighbour discovery, which the node answers itself.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Traffic {
    /// Every network of this node, sorted by name.
    pub networks: Vec<NetworkTraffic>,
    /// Every endpoint of this node, sorted by network and name.
    pub endpoints: Vec<EndpointTraffic>,
    /// Services that have a task on this node, or to which this node has sent a connection, sorted by name.
    pub services: Vec<ServiceTraffic>,
    /// The busiest pairs of addresses, most bytes first; at most 200.
    pub talks: Vec<Talk>,
}

impl Traffic {
    /// The most pairs in one reply. The comment of [`Self::talks`] repeats the number.
    pub const TALKS: usize = 200;
}

/// Packets and their bytes. Exact, unless a field says otherwise.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Volume {
    /// Packets; a GSO packet counts once.
    pub packets: u64,
    /// Bytes inside the network, Ethernet header included.
    pub bytes: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkTraffic {
    /// `None` in a static cluster.
    pub id: Option<NetworkId>,
    pub name: String,
    pub vni: Vni,
    /// What this node's endpoints have sent, also those that have gone.
    pub sent: Volume,
    /// What they have received. A packet between two of them counts as sent and as received.
    pub received: Volume,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EndpointTraffic {
    /// Its identifier, 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub network: String,
    /// Its addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// The name of the service of which it is a task.
    pub service: Option<String>,
    pub sent: Volume,
    pub received: Volume,
}

/// The traffic of a service, as far as it passes this node. The counters of connections are exact. They count
/// connections that this node has to give to a task: those of its own containers, and those of outside clients at its
/// published ports. For UDP, what one socket sends to one address counts as a connection.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceTraffic {
    pub id: ServiceId,
    pub name: String,
    /// Connections that were given to a task, also to those that have gone. Whether the task accepted them is not
    /// known.
    pub opened: u64,
    /// Connections that were refused, because no task took them.
    pub refused: u64,
    /// Connections that were ended, because their task was gone. Connections of sockets that were redirected when they
    /// connected are not counted here.
    pub failed: u64,
    /// TCP connections of its tasks on this node that ended while their task was draining, since the agent's start.
    /// Clients may be anywhere, and connections that the task has opened itself count, too.
    pub drained: u64,
    /// Those that were still open when the drain time was over.
    pub cut: u64,
    /// Its tasks on this node, and those of other nodes to which this node has sent a connection; sorted by network,
    /// name and node.
    pub tasks: Vec<TaskTraffic>,
}

/// The traffic of one endpoint of a task.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TaskTraffic {
    /// The container's name; `None` while this node has not heard it.
    pub name: Option<String>,
    pub network: String,
    /// The task's addresses in it, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Host name of its node.
    pub node: String,
    /// Everything that it has received, also what has nothing to do with the service. `None` for a task of another
    /// node: only that node counts it.
    pub received: Option<Volume>,
    /// Everything that it has sent, likewise.
    pub sent: Option<Volume>,
    /// Connections that this node has given to it.
    pub opened: u64,
}

/// What one address has sent to another. All of it is an estimate from a sample of packets. A pair that has been quiet
/// for long may be forgotten, and then begins again at zero.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Talk {
    pub network: String,
    /// The sender; at least one of both is an endpoint of this node.
    pub source: IpAddr,
    /// The name of the container or service with this address, if it is known.
    pub source_name: Option<String>,
    /// The receiver; for a packet to a service the task that got it.
    pub destination: IpAddr,
    /// The name of the container or service with this address, if it is known.
    pub destination_name: Option<String>,
    /// Packets, estimated.
    pub packets: u64,
    /// Bytes, estimated.
    pub bytes: u64,
}

/// Asks who has sent how much since the maps were made.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetTraffic {}

impl Call for GetTraffic {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/traffic";
    type Reply = Traffic;
}
