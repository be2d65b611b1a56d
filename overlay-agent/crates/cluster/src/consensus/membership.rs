//! Changes of the voters. Only the leader makes them, one at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use openraft::{
    ChangeMembers,
    error::{ChangeMembershipError, CheckIsLeaderError, ClientWriteError, RaftError},
};
use overlay_model::NodeId;
use tokio::time::{Instant, timeout};
use tracing::info;

use super::{
    Consensus, MembershipError, ProposeError, StateMachine,
    manager::Engine,
    propose::Attempt,
    types::{Membership, Metrics, Peer, Raft, RaftId},
    voters::{Next, Seen, Step, next},
};

type Change = ChangeMembers<RaftId, Peer>;

/// Maximum number of entries that a new voter may be behind.
const BEHIND: u64 = 50;

/// How long a leader waits for another manager to take over.
const RESIGNATION: Duration = Duration::from_secs(5);

/// The result of checking the voters.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Convergence {
    /// Exactly the wanted managers vote.
    Done,
    /// A change was made; another may follow.
    Stepped,
    /// A manager has to copy the log, or to answer, before the next change.
    Waiting,
}

/// A manager as seen by another one.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Participant {
    pub id: NodeId,
    pub address: SocketAddr,
    /// Whether it votes; otherwise it only copies the log.
    pub votes: bool,
    /// Number of entries that it has not confirmed. Only the leader knows this, and only once the manager has confirmed
    /// an entry.
    pub behind: Option<u64>,
    /// Time since it last answered; the leader hears from all live managers.
    pub heard: Option<Duration>,
}

/// While this exists, a leader neither acts as one nor stands for election.
struct Resignation<'a> {
    raft: Raft,
    is_resigning: &'a AtomicBool,
}

impl<'a> Resignation<'a> {
    fn new(raft: Raft, is_resigning: &'a AtomicBool) -> Self {
        let this = Self { raft, is_resigning };
        this.set(true);
        this
    }

    fn set(&self, is_resigning: bool) {
        self.is_resigning.store(is_resigning, Ordering::Relaxed);
        let settings = self.raft.runtime_config();
        settings.heartbeat(!is_resigning);
        settings.elect(!is_resigning);
    }
}

impl Drop for Resignation<'_> {
    fn drop(&mut self) {
        self.set(false);
    }
}

impl<S: StateMachine> Consensus<S> {
    /// Makes one change towards a swarm in which exactly the `wanted` managers vote, at these addresses. Only the
    /// leader can do this. An interrupted change is completed by the next call, on any leader.
    pub async fn converge(
        &self,
        wanted: &BTreeMap<NodeId, SocketAddr>,
    ) -> Result<Convergence, MembershipError> {
        let _one_at_a_time = self.inner.changing.lock().await;
        let wanted = wanted
            .iter()
            .map(|(id, address)| (RaftId::from(*id), Peer::at(*address)));
        match next(&wanted.collect(), &self.seen()?) {
            Next::Nothing => Ok(Convergence::Done),
            Next::Wait => Ok(Convergence::Waiting),
            Next::Resign => {
                self.resign().await;
                Ok(Convergence::Waiting)
            }
            Next::Do(step) => {
                self.make(step).await?;
                Ok(Convergence::Stepped)
            }
        }
    }

    /// Returns when the managers have agreed on a configuration without `id`: it does not vote, it does not get the
    /// log, and its earlier answers no longer count. Only the leader can do this.
    pub async fn release(&self, id: NodeId) -> Result<(), MembershipError> {
        let _one_at_a_time = self.inner.changing.lock().await;
        let raft_id = RaftId::from(id);
        loop {
            let membership = self.agreed().await?;
            if membership.get_node(&raft_id).is_none() {
                return Ok(());
            }
            let configurations = membership.get_joint_config();
            let mut voters = configurations.last().cloned().unwrap_or_default();
            let step = if configurations.len() > 1 {
                Step::Finish
            } else if voters.remove(&raft_id) {
                if voters.is_empty() {
                    return Err(MembershipError::LastVoter { id });
                }
                Step::Vote(voters.clone())
            } else {
                Step::Forget(BTreeSet::from([raft_id]))
            };
            let this = RaftId::from(self.inner.options.id);
            if !voters.contains(&this) {
                self.resign().await;
                let leader = *self.inner.leader.borrow();
                let leader = leader.map(|leader| (leader.id, leader.address));
                return Err(ProposeError::NotLeader { leader }.into());
            }
            self.make(step).await?;
        }
    }

    /// All managers that get the log, sorted. On a manager that does not lead, as last received.
    pub fn progress(&self) -> Vec<Participant> {
        let Engine::Running(raft) = &*self.inner.engine.borrow() else {
            return Vec::new();
        };
        let metrics = raft.metrics().borrow().clone();
        let last = metrics.last_log_index.unwrap_or_default();
        let membership = metrics.membership_config.membership();
        let voters: BTreeSet<RaftId> = membership.voter_ids().collect();
        let behind = |id: &RaftId| {
            let matched = metrics.replication.as_ref()?.get(id).copied().flatten()?;
            Some(last.saturating_sub(matched.index))
        };
        let participants = membership.nodes().map(|(id, peer)| Participant {
            id: (*id).into(),
            address: peer.address,
            votes: voters.contains(id),
            behind: behind(id),
            heard: self.inner.contacts.since(*id),
        });
        participants.collect()
    }

    /// Stops leading, so that another manager with the complete log takes over.
    async fn resign(&self) {
        let raft = match &*self.inner.engine.borrow() {
            Engine::Running(raft) => raft.clone(),
            Engine::Failed(_) | Engine::Stopped => return,
        };
        let mut metrics = raft.metrics();
        let _quiet = Resignation::new(raft, &self.inner.is_resigning);
        let this = RaftId::from(self.inner.options.id);
        let is_led = |metrics: &Metrics| metrics.current_leader.is_some_and(|id| id != this);
        if timeout(RESIGNATION, metrics.wait_for(is_led))
            .await
            .is_err()
        {
            info!("no other manager has taken over yet; remaining the leader");
        }
    }

    /// The leader's view of the managers.
    fn seen(&self) -> Result<Seen, ProposeError> {
        let Engine::Running(raft) = &*self.inner.engine.borrow() else {
            return Err(ProposeError::Stopped);
        };
        let metrics = raft.metrics().borrow().clone();
        if metrics.replication.is_none() {
            let leader = *self.inner.leader.borrow();
            let leader = leader.map(|leader| (leader.id, leader.address));
            return Err(ProposeError::NotLeader { leader });
        }
        let membership = metrics.membership_config.membership();
        let silence = 2 * self.inner.options.timing.election_max;
        let participants = self.progress();
        let those = |is: &dyn Fn(&Participant) -> bool| {
            participants
                .iter()
                .filter(|one| is(one))
                .map(|one| RaftId::from(one.id))
                .collect()
        };
        Ok(Seen {
            this: metrics.id,
            configurations: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(id, peer)| (*id, *peer)).collect(),
            alive: those(&|one| one.heard.is_some_and(|heard| heard < silence)),
            copied: those(&|one| one.behind.is_some_and(|behind| behind <= BEHIND)),
        })
    }

    /// The committed configuration, if no later one is about to replace it.
    async fn agreed(&self) -> Result<Membership, ProposeError> {
        let deadline = Instant::now() + self.inner.options.timing.request;
        self.as_leader(deadline, |raft| async move {
            match raft.ensure_linearizable().await {
                Ok(_) => {}
                Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(to))) => {
                    return Attempt::forward(&to);
                }
                Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => {
                    return Attempt::Again;
                }
                Err(RaftError::Fatal(fatal)) => return Attempt::Fatal(Box::new(fatal)),
            }
            let agreed = raft.with_raft_state(|state| {
                let (effective, committed) = (
                    state.membership_state.effective(),
                    state.membership_state.committed(),
                );
                let is_agreed = effective.log_id() == committed.log_id();
                is_agreed.then(|| effective.membership().clone())
            });
            match agreed.await {
                Ok(Some(membership)) => Attempt::Done(membership),
                Ok(None) => Attempt::Again,
                Err(fatal) => Attempt::Fatal(Box::new(fatal)),
            }
        })
        .await
    }

    async fn make(&self, step: Step) -> Result<(), MembershipError> {
        match step {
            // Adds no voter beyond the later configuration.
            Step::Finish => self.change(Change::AddVoterIds(BTreeSet::new()), false),
            Step::SetNodes(peers) => self.change(Change::SetNodes(peers), true),
            Step::Forget(ids) => self.change(Change::RemoveNodes(ids), false),
            Step::Vote(voters) => self.change(Change::ReplaceAllVoters(voters), false),
        }
        .await
    }

    async fn change(&self, change: Change, retain: bool) -> Result<(), MembershipError> {
        let deadline = Instant::now() + self.inner.options.timing.request;
        let attempt = |raft: Raft| {
            let change = change.clone();
            async move {
                match raft.change_membership(change, retain).await {
                    Ok(_) => Attempt::Done(Ok(())),
                    Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                        Attempt::forward(&to)
                    }
                    Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(refusal))) => {
                        match refusal {
                            ChangeMembershipError::InProgress(_) => Attempt::Again,
                            ChangeMembershipError::EmptyMembership(_)
                            | ChangeMembershipError::LearnerNotFound(_) => {
                                Attempt::Done(Err(MembershipError::Busy))
                            }
                        }
                    }
                    Err(RaftError::Fatal(fatal)) => Attempt::Fatal(Box::new(fatal)),
                }
            }
        };
        self.as_leader(deadline, attempt).await?
    }
}
