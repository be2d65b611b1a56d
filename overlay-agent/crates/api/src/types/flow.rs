//! `overlay flows`.

use std::collections::BTreeSet;

use overlay_model::rule::Ports;
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

/// What the rules have said, from the mildest to the strictest.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum FlowVerdict {
    /// The rules allow it.
    Allowed,
    /// On an audited network: one end had just started, so the rules could not say.
    Unknown,
    /// Forbidden, but the network is only audited.
    Audited,
    /// Forbidden, and not delivered.
    Refused,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum PartyKind {
    Service,
    Container,
    /// The node of the other end.
    Host,
    /// A public address outside of the network.
    Internet,
    /// Any other address.
    Address,
}

/// One end of a flow.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FlowParty {
    /// A name or an address.
    pub name: String,
    pub kind: PartyKind,
    /// The Docker stack that it belongs to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stack: Option<String>,
}

/// All connections from one party to one port of another.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FlowInfo {
    pub network: String,
    pub source: FlowParty,
    pub destination: FlowParty,
    /// Such as `80`, `53/udp` or `icmp`; `all` for other protocols.
    pub port: Ports,
    pub verdict: FlowVerdict,
    pub connections: u64,
    /// When the last one began, seconds since 1970.
    pub last_seen: u64,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FlowLog {
    pub flows: Vec<FlowInfo>,
    /// The services and containers whose connections are logged, even if they have had none.
    pub observed: BTreeSet<FlowParty>,
    /// Those of them that are also on a network where theirs are not.
    pub partly_observed: BTreeSet<FlowParty>,
    /// What is missing.
    pub warnings: Vec<String>,
}

/// Asks for the connections of all endpoints in the cluster that have a policy.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListFlows {}

impl Call for ListFlows {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/flows";
    type Reply = FlowLog;
}
