//! Swarm backup and restore.

use std::{fmt, net::SocketAddr};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use overlay_model::{Availability, ClusterId, NodeId};
use reqwest::Method;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Addresses, JoinToken};
use crate::Call;

/// The content of a backup file, in Base64. It is secret.
#[derive(Clone, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema), schemars(example = &"AAEC"))]
#[serde(try_from = "String", into = "String")]
pub struct BackupFile(Zeroizing<Vec<u8>>);

impl BackupFile {
    pub fn new(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(bytes)
    }

    pub fn reveal(&self) -> &[u8] {
        &self.0
    }
}

impl TryFrom<String> for BackupFile {
    type Error = base64::DecodeError;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let text = Zeroizing::new(text);
        Ok(Self(Zeroizing::new(BASE64.decode(text.as_bytes())?)))
    }
}

impl From<BackupFile> for String {
    fn from(file: BackupFile) -> Self {
        BASE64.encode(file.reveal())
    }
}

/// Omits the secret.
impl fmt::Debug for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupFile({} bytes)", self.0.len())
    }
}

/// Creates a backup of the cluster's state. Managers only.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BackupOptions {
    /// Use this manager's local state if there is no leader.
    #[serde(default)]
    pub force: bool,
}

impl Call for BackupOptions {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/swarm/backup";
    type Reply = SwarmBackup;
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmBackup {
    pub file: BackupFile,
    #[serde(flatten)]
    pub content: BackupContent,
}

/// What a backup holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct BackupContent {
    pub swarm: ClusterId,
    /// When the state was captured, seconds since 1970.
    pub made: u64,
    /// Whether a quorum confirmed the state; otherwise recent changes may be missing.
    pub is_current: bool,
    /// The number of nodes.
    pub nodes: u64,
    /// The number of networks.
    pub networks: u64,
    /// The number of services.
    pub services: u64,
}

/// Restores a cluster that has lost its managers, with this node as the only manager.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct SwarmRestore {
    /// The newest backup is used. A worker's sealed backup also requires a regular one.
    pub files: Vec<BackupFile>,
    pub addresses: Addresses,
    /// UDP and TCP port of its gossip. `None`: 7946.
    pub gossip_port: Option<u16>,
    pub availability: Availability,
}

impl Call for SwarmRestore {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/restore";
    const BODY: Option<&str> = Some("to restore a cluster");
    /// A backup of a very large cluster, and some sealed ones.
    const MAX_BODY: usize = 1 << 30;
    type Reply = SwarmRestored;
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct SwarmRestored {
    pub node_id: NodeId,
    pub worker_token: JoinToken,
    /// Address and port of this manager.
    pub address: SocketAddr,
    pub content: BackupContent,
    /// The host name of the worker that had a newer copy than the backup.
    pub keeper: Option<String>,
    /// These are now workers.
    pub former_managers: Vec<FormerManager>,
    /// Whether this host's address is one of the manager addresses that nodes know.
    pub is_found: bool,
    /// How many workers have contacted this host and accepted its certificate.
    pub workers_heard: u64,
    /// Where earlier files were moved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A manager in the backup, demoted by the restore.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct FormerManager {
    /// Needed because the new manager may have the same host name.
    pub id: NodeId,
    pub hostname: String,
    /// Its address and port as a manager.
    pub address: SocketAddr,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_is_not_shown_by_accident_and_arrives_as_it_was() {
        let file = BackupFile::new(Zeroizing::new(b"secret\0".to_vec()));

        let json = serde_json::to_string(&file).unwrap();

        assert_eq!(format!("{file:?}"), "BackupFile(7 bytes)");
        assert!(!json.contains("secret"));
        assert_eq!(serde_json::from_str::<BackupFile>(&json).unwrap(), file);
        assert!(serde_json::from_str::<BackupFile>("\"?\"").is_err());
    }
}
