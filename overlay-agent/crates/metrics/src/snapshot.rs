//! The data from which one page of metrics is rendered.

use std::collections::BTreeMap;

use overlay_api::types::{CheckVerdict, FlowInfo, Stats, Status, Traffic};
use overlay_model::TaskState;

use super::service_totals::ServiceVolumes;

/// What the agent knows of itself at one moment.
#[derive(Clone, Debug)]
pub struct Snapshot {
    pub process: Process,
    /// The answer to `GET /status`.
    pub status: Status,
    /// The rest; `None` until this node belongs to a cluster.
    pub plane: Option<Plane>,
    /// `None` outside a swarm.
    pub certificates: Option<Certificates>,
    /// `None` unless this node is a manager.
    pub consensus: Option<Consensus>,
    /// Problems with Docker's objects, by their kind. Empty unless the agent is a Docker driver.
    pub docker_problems: Vec<(&'static str, u64)>,
    /// The number of all problems, by kind.
    pub problems: Vec<(&'static str, u64)>,
    /// The name and the verdict of each local check of `overlay doctor`. Empty until they have run.
    pub checks: Vec<(String, CheckVerdict)>,
}

/// The data plane.
#[derive(Clone, Debug, Default)]
pub struct Plane {
    /// The answer to `GET /stats`.
    pub stats: Stats,
    /// Like the answer to `GET /traffic`, but without pairs, and without endpoints that are no tasks.
    pub traffic: Traffic,
    /// What the services' tasks on this node have sent and received, those that have gone included.
    pub service_volumes: ServiceVolumes,
    /// Endpoints of this node by the name of their network.
    pub endpoints: BTreeMap<String, u64>,
    /// Tasks of this node by the name of their service and their state. A task on two networks counts twice.
    pub tasks: BTreeMap<(String, TaskState), u64>,
    pub limits: Vec<Limit>,
    /// What network policies have refused on this node, the latest first.
    pub refusals: Vec<FlowInfo>,
}

/// How much is in use of something that each task of a network needs.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Limit {
    pub kind: LimitKind,
    pub network: String,
    pub used: u64,
    pub size: u64,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LimitKind {
    /// The addresses of a network of this driver.
    Ipv4Subnet,
    Ipv6Subnet,
    /// The addresses of Docker's ingress network.
    Ingress,
    /// The ports of this host's bridge for one of Docker's own networks.
    Bridge,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Process {
    /// When it started, seconds since 1970.
    pub started_unix_s: u64,
    /// User and system time, microseconds.
    pub processor_us: u64,
    /// Resident memory, bytes.
    pub resident: u64,
    pub descriptors: u64,
    pub max_descriptors: u64,
}

/// Certificates and keys of this node. All times are seconds since 1970.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Certificates {
    /// When this node's certificate begins to be valid.
    pub node_begins: u64,
    /// When it ends.
    pub node_ends: u64,
    /// When the certificate of the root CA ends; only managers know it.
    pub root_ends: Option<u64>,
    /// When the keys of the gossip were made; only managers know it.
    pub keys_rotated: Option<u64>,
}

/// The managers' log as this manager sees it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Consensus {
    pub is_leader: bool,
    pub has_leader: bool,
    /// The number of the last election.
    pub term: u64,
    /// Index of the last entry in its log.
    pub last_index: u64,
    /// Index of the last entry that is part of its state.
    pub applied_index: u64,
    /// Managers whose votes count.
    pub voters: u64,
    /// Managers that do not answer, or do not follow the log.
    pub unreachable: u64,
    /// Entries that the others have not confirmed, by host name; only the leader knows them.
    pub lags: BTreeMap<String, u64>,
    /// Whether it cannot open or write its log.
    pub is_failed: bool,
}
