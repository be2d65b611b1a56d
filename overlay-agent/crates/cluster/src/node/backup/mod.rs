//! Backups: what a swarm needs to continue after the loss of all managers.
//!
//! A manager creates one on request ([`known_backup`](crate::manager::Manager::known_backup)). Some workers also keep a
//! backup that is as new as their view, but sealed: only the key of the swarm's authority opens it, which they do not
//! have ([`Sealed`], [`keep`]). A host that becomes the new manager starts with a stored file, asks the workers for a
//! newer state ([`Survivors`]), and takes over ([`Takeover`]).

mod file;
mod keeper;
mod sealed;
mod survivors;
mod takeover;
#[cfg(test)]
mod tests;
mod text;

use std::net::SocketAddr;

use overlay_model::{ClusterId, ClusterService, ClusterView, Member, NodeId, Role};
use serde::{Deserialize, Serialize};

pub use self::{
    file::BackupError,
    keeper::{keep, kept},
    sealed::{Sealed, is_sealed},
    survivors::{CollectedBackups, Survivors, announce_address, find_live_manager},
    takeover::{RestoreSummary, Successor, Takeover, TakeoverError, reissue_credentials},
};
use crate::{
    consensus::{StoreError, latest_state},
    lock::Key,
    node::Disk,
    state::{Change, ChangeRefusal, NodeRecord, State},
};

/// The origin of a backup. Later releases may add fields; fields that they omit have a default.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct About {
    pub swarm: ClusterId,
    /// Position of its state in the managers' log.
    pub index: u64,
    /// When it was made, seconds since 1970.
    pub made: u64,
    /// The release that made it.
    #[serde(default)]
    pub version: String,
    /// The manager that made it.
    pub node: NodeId,
    /// The host name of that manager.
    #[serde(default)]
    pub hostname: String,
    /// Distinguishes the swarm's managers from those of other swarms.
    #[serde(default)]
    pub epoch: Option<u64>,
    /// Whether the state was confirmed by a majority of the managers; otherwise it is the state of one manager.
    #[serde(default)]
    pub is_current: bool,
}

/// The saved state of a swarm. It contains the key of the certificate authority, and the join tokens.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Backup {
    pub about: About,
    pub(crate) state: State,
}

impl Backup {
    /// Creates a backup of a state. `None` if the state belongs to no swarm yet.
    pub(crate) fn new(state: &State, about: impl FnOnce(ClusterId, u64) -> About) -> Option<Self> {
        let swarm = state.cluster_id()?;
        Some(Self {
            about: about(swarm, state.applied()),
            state: state.at_rest(),
        })
    }

    /// A backup from the log of a stopped manager, with the entries that it did not know to be committed. `None` if the
    /// log has no swarm yet. `now` is in seconds since 1970.
    pub fn of_log(disk: &Disk, node: NodeId, now: u64) -> Result<Option<Self>, StoreError> {
        let state: State = latest_state(disk.directory(), disk.vault(), node)?;
        Ok(Self::new(&state, |swarm, index| About {
            swarm,
            index,
            made: now,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            node,
            hostname: String::new(),
            epoch: None,
            is_current: false,
        }))
    }

    /// See [`State::without_services`].
    #[must_use]
    pub fn without_services(self, is_left_out: impl Fn(&ClusterService) -> bool) -> Self {
        let state = self.state.without_services(is_left_out);
        Self { state, ..self }
    }

    pub fn view(&self) -> ClusterView {
        self.state.view()
    }

    /// Changes its state, as a manager would. `now` is in seconds since 1970.
    ///
    /// # Errors
    /// The reason for the refusal. Nothing has changed.
    pub fn amend(&mut self, change: Change, now: u64) -> Result<(), ChangeRefusal> {
        self.state.amend(change, now)
    }

    /// The unlock key, if autolock is on.
    pub fn unlock_key(&self) -> Option<Key> {
        self.state.autolock().key
    }

    /// The members of its swarm.
    pub fn members(&self) -> impl Iterator<Item = &Member> {
        let present = self.state.nodes().filter(|node| node.is_present());
        present.map(|node| &node.member)
    }

    /// Whether its swarm has a worker, which may keep a newer state.
    pub fn has_workers(&self) -> bool {
        self.members().any(|member| member.role == Role::Worker)
    }

    /// The number of nodes, networks and services.
    pub fn counts(&self) -> [usize; 3] {
        let nodes = self.members().count();
        let (networks, services) = (self.state.networks(), self.state.services());
        [nodes, networks.count(), services.count()]
    }

    /// Whether a node is a member of its swarm.
    pub fn has_node(&self, node: NodeId) -> bool {
        self.state.node(node).is_some_and(NodeRecord::is_present)
    }

    pub fn has_manager_at(&self, address: SocketAddr) -> bool {
        let mut managers = self.state.managers();
        managers.any(|manager| manager.member.control == address)
    }

    /// A node's host name, otherwise its identifier.
    pub fn name_of(&self, node: NodeId) -> String {
        let record = self.state.node(node);
        record.map_or_else(|| node.to_string(), |record| record.member.hostname.clone())
    }

    /// The newest of several files: backups, and sealed backups that any of these can open.
    ///
    /// # Errors
    /// One of them cannot be used, or they are from different swarms.
    pub fn newest(files: &[impl AsRef<[u8]>]) -> Result<Self, BackupError> {
        let (sealed, plain): (Vec<_>, Vec<_>) = files
            .iter()
            .map(AsRef::as_ref)
            .partition(|file| is_sealed(file));
        let mut newest: Option<Self> = None;
        for file in plain {
            newest = Some(Self::from_bytes(file)?.or_newer(newest)?);
        }
        let mut newest = newest.ok_or(BackupError::SealedAlone)?;
        for file in sealed {
            let opened = Sealed::from_bytes(file)?.open(&newest.state)?;
            newest = opened.or_newer(Some(newest))?;
        }
        Ok(newest)
    }

    /// The newer of this backup and the sealed one that a node of its swarm has kept. A damaged sealed one is ignored.
    ///
    /// # Errors
    /// The sealed one is newer, and was made after the root certificate was replaced: nodes would reject this backup's.
    pub fn or_kept(self, kept: &[u8]) -> Result<Self, BackupError> {
        let sealed = Sealed::from_bytes(kept).ok();
        let newer = sealed.filter(|sealed| sealed.index() > self.about.index);
        match newer.map(|sealed| sealed.open(&self.state)) {
            Some(Ok(opened)) => opened.or_newer(Some(self)),
            Some(Err(error @ BackupError::OtherKey)) => Err(error),
            Some(Err(_)) | None => Ok(self),
        }
    }

    /// The newer of two backups of the same swarm.
    pub fn or_newer(self, other: Option<Self>) -> Result<Self, BackupError> {
        match other {
            Some(other) if other.about.swarm != self.about.swarm => Err(BackupError::TwoSwarms {
                one: self.about.swarm,
                other: other.about.swarm,
            }),
            Some(other) if other.about.index > self.about.index => Ok(other),
            Some(_) | None => Ok(self),
        }
    }
}
