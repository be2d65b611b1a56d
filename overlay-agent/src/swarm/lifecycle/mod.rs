//! The lifecycle of a node: it joins a swarm, is a member, and leaves it. One change at a time.

mod init;
mod join;
mod leave;
mod unlock;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_api::{ApiError, refusals, types::Event};
use overlay_cluster::{
    client::ClientOptions,
    manager,
    node::{Begin, Disk, LocalNode, Setup},
    pki::{Clock, Credentials},
    service::Host,
};
use overlay_config::{Settings, SwarmSettings};
use overlay_model::{Availability, NodeId, Role, chain};
use tokio::{
    net::lookup_host,
    sync::{Mutex, broadcast, mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::{
    Planes,
    addresses::NodeAddresses,
    advice, beside_docker,
    member::{Access, Context, Member, MemberError, remove_plane},
    relocation::configured,
};
use crate::{owner::remove_endpoints, supervisor::TaskError};

/// Time between two attempts to start.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Time between two checks of the host's name and addresses.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Starts and ends this node's membership in a swarm.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    pub(super) context: Context,
    pub(super) swarm: SwarmSettings,
    pub(super) member: Mutex<Option<Running>>,
    access: watch::Sender<Option<Arc<Access>>>,
    /// Why the last attempt to resume the membership has failed.
    obstacle: watch::Sender<Option<ApiError>>,
    /// Errors that end the membership.
    failures: mpsc::UnboundedSender<TaskError>,
}

#[derive(Debug)]
pub(super) struct Running {
    /// Cancelled first: from then on tasks may end.
    may_end: CancellationToken,
    cancel: CancellationToken,
    done: tokio::task::JoinHandle<()>,
}

impl Lifecycle {
    /// A node that has not started as a member yet. Errors that end a later membership come out of the receiver.
    pub(crate) fn new(
        settings: Settings,
        swarm: SwarmSettings,
        planes: Planes,
        events: broadcast::Sender<Event>,
    ) -> (Self, mpsc::UnboundedReceiver<TaskError>) {
        let (failures, receiver) = mpsc::unbounded_channel();
        let life = Self {
            context: Context {
                disk: Disk::new(&settings.data_dir),
                settings,
                planes: Arc::new(planes),
                events,
                clock: Clock::system(),
            },
            swarm,
            member: Mutex::default(),
            access: watch::Sender::new(None),
            obstacle: watch::Sender::new(None),
            failures,
        };
        (life, receiver)
    }

    pub(crate) fn access(&self) -> Result<Arc<Access>, ApiError> {
        let access = self.access.borrow().clone();
        access.ok_or_else(|| self.absence())
    }

    /// Changes whenever this node starts or stops running as a member.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<Access>>> {
        self.access.subscribe()
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.context.disk
    }

    /// Why there is no access to a swarm.
    pub(crate) fn absence(&self) -> ApiError {
        if self.disk().has_node() {
            let obstacle = self.obstacle.borrow().clone();
            obstacle.unwrap_or_else(refusals::not_taken_up)
        } else {
            refusals::not_in_swarm()
        }
    }

    /// Access to the swarm as a manager.
    pub(crate) fn manager_access(&self) -> Result<Arc<Access>, ApiError> {
        let access = self.access()?;
        match (access.role(), access.manager()) {
            (Role::Manager, Some(_)) => Ok(access),
            (Role::Manager, None) => Err(access
                .manager_fault()
                .unwrap_or_else(refusals::not_a_manager)),
            (Role::Worker, _) => Err(refusals::not_a_manager()),
        }
    }

    /// Resumes the membership of an earlier agent, if that is possible at once.
    pub(crate) async fn begin(&self) {
        let obstacle = self.resume().await.err().map(|error| self.explain(&error));
        let before = self.obstacle.send_replace(obstacle.clone());
        if let Some(ApiError { error, help, .. }) =
            obstacle.filter(|now| before.as_ref() != Some(now))
        {
            error!(help, "{error}");
        }
    }

    /// What keeps this node from starting, and what to do.
    fn explain(&self, error: &MemberError) -> ApiError {
        let disk = self.disk();
        let is_final = error.is_final();
        if !is_final && disk.is_locked() {
            return refusals::locked();
        }
        let help = if is_final {
            let id = disk
                .node()
                .ok()
                .flatten()
                .map(|local| local.node.to_string());
            let name = id.as_ref().unwrap_or(&self.context.settings.node);
            advice::lost_identity(name, disk.has_log())
        } else {
            "fix the cause; the agent retries every few seconds, and traffic is unaffected"
                .to_owned()
        };
        let why = chain(error);
        let what = refusals::not_taken_up().error;
        ApiError::unavailable(format!("{what}: {why}")).with_help(help)
    }

    /// Resumes the membership whenever the node has one and it does not run. Never ends.
    pub(crate) async fn run(&self) {
        let mut access = self.access.subscribe();
        loop {
            if access.borrow_and_update().is_some() {
                match timeout(ADDRESS_CHECK_INTERVAL, access.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_ended)) => return,
                    Err(_elapsed) => self.follow_host().await,
                }
                continue;
            }
            sleep(RETRY_INTERVAL).await;
            if self.context.disk.has_node() {
                self.begin().await;
            }
        }
    }

    /// Resumes the membership of an earlier agent. Managers need not answer.
    async fn resume(&self) -> Result<(), MemberError> {
        let mut member = self.member.lock().await;
        if member.is_some() {
            return Ok(());
        }
        let Some(prepared) = self.setup().resume().await? else {
            info!("waiting for `overlay swarm init` or `overlay swarm join`");
            return Ok(());
        };
        let local = self.with_current_settings(prepared.local);
        let started = Member::start(&self.context, local, prepared.credentials, Begin::Restart);
        *member = Some(self.start(started.await?));
        Ok(())
    }

    pub(super) fn setup(&self) -> Setup {
        Setup {
            disk: self.disk().clone(),
            clock: self.context.clock.clone(),
            options: ClientOptions::tcp(manager::jitter()),
        }
    }

    /// This node's certificate. A manager that has lost it issues itself a new one.
    pub(super) fn credentials(&self, local: &LocalNode) -> Result<Credentials, MemberError> {
        Ok(self.setup().credentials(local)?)
    }

    /// Refuses a node that is part of a swarm, and says what to do if it cannot take part.
    fn refuse_member(&self, running: Option<&Running>) -> Result<(), ApiError> {
        let mut refusal = refusals::already_in_swarm();
        if running.is_some() {
            return Err(refusal);
        }
        if self.disk().has_node() {
            let obstacle = self.absence();
            refusal.error = format!("{}; {}", refusal.error, obstacle.error);
            refusal.help = obstacle.help;
            return Err(refusal);
        }
        Ok(())
    }

    /// Removes what is left of an earlier membership. Returns a warning if a manager's files were kept.
    fn clear(&self) -> Result<Vec<String>, ApiError> {
        // Otherwise the next swarm would take them for endpoints of its own network with the same VNI.
        let settings = &self.context.settings;
        let removed = remove_endpoints(&settings.data_dir, &settings.run_dir);
        removed.map_err(|error| ApiError::internal(&error))?;
        remove_plane(settings);
        let kept = self.disk().clear(self.context.clock.now());
        Ok(advice::kept(
            kept.map_err(|error| ApiError::internal(&error))?,
        ))
    }

    /// [`Self::clear`], if anything is left.
    fn clear_leftovers(&self) -> Result<Vec<String>, ApiError> {
        if self.disk().directory().exists() {
            self.clear()
        } else {
            Ok(Vec::new())
        }
    }

    /// The configured addresses and ports, clear of those that Docker's swarm needs.
    fn clear_settings(&self) -> SwarmSettings {
        if self.context.settings.docker.is_there() {
            beside_docker::clear(self.swarm.clone())
        } else {
            self.swarm.clone()
        }
    }

    /// Stops. Everything in the kernel and on disk stays as it is.
    pub(crate) async fn end(&self) {
        let running = self.member.lock().await.take();
        if let Some(running) = running {
            self.stop(running).await;
        }
    }

    pub(super) async fn stop(&self, running: Running) {
        self.access.send_replace(None);
        self.context.planes.send_replace(None);
        running.may_end.cancel();
        running.cancel.cancel();
        if let Err(error) = running.done.await {
            error!(%error, "BUG: could not wait for the background tasks to stop");
        }
    }

    pub(super) fn start(&self, started: Member) -> Running {
        let Member { access, tasks } = started;
        let cancel = tasks.token();
        self.access.send_replace(Some(access));
        self.obstacle.send_replace(None);
        let failures = self.failures.clone();
        let may_end = CancellationToken::new();
        let finished = tasks.wait(may_end.clone());
        #[expect(
            clippy::disallowed_methods,
            reason = "it outlives the request that starts it; `Running` waits for it"
        )]
        let done = tokio::spawn(async move {
            if let Err(error) = finished.await
                && let Err(unsent) = failures.send(error)
            {
                error!(
                    error = chain(&unsent.0),
                    "a background task failed during shutdown"
                );
            }
        });
        Running {
            may_end,
            cancel,
            done,
        }
    }

    pub(super) fn hostname(&self) -> String {
        let settings = &self.context.settings;
        settings
            .current_name()
            .unwrap_or_else(|| settings.node.clone())
    }

    pub(super) fn host(&self, node_addresses: NodeAddresses, availability: Availability) -> Host {
        Host {
            hostname: self.hostname(),
            data_path: node_addresses.data_path,
            gossip: node_addresses.gossip,
            control: node_addresses.control,
            availability,
            is_translated: node_addresses.behind.is_some(),
        }
    }

    fn local(
        &self,
        (node, role): (NodeId, Role),
        node_addresses: NodeAddresses,
        managers: Vec<SocketAddr>,
    ) -> LocalNode {
        LocalNode {
            node,
            hostname: self.hostname(),
            listen: node_addresses.listen,
            control: node_addresses.control,
            gossip: node_addresses.gossip,
            data_path: node_addresses.data_path,
            behind: node_addresses.behind,
            managers,
            is_manager: role == Role::Manager,
            epoch: None,
            configured: Some(configured(&self.swarm)),
        }
    }
}

/// The addresses of a manager.
pub(super) async fn resolve(remote: &str) -> Result<Vec<SocketAddr>, ApiError> {
    let unknown = |reason: String| {
        ApiError::bad_request(format!(
            "could not resolve the manager address {remote}: {reason}"
        ))
        .with_help("specify an address and port, such as 192.0.2.1:2377")
    };
    let found = lookup_host(remote).await;
    let found: Vec<SocketAddr> = found.map_err(|error| unknown(error.to_string()))?.collect();
    if found.is_empty() {
        return Err(unknown("no addresses found".to_owned()));
    }
    Ok(found)
}
