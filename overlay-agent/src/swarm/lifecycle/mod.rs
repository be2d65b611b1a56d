//! The lifecycle of a node: it joins a swarm, is a member, and leaves it. One change at a time.

mod init;
mod join;
mod leave;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_api::{ApiError, refusals, types::Event};
use overlay_cluster::{
    node::{Begin, Disk, LocalNode, backup::remake_credentials},
    pki::{Clock, Credentials, FileError},
    service::Host,
};
use overlay_config::{Settings, SwarmSettings};
use overlay_model::{Availability, Role, chain};
use tokio::{
    net::lookup_host,
    sync::{Mutex, broadcast, mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::{
    addresses::NodeAddresses,
    beside_docker,
    member::{Access, Context, Member, MemberError},
    relocation::configured,
};
use crate::{
    Error,
    plane::{Planes, finish},
};

/// Time between two attempts to start.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Time between two checks of the host's addresses.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Starts and ends this node's membership in a swarm.
#[derive(Debug)]
pub(crate) struct Lifecycle {
    pub(super) context: Context,
    pub(super) swarm: SwarmSettings,
    pub(super) member: Mutex<Option<Running>>,
    access: watch::Sender<Option<Arc<Access>>>,
    /// Errors that end the membership.
    failures: mpsc::UnboundedSender<Error>,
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
    ) -> (Self, mpsc::UnboundedReceiver<Error>) {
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
            failures,
        };
        (life, receiver)
    }

    /// Access to the swarm.
    pub(crate) fn access(&self) -> Result<Arc<Access>, ApiError> {
        let access = self.access.borrow().clone();
        access.ok_or_else(|| self.absence())
    }

    /// Why there is no access to a swarm.
    pub(crate) fn absence(&self) -> ApiError {
        if self.context.disk.has_node() {
            refusals::not_taken_up()
        } else {
            refusals::not_in_swarm()
        }
    }

    /// Access to the swarm as a manager.
    pub(crate) fn manager_access(&self) -> Result<Arc<Access>, ApiError> {
        let access = self.access()?;
        if access.manager().is_some() && access.role() == Role::Manager {
            Ok(access)
        } else {
            Err(refusals::not_a_manager())
        }
    }

    /// Resumes the membership of an earlier agent, if that is possible at once.
    pub(crate) async fn begin(&self) {
        if let Err(error) = self.resume().await {
            let error: &dyn std::error::Error = &error;
            let message = "could not take up this node's part in its swarm; tries again";
            error!(error, "{message}");
        }
    }

    /// Resumes the membership whenever the node has one and it does not run. Never ends.
    pub(crate) async fn run(&self) {
        let mut access = self.access.subscribe();
        loop {
            if access.borrow_and_update().is_some() {
                match timeout(ADDRESS_CHECK_INTERVAL, access.changed()).await {
                    Ok(Ok(())) => {}
                    Ok(Err(_ended)) => return,
                    Err(_elapsed) => self.follow_host_address().await,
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
    async fn resume(&self) -> Result<(), Error> {
        let mut member = self.member.lock().await;
        if member.is_some() {
            return Ok(());
        }
        let Some(local) = self.context.disk.node().map_err(MemberError::from)? else {
            info!("waits for `overlay swarm init` or `overlay swarm join`");
            return Ok(());
        };
        let local = self.with_current_settings(local);
        let credentials = self.credentials(&local)?;
        let started = Member::start(&self.context, local, credentials, Begin::Restart).await?;
        *member = Some(self.start(started));
        Ok(())
    }

    /// This node's certificate. A manager that has lost it issues itself a new one.
    pub(super) fn credentials(&self, local: &LocalNode) -> Result<Credentials, MemberError> {
        let disk = &self.context.disk;
        let lost = match disk.certificates().load() {
            Ok(Some(credentials)) => return Ok(credentials),
            Ok(None) => MemberError::NoCertificate,
            Err(error @ FileError::Contents { .. }) => error.into(),
            Err(error) => return Err(error.into()),
        };
        if !(local.is_manager && disk.has_log()) {
            return Err(lost);
        }
        let why = chain(&lost);
        warn!(%why, "this manager makes itself another certificate");
        let made = remake_credentials(disk, local.node, Clock::system().now())?;
        disk.certificates().save(&made)?;
        Ok(made)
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
            error!(%error, "BUG: the node's tasks were not waited for");
        }
    }

    /// Saves this node's identity and starts it as a member. Nothing is left when that fails.
    async fn begin_membership(
        &self,
        local: LocalNode,
        credentials: Credentials,
        begin: Begin,
    ) -> Result<Running, ApiError> {
        let disk = &self.context.disk;
        let starting = async {
            disk.destroy().map_err(MemberError::from)?;
            disk.certificates()
                .save(&credentials)
                .map_err(MemberError::from)?;
            disk.save_node(&local).map_err(MemberError::from)?;
            Member::start(&self.context, local, credentials, begin).await
        };
        match starting.await {
            Ok(started) => Ok(self.start(started)),
            Err(failure) => {
                if let Err(error) = disk.destroy() {
                    let error: &dyn std::error::Error = &error;
                    error!(error, "remains of the failed attempt");
                }
                Err(ApiError::internal(&failure))
            }
        }
    }

    pub(super) fn start(&self, started: Member) -> Running {
        let Member {
            access,
            tasks,
            cancel,
        } = started;
        self.access.send_replace(Some(access));
        let failures = self.failures.clone();
        let may_end = CancellationToken::new();
        let (task_may_end, task_cancel) = (may_end.clone(), cancel.clone());
        #[expect(
            clippy::disallowed_methods,
            reason = "it outlives the request that starts it; `Running` waits for it"
        )]
        let done = tokio::spawn(async move {
            if let Err(error) = finish(tasks, task_may_end, task_cancel).await
                && let Err(unsent) = failures.send(error)
            {
                let error: &dyn std::error::Error = &unsent.0;
                error!(error, "while the agent ended");
            }
        });
        Running {
            may_end,
            cancel,
            done,
        }
    }

    pub(super) fn host(&self, node_addresses: NodeAddresses, availability: Availability) -> Host {
        Host {
            hostname: self.context.settings.node.clone(),
            data_path: node_addresses.data_path,
            gossip: node_addresses.gossip,
            control: node_addresses.control,
            availability,
            is_translated: node_addresses.behind.is_some(),
        }
    }

    fn local(
        &self,
        credentials: &Credentials,
        node_addresses: NodeAddresses,
        managers: Vec<SocketAddr>,
    ) -> LocalNode {
        let identity = credentials.identity();
        LocalNode {
            node: identity.node,
            hostname: self.context.settings.node.clone(),
            listen: node_addresses.listen,
            control: node_addresses.control,
            gossip: node_addresses.gossip,
            data_path: node_addresses.data_path,
            behind: node_addresses.behind,
            managers,
            is_manager: identity.role == Role::Manager,
            epoch: None,
            configured: Some(configured(&self.swarm)),
        }
    }
}

/// The addresses of a manager.
pub(super) async fn resolve(remote: &str) -> Result<Vec<SocketAddr>, ApiError> {
    let unknown = |reason: String| {
        ApiError::bad_request(format!("could not find the manager {remote}: {reason}"))
            .with_help("give its address and port, like 192.0.2.1:2377")
    };
    let found = lookup_host(remote).await;
    let found: Vec<SocketAddr> = found.map_err(|error| unknown(error.to_string()))?.collect();
    if found.is_empty() {
        return Err(unknown("the name has no address".to_owned()));
    }
    Ok(found)
}
