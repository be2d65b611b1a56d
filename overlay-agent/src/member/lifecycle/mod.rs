//! Swarm membership: init, join, resume, relocate, restore, rebuild and leave. One change runs at a time.

mod docker_addresses;
mod docker_defaults;
mod following;
mod init;
mod join;
mod leave;
mod relocate;
mod restore;
mod unlock;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_api::{ApiError, refusals, types::Event};
use overlay_cluster::{
    client::ClientOptions,
    manager,
    node::{Begin, Disk, DockerNode, LocalNode, Setup},
    pki::{Clock, Credentials},
    server::Host,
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

use self::relocate::configured;
pub(crate) use self::{
    docker_addresses::docker_addresses,
    following::{Rebuild, Rebuilt},
};
use super::{
    Planes,
    addresses::NodeAddresses,
    advice, how_to_join,
    running::{Access, Context, Member, MemberError, remove_plane},
};
use crate::{
    owner::remove_endpoints,
    problems::{Kind, Problems},
    supervisor::TaskError,
};

const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// How often to check the host's name and addresses.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Starts and ends this node's membership in a swarm.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    context: Context,
    swarm: SwarmSettings,
    member: Mutex<Option<Running>>,
    access: watch::Sender<Option<Arc<Access>>>,
    /// Why the last attempt to resume the membership failed.
    resume_error: watch::Sender<Option<ResumeError>>,
    /// This host's node ID in Docker's swarm, as Docker's API has named it.
    confirmed: parking_lot::Mutex<Option<String>>,
    /// What Docker has last said about this host.
    docker: parking_lot::Mutex<Option<DockerNode>>,
    /// Errors that end the membership.
    failures: mpsc::UnboundedSender<TaskError>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct ResumeError {
    error: ApiError,
    /// See [`MemberError::is_incomplete`].
    is_incomplete: bool,
    /// Whether the cause is this host's kernel, files or ports.
    is_stuck: bool,
}

#[derive(Debug)]
struct Running {
    /// Cancelled first, so that a task exiting is no longer an error.
    may_end: CancellationToken,
    cancel: CancellationToken,
    done: tokio::task::JoinHandle<()>,
}

impl Lifecycle {
    /// The member is not started yet. The receiver yields the errors that terminate a running member.
    pub(crate) fn new(
        settings: Settings,
        swarm: SwarmSettings,
        planes: Planes,
        (events, problems): (broadcast::Sender<Event>, Arc<Problems>),
    ) -> (Self, mpsc::UnboundedReceiver<TaskError>) {
        let (failures, receiver) = mpsc::unbounded_channel();
        let lifecycle = Self {
            context: Context {
                disk: Disk::new(&settings.data_dir),
                settings,
                planes: Arc::new(planes),
                events,
                problems,
                clock: Clock::system(),
                loading: Arc::default(),
            },
            swarm,
            member: Mutex::default(),
            access: watch::Sender::new(None),
            resume_error: watch::Sender::new(None),
            confirmed: parking_lot::Mutex::default(),
            docker: parking_lot::Mutex::default(),
            failures,
        };
        (lifecycle, receiver)
    }

    pub(crate) fn access(&self) -> Result<Arc<Access>, ApiError> {
        let access = self.access.borrow().clone();
        access.ok_or_else(|| self.unavailable_error())
    }

    /// Changes whenever this node starts or stops running as a member.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<Arc<Access>>> {
        self.access.subscribe()
    }

    /// If this host is loading the programs, waits for the end of that start. It depends on no other host.
    pub(crate) async fn wait_for_programs(&self) {
        if self.context.loading.try_lock().is_err() {
            drop(self.member.lock().await);
        }
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.context.disk
    }

    /// The error to return while no member is running.
    pub(crate) fn unavailable_error(&self) -> ApiError {
        if self.disk().has_node() {
            let resume_error = self.resume_error.borrow().clone();
            resume_error.map_or_else(refusals::not_resumed, |failed| failed.error)
        } else {
            refusals::not_in_swarm().with_help(how_to_join(&self.context.settings.docker))
        }
    }

    /// Whether this member cannot start, and waiting for other nodes or for Docker would not help.
    pub(crate) fn is_stuck(&self) -> bool {
        self.resume_error
            .borrow()
            .as_ref()
            .is_some_and(|it| it.is_stuck)
            && self.disk().has_node()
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

    /// Tries once to resume a saved membership.
    pub(crate) async fn try_resume(&self) {
        let resume_error = self.resume().await.err().map(|error| ResumeError {
            error: self.describe_failure(&error),
            is_incomplete: error.is_incomplete(),
            is_stuck: error.is_of_host() && !self.disk().is_locked(),
        });
        let before = self.resume_error.send_replace(resume_error.clone());
        // The first failure may be a lock that Docker's key opens in a moment.
        if before.is_some() && resume_error.is_some() {
            drop(crate::host_network::descriptors::take_stored());
        }
        if let Some(failed) = resume_error.filter(|now| before.as_ref() != Some(now)) {
            let ApiError { error, help, .. } = failed.error;
            error!(help, "{error}");
        }
    }

    /// The API error for a failed start, with a remedy.
    fn describe_failure(&self, error: &MemberError) -> ApiError {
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
        } else if matches!(error, MemberError::OtherDockerNode { .. }) {
            "start Docker; the agent then resumes the membership, or sets its files aside"
                .to_owned()
        } else if matches!(error, MemberError::Copy { .. }) {
            "run `docker swarm leave --force`; or, to try the copy out, `docker swarm init --force-new-cluster`".to_owned()
        } else {
            "fix the cause; the agent retries every few seconds".to_owned()
        };
        let why = chain(error);
        let what = refusals::not_resumed().error;
        ApiError::unavailable(format!("{what}: {why}")).with_help(help)
    }

    /// Resumes a saved membership whenever it is not running, and watches the host's name and addresses. Never returns.
    pub(crate) async fn run(&self) {
        let mut access = self.access.subscribe();
        loop {
            if access.borrow_and_update().is_some() {
                match timeout(ADDRESS_CHECK_INTERVAL, access.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_ended)) => return,
                    Err(_elapsed) => self.sync_with_host().await,
                }
                continue;
            }
            sleep(RETRY_INTERVAL).await;
            if self.context.disk.has_node() {
                self.try_resume().await;
            }
        }
    }

    /// Resumes a saved membership. The managers need not be reachable.
    async fn resume(&self) -> Result<(), MemberError> {
        let mut member = self.member.lock().await;
        if member.is_some() {
            return Ok(());
        }
        let Some(prepared) = self.setup().resume().await? else {
            let help = how_to_join(&self.context.settings.docker);
            info!(help, "this node is not part of a cluster yet");
            return Ok(());
        };
        self.check_docker_node(&prepared.local)?;
        let local = self.with_current_settings(prepared.local.clone());
        Self::check_no_original(&prepared.local, &local, &prepared.credentials).await?;
        let started = Member::start(&self.context, local, prepared.credentials, Begin::Restart);
        *member = Some(self.start(started.await?));
        Ok(())
    }

    fn setup(&self) -> Setup {
        Setup {
            disk: self.disk().clone(),
            clock: self.context.clock.clone(),
            options: ClientOptions::tcp(manager::jitter()),
        }
    }

    /// This node's certificate. A manager that has lost it issues itself a new one.
    fn credentials(&self, local: &LocalNode) -> Result<Credentials, MemberError> {
        Ok(self.setup().credentials(local)?)
    }

    /// Fails if this node is part of a swarm, with a remedy if its membership could not be resumed.
    fn ensure_not_member(&self, running: Option<&Running>) -> Result<(), ApiError> {
        let mut error = refusals::already_in_swarm();
        if running.is_some() {
            return Err(error);
        }
        if self.disk().has_node() {
            let resume_error = self.unavailable_error();
            error.error = format!("{}; {}", error.error, resume_error.error);
            error.help = resume_error.help;
            return Err(error);
        }
        Ok(())
    }

    /// Removes what is left of an earlier membership. Returns a warning if a manager's files were kept.
    fn clear(&self) -> Result<Vec<String>, ApiError> {
        // Otherwise the next swarm would mistake them for endpoints of its own network with the same VNI.
        let settings = &self.context.settings;
        remove_endpoints(&settings.data_dir, &settings.run_dir)
            .map_err(|error| ApiError::internal(&error))?;
        remove_plane(settings);
        let kept = self.disk().clear(self.context.clock.now());
        Ok(advice::moved_state(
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

    /// The configured addresses and ports, adjusted to avoid those of Docker's swarm.
    pub(crate) fn effective_settings(&self) -> SwarmSettings {
        if self.context.settings.docker.is_there() {
            docker_defaults::avoid_docker_ports(self.swarm.clone())
        } else {
            self.swarm.clone()
        }
    }

    /// Stops. Everything in the kernel and on disk stays as it is.
    pub(crate) async fn shut_down(&self) {
        let running = self.member.lock().await.take();
        self.stop(running).await;
    }

    async fn stop(&self, running: Option<Running>) {
        let Some(running) = running else { return };
        self.access.send_replace(None);
        self.context.planes.send_replace(None);
        running.may_end.cancel();
        running.cancel.cancel();
        if let Err(error) = running.done.await {
            error!(%error, "BUG: could not wait for the background tasks to stop");
        }
        self.context.problems.clear(&Kind::OF_PLANE);
    }

    fn start(&self, started: Member) -> Running {
        let Member { access, tasks } = started;
        let cancel = tasks.token();
        self.access.send_replace(Some(access));
        self.resume_error.send_replace(None);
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

    fn hostname(&self) -> String {
        let settings = &self.context.settings;
        settings
            .current_name()
            .unwrap_or_else(|| settings.node.clone())
    }

    fn host(&self, node_addresses: NodeAddresses, availability: Availability) -> Host {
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
        docker: Option<DockerNode>,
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
            docker,
        }
    }
}

/// Resolves a manager's `host:port`.
async fn resolve(remote: &str) -> Result<Vec<SocketAddr>, ApiError> {
    let unknown = |reason: String| {
        ApiError::bad_request(format!(
            "could not resolve the manager address {remote}: {reason}"
        ))
        .with_help("specify an address and port, such as 192.0.2.1:2377")
    };
    let found: Vec<SocketAddr> = lookup_host(remote)
        .await
        .map_err(|error| unknown(chain(&error)))?
        .collect();
    if found.is_empty() {
        return Err(unknown("no addresses found".to_owned()));
    }
    Ok(found)
}
