//! Swarm nodes. Nesting and keys are Docker's, so that templates written for Docker work.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use overlay_model::{Availability, MacAddress, Member, NodeId, PublishedPort, Role};
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeInfo {
    pub id: NodeId,
    /// Whether it is the one that was asked.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// When it joined, seconds since 1970.
    pub created_at: u64,
    pub spec: NodeSpec,
    pub description: NodeDescription,
    pub status: NodeStatus,
    /// `None` for a worker.
    pub manager_status: Option<ManagerStatus>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeSpec {
    pub role: Role,
    pub availability: Availability,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeDescription {
    /// The host's name; need not be unique.
    pub hostname: String,
    /// Version of its agent, where it is known.
    pub engine_version: Option<String>,
    /// Outer source of its packets.
    pub data_path: IpAddr,
    /// The address and port of its gossip, UDP and TCP.
    pub gossip: SocketAddr,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeStatus {
    pub state: NodeState,
    /// Its advertised address.
    pub addr: IpAddr,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    Ready,
    Down,
    /// Its state is not known yet.
    Unknown,
    /// It has left, or its agent is stopping.
    Disconnected,
}

impl NodeState {
    /// Whether it is known not to answer.
    pub fn is_away(self) -> bool {
        match self {
            Self::Down | Self::Disconnected => true,
            Self::Ready | Self::Unknown => false,
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ManagerStatus {
    pub leader: bool,
    /// Whether it takes part in the log.
    pub reachability: Reachability,
    /// The address and TCP port at which it listens.
    pub addr: SocketAddr,
    /// What is wrong with it, although its agent runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Whether a manager answers, votes and follows the log.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Reachability {
    Reachable,
    Unreachable,
    /// Not known yet, or the manager is new and does not vote yet.
    Unknown,
}

impl NodeInfo {
    /// A node as the managers know it, and how it is; it is not the asked one and its version unknown.
    pub fn new(member: &Member, state: NodeState, manager_status: Option<ManagerStatus>) -> Self {
        Self {
            id: member.id,
            is_self: false,
            created_at: member.joined,
            spec: NodeSpec {
                role: member.role,
                availability: member.availability,
                labels: member.labels.clone(),
            },
            description: NodeDescription {
                hostname: member.hostname.clone(),
                engine_version: None,
                data_path: member.data_path,
                gossip: member.gossip,
            },
            status: NodeStatus {
                state,
                addr: member.control.ip(),
            },
            manager_status,
        }
    }
}

/// An endpoint of any node, as its node announced it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeEndpoint {
    /// 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub network: String,
    /// Its addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    pub mac: MacAddress,
    /// Host name of its node.
    pub node: String,
    /// Ports that its node publishes for it alone, and those that every node publishes for its service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PublishedPort>,
}

/// Asks for the endpoints of all nodes, sorted by network and name.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListAllEndpoints {}

impl Call for ListAllEndpoints {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/endpoints/all";
    type Reply = Vec<NodeEndpoint>;
}

/// Updates a node; fields that are `None` or empty are left unchanged. Managers only. A demotion fails if it would
/// remove the last manager or lose the quorum.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NodeUpdate {
    /// `self`, a host name, an ID or a unique ID prefix.
    #[serde(skip)]
    pub name: String,
    #[serde(default)]
    pub availability: Option<Availability>,
    #[serde(default)]
    pub role: Option<Role>,
    /// Labels to add or update.
    #[serde(default)]
    pub add_labels: BTreeMap<String, String>,
    /// Labels to remove; applied before `add_labels`.
    #[serde(default)]
    pub remove_labels: BTreeSet<String>,
}

impl Call for NodeUpdate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/nodes/{name}";
    const BODY: Option<&str> = Some("to update a node");
    type Reply = NodeUpdated;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NodeUpdated {
    pub node: NodeInfo,
    /// Whether it was different before.
    pub changed: bool,
}

/// Removes a node, revokes its certificate and keys, and returns it. Managers only. Always fails for a manager, and for
/// a reachable node unless forced.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NodeRemove {
    /// `self`, a host name, an ID or a unique ID prefix.
    #[serde(skip)]
    pub name: String,
    /// Even if it still answers.
    #[serde(default)]
    pub force: bool,
}

impl Call for NodeRemove {
    const METHOD: Method = Method::DELETE;
    const PATH: &str = "/nodes/{name}";
    type Reply = NodeInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Asks for every node, sorted by host name and identifier. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListNodes {}

impl Call for ListNodes {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/nodes";
    type Reply = Vec<NodeInfo>;
}

/// Asks for one node. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetNode {
    /// `self`, a host name, an ID or a unique ID prefix.
    #[serde(skip)]
    pub name: String,
}

impl Call for GetNode {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/nodes/{name}";
    type Reply = NodeInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Asks for the endpoints of one node, sorted by network and name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListNodeEndpoints {
    /// `self`, a host name, an ID or a unique ID prefix.
    #[serde(skip)]
    pub name: String,
}

impl Call for ListNodeEndpoints {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/nodes/{name}/endpoints";
    type Reply = Vec<NodeEndpoint>;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}
