//! Turns a backup into a node that starts as the only manager of its swarm.

use std::{net::SocketAddr, path::PathBuf};

use overlay_model::{ClusterId, Member, NodeId, Role};

use super::Backup;
use crate::{
    consensus::{StoreError, begin_alone, continuation_index, first_index, latest_state},
    manager::{TrustError, issue, join_of},
    node::{Disk, DiskError, LocalNode},
    pki::{Credentials, CredentialsError, FileError, KeyError, SecretKey},
    server::Host,
    state::{ChangeRefusal, Join, State},
};

/// The host that takes over.
#[derive(Clone, Debug)]
pub struct Successor {
    /// Its identifier: a new one, or its own if it already is a node of the swarm.
    pub node: NodeId,
    pub host: Host,
    /// The address where it listens as a manager.
    pub listen: SocketAddr,
    /// The epoch of its last run in the gossip, if it was a node.
    pub epoch: Option<u64>,
}

/// Why a host could not take over.
#[derive(Debug, thiserror::Error)]
pub enum TakeoverError {
    #[error(transparent)]
    Refused(#[from] ChangeRefusal),
    #[error("could not generate the node's key")]
    Key(#[from] KeyError),
    #[error("could not use the cluster's certificate authority")]
    Trust(#[from] TrustError),
    #[error("could not use the node's certificate")]
    Credentials(#[from] CredentialsError),
    #[error(transparent)]
    Files(#[from] FileError),
    #[error("could not access the Raft log")]
    Store(#[from] StoreError),
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error("the saved state contains no swarm")]
    Empty,
}

/// Information for the user who restores the swarm.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RestoreSummary {
    pub swarm: ClusterId,
    /// Time of its state, seconds since 1970. Later changes are lost.
    pub made: u64,
    /// The previous managers; they are workers now, if they still run.
    pub managers: Vec<Member>,
    /// Whether nodes that look for the previous managers find this host, because it has the address of one.
    pub is_found: bool,
}

/// The complete data of the new manager, not written yet.
#[derive(Debug)]
pub struct Takeover {
    pub local: LocalNode,
    pub credentials: Credentials,
    /// Information that the backup does not contain.
    pub summary: RestoreSummary,
    state: State,
    index: u64,
}

impl Backup {
    /// A certificate that proves to the swarm that this host is a manager. `now` is in seconds since 1970.
    pub fn credentials(&self, node: NodeId, now: u64) -> Result<Credentials, TakeoverError> {
        manager_credentials(&self.state, node, now)
    }

    /// Prepares the data that makes a host the only manager. Writes nothing yet.
    ///
    /// # Errors
    /// The host cannot be a node of this swarm.
    pub fn take_over(&self, successor: Successor, now: u64) -> Result<Takeover, TakeoverError> {
        let index = continuation_index(self.about.index, now);
        self.continue_at(index, successor, now, State::taken_over)
    }

    /// The same for a backup that is up to date, in a generation that Docker's store has granted to this host.
    ///
    /// # Errors
    /// The host cannot be a node of this swarm.
    pub fn rebuild(
        &self,
        generation: u64,
        successor: Successor,
        now: u64,
    ) -> Result<Takeover, TakeoverError> {
        self.continue_at(first_index(generation), successor, now, State::rebuilt)
    }

    fn continue_at(
        &self,
        index: u64,
        successor: Successor,
        now: u64,
        change: fn(&State, u64, u64, Join) -> Result<State, ChangeRefusal>,
    ) -> Result<Takeover, TakeoverError> {
        let Successor {
            node,
            host,
            listen,
            epoch,
        } = successor;
        let join = join_of(node, Role::Manager, host.clone());
        let managers: Vec<Member> = self
            .state
            .managers()
            .filter(|manager| manager.member.id != node)
            .map(|manager| manager.member.clone())
            .collect();
        let summary = RestoreSummary {
            swarm: self.about.swarm,
            made: self.about.made,
            is_found: self.has_manager_at(host.control),
            managers,
        };
        Ok(Takeover {
            state: change(&self.state, index, now, join)?,
            credentials: self.credentials(node, now)?,
            local: LocalNode {
                node,
                hostname: host.hostname,
                listen,
                control: host.control,
                gossip: host.gossip,
                data_path: host.data_path,
                behind: None,
                managers: vec![host.control],
                is_manager: true,
                epoch,
                configured: None,
                docker: None,
            },
            summary,
            index,
        })
    }
}

/// A new certificate for a manager that lost its own: its log contains the key of the swarm's authority. `now` is in
/// seconds since 1970.
///
/// # Errors
/// The log cannot be read, or contains no swarm.
pub fn reissue_credentials(
    disk: &Disk,
    node: NodeId,
    now: u64,
) -> Result<Credentials, TakeoverError> {
    let state: State = latest_state(disk.directory(), disk.vault(), node)?;
    manager_credentials(&state, node, now)
}

fn manager_credentials(
    state: &State,
    node: NodeId,
    now: u64,
) -> Result<Credentials, TakeoverError> {
    let trust = state.trust().ok_or(TakeoverError::Empty)?;
    let key = SecretKey::generate()?;
    let request = key.request()?;
    let issued = issue((trust, state.times()), &request, node, Role::Manager, now)?;
    Ok(Credentials::new(key, &issued.certificate, issued.bundle)?)
}

impl Takeover {
    /// Writes the node's files, in the [order](crate::node::Setup) that an interruption needs. Returns where an earlier
    /// log was moved. `now` is in seconds since 1970.
    pub fn write(&self, disk: &Disk, now: u64) -> Result<Option<PathBuf>, TakeoverError> {
        let before = disk.node().ok().flatten();
        let is_same = before.is_some_and(|before| before.node == self.local.node);
        let kept = if is_same && !disk.is_locked() {
            disk.set_log_aside(now)?
        } else {
            disk.clear(now)?
        };
        disk.set_lock(&self.state.autolock())?;
        disk.certificates().save(&self.credentials)?;
        let (manager, state) = (
            (self.local.node, self.local.control),
            (self.index, &self.state),
        );
        begin_alone(
            disk.directory(),
            disk.vault(),
            manager,
            rand::random(),
            state,
        )?;
        disk.save_view(&self.state.view())?;
        disk.save_node(&self.local)?;
        disk.finish_lock()?;
        Ok(kept)
    }
}
