//! Communication between managers; implemented by the owner of the sockets.

use std::net::SocketAddr;

use overlay_model::NodeId;

use super::TransportError;

/// The calls between managers.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum RaftCall {
    /// Store these entries; without entries a heartbeat.
    Append,
    /// Vote for me.
    Vote,
    /// Store this chunk of a snapshot. At most slightly more than 1 MiB.
    Snapshot,
}

impl RaftCall {
    pub const ALL: [Self; 3] = [Self::Append, Self::Vote, Self::Snapshot];

    /// Its path on the managers' port.
    pub(crate) const fn path(self) -> &'static str {
        match self {
            Self::Append => "/v1/raft/append",
            Self::Vote => "/v1/raft/vote",
            Self::Snapshot => "/v1/raft/snapshot",
        }
    }
}

/// Sends messages to other managers.
pub trait Transport: Send + Sync + 'static {
    /// Sends `request` to the manager `to`, whose `Consensus::receive` answers, and returns the answer.
    ///
    /// The caller drops the future when it has waited long enough. Lost, duplicated and late messages do no harm. The
    /// other end must prove that it is `to`.
    fn send(
        &self,
        to: NodeId,
        address: SocketAddr,
        call: RaftCall,
        request: Vec<u8>,
    ) -> impl Future<Output = Result<Vec<u8>, TransportError>> + Send;
}
