//! Creating, joining, leaving and updating the swarm, and its secrets.

use std::net::{IpAddr, SocketAddr};

use ipnet::IpNet;
use overlay_model::{Availability, NodeId, Role};
use reqwest::Method;
use serde::{Deserialize, Serialize};

use super::{HostAddress, HostPort, JoinToken, UnlockKey};
use crate::{ApiError, Call};

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Addresses {
    /// The address advertised to other nodes; the port defaults to that of `listen`. `None`: this host's address, if it
    /// has only one.
    pub advertise: Option<HostPort>,
    /// Where a manager listens. `None`: every address, port 2377.
    pub listen: Option<HostPort>,
    /// Outer source of its packets. `None`: the advertised address.
    pub data_path: Option<HostAddress>,
}

/// The default UDP and TCP port for gossip.
pub const GOSSIP_PORT: u16 = 7946;

/// Creates a cluster with this node as its manager. With `force_new_cluster`, an existing manager becomes the only one.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwarmInit {
    pub addresses: Addresses,
    /// UDP port of VXLAN. `None`: 4789.
    pub data_path_port: Option<u16>,
    /// UDP and TCP port of the gossip. `None`: 7946.
    pub gossip_port: Option<u16>,
    /// Where networks without a subnet get theirs from; a family without one: 10.0.0.0/8, or a
    /// unique local /48.
    pub address_pools: Vec<IpNet>,
    /// Prefix length of the subnets from `address_pools`. `None`: 24, and 64 of IPv6.
    pub pool_mask_length: Option<u8>,
    /// Continue from this manager's state alone, after the other managers are permanently lost.
    pub force_new_cluster: bool,
    pub availability: Availability,
    /// Whether managers encrypt their files.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub autolock: bool,
}

impl Call for SwarmInit {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/init";
    const BODY: Option<&str> = Some("to create a cluster");
    type Reply = SwarmInitialized;
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmInitialized {
    pub node_id: NodeId,
    pub worker_token: JoinToken,
    /// The address and port at which other nodes find this manager.
    pub address: SocketAddr,
    /// UDP and TCP port of this node's gossip, which new nodes use as well.
    pub gossip_port: u16,
    /// The key that unlocks managers, if autolock is on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlock_key: Option<UnlockKey>,
    /// Where earlier files were moved, and what the new cluster means for Docker Swarm.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Joins a cluster. A failed join leaves nothing behind.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwarmJoin {
    pub token: JoinToken,
    /// A manager: address or host name, always with a port.
    pub remote: String,
    pub addresses: Addresses,
    /// UDP and TCP port of its gossip; it need not be that of the other nodes. `None`: 7946.
    #[serde(default)]
    pub gossip_port: Option<u16>,
    pub availability: Availability,
}

impl Call for SwarmJoin {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/join";
    const BODY: Option<&str> = Some("to join a cluster");
    type Reply = SwarmJoined;
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmJoined {
    pub node_id: NodeId,
    pub role: Role,
    /// What may be wrong with its addresses, and where earlier files were moved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Changes this node's addresses without interrupting its endpoints.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwarmRelocate {
    /// Omitted addresses come from the configuration and the host.
    #[serde(default)]
    pub addresses: Addresses,
    /// Manager addresses or host names with ports, for a node that can no longer reach any.
    #[serde(default)]
    pub managers: Vec<String>,
}

impl Call for SwarmRelocate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/relocate";
    const BODY: Option<&str> = Some("to relocate this node");
    type Reply = SwarmRelocated;
}

/// A node's new addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmRelocated {
    /// The advertised manager address and port; gossip uses the same IP address.
    pub address: SocketAddr,
    /// Outer source of its packets.
    pub data_path: IpAddr,
}

/// Leaves the cluster: its networks, endpoints and secrets are gone from this node. The reply is `None` unless there
/// are warnings.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwarmLeave {
    /// Even if the cluster then has no manager, or too few to decide anything.
    #[serde(default)]
    pub force: bool,
}

impl Call for SwarmLeave {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/leave";
    type Reply = Option<SwarmLeft>;
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmLeft {
    /// Where a manager's files were moved.
    pub warnings: Vec<String>,
}

/// Requests the join token for a role. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetJoinToken {
    /// `worker` or `manager`; see [`parse_role`].
    #[serde(skip)]
    pub role: String,
}

impl Call for GetJoinToken {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/swarm/join-token/{name}";
    type Reply = JoinInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.role)
    }
}

/// Replaces the join token for a role, invalidating the old one. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RotateJoinToken {
    /// `worker` or `manager`; see [`parse_role`].
    #[serde(skip)]
    pub role: String,
}

impl Call for RotateJoinToken {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/join-token/{name}";
    type Reply = JoinInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.role)
    }
}

/// The role that a path names.
pub fn parse_role(name: &str) -> Result<Role, ApiError> {
    match name {
        "worker" => Ok(Role::Worker),
        "manager" => Ok(Role::Manager),
        _ => Err(ApiError::bad_request(format!(
            "invalid role `{name}`: expected worker or manager"
        ))),
    }
}

/// What a node needs to join in one role.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct JoinInfo {
    pub role: Role,
    pub token: JoinToken,
    /// Address and port of a manager, this one if it is one.
    pub address: SocketAddr,
    /// UDP and TCP port of this node's gossip, which new nodes use as well.
    pub gossip_port: u16,
}

/// Asks for the certificate that every node trusts. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetRootCa {}

impl Call for GetRootCa {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/swarm/ca";
    type Reply = RootCa;
}

/// Starts rotating the root CA and all node certificates. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RotateRootCa {}

impl Call for RotateRootCa {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/ca";
    type Reply = RootCa;
}

/// The certificate that every node trusts.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RootCa {
    /// The certificate, PEM with a newline at its end; during a rotation the new one.
    pub pem: String,
    /// When it expires, seconds since 1970.
    pub expires: u64,
    /// Nodes that still have certificates of an older root; 0 unless a rotation is under way.
    pub outdated_nodes: u64,
    /// Those of them that do not answer, by host name. The old root is trusted until they return, or are
    /// removed.
    pub absent: Vec<String>,
}

/// Asks for the generations of the gossip's secret. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetGossipKeys {}

impl Call for GetGossipKeys {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/swarm/keys";
    type Reply = GossipKeys;
}

/// Adds a generation, which is used as soon as the nodes have it. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RotateGossipKeys {}

impl Call for RotateGossipKeys {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/keys";
    type Reply = GossipKeys;
}

/// The generations of the secret that protects the gossip, without the secrets.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GossipKeys {
    /// The generation that senders use.
    pub primary: u32,
    /// Every generation that is accepted, ascending.
    pub accepted: Vec<u32>,
    /// When the primary one was made, seconds since 1970.
    pub rotated: u64,
    /// Time between rotations, seconds.
    pub period_s: u64,
}

/// Updates the cluster's settings; fields that are `None` are left unchanged. Managers only.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwarmUpdate {
    /// How long nodes' certificates are valid, seconds.
    #[serde(default)]
    pub cert_expiry_s: Option<u64>,
    /// Time between rotations of the gossip's keys, seconds.
    #[serde(default)]
    pub key_rotation_s: Option<u64>,
    /// How many networks each worker may create.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker_networks: Option<u32>,
    /// Whether managers encrypt their files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub autolock: Option<bool>,
    /// Whether nodes, roles and availability follow Docker Swarm from now on.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follow_docker: bool,
}

impl Call for SwarmUpdate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/update";
    const BODY: Option<&str> = Some("to update the cluster");
    type Reply = ();
}

impl SwarmUpdate {
    /// Shortest life of a certificate, seconds: nodes renew theirs in its second half.
    pub const LEAST_CERT_EXPIRY_S: u64 = 3_600;
    /// Shortest time between rotations, seconds: a generation must reach every node before it is used.
    pub const LEAST_KEY_ROTATION_S: u64 = 60;
}
