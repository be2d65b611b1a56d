//! The swarm as this node sees it.

use std::net::SocketAddr;

use overlay_model::{Availability, NodeId, Role};
use serde::{Deserialize, Serialize};

use super::{NodeState, Reachability};

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    pub node_id: NodeId,
    pub role: Role,
    pub availability: Availability,
    /// This node's state, as far as it knows.
    pub state: NodeState,
    /// Every manager, sorted by host name.
    pub managers: Vec<ManagerInfo>,
    /// The last Raft log index that this node has applied.
    pub index: u64,
    /// When it last heard from a manager, seconds since 1970; `None`: not since it started.
    pub heard_unix_s: Option<u64>,
    pub gossip: GossipStatus,
    /// Whether Docker's commands change the nodes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_docker: bool,
    pub summary: ClusterSummary,
}

/// Object counts, as far as this node knows them.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ClusterSummary {
    /// Excludes nodes that have left.
    pub nodes: u64,
    /// Nodes that are unreachable.
    pub down: u64,
    /// Nodes whose state is not known yet.
    pub unknown: u64,
    /// Includes the ingress network.
    pub networks: u64,
    pub services: u64,
    /// Services with no running task, or with a task that accepts no new flows. `None`: not requested, or this node is
    /// a worker.
    pub short_services: Option<u64>,
    /// Seconds since this node last heard from a manager; `None`: not since it started.
    pub silence_s: Option<u64>,
}

/// A manager as another node sees it.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ManagerInfo {
    pub node_id: NodeId,
    pub hostname: String,
    /// The address and TCP port at which it listens.
    pub addr: SocketAddr,
    pub leader: bool,
    /// Whether it takes part in Raft. A worker only checks this for a verbose status, and otherwise reports whether the
    /// manager's agent is running.
    pub reachability: Reachability,
    /// What is wrong with it, although its agent runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
}

/// The gossip between the nodes, counted since the agent started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GossipStatus {
    /// Reachable peers.
    pub alive: u64,
    /// Alive peers that have missed a probe and may soon be declared failed.
    pub suspect: u64,
    /// Failed peers; their endpoints are hidden.
    pub failed: u64,
    /// Addresses of other nodes' endpoints that are known.
    pub claims: u64,
    /// Changes that wait to be sent.
    pub queued: u64,
    /// Changes received that were new.
    pub received: u64,
    /// Full state exchanges with a peer.
    pub exchanges: u64,
    /// Updates recovered by a state exchange after their event was lost.
    pub repaired: u64,
    /// Datagrams and messages dropped: garbage, replays, unknown keys.
    pub refused: u64,
    /// Addresses of own endpoints that were withdrawn because another node's claim won.
    pub withdrawn: u64,
}
