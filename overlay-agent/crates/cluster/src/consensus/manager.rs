//! One manager's instance of the consensus: start, status and shutdown.

use std::{
    collections::BTreeMap,
    fmt,
    net::SocketAddr,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
};

use overlay_model::NodeId;
use tokio::{
    sync::{Mutex, watch},
    time::timeout,
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use super::{
    Leader, OpenError, Options, StateMachine, StoreError, Transport,
    network::{Contacts, Network},
    store::{Epoch, FileMedium, LogStore, Machine, MachineStore, Store},
    supervisor::supervise,
    types::{Peer, Raft},
};

/// How a manager starts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Start {
    /// As the only voter of a new swarm.
    Init {
        /// 64 random bits, not zero.
        epoch: u64,
    },
    /// Without a log, until the leader of a swarm adds it.
    Join,
    /// Without a log, as a voter that the leader still counts on. It votes at once, so this is only safe if the other
    /// voters have every entry that this one has confirmed.
    Rejoin {
        /// The epoch of the others.
        epoch: u64,
    },
    /// With its existing log.
    Restart,
    /// With its existing log, as the only voter of a swarm that has no other manager any more. The previous managers
    /// are excluded and must join again.
    ForceNewCluster {
        /// 64 random bits, not zero.
        epoch: u64,
        /// Seconds since 1970.
        now: u64,
    },
}

/// One manager's instance of the consensus. Clones share it.
///
/// Runs until `shutdown`.
pub struct Consensus<S> {
    pub(super) inner: Arc<Inner<S>>,
}

pub(super) struct Inner<S> {
    pub(super) options: Options,
    pub(super) store: Arc<Store>,
    pub(super) epoch: Arc<Epoch>,
    pub(super) machine: Arc<Machine<S>>,
    pub(super) contacts: Arc<Contacts>,
    pub(super) engine: watch::Sender<Engine>,
    pub(super) leader: watch::Sender<Option<Leader>>,
    /// Allows one change of the voters at a time.
    pub(super) changing: Mutex<()>,
    /// Whether this leader is waiting for another one to take over.
    pub(super) is_resigning: AtomicBool,
    pub(super) stop: CancellationToken,
    pub(super) tasks: TaskTracker,
}

/// Whether openraft runs.
#[derive(Clone)]
pub(super) enum Engine {
    Running(Raft),
    Failed(StoreError),
    Stopped,
}

impl<S> Clone for Consensus<S> {
    fn clone(&self) -> Self {
        Self {
            inner: Arc::clone(&self.inner),
        }
    }
}

impl<S> fmt::Debug for Consensus<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Consensus")
            .field("id", &self.inner.options.id)
            .field("leader", &*self.inner.leader.borrow())
            .finish_non_exhaustive()
    }
}

impl<S: StateMachine> Consensus<S> {
    /// Starts a manager. With `Init` and `ForceNewCluster` it leads when this returns; otherwise that may depend on
    /// other managers. The state immediately contains the newest snapshot and the log up to the last known commit.
    pub async fn start(
        start: Start,
        options: Options,
        transport: impl Transport,
    ) -> Result<Self, OpenError> {
        let medium = FileMedium::new(&options.data_dir, &options.vault);
        let id = options.id;
        let open = move || match start {
            Start::Init { epoch } | Start::Rejoin { epoch } => {
                Store::create(medium, id, epoch.max(1))
            }
            Start::Join => Store::create(medium, id, 0),
            Start::Restart | Start::ForceNewCluster { .. } => Store::open(medium, id),
        };
        Self::start_on(start, options, transport, open).await
    }

    /// `start` on a medium with an initialised store.
    #[cfg(test)]
    pub(super) async fn start_in(
        medium: impl super::store::Medium,
        start: Start,
        options: Options,
        transport: impl Transport,
    ) -> Result<Self, OpenError> {
        let id = options.id;
        Self::start_on(start, options, transport, move || Store::open(medium, id)).await
    }

    async fn start_on<T: Transport>(
        start: Start,
        options: Options,
        transport: T,
        open: impl FnOnce() -> Result<Store, StoreError> + Send + 'static,
    ) -> Result<Self, OpenError> {
        options.raft()?;
        let forced = match start {
            Start::ForceNewCluster { epoch, now } => Some((epoch.max(1), now)),
            Start::Init { .. } | Start::Join | Start::Rejoin { .. } | Start::Restart => None,
        };
        let (id, peer) = (options.id.into(), Peer::at(options.address));
        let prepare = move || {
            let store = open()?;
            if let Some(forced) = forced {
                store.force_single_voter::<S>(id, peer, forced)?;
            }
            let store = Arc::new(store);
            let epoch = Epoch::load(Arc::clone(&store))?;
            let machine = Machine::load(&store)?;
            Ok::<_, StoreError>((store, epoch, machine))
        };
        let (store, epoch, machine) = tokio::task::spawn_blocking(prepare)
            .await
            .map_err(|_panicked| OpenError::Stopped)??;
        let inner = Arc::new(Inner {
            options,
            store,
            epoch: Arc::new(epoch),
            machine: Arc::new(machine),
            contacts: Arc::default(),
            engine: watch::Sender::new(Engine::Stopped),
            leader: watch::Sender::new(None),
            changing: Mutex::default(),
            is_resigning: AtomicBool::new(false),
            stop: CancellationToken::new(),
            tasks: TaskTracker::new(),
        });
        let transport = Arc::new(transport);
        let raft = inner.run(&transport).await?;
        let this = Self {
            inner: Arc::clone(&inner),
        };
        inner.engine.send_replace(Engine::Running(raft.clone()));
        inner
            .tasks
            .spawn(supervise(Arc::clone(&inner), transport, raft.clone()));
        inner.tasks.close();
        match this.wait_until_ready(start, &raft).await {
            Ok(()) => Ok(this),
            Err(error) => {
                this.shutdown().await;
                Err(error)
            }
        }
    }

    async fn wait_until_ready(&self, start: Start, raft: &Raft) -> Result<(), OpenError> {
        let options = &self.inner.options;
        match start {
            Start::Join | Start::Rejoin { .. } | Start::Restart => return Ok(()),
            Start::ForceNewCluster { .. } => {}
            Start::Init { .. } => {
                let voters = BTreeMap::from([(options.id.into(), Peer::at(options.address))]);
                if let Err(error) = raft.initialize(voters).await {
                    return Err(if error.api_error().is_some() {
                        OpenError::Initialised
                    } else {
                        self.inner
                            .store
                            .take_fault()
                            .map_or(OpenError::Stopped, OpenError::Store)
                    });
                }
            }
        }
        let mut leader = self.inner.leader.subscribe();
        let leads = leader.wait_for(|leader| leader.is_some_and(|leader| leader.id == options.id));
        match timeout(options.timing.request, leads).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(OpenError::Stopped),
            Err(_) => Err(OpenError::NoLeader),
        }
    }

    /// Stops this instance, and returns when its file is closed.
    pub async fn shutdown(&self) {
        self.inner.stop.cancel();
        self.inner.tasks.wait().await;
    }

    /// Encrypts or decrypts the store after autolock has changed. Writes wait meanwhile.
    pub async fn convert(&self) -> Result<(), StoreError> {
        Arc::clone(&self.inner.store)
            .spawn_blocking(Store::convert)
            .await
    }

    /// Completes when the store turns out to be damaged or missing.
    pub async fn lost(&self) {
        let mut engine = self.inner.engine.subscribe();
        let is_lost = |engine: &Engine| matches!(engine, Engine::Failed(fault) if fault.is_loss());
        // `self` keeps the sender.
        drop(engine.wait_for(is_lost).await);
    }

    pub fn path(&self) -> &Path {
        self.inner.store.path()
    }

    pub fn id(&self) -> NodeId {
        self.inner.options.id
    }

    /// Distinguishes this swarm's managers from those of other swarms; `None` until it is known.
    pub fn epoch(&self) -> Option<u64> {
        self.inner.epoch.get()
    }

    /// The managers that vote, sorted.
    pub fn voters(&self) -> Vec<(NodeId, SocketAddr)> {
        let Engine::Running(raft) = &*self.inner.engine.borrow() else {
            return Vec::new();
        };
        let metrics = raft.metrics();
        let metrics = metrics.borrow();
        let membership = metrics.membership_config.membership();
        let mut voters: Vec<_> = membership
            .voter_ids()
            .filter_map(|id| Some((id.into(), membership.get_node(&id)?.address)))
            .collect();
        voters.sort_unstable();
        voters
    }

    /// The number of the last election, and the index of the last entry in this manager's log; zeros while it does not
    /// run.
    pub fn position(&self) -> (u64, u64) {
        let Engine::Running(raft) = &*self.inner.engine.borrow() else {
            return (0, 0);
        };
        let metrics = raft.metrics();
        let metrics = metrics.borrow();
        let last_index = metrics.last_log_index.unwrap_or_default();
        (metrics.current_term, last_index)
    }

    /// Whether the vote of a manager counts, or did by the last list of voters that was agreed on. Until there is a newer
    /// one, others may still elect this manager, and it must hear of a log that is longer than its own.
    pub fn counts_vote(&self, id: NodeId) -> bool {
        let is_voter = self.voters().iter().any(|(voter, _)| *voter == id);
        is_voter || self.inner.machine.agreed_voters().contains(&id)
    }

    /// The failure that currently prevents this manager from writing, if there is one.
    pub fn fault(&self) -> Option<StoreError> {
        match &*self.inner.engine.borrow() {
            Engine::Failed(fault) => Some(fault.clone()),
            Engine::Running(_) | Engine::Stopped => None,
        }
    }
}

impl<S: StateMachine> Inner<S> {
    /// Starts openraft on the store.
    pub(super) async fn run<T: Transport>(&self, transport: &Arc<T>) -> Result<Raft, OpenError> {
        let network = Network {
            transport: Arc::clone(transport),
            epoch: Arc::clone(&self.epoch),
            contacts: Arc::clone(&self.contacts),
            retry: self.options.timing.heartbeat,
        };
        let config = Arc::new(self.options.raft()?);
        let log = LogStore::new(Arc::clone(&self.store));
        let machine = MachineStore::new(Arc::clone(&self.machine), Arc::clone(&self.store));
        Raft::new(self.options.id.into(), config, network, log, machine)
            .await
            .map_err(|fatal| OpenError::Store(self.fault_behind(&fatal)))
    }

    /// The store's failure that stopped openraft.
    pub(super) fn fault_behind(&self, fatal: &dyn fmt::Display) -> StoreError {
        self.store.take_fault().unwrap_or_else(|| StoreError::Io {
            operation: "use",
            path: self.store.path().to_owned(),
            reason: fatal.to_string(),
        })
    }
}
