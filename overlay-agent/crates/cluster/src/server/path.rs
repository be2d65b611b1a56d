//! The URL paths of the manager port. The router is built from this list, so it has no others.

use super::RaftCall;

/// A path of the managers' port.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Path {
    Join,
    Renew,
    Release,
    Relocate,
    /// Watches the state; the only one with the method `GET`.
    Watch,
    Request,
    Backup,
    /// Returns a sealed backup to a manager that is being restored.
    ReturnBackup,
    Health,
    Raft(RaftCall),
}

impl Path {
    pub const ALL: [Self; 12] = [
        Self::Join,
        Self::Renew,
        Self::Release,
        Self::Relocate,
        Self::Watch,
        Self::Request,
        Self::Backup,
        Self::ReturnBackup,
        Self::Health,
        Self::Raft(RaftCall::Append),
        Self::Raft(RaftCall::Vote),
        Self::Raft(RaftCall::Snapshot),
    ];

    /// The path in a URL.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Join => "/v1/join",
            Self::Renew => "/v1/renew",
            Self::Release => "/v1/release",
            Self::Relocate => "/v1/relocate",
            Self::Watch => "/v1/watch",
            Self::Request => "/v1/request",
            Self::Backup => "/v1/backup",
            Self::ReturnBackup => "/v1/backup/return",
            Self::Health => "/v1/health",
            Self::Raft(call) => call.path(),
        }
    }
}
