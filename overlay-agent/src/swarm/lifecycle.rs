//! The lifecycle of a node: it joins a swarm, is a member, and leaves it. One change at a time.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use overlay_api::{
    ApiError, ErrorKind, refusals,
    types::{
        Addresses, Event, JoinToken, SwarmInit, SwarmInitialized, SwarmJoin, SwarmJoined,
        SwarmLeave,
    },
};
use overlay_cluster::{
    client::{Client, ClientOptions, Join, join},
    manager::{self, ManagerRequest, NewCluster, begin},
    node::{Begin, Disk, LocalNode, backup::remake_credentials},
    pki::{self, Clock, Credentials, FileError, SecretKey, tls::Tls},
    service::Host,
    state::Pool,
};
use overlay_config::{Settings, SwarmSettings};
use overlay_model::{Availability, ClusterView, RequestId, Role, chain};
use tokio::{
    net::lookup_host,
    sync::{Mutex, broadcast, mpsc, watch},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info, warn};

use super::{
    addresses::{self, NodeAddresses},
    beside_docker,
    managers::{ManagersClient, api_error},
    member::{Access, Context, Member, MemberError, remove_plane},
    relocation::{configured, with_addresses},
};
use crate::{
    Error,
    plane::{Planes, finish},
};

/// Time between two attempts to start.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// Time between two checks of the host's addresses.
const ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How long a leaving manager waits until the others no longer need its vote.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(20);

/// Default UDP port of VXLAN.
const DEFAULT_DATA_PATH_PORT: u16 = 4789;

/// Default prefix lengths of the subnets of address pools: IPv4, IPv6.
const DEFAULT_MASK_LENGTHS: (u8, u8) = (24, 64);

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
        match self.context.disk.node() {
            Ok(None) => refusals::not_in_swarm(),
            Ok(Some(_)) | Err(_) => refusals::not_taken_up(),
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
            // A damaged file also stands for a membership; its error says what to do.
            if !matches!(self.context.disk.node(), Ok(None)) {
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

    /// Creates a swarm.
    pub(crate) async fn init(&self, request: SwarmInit) -> Result<SwarmInitialized, ApiError> {
        let mut member = self.member.lock().await;
        if request.force_new_cluster {
            return self.force_new(&mut member, &request).await;
        }
        if member.is_some() {
            return Err(refusals::already_in_swarm());
        }
        let settings = self.clear_settings();
        let node_addresses =
            addresses::select(&request.addresses, &settings, request.gossip_port, None)?;
        let is_beside_docker = self.context.settings.docker.is_there();
        let data_path_port = if is_beside_docker {
            beside_docker::DATA_PATH_PORT
        } else {
            DEFAULT_DATA_PATH_PORT
        };
        let mut pools = pools(&request);
        if is_beside_docker && !pools.iter().any(|pool| pool.net.addr().is_ipv4()) {
            pools.push(beside_docker::pool());
        }
        let spec = NewCluster {
            host: self.host(node_addresses, request.availability),
            pools,
            data_path_port: request.data_path_port.unwrap_or(data_path_port),
            host_routes: addresses::host_routes()?,
        };
        let beginning = begin(spec, self.context.clock.now());
        let beginning = beginning.map_err(|error| ApiError::internal(&error))?;
        let credentials = beginning.credentials.clone();
        let local = self.local(&credentials, node_addresses, vec![node_addresses.control]);
        let begin = Begin::Found(Box::new(beginning));
        *member = Some(self.begin_membership(local, credentials, begin).await?);
        self.initialized()
    }

    async fn force_new(
        &self,
        member: &mut Option<Running>,
        request: &SwarmInit,
    ) -> Result<SwarmInitialized, ApiError> {
        let local = self.context.disk.node();
        let local = local.map_err(|error| ApiError::internal(&error))?;
        let Some(local) = local.filter(|local| local.is_manager) else {
            return Err(refusals::not_a_manager());
        };
        let local = if request.addresses == Addresses::default() {
            self.with_current_settings(local)
        } else {
            let port = request.gossip_port.or(Some(local.gossip.port()));
            let node_addresses = addresses::select(&request.addresses, &self.swarm, port, None)?;
            with_addresses(local, node_addresses)
        };
        if let Some(running) = member.take() {
            self.stop(running).await;
        }
        let credentials = self.credentials(&local);
        let credentials = credentials.map_err(|error| ApiError::internal(&error))?;
        let local = LocalNode {
            managers: vec![local.control],
            ..local
        };
        // If that fails, the node resumes its membership as it was.
        let started = Member::start(&self.context, local, credentials, Begin::Forced).await;
        let started = started.map_err(|error| ApiError::internal(&error))?;
        *member = Some(self.start(started));
        self.initialized()
    }

    fn initialized(&self) -> Result<SwarmInitialized, ApiError> {
        let access = self.access()?;
        let tokens = access.manager().and_then(|manager| manager.join_tokens());
        let tokens = tokens.ok_or_else(refusals::no_leader)?;
        Ok(SwarmInitialized {
            node_id: access.local.node,
            worker_token: JoinToken::new(tokens.worker.reveal().to_string()),
            address: access.local.control,
            gossip_port: access.local.gossip.port(),
        })
    }

    /// Joins a swarm.
    pub(crate) async fn join(&self, request: SwarmJoin) -> Result<SwarmJoined, ApiError> {
        let mut member = self.member.lock().await;
        if member.is_some() {
            return Err(refusals::already_in_swarm());
        }
        let token: pki::JoinToken = request
            .token
            .reveal()
            .parse()
            .map_err(|error: pki::TokenError| ApiError::bad_request(error.to_string()))?;
        let remotes = resolve(&request.remote).await?;
        let node_addresses = addresses::select(
            &request.addresses,
            &self.clear_settings(),
            request.gossip_port,
            remotes.first().copied(),
        )?;
        let key = SecretKey::generate().map_err(|error| ApiError::internal(&error))?;
        let request = Join {
            id: RequestId::from_random(rand::random()),
            token,
            key,
            host: self.host(node_addresses, request.availability),
        };
        let clock = self.context.clock.clone();
        let joined = join(
            request,
            remotes,
            clock,
            ClientOptions::tcp(manager::jitter()),
        )
        .await;
        let joined = joined.map_err(|error| api_error(&error))?;
        let role = joined.credentials.identity().role;
        let local = self.local(&joined.credentials, node_addresses, joined.managers.clone());
        let node_id = local.node;
        let credentials = joined.credentials.clone();
        let warnings = joined
            .seen
            .and_then(|seen| seen_elsewhere(node_addresses, seen));
        match self
            .begin_membership(local, joined.credentials, Begin::Joined)
            .await
        {
            Ok(running) => *member = Some(running),
            Err(error) => {
                self.withdraw_join(credentials, joined.managers).await;
                return Err(error);
            }
        }
        Ok(SwarmJoined {
            node_id,
            role,
            warnings: warnings.into_iter().collect(),
        })
    }

    /// Tells the managers that this node has joined but could not start.
    async fn withdraw_join(&self, credentials: Credentials, managers: Vec<SocketAddr>) {
        let Ok(tls) = Tls::new(credentials, self.context.clock.clone()) else {
            return;
        };
        let (_tls, tls) = watch::channel(Arc::new(tls));
        let client = Client::new(tls, managers, ClientOptions::tcp(manager::jitter()));
        let (_view, view) = watch::channel(Arc::new(ClusterView::default()));
        let leaving = ManagersClient::new(client, view);
        if let Err(error) = leaving.ask(ManagerRequest::Leave { force: true }).await {
            warn!(%error, "the managers have a node now that is none; `overlay node rm --force` takes it out");
        }
    }

    /// Leaves the swarm. A manager's log is deleted only when the others can go on without it, or by force.
    pub(crate) async fn leave(&self, request: SwarmLeave) -> Result<(), ApiError> {
        let mut member = self.member.lock().await;
        let access = self.access.borrow().clone();
        let Some(access) = access else {
            return self.discard_leftovers(request);
        };
        let force = request.force;
        let is_member = access.node.is_known();
        if is_member
            && let Err(error) = access.managers.ask(ManagerRequest::Leave { force }).await
            && !force
        {
            return Err(if error.kind == ErrorKind::Unavailable {
                error.with_help(if access.local.is_manager {
                    "bring a majority of the managers back; `overlay swarm leave --force` leaves all the same, and \
                     deletes what this one knows of the swarm"
                } else {
                    "`overlay swarm leave --force` leaves all the same"
                })
            } else {
                error
            });
        }
        let has_others = view_has_other_managers(&access);
        if has_others && !access.node.is_released(RELEASE_TIMEOUT).await && !force {
            return Err(ApiError::unavailable(
                "the other managers still count on this one's vote, and could not go on without it yet",
            )
            .with_help(
                "run `overlay swarm leave` again when they answer; with --force this node goes at once, and the \
                 others may be without a majority",
            ));
        }
        if let Some(running) = &*member {
            running.may_end.cancel();
        }
        if access.gossip.leave().await.is_err() {
            info!("the gossip had ended before");
        }
        self.detach_all().await?;
        drop(access);
        if let Some(running) = member.take() {
            self.stop(running).await;
        }
        remove_plane(&self.context.settings);
        let deleted = self.context.disk.destroy();
        deleted.map_err(|error| ApiError::internal(&error))?;
        info!("left the swarm");
        Ok(())
    }

    /// Gives up a membership that could not be resumed; only by force.
    fn discard_leftovers(&self, request: SwarmLeave) -> Result<(), ApiError> {
        let saved = self.context.disk.node();
        if matches!(saved, Ok(None)) {
            return Err(refusals::not_in_swarm());
        }
        if !request.force {
            let help = if self.context.disk.has_log() {
                "let the agent take it up again; --force deletes this manager's log, which may be the swarm's last"
            } else {
                "use --force to give it up"
            };
            let message =
                "this node's part in its swarm could not be taken up; see the agent's log";
            return Err(ApiError::conflict(message).with_help(help));
        }
        let deleted = self.context.disk.destroy();
        deleted.map_err(|error| ApiError::internal(&error))
    }

    async fn detach_all(&self) -> Result<(), ApiError> {
        let Some(plane) = self.context.planes.borrow().clone() else {
            return Ok(());
        };
        let all = plane.shared.directory().all();
        for id in all.into_keys() {
            let command = |answer| crate::owner::Command::Detach(id, None, answer);
            crate::owner::ask(&plane.commands, command).await??;
        }
        Ok(())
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

/// A warning for a host that a manager sees at an address where the others do not look for it.
fn seen_elsewhere(node_addresses: NodeAddresses, seen: IpAddr) -> Option<String> {
    let data_path = node_addresses.data_path;
    (seen.to_canonical() != data_path).then(|| {
        format!(
            "the other nodes send containers' packets to {data_path}, but a manager sees this host at {seen}: if there \
             is address translation between them, containers here reach nobody; then leave, and join with \
             --advertise-addr {seen}"
        )
    })
}

fn view_has_other_managers(access: &Access) -> bool {
    let view = access.view.borrow();
    let mut others = view.members.values();
    others.any(|member| member.role == Role::Manager && member.id != access.local.node)
}

fn pools(request: &SwarmInit) -> Vec<Pool> {
    let (ipv4, ipv6) = DEFAULT_MASK_LENGTHS;
    let pool = |net: &ipnet::IpNet| Pool {
        net: *net,
        mask_length: request.pool_mask_length.unwrap_or(if net.addr().is_ipv4() {
            ipv4
        } else {
            ipv6
        }),
    };
    request.address_pools.iter().map(pool).collect()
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
