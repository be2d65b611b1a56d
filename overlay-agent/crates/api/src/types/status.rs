//! `overlay status`.

use std::net::IpAddr;

use overlay_model::Encap;
use reqwest::Method;
use serde::{Deserialize, Serialize};

use super::{ClusterStatus, EncryptionStatus, NamesStatus};
use crate::Call;

/// Where networks and peers come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Mode {
    /// The configuration file.
    Static,
    /// The managers and the gossip of a cluster.
    Swarm,
    /// Nowhere yet: this node is in no cluster.
    None,
}

/// How programs are attached.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum AttachKind {
    /// TCX links (Linux 6.6).
    Tcx,
    /// Filters of a clsact queueing discipline.
    Clsact,
}

/// The agent and its data plane.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Status {
    /// This node's name.
    pub node: String,
    pub mode: Mode,
    /// The agent's version.
    pub version: String,
    /// The agent's process ID.
    pub pid: u32,
    /// How long it has run, seconds.
    pub uptime_s: u64,
    /// Version of the maps' layout.
    pub abi: u32,
    /// The kernel's release.
    pub kernel: String,
    pub attach: AttachKind,
    pub balancing: Balancing,
    /// How packets are encapsulated here: `native` or `device`.
    pub encap: Encap,
    /// UDP port of VXLAN.
    pub port: u16,
    /// This node's data-path address.
    pub address: IpAddr,
    /// The number of endpoints on this node.
    pub endpoints: u64,
    pub networks: u64,
    /// Other nodes.
    pub peers: u64,
    pub routes: u64,
    /// Block routes.
    pub blocks: u64,
    /// How long the last full programming of the maps took, milliseconds.
    pub programmed_ms: u64,
    pub maps: Vec<MapUse>,
    /// Those who have most entries in the table of connections (the map `FLOW`), as counted some seconds ago.
    pub flow_owners: Vec<FlowOwner>,
    /// For networks with the option `direct-routing`: the path to each node that has addresses there.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub direct_routing: Vec<PeerPath>,
    /// The nodes with which this one has had lanes, or has offered them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lanes: Vec<PeerLanes>,
    pub audit: AuditSummary,
    /// What this kernel lacks.
    pub missing_features: Vec<MissingFeature>,
    /// `None` if DNS is disabled, or until this node is part of a cluster.
    pub names: Option<NamesStatus>,
    /// Encryption; `None` without managers.
    pub encryption: Option<EncryptionStatus>,
    /// Whether this node is a member of a cluster that has not been able to resume yet.
    pub resuming: bool,
    /// Whether resuming requires the unlock key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
    /// How this node can become part of a cluster, if it is in none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub how_to_join: Option<String>,
    /// Why the data directory is not writable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_fault: Option<String>,
    /// What should be so and is not. The agent keeps trying.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<ProblemInfo>,
    /// The cluster; `None` outside one.
    pub cluster: Option<ClusterStatus>,
}

/// How the TCP packets of a subnet reach another node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerPath {
    pub node: String,
    pub network: String,
    pub subnet: String,
    /// Whether busy connections get lanes.
    pub direct: bool,
    pub reason: String,
}

/// The lanes to another node. They are counted since the eBPF maps were made.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct PeerLanes {
    pub node: String,
    /// Those that are open now.
    pub open: u64,
    pub opened: u64,
    /// Those that have lost data of a connection which then went on in the tunnel.
    pub stalls: u64,
    /// What is left of a pause after stalls, seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_s: Option<u64>,
    /// Why no further lanes open.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub obstacle: Option<String>,
}

/// Something that should be so and is not.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ProblemInfo {
    /// As in the metric `overlay_problems`.
    pub kind: String,
    /// The object and the cause.
    pub detail: String,
    pub remedy: String,
    /// How long it has lasted, seconds.
    pub age_s: u64,
}

/// How services are balanced: as configured and as the kernel allows.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[expect(clippy::struct_excessive_bools, reason = "they are keys of the API")]
pub struct Balancing {
    /// Once for each socket.
    pub sockets: bool,
    /// Whether that is only so for published ports, and not for virtual IPs.
    pub sockets_for_ports_only: bool,
    /// Packet by packet.
    pub packets: bool,
    /// Whether published ports are handled by XDP.
    pub driver: bool,
}

/// How full an eBPF map is.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MapUse {
    pub name: String,
    pub entries: u64,
    pub max_entries: u64,
    /// Kernel memory, bytes.
    pub bytes: u64,
}

/// Somebody who has entries in the table of connections.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FlowOwner {
    /// A container and its network, a published port, or an address that a container forwards.
    pub name: String,
    pub entries: u64,
}

/// All audits since the agent started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditSummary {
    pub runs: u64,
    /// When the last one ended, seconds since 1970; `None` before the first.
    pub last_unix_s: Option<u64>,
    /// Repairs by all of them.
    pub repaired_total: u64,
    /// Repairs by the last one.
    pub last_repaired: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MissingFeature {
    /// Its name, with the release that brought it.
    pub feature: String,
    /// What its absence costs.
    pub costs: String,
}

/// Requests the status of the agent, its data plane and its cluster.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetStatus {
    /// Also query other nodes, which may take half a second.
    #[serde(default)]
    pub verbose: bool,
}

impl Call for GetStatus {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/status";
    type Reply = Status;
}
