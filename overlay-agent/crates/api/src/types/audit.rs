//! `overlay repair`.

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

/// One comparison of the kernel with the desired state.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct AuditReport {
    /// Objects compared: map entries, links, programs.
    pub checked: u64,
    /// Drift that was found and repaired.
    pub repaired: Vec<Repair>,
    /// How long it took, milliseconds.
    pub duration_ms: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Repair {
    /// What it was: a map's name, `link`, `program`, `vxlan`, ….
    pub kind: String,
    pub object: String,
    /// What was done: `added`, `changed`, `removed`, ….
    pub action: String,
}

/// Compares kernel and desired state now, and repairs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Audit {}

impl Call for Audit {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/audit";
    type Reply = AuditReport;
}
