//! One line of `overlay doctor`.

use reqwest::Method;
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

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum CheckKind {
    /// A node took no part in the test of the paths.
    UntestedPath,
    /// The host's firewall closes one of the cluster's ports.
    ClosedPort,
    /// Everything else, also the kinds of later releases.
    #[default]
    #[serde(other)]
    Other,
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
    /// What was found, for programs.
    #[serde(default)]
    pub kind: CheckKind,
    /// What was found, for people.
    pub detail: String,
    /// The remedy, unless the verdict is `ok`.
    pub remedy: Option<String>,
    /// For one of the agent's unresolved problems: how long it has lasted, seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_s: Option<u64>,
}

impl Check {
    /// The check that lists the services on both drivers. It passes, but only appears during a move, when users look for it.
    pub const HALF_MOVED: &str = "half moved";

    /// A check that has no remedy, and no special kind.
    pub fn new(verdict: CheckVerdict, name: &str, detail: String) -> Self {
        Self {
            node: None,
            name: name.to_owned(),
            verdict,
            kind: CheckKind::Other,
            detail,
            remedy: None,
            age_s: None,
        }
    }

    #[must_use]
    pub fn of_kind(self, kind: CheckKind) -> Self {
        Self { kind, ..self }
    }

    /// Whether a new installation is not ready. On a running one, an untested path and a port that most packets bypass only warn.
    pub fn stops_setup(&self) -> bool {
        match self.kind {
            CheckKind::UntestedPath | CheckKind::ClosedPort => true,
            CheckKind::Other => self.verdict == CheckVerdict::Fail,
        }
    }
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

/// Forms the cluster on a manager of Docker Swarm, once Docker knows the plugin on all its managers, and reports how far the nodes have
/// come. It can be repeated.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmSetup {}

impl Call for SwarmSetup {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/setup";
    type Reply = SetupProgress;
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SetupProgress {
    /// Whether this host is a manager of Docker Swarm. Only a manager knows the other nodes.
    pub is_manager: bool,
    /// Whether this host is part of the cluster.
    pub is_member: bool,
    /// Each node of Docker Swarm: `ok` if it has joined, `warn` while it is joining, and `fail` if it needs help. A worker only
    /// lists itself, and only once it has seen that there is a cluster.
    pub nodes: Vec<Check>,
    /// Whether Docker still has the temporary network through which workers are invited.
    pub is_inviting: bool,
}
