//! Answers Docker's calls with the agent's own endpoints and addresses. docs/internals/docker-run.md has the order of the calls
//! that this relies on.

use std::{
    net::IpAddr,
    path::PathBuf,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::FutureExt as _;
use ipnet::IpNet;
use overlay_api::{ApiError, refusals, types::AttachRequest};
use overlay_docker::{
    NETWORK_OPTION,
    engine::{Engine, EngineError},
    message::{
        Address, AllocateNetwork, CreateEndpoint, CreateNetwork, Created, DeleteNetwork,
        EndpointCall, Interface, InterfaceName, Join, Joined, Pool, ProgramExternalConnectivity,
        ReleaseAddress, RequestAddress, RequestPool,
    },
    plugin::{Driver, DriverError},
};
use overlay_model::{
    ClusterNetwork, ClusterView, Joining, MacAddress, Occasion, OverlayAddress, PortRequest,
    SHORT_ID, Vni, policy::EndpointPolicy,
};
use tokio::{
    sync::mpsc,
    task::{coop::unconstrained, spawn_blocking},
    time::timeout,
};
use tracing::{debug, info, warn};

use super::{
    addresses::Reservations,
    connection::Connection,
    containers::{
        detours,
        labelled::Labelled,
        moves::{self, Move},
        namespaces::Namespaces,
        networks::Inspected,
        policies,
        starting::{self, Starting},
    },
    host, host_binding,
    networks::{
        Announcements,
        adoption::{self, difference, is_of_one_host},
    },
    refused::CANNOT_START,
    swarm::{self, Standing, membership::Invited},
    waiting::Patience,
};
use crate::{
    agent::{
        Agent,
        docker::records::{EndpointRecord, NetworkRecord, Records},
    },
    host_network::temporary_interface,
    member::Plane,
    owner::{Amendment, close_unguarded},
};

/// How long a call that removes something waits for the data plane. The next comparison removes what is left.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the agent may take for the policy of a starting container. After 30 s, Docker starts the container without it.
const GUARD_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a call that fails anyway waits for Docker's description of its network.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Whose networks the driver serves.
#[derive(Debug)]
pub(super) enum Scope {
    /// Networks of this host.
    Host,
    /// Networks of Docker Swarm, which also delivers invitations into our cluster.
    Swarm(mpsc::UnboundedSender<Invited>),
}

/// The network and address driver. Docker makes its calls concurrently, so each part guards its own state, and holds no lock
/// across a wait.
#[derive(Debug)]
pub(super) struct DockerDriver {
    pub(super) agent: Arc<Agent>,
    pub(super) records: Arc<Records>,
    pub(super) scope: Scope,
    /// Endpoints into whose container Docker moves the interface.
    pub(super) moves: mpsc::UnboundedSender<Move>,
    pub(super) connection: Connection,
    pub(super) standing: Standing,
    pub(super) patience: Patience,
    pub(super) reservations: Reservations,
    pub(super) announcements: Announcements,
    pub(super) inspected: Inspected,
    pub(super) labelled: Labelled,
    pub(super) namespaces: Namespaces,
}

impl DockerDriver {
    pub(super) fn networks_changed(&self) {
        self.announcements.notify();
        // The first one forms the swarm.
        self.records.compare_swarm.notify_one();
    }

    /// Docker's API, also before the agent has noticed that it is back.
    pub(super) async fn engine(&self) -> Result<Engine, EngineError> {
        match self.connection.engine() {
            Some(engine) => Ok(engine),
            None => Engine::connect(&self.agent.settings.docker.engine).await,
        }
    }

    /// The data plane. Waits for it while the agent rejoins its swarm.
    pub(super) async fn plane(&self) -> Result<Arc<Plane>, ApiError> {
        let mut planes = self.agent.planes.clone();
        if self.agent.is_resuming() {
            let resumed = planes.wait_for(Option::is_some).map(drop);
            if !self.wait_for_start(resumed).await {
                debug!("Docker sent a request before this node rejoined its cluster");
            }
        }
        self.present_plane()
    }

    /// The same without waiting.
    pub(super) fn present_plane(&self) -> Result<Arc<Plane>, ApiError> {
        self.agent.plane().map_err(|mut refusal| {
            if self.agent.is_resuming() {
                refusal.error = format!("{CANNOT_START}: {}", refusal.error);
            }
            refusal
        })
    }

    /// False if the deadline passes first. That is for the managers: a busy host may take longer to load the programs.
    pub(super) async fn wait_for_start(&self, started: impl Future<Output = ()>) -> bool {
        if self.agent.lifecycle().is_ok_and(|it| it.is_stuck()) {
            return false;
        }
        let mut started = pin!(started);
        let is_manager = || self.standing.is_manager();
        if self.patience.for_plane(&mut started, is_manager).await {
            return true;
        }
        if let Some(lifecycle) = &self.agent.lifecycle {
            lifecycle.wait_for_programs().await;
        }
        unconstrained(started).now_or_never().is_some()
    }

    pub(super) async fn plane_for_removal(&self) -> Result<Arc<Plane>, ApiError> {
        let waited = timeout(REMOVAL_TIMEOUT, self.plane()).await;
        waited.unwrap_or_else(|_elapsed| self.agent.plane())
    }

    /// Empty in a static cluster. `None` while this node does not run as a member of its cluster.
    pub(super) fn view(&self) -> Option<Arc<ClusterView>> {
        match &self.agent.lifecycle {
            Some(lifecycle) => Some(lifecycle.access().ok()?.view.borrow().clone()),
            None => Some(Arc::default()),
        }
    }

    pub(super) fn networks(&self) -> Vec<ClusterNetwork> {
        if let Ok(access) = self.agent.access() {
            return access.view.borrow().networks.values().cloned().collect();
        }
        let plane = self.agent.plane();
        plane.map_or_else(
            |_none| Vec::new(),
            |plane| plane.shared.desired().networks.clone(),
        )
    }

    pub(super) fn network(&self, name: &str) -> Result<ClusterNetwork, ApiError> {
        let mut networks = self.networks().into_iter();
        let found = networks.find(|known| known.network.name == name);
        found.ok_or_else(|| refusals::no_network(name))
    }

    /// The network of the cluster that one of Docker's stands for.
    pub(super) async fn counterpart(&self, id: &str) -> Result<String, ApiError> {
        let mut conflicts = self.records.conflicts.subscribe();
        let known = async {
            loop {
                // First, so that no change after this look is missed.
                if let Some(reason) = conflicts.borrow_and_update().get(id) {
                    return Err(ApiError::conflict(reason.clone()));
                }
                let record = self.records.networks.get(id).ok_or_else(|| {
                    ApiError::not_found("this Docker network was not found in the agent's records").with_help(
                        "remove it with `docker network rm`; it is recreated if it exists in the cluster",
                    )
                })?;
                if let Some(name) = record.network {
                    return Ok(name);
                }
                if conflicts.changed().await.is_err() {
                    return Err(ApiError::unavailable("the agent is stopping"));
                }
            }
        };
        if let Some(known) = self.patience.for_network(id, known).await {
            return known;
        }
        Err(self.mistake_in(id).await.unwrap_or_else(|| {
            ApiError::unavailable("this network has not been set up in the cluster yet")
                .with_help("try again, or run `overlay doctor` here and on a manager")
        }))
    }

    /// Only the manager that copies a network hears that it is refused, but the tasks of every node should name the cause.
    async fn mistake_in(&self, id: &str) -> Option<ApiError> {
        let (record, engine) = (self.records.networks.get(id)?, self.connection.engine()?);
        let found = timeout(INSPECT_TIMEOUT, engine.network(id)).await;
        adoption::mistake(adoption::request(&record, &found.ok()?.ok()??))
    }

    pub(super) fn save_network(&self, call: &CreateNetwork) -> Result<(), ApiError> {
        let subnets: Vec<IpNet> = call.ranges().filter_map(|range| range.pool).collect();
        let save = |ranges| self.save_record(call, subnets.clone(), ranges);
        self.reservations.hand_over(&subnets, save)
    }

    fn save_record(
        &self,
        call: &CreateNetwork,
        subnets: Vec<IpNet>,
        ranges: Vec<IpNet>,
    ) -> Result<(), ApiError> {
        let mut options = call.options();
        let network = options.remove(NETWORK_OPTION);
        let gateways = call.ranges().filter_map(|range| range.gateway);
        let reserved = call.ranges().flat_map(|range| &range.aux_addresses);
        let mut record = NetworkRecord {
            subnets,
            ranges,
            gateways: gateways.map(|gateway| gateway.addr()).collect(),
            reserved: reserved
                .map(|(name, address)| (name.clone(), address.addr()))
                .collect(),
            is_internal: call.is_internal(),
            options,
            network,
            ..NetworkRecord::default()
        };
        if let Some(name) = &record.network
            && let Some(difference) = difference(&record, &self.network(name)?)
        {
            return Err(ApiError::conflict(format!(
                "the cluster already has a different network named {name}: {difference}"
            )));
        }
        // Docker's swarm creates a network on a node again whenever a task needs it there. That task need not wait.
        let mut networks = self.networks().into_iter();
        if let Some(known) = networks.find(|known| known.docker_network() == Some(&call.id))
            // This node's dockerd may have added `encrypted` from its defaults.
            && difference(&record, &known).is_none()
        {
            record.network.get_or_insert(known.network.name);
        }
        self.announcements.expect_network();
        let kept = self.records.networks.put(&call.id, record);
        kept.map_err(|error| ApiError::internal(&error))
    }

    async fn prepare(&self, call: CreateEndpoint) -> Result<Created, ApiError> {
        let interface_name = call.interface_name();
        let Interface {
            address,
            ipv6,
            mac_address,
        } = call.interface;
        if self.standing.awaited_for().is_some() {
            swarm::joining::wait(self, &call.network, swarm::joining::WHILE_STARTING)
                .await
                .or_refuse(self)?;
        }
        let network = self.counterpart(&call.network).await?;
        let known = self.network(&network).ok();
        let ipv6 =
            ipv6.filter(|ipv6| !known.is_some_and(|known| is_of_one_host(ipv6.addr(), &known)));
        let addresses: Vec<IpAddr> = [address, ipv6]
            .into_iter()
            .flatten()
            .map(|address| address.addr())
            .collect();
        let derived = addresses.first().copied().map(MacAddress::derived);
        let record = EndpointRecord {
            network,
            fixed: self.reservations.fixed(&addresses),
            addresses,
            mac: mac_address,
            interface_name,
            is_detached: false,
        };
        if !record.fixed.is_empty() {
            self.remember_fixed(&call.network, &record.fixed)?;
        }
        let kept = self.records.endpoints.put(&call.id, record);
        kept.map_err(|error| ApiError::internal(&error))?;
        Ok(Created {
            interface: Interface {
                mac_address: derived.filter(|_| mac_address.is_none()),
                ..Interface::default()
            },
        })
    }

    async fn connect(&self, call: Join) -> Result<Joined, ApiError> {
        let plane = self.plane().await?;
        let record = self.records.endpoints.get(&call.id);
        let record = record.ok_or_else(|| ApiError::not_found("endpoint not found"))?;
        let network = match self.scope {
            Scope::Host => self.network(&record.network)?,
            Scope::Swarm(_) => {
                let network = swarm::wait_for_network(self, &call.network, &record.network).await?;
                self.remove_abandoned(network.network.vni, &record.addresses)
                    .await?;
                network
            }
        };
        let namespace = PathBuf::from(&call.sandbox_key);
        let container = starting::identify(&namespace).await;
        let starting = match &container {
            Some(id) => Starting::find(self, id, network.network.vni).await,
            None => None,
        };
        let policy = match starting.as_ref().and_then(Starting::pending) {
            Some(policy) => policy,
            None => policies::pending(self, &namespace, container.as_deref()).await,
        };
        let occasion = if self.namespaces.is_running(&namespace) {
            Occasion::Connect
        } else {
            Occasion::Start
        };
        let joining = joining(occasion, &call.ports());
        self.attach(&call.id, &record, namespace, policy, joining)
            .await?;
        let endpoint = plane.shared.directory().get(&call.id).cloned();
        let has_docker_gateway = endpoint.is_some_and(|it| it.has_docker_gateway());
        if let Some(starting) = starting {
            if let Err(error) = starting.apply(self, &call.network, &call.id).await {
                debug!(%error, "the container gets its names and rules when it runs");
            }
        } else if occasion == Occasion::Start {
            // Up to Docker 27, and while Docker's API is slow, the order of a container's networks is only known once it runs.
            plane.shared.names.hold_queries(&call.id);
        }
        let interface = temporary_interface(&call.id);
        let moved = Move {
            endpoint: call.id,
            namespace: call.sandbox_key.into(),
        };
        let sent = self.moves.send(moved);
        sent.map_err(|_closed| ApiError::unavailable("the agent is stopping"))?;
        let mut joined = joined(&network, &record, interface);
        if has_docker_gateway {
            // Docker then adds an interface on its own gateway, unless another network has one.
            (joined.gateway, joined.gateway_ipv6) = (None, None);
        }
        Ok(joined)
    }

    /// Docker gives no address to two endpoints of a host. So it has given up the endpoints that still have these addresses, without telling the
    /// driver: a call has timed out, or the network was removed during a task's first start.
    async fn remove_abandoned(&self, vni: Vni, addresses: &[IpAddr]) -> Result<(), ApiError> {
        let plane = self.agent.plane()?;
        for &address in addresses {
            let holder = plane
                .shared
                .directory()
                .at(OverlayAddress { vni, address })
                .cloned();
            if let Some(holder) = holder.filter(|it| it.is_dockers) {
                info!(
                    endpoint = holder.name,
                    "removing an endpoint whose address Docker has given away"
                );
                drop(self.records.endpoints.take(&holder.id));
                self.disconnect(holder.id.clone()).await;
            }
        }
        Ok(())
    }

    /// Attaches one of Docker's endpoints. Its interface is then still on the host.
    pub(super) async fn attach(
        &self,
        id: &str,
        record: &EndpointRecord,
        namespace: PathBuf,
        policy: EndpointPolicy,
        joining: Joining,
    ) -> Result<(), ApiError> {
        let request = AttachRequest {
            netns: namespace,
            network: record.network.clone(),
            name: id.get(..SHORT_ID).unwrap_or(id).to_owned(),
            addresses: record.addresses.clone(),
            mac: record.mac,
            id: Some(id.to_owned()),
            inherited: policy,
            joining: Some(joining),
            ..AttachRequest::default()
        };
        self.namespaces.note_attached(id.to_owned(), Instant::now());
        match self.scope {
            Scope::Host => drop(self.agent.attach(request, None).await?),
            Scope::Swarm(_) => swarm::attach(&self.agent, request).await?,
        }
        for address in &record.addresses {
            self.reservations.forget_permit(&record.network, *address);
        }
        Ok(())
    }

    /// Disconnects an endpoint; returns whether it was connected.
    pub(super) async fn disconnect(&self, id: String) -> bool {
        let Ok(plane) = self.plane_for_removal().await else {
            return false;
        };
        if plane.shared.directory().get(&id).is_none() {
            return false;
        }
        if let Err(error) = self.agent.detach(id, None).await {
            warn!(%error, "could not fully remove a Docker endpoint; will retry at the next audit");
        }
        true
    }

    /// Changes an endpoint that is connected.
    pub(super) async fn amend(&self, id: String, amendment: Amendment) -> Result<(), ApiError> {
        self.plane().await?;
        self.agent.amend(id, amendment).await
    }

    /// Extends the policy of a starting container to the interfaces that Docker has added.
    async fn guard(&self, id: &str) -> Result<(), ApiError> {
        let plane = self.plane().await?;
        moves::finish_before_start(self, id).await;
        let Some(endpoint) = plane.shared.directory().get(id).cloned() else {
            return Ok(());
        };
        if endpoint.has_docker_gateway() {
            self.agent
                .amend(id.to_owned(), Amendment::BridgePort)
                .await?;
        }
        let has_several_networks = detours::guard_early(self, &endpoint.netns).await?;
        plane
            .shared
            .names
            .set_order_matters(id, has_several_networks);
        Ok(())
    }

    async fn lose_gateway(&self, id: String) -> Result<(), ApiError> {
        let endpoint = self
            .plane_for_removal()
            .await?
            .shared
            .directory()
            .get(&id)
            .cloned();
        let namespace = endpoint.as_ref().map(|it| &it.netns);
        let amendment = Amendment::LoseGateway {
            has_docker_ports: namespace.is_some_and(|it| !self.namespaces.has_labelled_ports(it)),
            is_running: namespace.is_some_and(|it| self.namespaces.is_running(it)),
        };
        self.agent.amend(id, amendment).await
    }
}

impl Driver for DockerDriver {
    async fn request_pool(self: Arc<Self>, call: RequestPool) -> Result<Pool, DriverError> {
        let pool = self.find_pool(call).await.map_err(driver_error)?;
        let id = pool.to_string();
        Ok(Pool { id, pool })
    }

    async fn request_address(
        self: Arc<Self>,
        call: RequestAddress,
    ) -> Result<Address, DriverError> {
        let address = self.find_address(call).await.map_err(driver_error)?;
        Ok(Address { address })
    }

    async fn release_address(self: Arc<Self>, call: ReleaseAddress) {
        self.free_address(call).await;
    }

    async fn create_network(self: Arc<Self>, call: CreateNetwork) -> Result<(), DriverError> {
        match &self.scope {
            Scope::Host => host::create_network(&self, &call).await,
            Scope::Swarm(invitations) => swarm::create_network(&self, &call, invitations).await,
        }
        .map_err(driver_error)?;
        self.announcements.notify();
        Ok(())
    }

    async fn allocate_network(self: Arc<Self>, call: AllocateNetwork) {
        debug!(network = call.id, "network created in Docker's swarm");
        self.networks_changed();
    }

    async fn free_network(self: Arc<Self>, call: DeleteNetwork) {
        debug!(network = call.id, "network removed from Docker's swarm");
        self.announcements.notify();
    }

    async fn delete_network(self: Arc<Self>, call: DeleteNetwork) {
        let record = self.records.networks.take(&call.id);
        // Docker's swarm calls this whenever the last task leaves a node.
        if let (Scope::Host, Some(record)) = (&self.scope, record) {
            host::delete_network(&self, record).await;
        }
    }

    async fn create_endpoint(
        self: Arc<Self>,
        call: CreateEndpoint,
    ) -> Result<Created, DriverError> {
        self.prepare(call).await.map_err(driver_error)
    }

    async fn join(self: Arc<Self>, call: Join) -> Result<Joined, DriverError> {
        self.connect(call).await.map_err(driver_error)
    }

    async fn publish(
        self: Arc<Self>,
        call: ProgramExternalConnectivity,
    ) -> Result<(), DriverError> {
        let ports = host_binding::apply(&self.records, call.ports());
        if ports.is_empty() {
            return Ok(());
        }
        let published = self.amend(call.id, Amendment::Publish(ports)).await;
        published.map_err(driver_error)
    }

    async fn unpublish(self: Arc<Self>, call: EndpointCall) {
        if let Err(error) = self.lose_gateway(call.id).await {
            debug!(%error, "could not unpublish ports; they will be removed with the endpoint");
        }
    }

    async fn describe_endpoint(self: Arc<Self>, call: EndpointCall) {
        let guarded = timeout(GUARD_TIMEOUT, self.guard(&call.id)).await;
        let guarded = guarded.unwrap_or_else(|elapsed| Err(ApiError::internal(&elapsed)));
        if let Err(error) = guarded {
            warn!(%error, endpoint = call.id, "could not apply a container's rules to Docker's own interfaces; will retry when it runs");
            let close = move || {
                let settings = &self.agent.settings;
                close_unguarded(&settings.data_dir, &settings.run_dir, Some(&call.id))
            };
            drop(spawn_blocking(close).await);
        }
    }

    async fn leave(self: Arc<Self>, call: EndpointCall) {
        let record = self.records.endpoints.get(&call.id);
        if !self.disconnect(call.id).await {
            // Docker cleans up after a reboot or a crash. The next container is probably not this one.
            self.reservations
                .fix(record.into_iter().flat_map(|record| record.addresses));
        }
    }

    async fn delete_endpoint(self: Arc<Self>, call: EndpointCall) {
        // An earlier agent may have made it. Docker gives its addresses back next.
        let record = self.records.endpoints.take(&call.id);
        self.reservations
            .fix(record.into_iter().flat_map(|record| record.fixed));
        // After a failed join there is no other call.
        self.disconnect(call.id).await;
    }
}

pub(super) fn joining(occasion: Occasion, ports: &[PortRequest]) -> Joining {
    let ports = ports.iter().map(|port| port.spec.at(0)).collect();
    Joining { occasion, ports }
}

/// What is left to Docker: it moves the interface into the container, and leads the default route through the gateway if
/// this network gives the container outside access.
fn joined(network: &ClusterNetwork, record: &EndpointRecord, interface: String) -> Joined {
    let gateway = |is_ipv4| {
        let own = record
            .addresses
            .iter()
            .find(|own| own.is_ipv4() == is_ipv4)?;
        let subnet = network.network.subnet_of(*own)?;
        let mut gateways = network.network.gateways.iter().copied();
        let gateway = gateways.find(|gateway| subnet.contains(gateway));
        gateway.filter(|_| !network.internal)
    };
    Joined {
        interface_name: InterfaceName {
            src_name: interface,
            dst_prefix: "eth".to_owned(),
            dst_name: record.interface_name.clone(),
        },
        gateway: gateway(true),
        gateway_ipv6: gateway(false),
        disable_gateway_service: network.internal,
    }
}

/// The error as Docker shows it to the user.
pub(super) fn driver_error(error: ApiError) -> DriverError {
    let ApiError { error, help, .. } = error;
    DriverError(match help {
        Some(help) => format!("{error}; {help}"),
        None => error,
    })
}
