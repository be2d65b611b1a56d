//! One line of `overlay doctor`.

use hyper::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckVerdict {
    Ok,
    /// Works, but is degraded.
    Warn,
    /// Does not work.
    Fail,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Check {
    pub name: String,
    pub verdict: CheckVerdict,
    pub detail: String,
    /// The remedy, unless the verdict is `Ok`.
    pub remedy: Option<String>,
}

/// Checks everything that could keep this node from working.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Diagnose {}

impl Call for Diagnose {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/doctor";
    type Reply = Vec<Check>;
}
