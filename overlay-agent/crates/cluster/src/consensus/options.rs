//! Options of a manager: its identity, storage and timing.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use openraft::{Config, SnapshotPolicy};
use overlay_model::NodeId;

use super::OpenError;
use crate::lock::Vault;

/// Bytes of a snapshot in one message.
const SNAPSHOT_CHUNK: u64 = 1024 * 1024;

/// Maximum number of entries in one message.
const ENTRIES_PER_MESSAGE: u64 = 256;

#[derive(Clone, Debug)]
pub struct Options {
    /// The directory of the store, `managers.redb`.
    pub data_dir: PathBuf,
    pub id: NodeId,
    /// The address where the other managers reach it.
    pub address: SocketAddr,
    pub timing: Timing,
    pub compaction: Compaction,
    /// Encrypts the store.
    pub vault: Vault,
}

/// Timeouts of a manager. All managers should use the same.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Timing {
    /// A follower tolerates a leader's silence for one and a half of these intervals. Also the time limit for storing
    /// entries from the leader.
    pub heartbeat: Duration,
    /// After a leader was silent for `election_max`, its followers wait at least this long…
    pub election_min: Duration,
    /// …and at most this long before they stand for election.
    pub election_max: Duration,
    /// Timeout of a write or a read.
    pub request: Duration,
}

impl Default for Timing {
    /// Allows a round-trip time of 300 ms between managers. A dead leader is replaced after 1.6 to 2 s.
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(450),
            election_min: Duration::from_millis(600),
            election_max: Duration::from_secs(1),
            request: Duration::from_secs(5),
        }
    }
}

/// When the log is replaced by a snapshot.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Compaction {
    /// Entries between two snapshots.
    pub every: u64,
    /// Entries before a snapshot that are kept for managers slightly behind.
    pub keep: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self {
            every: 2000,
            keep: 500,
        }
    }
}

impl Options {
    pub(super) fn raft(&self) -> Result<Config, OpenError> {
        let milliseconds = |duration: Duration| duration.as_millis() as u64;
        let Self {
            timing, compaction, ..
        } = self;
        Config {
            cluster_name: "overlay".to_owned(),
            heartbeat_interval: milliseconds(timing.heartbeat),
            election_timeout_min: milliseconds(timing.election_min),
            election_timeout_max: milliseconds(timing.election_max),
            install_snapshot_timeout: milliseconds(timing.request),
            max_payload_entries: ENTRIES_PER_MESSAGE,
            snapshot_max_chunk_size: SNAPSHOT_CHUNK,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(compaction.every),
            max_in_snapshot_log_to_keep: compaction.keep,
            replication_lag_threshold: 2 * compaction.every.max(compaction.keep),
            ..Config::default()
        }
        .validate()
        .map_err(|source| OpenError::Timing {
            source: Box::new(source),
        })
    }
}
