//! The swarm, put away and brought back.

use std::{fmt, net::SocketAddr};

use base64::{Engine as _, engine::general_purpose::STANDARD as BASE64};
use hyper::Method;
use overlay_model::{Availability, ClusterId, NodeId};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use super::{Addresses, JoinToken};
use crate::Call;

/// A backup on its way between a command and the agent, in JSON as Base64. It is a secret: `Debug` leaves it out.
#[derive(Clone, Eq, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct BackupFile(Zeroizing<Vec<u8>>);

impl BackupFile {
    /// A file of these bytes.
    pub fn new(bytes: Zeroizing<Vec<u8>>) -> Self {
        Self(bytes)
    }

    /// The bytes, for whoever writes or reads the file.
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

impl fmt::Debug for BackupFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BackupFile({} bytes)", self.0.len())
    }
}

/// Makes a backup of the cluster's state. Managers only.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupOptions {
    /// Also what this manager alone knows, when there is no leader.
    #[serde(default)]
    pub force: bool,
}

impl Call for BackupOptions {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/swarm/backup";
    type Reply = SwarmBackup;
}

/// A backup that was made.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct SwarmBackup {
    /// What belongs into the file.
    pub file: BackupFile,
    /// What is in it.
    #[serde(flatten)]
    pub content: BackupContent,
}

/// What a backup holds.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct BackupContent {
    /// The swarm.
    pub swarm: ClusterId,
    /// When the swarm was like this, seconds since 1970.
    pub made: u64,
    /// Whether most managers stood behind it; otherwise later changes may be missing.
    pub is_current: bool,
    /// How many nodes it knows.
    pub nodes: u64,
    /// How many networks.
    pub networks: u64,
    /// How many services.
    pub services: u64,
}

/// Brings a swarm back whose managers are lost, with this node as its only one.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SwarmRestore {
    /// Backups of it; the newest counts. Sealed ones, as workers keep them, need another.
    pub files: Vec<BackupFile>,
    /// Where this node is.
    pub addresses: Addresses,
    /// UDP and TCP port of its gossip. `None`: 7946.
    pub gossip_port: Option<u16>,
    /// What it is wanted for.
    pub availability: Availability,
}

impl Call for SwarmRestore {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/swarm/restore";
    const BODY: Option<&str> = Some("to restore a swarm");
    /// A backup of a very large swarm, and some sealed ones.
    const MAX_BODY: usize = 1 << 30;
    type Reply = SwarmRestored;
}

/// A swarm that was brought back.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct SwarmRestored {
    /// This node.
    pub node_id: NodeId,
    /// What lets workers in, as before.
    pub worker_token: JoinToken,
    /// Where nodes find this manager.
    pub address: SocketAddr,
    /// What was brought back.
    pub content: BackupContent,
    /// The node that had kept more than the backup, by name.
    pub keeper: Option<String>,
    /// The managers that it had; they are workers now, if they live.
    pub former_managers: Vec<FormerManager>,
    /// Whether nodes look for managers at this host's address.
    pub is_found: bool,
    /// How many workers have contacted this host and accepted its certificate.
    #[serde(default)]
    pub workers_heard: u64,
    /// Where earlier files were moved.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// A manager that is none any more.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct FormerManager {
    /// Its identifier. The new manager may have the same name.
    pub id: NodeId,
    /// Its name.
    pub hostname: String,
    /// Where it answered.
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
