//! The role of a node: manager or worker. It converges on the role in the managers' state, even after interruptions.
//!
//! The other managers rely on a node's log. So it is deleted only after they have agreed to continue without it, twice:
//! first while this node still answers, because the others may need its vote for that change; and again when it no
//! longer answers, because it may have been promoted again in between. A node without a log asks them to forget its
//! possible previous log before it starts a new one. A damaged log counts as none, and is kept under another name.
//!
//! The exception is a log of an earlier generation than the node was told to [follow](super::Node::follow): its manager
//! stops at once, and it is deleted when the view of a later generation has arrived.

use std::{collections::BTreeSet, future::pending, sync::Arc};

use futures_util::future::join;
use overlay_model::{Role, chain};
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::{Begin, Environment, Managing, NodeError, RETRY_INTERVAL, Shared};
use crate::{
    consensus::{Consensus, OpenError, Options, Start, generation},
    manager::{self, Link, Manager},
    server::{Released, Server},
    state::{Change, State},
    underlay::Listener,
};

/// Why a node does not run as the manager that it should be.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct RoleFault {
    /// The error, with its causes.
    pub cause: String,
    /// Whether its log is damaged or missing, so that it needs the other managers or a backup.
    pub is_log_lost: bool,
}

/// The manager on this node, while there is one.
#[derive(Debug)]
pub(super) struct ManagerRole {
    shared: Arc<Shared>,
    running: Option<Running>,
    /// The generation of its log, while the manager is stopped because a later one has begun.
    superseded: Option<u64>,
}

#[derive(Debug)]
struct Running {
    consensus: Consensus<State>,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl ManagerRole {
    pub(super) fn new(shared: Arc<Shared>) -> Self {
        Self {
            shared,
            running: None,
            superseded: None,
        }
    }

    /// Starts the node in its saved role.
    pub(super) async fn begin(&mut self, begin: Begin) -> Result<(), NodeError> {
        if !self.shared.local.borrow().is_manager {
            return Ok(());
        }
        let epoch = rand::random;
        match begin {
            Begin::Init(bootstrap) => {
                let listener = self.listen().await?;
                let manager = self.start(Start::Init { epoch: epoch() }, listener).await?;
                manager.init(&bootstrap).await?;
            }
            Begin::Joined => {
                let listener = self.listen().await?;
                self.start(Start::Join, listener).await?;
            }
            Begin::Restart => {
                if let Err(error) = self.restart().await {
                    self.report(&error);
                }
            }
            Begin::Forced => {
                let listener = self.listen().await?;
                let start = Start::ForceNewCluster {
                    epoch: epoch(),
                    now: self.shared.environment.clock.now(),
                };
                let manager = self.start(start, listener).await?;
                let node = self.shared.id;
                manager.decide(Change::ForceNewCluster { node }).await?;
            }
        }
        Ok(())
    }

    /// Applies the role that the managers have assigned until `cancel`, and then shuts down.
    pub(super) async fn run(mut self, cancel: CancellationToken) {
        let mut view = self.shared.view.subscribe();
        let mut followed = self.shared.generation.subscribe();
        while !cancel.is_cancelled() {
            let seen = generation(view.borrow_and_update().index);
            let least = *followed.borrow_and_update();
            self.superseded = self.log_generation().filter(|own| *own < least);
            let done = match (self.shared.wanted(), &self.running) {
                _ if self.superseded.is_some() => self.step_down(seen).await,
                (Some(Role::Manager), None) => self.become_manager(&cancel).await,
                (Some(Role::Worker), _) => self.become_worker(&cancel).await,
                (Some(Role::Manager), Some(_)) | (None, _) => Ok(()),
            };
            if let Err(error) = done {
                self.report(&error);
                cancel.run_until_cancelled(sleep(RETRY_INTERVAL)).await;
                continue;
            }
            self.shared.role_fault.send_replace(None);
            let consensus = self.running.as_ref().map(|it| it.consensus.clone());
            let lost = async {
                match &consensus {
                    Some(consensus) => consensus.lost().await,
                    None => pending().await,
                }
            };
            tokio::select! {
                () = cancel.cancelled() => {}
                () = lost => {
                    self.end().await;
                    // The damage may only show when the log is read.
                    cancel.run_until_cancelled(sleep(RETRY_INTERVAL)).await;
                }
                // `self` keeps the sender.
                _ = view.changed() => {}
                _ = followed.changed() => {}
            }
        }
        self.end().await;
    }

    /// `None` without a log, and while a new log is still empty.
    fn log_generation(&self) -> Option<u64> {
        let of_state = |state: &State| state.cluster_id().map(|_| generation(state.applied()));
        match &self.running {
            Some(running) => running.consensus.with_state(of_state),
            None => self.superseded,
        }
    }

    /// Stops a manager whose log is out of date. `seen` is the generation of the view.
    async fn step_down(&mut self, seen: u64) -> Result<(), NodeError> {
        if self.running.is_some() {
            info!("another manager is rebuilding the cluster; stopping this one");
            self.end().await;
        }
        if self.superseded.is_some_and(|own| own < seen) {
            self.shared.environment.disk.remove_log()?;
            self.shared.change_local(|local| local.is_manager = false);
            self.superseded = None;
            // The view may want a manager again.
            self.shared.generation.send_modify(|_| ());
        }
        Ok(())
    }

    /// Logs an error, and keeps it for `doctor`. A lost log is the cause of whatever fails afterwards.
    fn report(&self, error: &NodeError) {
        let (cause, is_log_lost) = (chain(error), is_loss(error));
        warn!(error = cause, "could not assume this node's role; retrying");
        self.shared.role_fault.send_modify(|known| {
            if is_log_lost || known.as_ref().is_none_or(|known| !known.is_log_lost) {
                *known = Some(RoleFault { cause, is_log_lost });
            }
        });
    }

    /// Whether this node has a log, or should have one.
    fn expects_log(&self) -> bool {
        self.shared.local.borrow().is_manager || self.shared.environment.disk.has_log()
    }

    /// Starts with the existing log.
    async fn restart(&mut self) -> Result<(), NodeError> {
        let listener = self.listen().await?;
        self.start(Start::Restart, listener).await.map(drop)
    }

    /// Becomes a manager, or starts as one again. Without a usable log it gets a new one from the others.
    async fn become_manager(&mut self, cancel: &CancellationToken) -> Result<(), NodeError> {
        if self.expects_log() {
            match self.restart().await {
                Err(error) if is_loss(&error) => self.report(&error),
                done => return done,
            }
        }
        let Some(start) = cancel
            .run_until_cancelled(self.ask_for_log())
            .await
            .transpose()?
        else {
            return Ok(());
        };
        let listener = self.listen().await?;
        let Environment { disk, clock, .. } = &self.shared.environment;
        if let Some(kept) = disk.set_log_aside(clock.now())? {
            warn!(moved_to = %kept.display(), "replacing the damaged Raft log with a copy from the other managers");
        }
        self.shared.role_fault.send_replace(None);
        self.start(start, listener).await.map(drop)
    }

    /// Returns when it is safe to start with an empty log.
    async fn ask_for_log(&self) -> Result<Start, NodeError> {
        self.wait_for_certificate().await?;
        // Try the port before anything is given up.
        drop(self.listen().await?);
        if let Some(epoch) = self.epoch_of_pair().await {
            return Ok(Start::Rejoin { epoch });
        }
        self.shared.release(false).await?;
        Ok(Start::Join)
    }

    /// The epoch of the other manager, if it and this node are the only voters. It cannot release this node without a
    /// majority, and need not: nothing was agreed without it, so its log is complete.
    async fn epoch_of_pair(&self) -> Option<u64> {
        let view = Arc::clone(&self.shared.view.borrow());
        let managers = view
            .members
            .values()
            .filter(|one| one.role == Role::Manager);
        let others: Vec<_> = managers.filter(|one| one.id != self.shared.id).collect();
        let [other] = others[..] else { return None };
        let health = self
            .shared
            .client
            .health(other.id, other.control, RETRY_INTERVAL)
            .await
            .ok()?;
        let is_pair = health.voters == BTreeSet::from([other.id, self.shared.id]);
        health.epoch.filter(|_| is_pair)
    }

    /// Becomes a worker, when the other managers no longer need this one.
    async fn become_worker(&mut self, cancel: &CancellationToken) -> Result<(), NodeError> {
        if !self.expects_log() {
            return Ok(());
        }
        let shared = Arc::clone(&self.shared);
        let is_free = async || {
            let released = cancel.run_until_cancelled(shared.release(true)).await;
            released.transpose().map(|it| it == Some(Released::Free))
        };
        if self.running.is_some() && !is_free().await? {
            return Ok(());
        }
        self.end().await;
        match is_free().await {
            Ok(true) => {
                shared.environment.disk.remove_log()?;
                shared.change_local(|local| local.is_manager = false);
                info!("this node is now a worker");
                Ok(())
            }
            // It was promoted again, or no manager could confirm the demotion: the others may need it.
            unreleased => self.become_manager(cancel).await.and(unreleased.map(drop)),
        }
    }

    /// Other managers accept only nodes with a manager's certificate.
    async fn wait_for_certificate(&self) -> Result<(), NodeError> {
        let mut tls = self.shared.tls.subscribe();
        let is_managers = tls.wait_for(|tls| tls.credentials().identity().role == Role::Manager);
        match timeout(4 * RETRY_INTERVAL, is_managers).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) | Err(_) => Err(NodeError::Uncertified),
        }
    }

    async fn listen(&self) -> Result<Box<dyn Listener>, NodeError> {
        let address = self.shared.local.borrow().listen;
        self.shared
            .environment
            .client_options
            .underlay
            .listen(address)
            .await
            .map_err(|source| NodeError::Listen { address, source })
    }

    async fn start(
        &mut self,
        start: Start,
        listener: Box<dyn Listener>,
    ) -> Result<Manager, NodeError> {
        let environment = &self.shared.environment;
        let options = Options {
            data_dir: environment.disk.directory().to_owned(),
            id: self.shared.id,
            address: self.shared.local.borrow().control,
            timing: environment.timing,
            compaction: environment.compaction,
            vault: environment.disk.vault().clone(),
        };
        let link = Link::new(self.shared.client.clone());
        let consensus = Consensus::start(start, options, link).await?;
        let (clock, down) = (environment.clock.clone(), environment.down.clone());
        let manager = Manager::new(consensus.clone(), clock.clone(), down)
            .with_peers(self.shared.client.clone())
            .with_occupancy(environment.occupancy.clone());
        let tls = self.shared.tls.subscribe();
        let server = Server::new(Arc::new(manager.clone()), tls, clock, environment.limits);
        let counters = server.counters();
        let cancel = CancellationToken::new();
        let mut tasks = JoinSet::new();
        tasks.spawn(server.serve(listener, cancel.clone()));
        let (own, ending) = (manager.clone(), cancel.clone());
        tasks.spawn(async move {
            let periodic = join(manager::run_leader_tasks(own.clone()), own.check_touch());
            ending.run_until_cancelled(periodic).await;
        });
        self.running = Some(Running {
            consensus,
            cancel,
            tasks,
        });
        self.shared.change_local(|local| local.is_manager = true);
        info!("this node is now a manager");
        self.shared.managing.send_replace(Some(Managing {
            manager: manager.clone(),
            counters,
        }));
        Ok(manager)
    }

    /// Stops the manager on this node; its log stays.
    pub(super) async fn end(&mut self) {
        self.shared.managing.send_replace(None);
        let Some(mut running) = self.running.take() else {
            return;
        };
        running.cancel.cancel();
        while let Some(ended) = running.tasks.join_next().await {
            if let Err(error) = ended {
                error!(error = chain(&error), "BUG: a manager task panicked");
            }
        }
        running.consensus.shutdown().await;
    }
}

fn is_loss(error: &NodeError) -> bool {
    matches!(error, NodeError::Consensus(OpenError::Store(fault)) if fault.is_loss())
}
