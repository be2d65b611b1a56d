//! Autolock: managers encrypt their files, and need a key after a restart.

use reqwest::Method;
use serde::{Deserialize, Serialize};

use super::UnlockKey;
use crate::Call;

/// Unlocks this manager.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwarmUnlock {
    pub unlock_key: UnlockKey,
}

impl Call for SwarmUnlock {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/unlock";
    const BODY: Option<&str> = Some("to unlock the cluster");
    type Reply = ();
}

/// Asks for the unlock key. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetUnlockKey {}

impl Call for GetUnlockKey {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/swarm/unlock-key";
    type Reply = SwarmUnlockKey;
}

/// Replaces the unlock key. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct RotateUnlockKey {}

impl Call for RotateUnlockKey {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/unlock-key";
    type Reply = SwarmUnlockKey;
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmUnlockKey {
    pub unlock_key: UnlockKey,
}
