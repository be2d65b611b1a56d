//! `overlay migrate`.

use std::collections::{BTreeMap, BTreeSet};

use ipnet::IpNet;
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::Call;

/// Says what a migration of Docker Swarm's networks would do, or why it cannot begin. Changes nothing. Managers only.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Migration {
    /// Docker's names.
    pub networks: Vec<String>,
    /// Whether they move to Docker's driver.
    #[serde(default)]
    pub back: bool,
    /// Whether old and new tasks may be apart for a while, which halves the restarts.
    #[serde(default)]
    pub fast: bool,
    /// Options that change on the way.
    #[serde(default)]
    pub options: BTreeMap<String, String>,
    /// Replaces the subnets of the one network.
    #[serde(default)]
    pub subnet: Option<IpNet>,
}

impl Call for Migration {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/migration/plan";
    const BODY: Option<&str> = Some("to plan a migration");
    type Reply = MigrationPlan;
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MigrationPlan {
    pub networks: Vec<NetworkMove>,
    pub services: Vec<ServiceMove>,
    /// Those that are no tasks. They are not restarted.
    pub containers: Vec<ContainerMove>,
    /// What will differ meanwhile or afterwards, in sentences.
    pub differences: Vec<String>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct NetworkMove {
    pub name: String,
    /// The driver that it will have, and likewise below.
    pub driver: String,
    pub subnets: Vec<String>,
    pub encrypted: bool,
    /// The network that stands in for it meanwhile. `null` if it already is as requested.
    pub temporary: Option<String>,
    /// Whether an earlier run has begun.
    pub begun: bool,
    /// Its keys in a stack file, as one line of YAML.
    pub stack_file: String,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceMove {
    pub name: String,
    pub tasks: u64,
    /// How often each task is replaced at most.
    pub restarts: u8,
    /// Whether the service is unreachable for a while.
    pub interrupted: bool,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ContainerMove {
    pub name: String,
    pub node: String,
}

/// Takes the next step of a migration, if it is due. Repeat it until it has finished, also after the status 503. Managers only.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct MigrationStep {
    pub migration: Migration,
    /// As the last reply has it; empty in the first request of a run.
    #[serde(default)]
    pub tried: BTreeSet<String>,
}

impl Call for MigrationStep {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/migration/step";
    const BODY: Option<&str> = Some("to continue a migration");
    type Reply = MigrationProgress;
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct MigrationProgress {
    /// What was done, or what the next step waits for. `null` when the migration has finished.
    pub doing: Option<String>,
    /// How long the next request must wait, seconds.
    pub pause_s: u64,
    /// What this run has tried, so that it does not repeat an update that has failed.
    pub tried: BTreeSet<String>,
}
