//! The agent at a glance.

use std::net::IpAddr;

use hyper::Method;
use overlay_model::Encap;
use serde::{Deserialize, Serialize};

use super::{ClusterStatus, EncryptionStatus, NamesStatus};
use crate::Call;

/// Where networks and peers come from.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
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
#[serde(rename_all = "lowercase")]
pub enum AttachKind {
    /// TCX links (Linux 6.6).
    Tcx,
    /// Filters of a clsact queueing discipline.
    Clsact,
}

/// The agent and its data plane.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Status {
    /// This node's name.
    pub node: String,
    /// Where networks and peers come from.
    pub mode: Mode,
    /// The agent's version.
    pub version: String,
    /// Its process.
    pub pid: u32,
    /// How long it has run, seconds.
    pub uptime_s: u64,
    /// Version of the maps' layout.
    pub abi: u32,
    /// The kernel's release.
    pub kernel: String,
    /// How programs are attached.
    pub attach: AttachKind,
    /// How services are balanced.
    #[serde(default)]
    pub balancing: Balancing,
    /// How packets are encapsulated here: `Native` or `Device`.
    pub encap: Encap,
    /// UDP port of VXLAN.
    pub port: u16,
    /// This node's data-path address.
    pub address: IpAddr,
    /// Endpoints of this node.
    pub endpoints: u64,
    /// Networks.
    pub networks: u64,
    /// Other nodes.
    pub peers: u64,
    /// Exact routes.
    pub routes: u64,
    /// Block routes.
    pub blocks: u64,
    /// How long the last full programming of the maps took, milliseconds.
    pub programmed_ms: u64,
    /// How full the maps are.
    pub maps: Vec<MapUse>,
    /// What audits found so far.
    pub audit: AuditSummary,
    /// What this kernel lacks.
    pub missing_features: Vec<MissingFeature>,
    /// Names for containers; `None` where they are switched off, and before this node has its place in a
    /// cluster.
    #[serde(default)]
    pub names: Option<NamesStatus>,
    /// Encryption; `None` outside a swarm.
    #[serde(default)]
    pub encryption: Option<EncryptionStatus>,
    /// Whether this node has a part in a swarm that it could not take up yet.
    #[serde(default)]
    pub resuming: bool,
    /// Whether that is because it needs the unlock key.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub locked: bool,
    /// Why the data directory takes no write.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_fault: Option<String>,
    /// The cluster; `None` outside one.
    #[serde(default)]
    pub cluster: Option<ClusterStatus>,
}

/// How services are balanced: as configured and as the kernel allows.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Balancing {
    /// Once for each socket.
    pub sockets: bool,
    /// Packet by packet.
    pub packets: bool,
    /// Clients of published ports in the driver of the underlay device.
    #[serde(default)]
    pub driver: bool,
}

/// One map.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct MapUse {
    /// Its name.
    pub name: String,
    /// Entries in it.
    pub entries: u64,
    /// Entries that fit.
    pub max_entries: u64,
    /// Kernel memory, bytes.
    pub bytes: u64,
}

/// All audits since the agent started.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct AuditSummary {
    /// How many ran.
    pub runs: u64,
    /// When the last one ended, seconds since 1970; `None` before the first.
    pub last_unix_s: Option<u64>,
    /// Repairs by all of them.
    pub repaired_total: u64,
    /// Repairs by the last one.
    pub last_repaired: u64,
}

/// A kernel feature that is not there.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct MissingFeature {
    /// Its name, with the release that brought it.
    pub feature: String,
    /// What its absence costs.
    pub costs: String,
}

/// Asks for the agent, its data plane and its cluster at a glance.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct GetStatus {
    /// Also what other nodes must be asked for, which may take half a second.
    #[serde(default)]
    pub verbose: bool,
}

impl Call for GetStatus {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/status";
    type Reply = Status;
}
