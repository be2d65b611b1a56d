//! One manager: the replicated state, the certificates based on it, and the implementation of the API on port 2377.
//!
//! [`Manager`] handles the server's requests, [`Link`] sends consensus messages to the other managers, and
//! [`run_leader_tasks`] does the leader's periodic work.

mod backup;
mod begin;
mod certify;
mod health;
mod identifiers;
mod invited;
mod join;
mod leader;
mod link;
mod log_rollback;
mod machine;
mod managers;
mod occupancy;
mod request;
mod touch;
mod trust;
mod worker_networks;

use std::{collections::BTreeSet, fmt, sync::Arc};

pub use begin::{BeginError, Bootstrap, NewCluster, begin, rotated_token};
pub use certify::CertifyError;
pub(crate) use join::join_of;
pub use leader::run_leader_tasks;
pub use link::Link;
pub use occupancy::Occupancy;
use overlay_model::NodeId;
pub use request::{ManagerReply, ManagerRequest};
use tokio::{
    sync::{Mutex, Notify, RwLock, watch},
    time::Instant,
};
pub use trust::TrustError;
pub(crate) use trust::issue;

use super::{
    client::Client,
    consensus::{Consensus, ProposeError},
    pki::Clock,
    server::{ErrorKind, KnownAgents, ServerError},
    state::{ChangeRefusal, RefusalKind, State},
};

/// Nodes that do not answer, according to the gossip.
pub type Down = watch::Receiver<BTreeSet<NodeId>>;

/// A manager. Clones share their state.
#[derive(Clone)]
pub struct Manager {
    consensus: Consensus<State>,
    clock: Clock,
    down: Down,
    known_agents: Arc<KnownAgents>,
    invited: Arc<invited::Invited>,
    /// The client that sends consensus messages.
    peers: Option<Client>,
    /// `None` in simulations, which have no endpoints.
    occupancy: Option<Occupancy>,
    /// Held while a lease is proposed; alone if the leader chooses its address, which could otherwise be inside a block
    /// that is being leased.
    leasing: Arc<RwLock<()>>,
    /// Held from the count of a worker's networks until its new one exists.
    creating: Arc<Mutex<()>>,
    /// Notified when a node asks for an address that is leased to one which does not answer.
    contested: Arc<Notify>,
    /// Notified every second while the watchers should go to other managers.
    out_of_touch: Arc<Notify>,
    /// The last node that knew a later state than this leader, and when.
    ahead: Arc<parking_lot::Mutex<Option<(NodeId, Instant)>>>,
}

impl Manager {
    pub fn new(consensus: Consensus<State>, clock: Clock, down: Down) -> Self {
        Self {
            consensus,
            clock,
            down,
            known_agents: Arc::default(),
            invited: Arc::default(),
            peers: None,
            occupancy: None,
            leasing: Arc::default(),
            creating: Arc::default(),
            contested: Arc::default(),
            out_of_touch: Arc::default(),
            ahead: Arc::default(),
        }
    }

    /// The same with the client that sends its consensus messages: it knows which commands the other managers know.
    #[must_use]
    pub fn with_peers(self, client: Client) -> Self {
        let peers = Some(client);
        Self { peers, ..self }
    }

    /// The same with a way to learn which addresses are in use.
    #[must_use]
    pub fn with_occupancy(self, occupancy: Option<Occupancy>) -> Self {
        Self { occupancy, ..self }
    }

    pub fn consensus(&self) -> &Consensus<State> {
        &self.consensus
    }

    /// Whether it votes. Until then it copies the log, and its state may be empty or old.
    pub fn has_vote(&self) -> bool {
        self.consensus.counts_vote(self.consensus.id())
    }

    fn down(&self) -> BTreeSet<NodeId> {
        self.down.borrow().clone()
    }
}

impl fmt::Debug for Manager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Manager")
            .field("consensus", &self.consensus)
            .finish_non_exhaustive()
    }
}

/// Converts a refusal of the state machine into an error of the server.
fn refused(refusal: &ChangeRefusal) -> ServerError {
    let kind = match refusal.kind() {
        RefusalKind::BadRequest => ErrorKind::Malformed,
        RefusalKind::Forbidden => ErrorKind::Forbidden,
        RefusalKind::NotFound => ErrorKind::NotFound,
        RefusalKind::Conflict => ErrorKind::Conflict,
    };
    ServerError::new(kind, refusal.to_string()).with_help(refusal.help())
}

/// Converts a failed proposal into an error of the server.
fn undecided(error: &ProposeError) -> ServerError {
    match error {
        ProposeError::NotLeader { leader } => {
            ServerError::not_leader(leader.map(|(_, address)| address))
        }
        ProposeError::NoQuorum { .. } | ProposeError::Stopped => {
            ServerError::unavailable(error.to_string())
        }
        ProposeError::Storage(_) | ProposeError::Unwritable { .. } => ServerError::internal(error),
    }
}

/// Unique random bits from the system.
pub(super) fn random_bits() -> u128 {
    rand::random()
}

/// A source of random numbers for the client's pauses.
pub fn jitter() -> super::client::Jitter {
    super::client::Jitter::new(rand::random)
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
