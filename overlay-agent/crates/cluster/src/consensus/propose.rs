//! Writes and linearizable reads.

use std::{fmt, net::SocketAddr, sync::atomic::Ordering};

use openraft::error::{CheckIsLeaderError, ClientWriteError, Fatal, ForwardToLeader, RaftError};
use overlay_model::NodeId;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until, timeout_at},
};

use super::{
    Consensus, ProposeError, StateMachine,
    manager::Engine,
    supervisor::{leader, leads},
    types::{CommandBytes, Outcome, Peer, Raft, RaftId},
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Leader {
    pub id: NodeId,
    pub address: SocketAddr,
}

/// The result of an attempt to act as the leader.
pub(super) enum Attempt<R> {
    Done(R),
    /// Nothing happened; a later attempt may succeed.
    Again,
    Elsewhere(RaftId, Peer),
    Fatal(Box<Fatal<RaftId>>),
}

impl<R> Attempt<R> {
    pub(super) fn forward(to: &ForwardToLeader<RaftId, Peer>) -> Self {
        match (to.leader_id, to.leader_node) {
            (Some(id), Some(peer)) => Self::Elsewhere(id, peer),
            (None, _) | (_, None) => Self::Again,
        }
    }
}

impl<S: StateMachine> Consensus<S> {
    /// Does something that only the leader can do. While there is no leader it waits, until `deadline`.
    pub(super) async fn as_leader<R, F: Future<Output = Attempt<R>>>(
        &self,
        deadline: Instant,
        mut attempt: impl FnMut(Raft) -> F,
    ) -> Result<R, ProposeError> {
        let mut engine = self.inner.engine.subscribe();
        let lease = self.inner.options.timing.election_max;
        loop {
            let raft = running(&mut engine)?;
            let mut metrics = raft.metrics();
            let seen = metrics.borrow_and_update().clone();
            let mut pause = None;
            let is_resigning = self.inner.is_resigning.load(Ordering::Relaxed);
            if leads(&seen, lease) && !is_resigning {
                pause = Some(self.inner.options.timing.heartbeat);
                match timeout_at(deadline, attempt(raft)).await {
                    Ok(Attempt::Done(result)) => return Ok(result),
                    Ok(Attempt::Again) => {}
                    Ok(Attempt::Elsewhere(id, _)) if id == self.inner.options.id.into() => {}
                    Ok(Attempt::Elsewhere(id, peer)) => return Err(led_by(id, peer)),
                    Ok(Attempt::Fatal(fatal)) => {
                        return Err(self.end(&mut engine, deadline, &fatal).await);
                    }
                    Err(_) => return Err(ProposeError::NoQuorum { unknown: true }),
                }
            } else if let Some(Leader { id, address }) = leader(&seen, lease)
                && id != self.inner.options.id
            {
                return Err(ProposeError::NotLeader {
                    leader: Some((id, address)),
                });
            }
            if let Some(pause) = pause {
                // Do not immediately repeat a request that a peer has refused.
                sleep_until(deadline.min(Instant::now() + pause)).await;
                if Instant::now() < deadline {
                    continue;
                }
            }
            tokio::select! {
                biased;
                () = sleep_until(deadline) => return Err(ProposeError::NoQuorum { unknown: false }),
                _ended = engine.changed() => {}
                changed = metrics.changed() => if changed.is_err() {
                    // openraft has ended; the supervisor will report the reason.
                    tokio::select! {
                        () = sleep_until(deadline) => {}
                        _ended = engine.changed() => {}
                    }
                }
            }
        }
    }

    /// Why openraft ended during a request.
    async fn end(
        &self,
        engine: &mut watch::Receiver<Engine>,
        deadline: Instant,
        fatal: &Fatal<RaftId>,
    ) -> ProposeError {
        let ended = engine.wait_for(|engine| !matches!(engine, Engine::Running(_)));
        match timeout_at(deadline, ended).await {
            Ok(Ok(engine)) => match &*engine {
                Engine::Failed(fault) => ProposeError::Storage(fault.clone()),
                Engine::Running(_) | Engine::Stopped => ProposeError::Stopped,
            },
            Ok(Err(_)) => ProposeError::Stopped,
            Err(_) => ProposeError::Storage(self.inner.fault_behind(fatal)),
        }
    }

    fn deadline(&self) -> Instant {
        Instant::now() + self.inner.options.timing.request
    }

    async fn write(&self, command: CommandBytes) -> Result<(u64, Outcome), ProposeError> {
        self.as_leader(self.deadline(), |raft| {
            let command = command.clone();
            async move {
                match raft.client_write(command).await {
                    Ok(written) => Attempt::Done((written.log_id.index, written.data)),
                    Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to))) => {
                        Attempt::forward(&to)
                    }
                    Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(_))) => {
                        Attempt::Again
                    }
                    Err(RaftError::Fatal(fatal)) => Attempt::Fatal(Box::new(fatal)),
                }
            }
        })
        .await
    }
}

fn running(engine: &mut watch::Receiver<Engine>) -> Result<Raft, ProposeError> {
    match &*engine.borrow_and_update() {
        Engine::Running(raft) => Ok(raft.clone()),
        Engine::Failed(fault) => Err(ProposeError::Storage(fault.clone())),
        Engine::Stopped => Err(ProposeError::Stopped),
    }
}

fn led_by(id: RaftId, peer: Peer) -> ProposeError {
    ProposeError::NotLeader {
        leader: Some((id.into(), peer.address)),
    }
}

fn unwritable(what: &'static str, reason: &dyn fmt::Display) -> ProposeError {
    ProposeError::Unwritable {
        what,
        reason: reason.to_string(),
    }
}

impl<S: StateMachine> Consensus<S> {
    /// Writes a command. Returns its index and the reply of the state machine when a majority of the managers has it on
    /// disk. Only the leader can do this; it gives up after `Timing::request`.
    pub async fn propose(&self, command: S::Command) -> Result<(u64, S::Reply), ProposeError> {
        let bytes =
            serde_json::to_vec(&command).map_err(|error| unwritable("the command", &error))?;
        let (index, outcome) = self.write(CommandBytes(bytes)).await?;
        let reply = match outcome {
            Outcome::Reply(bytes) => {
                serde_json::from_slice(&bytes).map_err(|error| unwritable("the reply", &error))?
            }
            Outcome::Nothing => return Err(unwritable("the reply", &"it is missing")),
            Outcome::Unwritable(reason) => return Err(unwritable("the reply", &reason)),
        };
        Ok((index, reply))
    }

    /// Reads a state that contains every command acknowledged before the call, by any manager. Only the leader can do
    /// this; it gives up after `Timing::request`.
    pub async fn read<R: Send>(
        &self,
        look: impl FnOnce(&S) -> R + Send,
    ) -> Result<R, ProposeError> {
        self.as_leader(self.deadline(), |raft| async move {
            match raft.ensure_linearizable().await {
                Ok(_) => Attempt::Done(()),
                Err(RaftError::APIError(CheckIsLeaderError::ForwardToLeader(to))) => {
                    Attempt::forward(&to)
                }
                Err(RaftError::APIError(CheckIsLeaderError::QuorumNotEnough(_))) => Attempt::Again,
                Err(RaftError::Fatal(fatal)) => Attempt::Fatal(Box::new(fatal)),
            }
        })
        .await
        .map_err(|error| {
            if let ProposeError::NoQuorum { .. } = error {
                // A read changes nothing.
                ProposeError::NoQuorum { unknown: false }
            } else {
                error
            }
        })?;
        Ok(self.inner.machine.with(look))
    }

    /// Reads this manager's current state, which may be behind the others. `look` blocks the log, so it must be short.
    pub fn with_state<R>(&self, look: impl FnOnce(&S) -> R) -> R {
        self.inner.machine.with(look)
    }

    /// The index up to which this manager has applied the log; zero before the first command.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.machine.applied()
    }

    /// The leader, as far as this manager knows. `None` while there is no leader, and on a leader that has lost contact
    /// with the majority.
    pub fn leader(&self) -> watch::Receiver<Option<Leader>> {
        self.inner.leader.subscribe()
    }
}
