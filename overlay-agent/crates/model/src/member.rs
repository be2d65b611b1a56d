//! Nodes as the managers know them.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use serde::{Deserialize, Serialize};

use super::NodeId;

/// The role of a node in the cluster.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display, strum::EnumString, strum::VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    /// Runs containers.
    Worker,
    /// Runs containers and replicates the cluster's state.
    Manager,
}

/// Whether the managers let a node take new endpoints.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display, strum::EnumString, strum::VariantNames)]
#[strum(serialize_all = "lowercase")]
pub enum Availability {
    /// Takes new endpoints.
    #[default]
    Active,
    /// Keeps its endpoints and takes no new ones.
    Pause,
    /// Takes no new endpoints, and its tasks are moved away.
    Drain,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Member {
    /// Assigned at join; never reused.
    pub id: NodeId,
    /// The host's name; need not be unique.
    pub hostname: String,
    pub role: Role,
    pub availability: Availability,
    pub labels: BTreeMap<String, String>,
    /// Its VXLAN tunnel endpoint address.
    pub data_path: IpAddr,
    /// Address of its gossip listener, UDP and TCP.
    pub gossip: SocketAddr,
    /// Address at which it listens if it is a manager (2377/tcp).
    pub control: SocketAddr,
    /// When it joined, seconds since 1970.
    pub joined: u64,
}

impl Member {
    /// The label that links a node to one of Docker's swarm, whose role and availability it follows: Docker's identifier.
    pub const OF_DOCKER: &str = "overlay.docker";

    /// The node of Docker's swarm that it follows.
    pub fn docker_node(&self) -> Option<&str> {
        self.labels.get(Self::OF_DOCKER).map(String::as_str)
    }
}
