//! One line of `overlay doctor`.

use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CheckVerdict {
    Ok,
    /// Works, but is degraded.
    Warn,
    /// Does not work.
    Fail,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Check {
    /// The name of the node that has made the check; only with `all_nodes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// What was checked.
    pub name: String,
    pub verdict: CheckVerdict,
    /// What was found.
    pub detail: String,
    /// The remedy, unless the verdict is `ok`.
    pub remedy: Option<String>,
}

impl Check {
    /// The check that lists the services on both drivers. It passes, but only appears during a move, when users look for it.
    pub const HALF_MOVED: &str = "half moved";
}

/// Checks everything that could keep this node from working.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Diagnose {
    /// Collect the findings of every node instead. Only on a manager.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub all_nodes: bool,
}

impl Call for Diagnose {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/doctor";
    type Reply = Vec<Check>;
}
