//! `overlay explain`.

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum StepVerdict {
    /// The packet passes.
    Ok,
    /// The packet ends here.
    Stop,
    /// Worth knowing; decides nothing.
    Note,
}

/// One decision of the data plane.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Step {
    /// What is decided, a few words.
    pub step: String,
    pub verdict: StepVerdict,
    /// What was found and, for `stop`, the remedy.
    pub detail: String,
}

/// A packet's path, read from the eBPF maps.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Explanation {
    /// The sender: `name (address)`, or the address alone.
    pub source: String,
    /// The receiver, likewise.
    pub destination: String,
    pub network: String,
    /// Whether the packet arrives as far as this node knows.
    pub arrives: bool,
    /// Every decision up to the one that stops it.
    pub steps: Vec<Step>,
}

/// Asks whether a packet would arrive.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Explain {
    /// Address or name of the sender.
    pub source: String,
    /// Address or name of the receiver.
    pub destination: String,
    /// The network, where both are in more than one.
    pub network: Option<String>,
}

impl Call for Explain {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/explain";
    type Reply = Explanation;
}
