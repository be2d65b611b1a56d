//! Counters of the data plane, and of the ports of the control plane.

use overlay_model::DnsCounts;
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

/// Every counter, summed over the CPUs, since the maps were made.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Stats {
    /// Forwarded packets, by their path through the data plane.
    pub walks: Vec<WalkCount>,
    /// Dropped packets by reason, ordered by reason number; includes zero counts.
    pub drops: Vec<DropCount>,
    /// Events that did not fit the ring buffer.
    pub events_lost: u64,
    /// `None` if DNS is disabled.
    pub names: Option<DnsCounts>,
    /// Events on the control plane's ports since this node joined or resumed its cluster; includes zero counts. Empty
    /// without managers.
    pub control: Vec<ControlCount>,
    /// Ended or unanswered connections that were removed early to make room, since the agent started.
    pub flows_evicted: u64,
    /// Packets of new connections that the host's connection tracking has dropped since the agent started, because it
    /// had no free source port or its table was full.
    pub conntrack_drops: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct WalkCount {
    /// The path, as `overlay stats` calls it.
    pub walk: String,
    /// Packets; a GSO packet counts once.
    pub packets: u64,
    /// Bytes, Ethernet header included.
    pub bytes: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DropCount {
    /// Why, as `overlay stats` calls it.
    pub reason: String,
    /// The reason's number.
    pub number: u32,
    pub packets: u64,
    /// Bytes, Ethernet header included.
    pub bytes: u64,
    /// What it means and what to look at.
    pub hint: String,
}

/// Something that happened on a port of the control plane.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ControlCount {
    /// The port by what it is for: `gossip/udp`, `gossip/tcp`, `managers/tcp`.
    pub port: String,
    pub event: String,
    pub count: u64,
}

/// Asks for forwarded packets by path and drops by reason, since the eBPF maps were made.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetStats {}

impl Call for GetStats {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/stats";
    type Reply = Stats;
}
