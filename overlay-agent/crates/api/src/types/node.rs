//! Nodes of the cluster. Objects are nested, and their keys named, as Docker's are, so that templates
//! written for it fit.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
};

use hyper::Method;
use overlay_model::{Availability, MacAddress, Member, NodeId, PublishedPort, Role};
use serde::{Deserialize, Serialize};

use crate::Call;

/// A node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeInfo {
    /// Its identifier.
    pub id: NodeId,
    /// Whether it is the one that was asked.
    #[serde(rename = "self")]
    pub is_self: bool,
    /// When it joined, seconds since 1970.
    pub created_at: u64,
    /// What was decided about it.
    pub spec: NodeSpec,
    /// Its own description.
    pub description: NodeDescription,
    /// How it is.
    pub status: NodeStatus,
    /// How it is as a manager; `None` for a worker.
    pub manager_status: Option<ManagerStatus>,
}

/// What was decided about a node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeSpec {
    /// What it does.
    pub role: Role,
    /// What it is wanted for.
    pub availability: Availability,
    /// Labels by name.
    pub labels: BTreeMap<String, String>,
}

/// A node's own description.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeDescription {
    /// The host's name; need not be unique.
    pub hostname: String,
    /// Version of its agent, where it is known.
    pub engine_version: Option<String>,
    /// Outer source of its packets.
    pub data_path: IpAddr,
    /// Where it gossips, UDP and TCP.
    pub gossip: SocketAddr,
}

/// How a node is.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Whether it answers.
    pub state: NodeState,
    /// Its address.
    pub addr: IpAddr,
}

/// Whether a node answers.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NodeState {
    /// It answers.
    Ready,
    /// It does not.
    Down,
    /// Nobody has heard of it yet.
    Unknown,
    /// It said farewell, or its agent is being stopped.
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

/// How a manager is.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ManagerStatus {
    /// Whether it decides the order of the log.
    pub leader: bool,
    /// Whether it takes part in the log.
    pub reachability: Reachability,
    /// Where it listens (2377/tcp).
    pub addr: SocketAddr,
    /// What is wrong with it, although its agent runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// Whether a manager answers, votes and follows the log.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Reachability {
    /// It does.
    Reachable,
    /// It does not.
    Unreachable,
    /// Nobody knows, or it is new and does not vote yet.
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
pub struct NodeEndpoint {
    /// Its identifier.
    pub id: String,
    /// The container's name.
    pub name: String,
    /// The network's name.
    pub network: String,
    /// Its addresses, IPv4 first.
    pub addresses: Vec<IpAddr>,
    /// Its Ethernet address.
    pub mac: MacAddress,
    /// Host name of its node.
    pub node: String,
    /// Ports that its node publishes for it alone, and those that every node publishes for its service.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PublishedPort>,
}

/// Asks for the endpoints of all nodes, sorted by network and name.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct ListAllEndpoints {}

impl Call for ListAllEndpoints {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/endpoints/all";
    type Reply = Vec<NodeEndpoint>;
}

/// Changes a node; what is `None` or empty stays. Managers only. That the last manager, or one
/// without which the others could not decide, loses its role is refused.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeUpdate {
    /// `self`, its identifier, its host name, or a unique beginning of its identifier.
    #[serde(skip)]
    pub name: String,
    /// What it is wanted for.
    #[serde(default)]
    pub availability: Option<Availability>,
    /// What it does.
    #[serde(default)]
    pub role: Option<Role>,
    /// Labels that it gets; one that it has changes its value.
    #[serde(default)]
    pub add_labels: BTreeMap<String, String>,
    /// Names of labels that it loses; taken away before others are added.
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

/// A node after an update.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeUpdated {
    /// The node.
    pub node: NodeInfo,
    /// Whether it was different before.
    pub changed: bool,
}

/// Forgets a node, whose certificate and keys are worth nothing from now on, and returns it.
/// Managers only. A manager is always refused, a node that answers unless forced.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct NodeRemove {
    /// `self`, its identifier, its host name, or a unique beginning of its identifier.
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
pub struct ListNodes {}

impl Call for ListNodes {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/nodes";
    type Reply = Vec<NodeInfo>;
}

/// Asks for one node. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GetNode {
    /// `self`, its identifier, its host name, or a unique beginning of its identifier.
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
pub struct ListNodeEndpoints {
    /// `self`, its identifier, its host name, or a unique beginning of its identifier.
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
