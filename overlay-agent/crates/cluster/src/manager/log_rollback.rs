//! Notices that the managers' log has lost entries, as when their disks were set back to a snapshot. Nodes that know those
//! entries accept no older state, so the log must continue in a new generation.

use std::time::Duration;

use overlay_model::NodeId;
use tokio::time::Instant;
use tracing::warn;

use super::Manager;
use crate::{server::ServerError, state::State};

/// How long such a node is remembered. It asks again every few seconds.
const MEMORY: Duration = Duration::from_mins(1);

impl Manager {
    /// A node that has lately known a later state than this manager had as the leader.
    pub fn node_ahead(&self) -> Option<NodeId> {
        let ahead = *self.ahead.lock();
        let (node, _) = ahead.filter(|(_, at)| at.elapsed() < MEMORY)?;
        Some(node)
    }

    /// Fails if a node knows an index that the log lacks. Only a leader with a majority is sure to have every entry.
    pub(super) async fn check_index(&self, node: NodeId, index: u64) -> Result<(), ServerError> {
        if self.consensus.with_state(State::view_index) < index
            && let Ok(own) = self.consensus.read(State::view_index).await
            && own < index
        {
            if self.node_ahead().is_none() {
                warn!(%node, index, own, "node is ahead of the leader's log; run `overlay doctor`");
            }
            *self.ahead.lock() = Some((node, Instant::now()));
            let message = "the managers have lost changes that this node knows";
            return Err(ServerError::unavailable(message));
        }
        Ok(())
    }
}
