//! A node in its swarm, without its data plane: its identity, the managers' state, and its role.
//!
//! | task | input | output |
//! |---|---|---|
//! | `watcher` (two) | the managers' stream | the view: for all receivers, and on disk |
//! | `role` | the view | this node as a manager or as a worker |
//! | `renewal` | time, the view | certificates |
//! | `autolock` | the managers' state, the role | encrypted or decrypted files |
//! | `relocation` | the managers' data about this node | this node's host name and addresses, sent to them |
//!
//! Time, network and disk are arguments, so that simulations run many nodes in virtual time.
//!
//! [`Node::start`] and [`Tasks::run`] return boxes. An `async fn` is compiled by the crate that awaits it, so the agent
//! would compile all of consensus again after each change.

mod autolock;
pub mod backup;
mod disk;
mod error;
mod relocation;
mod renewal;
mod role;
mod setup;
#[cfg(test)]
mod tests;
mod view_file;
mod watcher;

use std::{
    mem,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

pub use disk::{Configured, Disk, DiskError, DockerNode, LocalNode};
pub use error::{NodeError, RenewError};
use futures_util::future::BoxFuture;
use overlay_model::{ClusterView, NodeId, Role, ServiceId, chain};
pub use role::RoleFault;
pub use setup::{Prepared, Setup};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use self::role::ManagerRole;
use crate::{
    client::{Client, ClientOptions},
    consensus::{Compaction, Timing, generation},
    manager::{Bootstrap, Down, Manager, Occupancy},
    pki::{Clock, Credentials, tls::Tls},
    server::{Counters, Limits, Released},
};

/// How long a node without a view waits for the first one.
const FIRST_VIEW_TIMEOUT: Duration = Duration::from_secs(20);

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// What a node needs from its host.
#[derive(Clone, Debug)]
pub struct Environment {
    pub disk: Disk,
    pub clock: Clock,
    pub client_options: ClientOptions,
    /// Nodes that do not answer.
    pub down: Down,
    /// Addresses that endpoints have; `None` in simulations.
    pub occupancy: Option<Occupancy>,
    /// Timeouts of its consensus.
    pub timing: Timing,
    pub compaction: Compaction,
    /// Limits of its API as a manager.
    pub limits: Limits,
}

/// How a node starts.
#[derive(Debug)]
pub enum Begin {
    /// As the first node of a new swarm.
    Init(Box<Bootstrap>),
    /// With the result of its join.
    Joined,
    /// With its files.
    Restart,
    /// With its files, as the only manager.
    Forced,
}

/// A running node. Clones share it.
#[derive(Clone, Debug)]
pub struct Node {
    shared: Arc<Shared>,
}

/// The state that the tasks of a node share.
#[derive(Debug)]
struct Shared {
    id: NodeId,
    environment: Environment,
    client: Client,
    /// A task saves every change.
    local: watch::Sender<LocalNode>,
    tls: watch::Sender<Arc<Tls>>,
    /// The last view from the managers.
    received: watch::Sender<Arc<ClusterView>>,
    view_file: view_file::ViewFile,
    /// The same with this node's own current host name and addresses.
    view: watch::Sender<Arc<ClusterView>>,
    managing: watch::Sender<Option<Managing>>,
    role_fault: watch::Sender<Option<RoleFault>>,
    /// Whether a manager has refused this node as removed, and none has accepted it since.
    is_refused: AtomicBool,
    /// Position in the log of the autolock setting that was applied to the files, or why that failed.
    autolock: watch::Sender<Result<u64, String>>,
    /// Views and logs of earlier generations are out of date.
    generation: watch::Sender<u64>,
}

/// The manager on this node.
#[derive(Clone, Debug)]
pub struct Managing {
    pub manager: Manager,
    /// The counters of its port.
    pub counters: Arc<Counters>,
}

#[derive(Debug)]
pub struct Tasks {
    shared: Arc<Shared>,
    role: ManagerRole,
}

impl Node {
    /// Starts the node. After an error nothing runs, and the files are still there.
    ///
    /// A node that only restarts needs no free space, and a manager neither its port nor its log: it tries again until
    /// it has them.
    pub fn start(
        environment: Environment,
        local: LocalNode,
        credentials: Credentials,
        begin: Begin,
    ) -> BoxFuture<'static, Result<(Self, Tasks), NodeError>> {
        Box::pin(Self::starting(environment, local, credentials, begin))
    }

    async fn starting(
        environment: Environment,
        mut local: LocalNode,
        credentials: Credentials,
        begin: Begin,
    ) -> Result<(Self, Tasks), NodeError> {
        local.is_manager |= environment.disk.has_log();
        let is_first_node = matches!(begin, Begin::Init(_));
        let tls = Arc::new(Tls::new(credentials, environment.clock.clone())?);
        let (tls, tls_now) = watch::channel(tls);
        let client = Client::new(
            tls_now,
            local.managers.clone(),
            environment.client_options.clone(),
        );
        let kept = environment.disk.view();
        let received = watch::Sender::default();
        let shared = Arc::new(Shared {
            id: local.node,
            client,
            local: watch::Sender::new(local),
            tls,
            view_file: view_file::ViewFile::new(environment.disk.clone(), received.subscribe()),
            received,
            view: watch::Sender::default(),
            managing: watch::Sender::new(None),
            role_fault: watch::Sender::new(None),
            is_refused: AtomicBool::new(false),
            autolock: watch::Sender::new(Ok(0)),
            generation: watch::Sender::new(0),
            environment,
        });
        let mut role = ManagerRole::new(Arc::clone(&shared));
        let starting = async {
            role.begin(begin).await?;
            if let Some(view) = kept {
                shared.publish(view);
                shared.view_file.mark_saved();
            } else {
                shared.publish(first_view(&shared).await?);
                shared.view_file.save();
            }
            shared.find_managers();
            shared.remember_managers();
            let saved = shared.save_local();
            if is_first_node {
                saved?;
            }
            Ok(())
        };
        let started: Result<(), NodeError> = starting.await;
        if let Err(error) = started {
            role.end().await;
            return Err(error);
        }
        let node = Self {
            shared: Arc::clone(&shared),
        };
        Ok((node, Tasks { shared, role }))
    }

    pub fn id(&self) -> NodeId {
        self.shared.id
    }

    /// Its saved identity and addresses.
    pub fn local(&self) -> LocalNode {
        self.shared.local.borrow().clone()
    }

    /// Gives this node another host name, and reports that to the managers.
    pub fn rename(&self, hostname: String) {
        self.shared.change_local(|local| local.hostname = hostname);
        self.shared
            .received
            .send_modify(|received| self.shared.show(received));
    }

    /// Notes to which node of Docker's swarm this membership belongs.
    pub fn set_docker(&self, docker: DockerNode) {
        self.shared
            .change_local(|local| local.docker = Some(docker));
    }

    /// The generation of its view.
    pub fn generation(&self) -> u64 {
        generation(self.shared.received.borrow().index)
    }

    /// Tells it the swarm's generation and managers. From then on it takes no view of an earlier generation, and stops
    /// being a manager with a log of one.
    pub fn follow(&self, generation: u64, managers: &[SocketAddr]) {
        if generation > self.generation() {
            self.shared.client.set_managers(managers.to_vec());
        }
        self.shared
            .generation
            .send_if_modified(|known| mem::replace(known, generation) != generation);
    }

    /// Asks these addresses for the view, and follows a manager there if it has a later generation. If it has an earlier one,
    /// they learn that.
    pub async fn look_for_successor(&self, addresses: Vec<SocketAddr>) {
        let options = self.shared.environment.client_options.clone();
        let client = Client::new(self.tls(), addresses.clone(), options);
        let Ok(Ok(view)) = timeout(RETRY_INTERVAL, watcher::first(&client)).await else {
            return;
        };
        let own = self.shared.received.borrow().index;
        if generation(view.index) > generation(own) {
            self.follow(generation(view.index), &managers(&view));
        } else if generation(view.index) < generation(own) {
            for manager in addresses {
                watcher::report_ahead(&client, manager, own).await;
            }
        }
    }

    /// Whether the managers have removed it. Its last view may not say so.
    pub fn is_removed(&self) -> bool {
        !self.is_known() || self.shared.is_refused.load(Ordering::Relaxed)
    }

    /// Whether it is a member according to its view.
    pub fn is_known(&self) -> bool {
        self.shared.wanted().is_some()
    }

    /// Reports a node at an unexpected address, or an unknown node. This finds managers that are new or have moved.
    pub fn address_observed(&self, node: NodeId, address: IpAddr) {
        let view = self.shared.view.borrow();
        let known = view.members.get(&node).map(|member| member.control);
        if known.is_none_or(|known| known.ip() != address) {
            // Most swarms use the same port on all managers.
            let port = known.unwrap_or(self.shared.local.borrow().control).port();
            let address = SocketAddr::new(address, port);
            self.shared.client.observe_address(node, address);
        }
    }

    pub fn client(&self) -> &Client {
        &self.shared.client
    }

    /// The managers' view, with this node's own current host name and addresses.
    pub fn view(&self) -> watch::Receiver<Arc<ClusterView>> {
        self.shared.view.subscribe()
    }

    /// Returns when the leases of the present view, and an endpoint's service, are on disk. A failure is only logged.
    pub async fn save_for_endpoint(&self, service: Option<ServiceId>) {
        let shared = Arc::clone(&self.shared);
        let save = move || shared.view_file.save_for_endpoint(service);
        drop(tokio::task::spawn_blocking(save).await);
    }

    pub fn tls(&self) -> watch::Receiver<Arc<Tls>> {
        self.shared.tls.subscribe()
    }

    /// The manager on this node; `None` on a worker.
    pub fn managing(&self) -> Option<Managing> {
        self.shared.managing.borrow().clone()
    }

    /// Why this node does not run as the manager that it should be.
    pub fn role_fault(&self) -> Option<RoleFault> {
        self.shared.role_fault.borrow().clone()
    }

    /// Position in the log of the autolock setting that was applied to this node's files, or why that failed.
    pub fn autolock(&self) -> watch::Receiver<Result<u64, String>> {
        self.shared.autolock.subscribe()
    }

    pub fn disk(&self) -> &Disk {
        &self.shared.environment.disk
    }

    /// Waits until the managers no longer need this node, so that its log can be deleted. Returns false if they do not
    /// confirm that within `time_limit`.
    pub async fn is_released(&self, time_limit: Duration) -> bool {
        if self.managing().is_none() {
            return true;
        }
        let released = async {
            loop {
                match self.shared.release(true).await {
                    Ok(Released::Free) => return,
                    Ok(Released::Wanted) => {}
                    Err(error) => info!(
                        error = chain(&error),
                        "could not leave the Raft cluster yet; retrying"
                    ),
                }
                sleep(Duration::from_millis(200)).await;
            }
        };
        timeout(time_limit, released).await.is_ok()
    }
}

impl Tasks {
    /// Runs the node until `cancel`. All files stay.
    pub fn run(self, cancel: CancellationToken) -> BoxFuture<'static, ()> {
        let Self { shared, role } = self;
        Box::pin(async move {
            // A task of its own, so that new views do not wait for the disk.
            let (mut saving, (saved, stop)) =
                (JoinSet::new(), (Arc::clone(&shared), cancel.clone()));
            saving.spawn(async move { saved.view_file.keep(stop).await });
            tokio::join!(
                role.run(cancel.clone()),
                saving.join_all(),
                cancel.run_until_cancelled(shared.keep_local()),
                cancel.run_until_cancelled(watcher::run(&shared)),
                cancel.run_until_cancelled(autolock::run(&shared)),
                cancel.run_until_cancelled(renewal::renew(&shared)),
                cancel.run_until_cancelled(relocation::report(&shared)),
            );
        })
    }
}

impl Shared {
    fn change_local(&self, change: impl FnOnce(&mut LocalNode)) {
        self.local.send_if_modified(|local| {
            let before = local.clone();
            change(local);
            *local != before
        });
    }

    /// Writes `node.json`, unless it is up to date.
    fn save_local(&self) -> Result<(), DiskError> {
        let (disk, local) = (&self.environment.disk, self.local.borrow().clone());
        if disk
            .node()
            .is_ok_and(|saved| saved.as_ref() == Some(&local))
        {
            return Ok(());
        }
        disk.save_node(&local)
    }

    /// Saves every change of the local node, and repeats a write that fails. Never ends.
    async fn keep_local(&self) {
        let mut local = self.local.subscribe();
        local.mark_changed();
        while local.changed().await.is_ok() {
            if let Err(error) = self.save_local() {
                warn!(error = chain(&error), "could not save node.json; retrying");
                while self.save_local().is_err() {
                    sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Updates the client's list of managers. It contains this node as long as it has the log, whatever the view says:
    /// it may be the only one that leads.
    fn find_managers(&self) {
        let mut known = managers(&self.view.borrow());
        let local = self.local.borrow();
        if local.is_manager && !known.contains(&local.control) {
            known.push(local.control);
        }
        drop(local);
        self.client.set_managers(known);
    }

    /// Saves the managers' addresses for the next start.
    fn remember_managers(&self) {
        let managers = self.client.all_managers();
        self.change_local(|local| local.managers = managers);
    }

    /// Sends a view to all receivers.
    fn publish(&self, new: ClusterView) {
        // One step, so that whoever sees a lease can have it saved.
        self.received.send_modify(|received| {
            *received = Arc::new(new);
            self.show(received);
        });
    }

    /// Sends the managers' view with this node's own name and addresses.
    fn show(&self, received: &Arc<ClusterView>) {
        let mut view = Arc::clone(received);
        let local = self.local.borrow().clone();
        if relocation::is_outdated(received, &local) || local.behind.is_some() {
            relocation::correct(Arc::make_mut(&mut view), &local);
        }
        self.view.send_replace(view);
    }

    /// The role that the managers want for this node; `None` if it is not a member.
    fn wanted(&self) -> Option<Role> {
        let view = self.view.borrow();
        view.members.get(&self.id).map(|member| member.role)
    }

    /// Asks whether this node's log can be deleted.
    async fn release(&self, holds_log: bool) -> Result<Released, NodeError> {
        let released = self.client.release(holds_log).await;
        released.map_err(|error| NodeError::Release(error.into()))
    }
}

pub fn managers(view: &ClusterView) -> Vec<SocketAddr> {
    view.members
        .values()
        .filter(|member| member.role == Role::Manager)
        .map(|member| member.control)
        .collect()
}

async fn first_view(shared: &Shared) -> Result<ClusterView, NodeError> {
    let view = timeout(FIRST_VIEW_TIMEOUT, watcher::first(&shared.client))
        .await
        .map_err(|_elapsed| NodeError::Timeout)?;
    view.map_err(|error| NodeError::NoView(error.into()))
}
