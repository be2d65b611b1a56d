//! Errors of the consensus.

use std::{io, net::SocketAddr, path::PathBuf};

use overlay_model::NodeId;

/// A failure of a manager's file. None of them harms what was acknowledged before.
#[derive(Clone, Debug, thiserror::Error)]
pub enum StoreError {
    #[error("{} is missing", .path.display())]
    Missing { path: PathBuf },
    #[error("{} already exists: this node is already a manager; leave the cluster first", .path.display())]
    Exists { path: PathBuf },
    #[error("{} is in use by another process; stop the other agent or use a different --data-dir", .path.display())]
    InUse { path: PathBuf },
    /// The file system is full. Nothing of the write was stored.
    #[error("no space left for {}; free up space on its file system and the manager will resume automatically", .path.display())]
    Full { path: PathBuf },
    #[error("{} is damaged ({reason})", .path.display())]
    Damaged { path: PathBuf, reason: String },
    #[error("{} has format {found}, but this version supports format {readable}; use the version that wrote it, or a \
         newer one", .path.display())]
    Format {
        path: PathBuf,
        found: String,
        readable: u32,
    },
    #[error("{} belongs to node {owner}; a manager's Raft log must not be copied to another node", .path.display())]
    Foreign { path: PathBuf, owner: NodeId },
    #[error("could not {operation} {}: {reason}", .path.display())]
    Io {
        /// What was attempted, as a verb phrase.
        operation: &'static str,
        path: PathBuf,
        reason: String,
    },
    /// A snapshot is too large, or the state cannot be serialized.
    #[error("could not {operation} the snapshot in {}: {reason}", .path.display())]
    Snapshot {
        operation: &'static str,
        path: PathBuf,
        reason: String,
    },
    #[error(
        "could not force a new cluster from this manager's state: {reason}; use another manager, or restore a backup"
    )]
    Alone { reason: String },
    #[error(
        "could not decode Raft log entry {index} ({reason}): it was written by a newer version; upgrade this manager"
    )]
    Command { index: u64, reason: String },
}

/// Why a manager could not start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "invalid Raft timing: the heartbeat interval must be shorter than the election timeout"
    )]
    Timing { source: Box<openraft::ConfigError> },
    #[error("this node is already part of a swarm; run `overlay swarm leave` and try again")]
    Initialised,
    #[error("timed out waiting for this manager to become the leader of the new cluster")]
    NoLeader,
    #[error("the manager stopped during startup")]
    Stopped,
}

/// Why a write or a linearizable read failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// Another manager leads; nothing was written. Ask it instead.
    #[error("this node is not the leader of the cluster{}", at(.leader.as_ref()))]
    NotLeader {
        leader: Option<(NodeId, SocketAddr)>,
    },
    #[error(
        "The swarm does not have a leader. It's possible that too few managers are online. \
         Make sure more than half of the managers are online.{}", maybe(*.unknown)
    )]
    NoQuorum {
        /// Whether the write may still be made when the managers are back.
        unknown: bool,
    },
    /// This manager is shutting down. A write may or may not have been made.
    #[error("this manager is shutting down")]
    Stopped,
    /// This manager's store failed. A write may have been made unless the error says otherwise.
    #[error("this manager cannot write to its Raft log")]
    Storage(#[source] StoreError),
    #[error("BUG: could not convert {what} to or from JSON: {reason}")]
    Unwritable { what: &'static str, reason: String },
}

fn at(leader: Option<&(NodeId, SocketAddr)>) -> String {
    leader.map_or_else(String::new, |(id, address)| {
        format!("; the leader is {id} at {address}")
    })
}

/// Appended for a write that was sent to other managers and may reach a majority later. Clients of
/// other releases match this text: it must not change.
pub(crate) const MAYBE: &str = " The change may still be made when they are.";

fn maybe(unknown: bool) -> &'static str {
    if unknown { MAYBE } else { "" }
}

/// Why the set of managers could not be changed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("{id} is the last manager of the cluster")]
    LastVoter { id: NodeId },
    #[error("another manager membership change is in progress; try again")]
    Busy,
}

/// Why a message of another manager was refused.
#[derive(Debug, thiserror::Error)]
pub enum ReceiveError {
    #[error("the Raft message is malformed or has an unsupported version")]
    Malformed,
    #[error("the sender of the Raft message does not match its certificate")]
    Impostor,
    /// The message is from another swarm, or from before `--force-new-cluster`.
    #[error(
        "the Raft message is from a different cluster, or from before the cluster was restored or recreated"
    )]
    OtherCluster,
    #[error("this manager is not running")]
    Stopped,
}

/// Why a message did not reach another manager, or no response came back.
#[derive(Debug, thiserror::Error)]
#[error("could not reach {to} at {address}")]
pub struct TransportError {
    pub to: NodeId,
    pub address: SocketAddr,
    pub source: Box<dyn std::error::Error + Send + Sync>,
}

impl StoreError {
    /// Whether the log is lost: neither waiting nor another version of the program brings it back.
    pub fn is_loss(&self) -> bool {
        matches!(
            self,
            Self::Missing { .. } | Self::Damaged { .. } | Self::Foreign { .. }
        )
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "of all other kinds there is one thing to say"
    )]
    pub(super) fn io(
        operation: &'static str,
        path: &std::path::Path,
    ) -> impl Fn(io::Error) -> Self {
        let path = path.to_owned();
        move |error| match error.kind() {
            io::ErrorKind::NotFound => Self::Missing { path: path.clone() },
            io::ErrorKind::AlreadyExists => Self::Exists { path: path.clone() },
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                Self::Full { path: path.clone() }
            }
            _ => Self::Io {
                operation,
                path: path.clone(),
                reason: error.to_string(),
            },
        }
    }
}
