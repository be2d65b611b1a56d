//! Counters of the data plane, and of the ports of the control plane.

use hyper::Method;
use overlay_model::DnsCounts;
use serde::{Deserialize, Serialize};

use crate::Call;

/// Every counter, summed over the CPUs, since the maps were made.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Stats {
    /// Forwarded packets, by walk.
    pub walks: Vec<WalkCount>,
    /// Dropped packets by reason, ordered by reason number; includes zero counts.
    pub drops: Vec<DropCount>,
    /// Events that did not fit the ring buffer.
    pub events_lost: u64,
    /// `None` if DNS is disabled.
    #[serde(default)]
    pub names: Option<DnsCounts>,
    /// Events on the control plane's ports since this node joined or resumed its swarm; includes zero counts. Empty
    /// outside a swarm.
    #[serde(default)]
    pub control: Vec<ControlCount>,
    /// Flows evicted from the full table since the agent started.
    #[serde(default)]
    pub flows_evicted: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct WalkCount {
    pub walk: String,
    /// Packets; an aggregate of several segments counts once.
    pub packets: u64,
    /// Bytes, Ethernet header included.
    pub bytes: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct DropCount {
    pub reason: String,
    pub number: u32,
    pub packets: u64,
    /// Bytes, Ethernet header included.
    pub bytes: u64,
    /// What it means and what to look at.
    pub hint: String,
}

/// Something that happened on a port of the control plane.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct ControlCount {
    /// The port by what it is for: `gossip/udp`, `gossip/tcp`, `managers/tcp`.
    pub port: String,
    pub event: String,
    pub count: u64,
}

/// Asks for packets by walk and drops by reason since the maps were made.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct GetStats {}

impl Call for GetStats {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/stats";
    type Reply = Stats;
}
