//! Settings of the swarm that only managers know.

use overlay_model::{NetworkId, NodeId};
use serde::{Deserialize, Serialize};

use super::{Secret, State};

/// How many networks each worker may create, unless the user sets another limit.
const WORKER_NETWORKS: u32 = 64;

/// Settings that 0.1.0 does not have.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Settings {
    pub(super) worker_networks: Option<u32>,
    pub(super) autolock: Autolock,
}

impl Settings {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Whether managers encrypt their files, and with which key.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Autolock {
    /// The unlock key; `None`: autolock is off.
    pub key: Option<Secret<[u8; 32]>>,
    /// Position in the log at which this was set.
    pub index: u64,
}

impl State {
    pub fn autolock(&self) -> Autolock {
        self.cluster
            .as_ref()
            .map_or_else(Autolock::default, |it| it.settings.autolock.clone())
    }

    /// How many networks each worker may create.
    pub fn worker_networks(&self) -> u32 {
        let cluster = self.cluster.as_ref();
        cluster
            .and_then(|cluster| cluster.settings.worker_networks)
            .unwrap_or(WORKER_NETWORKS)
    }

    /// The existing networks that a node has created as a worker.
    pub fn networks_of(&self, worker: NodeId) -> impl Iterator<Item = NetworkId> {
        let own = self
            .cluster
            .iter()
            .flat_map(|it| it.networks.iter())
            .filter(move |(_, record)| record.creator == Some(worker));
        own.map(|(_, record)| record.network.id)
    }
}
