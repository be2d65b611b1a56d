//! The cluster as this node takes part in it.

use std::net::SocketAddr;

use overlay_model::{Availability, NodeId, Role};
use serde::{Deserialize, Serialize};

use super::{NodeState, Reachability};

/// This node in its cluster.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterStatus {
    /// This node.
    pub node_id: NodeId,
    /// What it does.
    pub role: Role,
    /// What it is wanted for.
    pub availability: Availability,
    /// Whether the managers reach it, as it knows.
    pub state: NodeState,
    /// Every manager, sorted by host name.
    pub managers: Vec<ManagerInfo>,
    /// Position in the managers' log up to which this node knows their decisions.
    pub index: u64,
    /// When it last heard from a manager, seconds since 1970; `None`: not since it started.
    pub heard_unix_s: Option<u64>,
    /// The gossip between the nodes.
    pub gossip: GossipStatus,
    /// The cluster in numbers; `None` from agents that do not count.
    #[serde(default)]
    pub summary: Option<ClusterSummary>,
}

/// The cluster in numbers, as far as the asked node knows it.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct ClusterSummary {
    /// Nodes, but for those that left.
    pub nodes: u64,
    /// Those that do not answer.
    pub down: u64,
    /// Those that nobody has heard of yet.
    pub unknown: u64,
    /// Networks, that of published ports included.
    pub networks: u64,
    /// Services.
    pub services: u64,
    /// Those without a task that takes new flows, or with a task that takes none. `None`: not asked, or not known
    /// because this node is a worker.
    pub short_services: Option<u64>,
    /// Seconds since this node last heard from a manager; `None`: not since it started.
    pub silence_s: Option<u64>,
}

/// A manager as another node sees it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ManagerInfo {
    /// The node.
    pub node_id: NodeId,
    /// Its host name.
    pub hostname: String,
    /// Where it listens (2377/tcp).
    pub addr: SocketAddr,
    /// Whether it decides the order of the log.
    pub leader: bool,
    /// Whether it takes part in the log. A worker only asks it for a verbose status, and otherwise says whether its agent
    /// runs.
    pub reachability: Reachability,
    /// What is wrong with it, although its agent runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The gossip between the nodes, counted since the agent started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct GossipStatus {
    /// Other nodes that answer.
    pub alive: u64,
    /// Those of them that have missed a question, and count as failed if they go on like that.
    #[serde(default)]
    pub suspect: u64,
    /// Other nodes that do not; their endpoints are hidden.
    pub failed: u64,
    /// Addresses of other nodes' endpoints that are known.
    pub claims: u64,
    /// Changes that wait to be sent.
    pub queued: u64,
    /// Changes received that were new.
    pub received: u64,
    /// Full exchanges with another node.
    pub exchanges: u64,
    /// Changes that came by a full exchange because their event was lost.
    pub repaired: u64,
    /// Datagrams and messages dropped: garbage, replays, unknown keys.
    pub refused: u64,
    /// Addresses of own endpoints that were withdrawn because another node's claim won.
    pub withdrawn: u64,
}
