//! Checks a worker's request for an address in another node's block. The log records who holds the block, but only the
//! gossip knows whether an endpoint has the address.

use overlay_model::{NodeId, OverlayAddress};
use tokio::sync::{mpsc, oneshot};

use super::{Manager, refused};
use crate::{
    server::ServerError,
    state::{Change, State},
};

/// Asks the agent which node has an endpoint at an address.
pub type Occupancy = mpsc::Sender<(OverlayAddress, oneshot::Sender<Option<NodeId>>)>;

impl Manager {
    /// Completes when a node has asked this leader for an address whose holder does not answer, and so cannot give it back.
    pub async fn contested(&self) {
        self.contested.notified().await;
    }

    pub(super) fn note_contested(&self, change: &Change) {
        let contested = self.consensus.with_state(|state| state.contested(change));
        if contested.is_some_and(|(_, holder, _)| self.down.borrow().contains(&holder)) {
            self.contested.notify_one();
        }
    }

    /// Refuses a lease that would disconnect another node's endpoint.
    pub(super) async fn check_unoccupied(&self, change: &Change) -> Result<(), ServerError> {
        let contested = |state: &State| state.contested(change);
        let (Some(agent), Some((position, holder, refusal))) =
            (&self.occupancy, self.consensus.with_state(contested))
        else {
            return Ok(());
        };
        let (answer, answered) = oneshot::channel();
        // If that fails, there is no answer.
        drop(agent.send((position, answer)).await);
        match answered.await {
            Ok(occupant) if occupant == Some(holder) => Err(refused(&refusal)),
            Ok(_) => Ok(()),
            Err(_stopped) => Err(ServerError::unavailable("this manager is shutting down")),
        }
    }
}
