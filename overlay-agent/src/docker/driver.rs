//! Answers Docker's calls with the agent's own endpoints and addresses.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use ipnet::IpNet;
use overlay_api::{ApiError, ErrorKind, refusals, types::AttachRequest};
use overlay_cluster::state::Pool as AddressPool;
use overlay_docker::{
    NETWORK_OPTION,
    message::{
        Address, AllocateNetwork, CreateEndpoint, CreateNetwork, Created, DeleteNetwork,
        EndpointCall, Interface, InterfaceName, Join, Joined, Pool, ProgramExternalConnectivity,
        ReleaseAddress, RequestAddress, RequestPool,
    },
    plugin::{ADDRESS_SPACE, Driver, DriverError},
};
use overlay_model::{ClusterNetwork, MacAddress, Place, SHORT_ID};
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, timeout, timeout_at},
};
use tracing::{debug, info, warn};

use super::{
    ORIGIN,
    adoption::{difference, is_of_one_host},
    failed_starts,
    membership::{Invitation, Invited},
    moves::Move,
    policies::{self, Labelled},
    pools::Offers,
    restarts::Restarts,
    sync::ClusterChanges,
};
use crate::{
    agent::{
        Agent,
        docker::records::{EndpointRecord, NetworkRecord, Records},
    },
    owner,
    owner::{Amendment, addresses::AddressRequest},
    plumbing::temporary_interface,
    swarm::{AttachPermit, Plane, host_routes},
};

/// How long a call waits for an agent that has just started. Docker itself waits longer.
const START_TIMEOUT: Duration = Duration::from_mins(1);

/// How long a container waits for its network, and a network for this host's swarm. Docker waits for 30 seconds.
const SET_UP_TIMEOUT: Duration = Duration::from_secs(25);

/// How long it may take until Docker lists a network that it has announced.
const LISTED_WITHIN: Duration = Duration::from_secs(5);

/// How many addresses of `--ip` a network's record remembers.
const MAX_FIXED: usize = 1024;

/// The network and address driver.
#[derive(Debug)]
pub(crate) struct DockerDriver {
    pub(super) agent: Arc<Agent>,
    pub(super) records: Arc<Records>,
    /// Endpoints into whose container Docker moves the interface.
    pub(super) moves: mpsc::UnboundedSender<Move>,
    /// Docker has announced a network whose name is not known yet.
    pub(super) new_network: Notify,
    /// The nodes of Docker's swarm may have changed, or it may need a swarm of ours.
    pub(super) nodes_changed: Notify,
    /// Invitations into the swarm that Docker has delivered.
    pub(super) invitations: mpsc::UnboundedSender<Invited>,
    /// Keep the networks of reserved addresses here until their endpoints come.
    pub(super) permits: Mutex<BTreeMap<(String, IpAddr), AttachPermit>>,
    /// Addresses that wait for containers that restart.
    pub(super) restarts: Mutex<Restarts>,
    pub(super) offers: Mutex<Offers>,
    pub(super) labelled: Labelled,
    /// From when on Docker lists every network that it has announced.
    pub(super) all_listed_at: Mutex<Instant>,
}

impl DockerDriver {
    pub(super) fn is_for_swarm(&self) -> bool {
        self.agent.settings.docker.is_for_swarm
    }

    /// From when on Docker lists every network that has a record.
    pub(super) fn all_listed_at(&self) -> Instant {
        *self.all_listed_at.lock()
    }

    pub(super) fn networks_changed(&self) {
        self.new_network.notify_one();
        self.nodes_changed.notify_one();
    }

    /// Docker may start tasks on a new node before that has joined our swarm.
    async fn wait_for_swarm(&self) -> Result<(), ApiError> {
        let Some(lifecycle) = &self.agent.lifecycle else {
            return Ok(());
        };
        if !self.is_for_swarm() || self.agent.is_resuming() {
            return Ok(());
        }
        let mut memberships = lifecycle.subscribe();
        let joined = timeout(SET_UP_TIMEOUT, memberships.wait_for(Option::is_some)).await;
        joined.map(drop).map_err(|_elapsed| {
            ApiError::unavailable("this node has not joined the overlay swarm yet")
                .with_help("run `overlay doctor` on a manager")
        })
    }

    /// The data plane. Waits for it while the agent rejoins its swarm.
    async fn plane(&self) -> Result<Arc<Plane>, ApiError> {
        let mut planes = self.agent.planes.clone();
        if self.agent.is_resuming() {
            let resumed = planes.wait_for(Option::is_some);
            if timeout(START_TIMEOUT, resumed).await.is_err() {
                debug!("Docker sent a request before this node rejoined its swarm");
            }
        }
        self.agent.plane()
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

    /// A manager may have removed a network just when Docker's swarm got one of the same name. It creates it again then.
    async fn wait_for_network(&self, name: &str) -> Result<ClusterNetwork, ApiError> {
        let mut changes = ClusterChanges::new(&self.agent);
        let deadline = Instant::now() + SET_UP_TIMEOUT;
        loop {
            let found = self.network(name);
            if found.is_ok()
                || !self.is_for_swarm()
                || timeout_at(deadline, changes.next()).await.is_err()
            {
                return found;
            }
        }
    }

    fn network_with(&self, subnet: IpNet) -> Option<ClusterNetwork> {
        let mut networks = self.networks().into_iter();
        networks.find(|known| known.network.subnets.contains(&subnet))
    }

    /// The network of the cluster that one of Docker's stands for.
    async fn counterpart(&self, id: &str) -> Result<String, ApiError> {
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
        timeout(SET_UP_TIMEOUT, known)
            .await
            .unwrap_or_else(|_elapsed| {
                Err(
                    ApiError::unavailable("this network has not been set up in the cluster yet")
                        .with_help("try again, or run `overlay doctor` here and on a manager"),
                )
            })
    }

    /// The requested subnet, or else one of the swarm's pools that neither the cluster nor this host uses.
    fn offer_subnet(&self, call: &RequestPool) -> Result<IpNet, ApiError> {
        let access = self.agent.access();
        let mut pools = access.map_or_else(
            |_none| Vec::new(),
            |access| access.view.borrow().pools.clone(),
        );
        if pools.is_empty() {
            pools.push(AddressPool::default_ipv4());
        }
        // Locked first: a subnet is either offered or in a record.
        let mut offers = self.offers.lock();
        let networks = self.networks().into_iter();
        let of_cluster = networks.flat_map(|known| known.network.subnets);
        let records = self.records.networks.all().into_values();
        let of_docker = records.flat_map(|record| record.subnets);
        let used = of_cluster.chain(of_docker).chain(host_routes()?).collect();
        offers.make(call, &pools, used, Instant::now())
    }

    async fn find_pool(&self, call: RequestPool) -> Result<IpNet, ApiError> {
        self.plane().await?;
        let Some(name) = call.options.get(NETWORK_OPTION) else {
            return self.offer_subnet(&call);
        };
        let network = self.network(name)?.network;
        let is_wanted = |subnet: &&IpNet| {
            subnet.addr().is_ipv6() == call.v6 && call.subnet().is_none_or(|pool| pool == **subnet)
        };
        let found = network.subnets.iter().find(is_wanted).copied();
        found.ok_or_else(|| {
            let subnets: Vec<String> = network.subnets.iter().map(IpNet::to_string).collect();
            ApiError::conflict(format!(
                "network {name} does not have the requested subnet; it uses {}",
                subnets.join(" and ")
            ))
        })
    }

    async fn find_address(&self, call: RequestAddress) -> Result<IpNet, ApiError> {
        let subnet = subnet(&call.pool)?;
        let with_length = |address| {
            let with_length = IpNet::new(address, subnet.prefix_len());
            with_length.map_err(|error| ApiError::internal(&error))
        };
        self.plane().await?;
        let network = self.network_with(subnet);
        if call.is_for_gateway() {
            let gateway = network.and_then(|known| {
                let mut gateways = known.network.gateways.into_iter();
                gateways.find(|gateway| subnet.contains(gateway))
            });
            let gateway = call.address.or(gateway);
            return with_length(gateway.unwrap_or_else(|| self.offers.lock().gateway(subnet)));
        }
        let is_created = self.is_for_swarm() || self.docker_network(subnet).is_ok();
        let name = match (
            network.filter(|_| is_created || call.address.is_none()),
            call.address,
        ) {
            (Some(network), _) => network.network.name,
            // Docker asks for addresses that it keeps free (`--aux-address`) before it makes the network.
            (None, Some(address)) => return with_length(address),
            (None, None) => self.counterpart(&self.docker_network(subnet)?).await?,
        };
        let (address, permit) = match call.address {
            Some(address) => self.reserve_fixed(&name, address).await?,
            None => self.reserve_any(&name, subnet).await?,
        };
        if call.address.is_some() {
            self.restarts.lock().fix(address.addr());
        }
        if let Some(permit) = permit {
            self.permits.lock().insert((name, address.addr()), permit);
        }
        Ok(address)
    }

    /// Reserves the address of `--ip`. If no manager answers, a container that had it on this host starts without a lease:
    /// Docker would not try again.
    async fn reserve_fixed(
        &self,
        network: &str,
        address: IpAddr,
    ) -> Result<(IpNet, Option<AttachPermit>), ApiError> {
        let was_here = || {
            let mut records = self.records.networks.all().into_values();
            records.any(|record| record.fixed.contains(&address))
        };
        let reserve = |request| self.agent.reserve_address(network, request);
        match reserve(AddressRequest::Exact(address)).await {
            Err(error) if error.kind == ErrorKind::Unavailable && was_here() => {
                reserve(AddressRequest::Unleased(address)).await
            }
            reserved => reserved,
        }
    }

    /// Notes that a container has these addresses of `--ip` in one of Docker's networks.
    fn remember_fixed(&self, id: &str, fixed: &[IpAddr]) -> Result<(), ApiError> {
        let remember = |record: &mut NetworkRecord| {
            record.fixed.retain(|address| !fixed.contains(address));
            record.fixed.extend(fixed);
            record
                .fixed
                .drain(..record.fixed.len().saturating_sub(MAX_FIXED));
        };
        let kept = self.records.networks.update(id, remember);
        kept.map_err(|error| ApiError::internal(&error))
    }

    /// Reserves the address of a container that may be restarting, otherwise any free one.
    async fn reserve_any(
        &self,
        network: &str,
        subnet: IpNet,
    ) -> Result<(IpNet, Option<AttachPermit>), ApiError> {
        let last = self.restarts.lock().take(subnet, Instant::now());
        if let Some(last) = last
            && let Ok(reserved) = self
                .agent
                .reserve_address(network, AddressRequest::Exact(last))
                .await
        {
            return Ok(reserved);
        }
        let is_ipv4 = subnet.addr().is_ipv4();
        self.agent
            .reserve_address(network, AddressRequest::Any { is_ipv4 })
            .await
    }

    /// Docker's network with this subnet, by identifier.
    fn docker_network(&self, subnet: IpNet) -> Result<String, ApiError> {
        let mut records = self.records.networks.all().into_iter();
        let found = records.find(|(_, record)| record.subnets.contains(&subnet));
        found.map(|(id, _)| id).ok_or_else(|| {
            // The managers of Docker's swarm ask for addresses before this host has the network.
            if self.is_for_swarm() {
                return ApiError::unavailable(format!(
                    "the cluster has no network with subnet {subnet} yet"
                ))
                .with_help("try again, or run `overlay network ls` to list the networks");
            }
            ApiError::bad_request(format!(
                "the Docker network with subnet {subnet} uses a different network driver"
            ))
            .with_help(
                "recreate it with both `--driver overlay-ebpf` and `--ipam-driver overlay-ebpf`",
            )
        })
    }

    fn save_network(&self, call: &CreateNetwork) -> Result<(), ApiError> {
        let is_foreign = |space: &str| space != ADDRESS_SPACE;
        // The managers of Docker's swarm give each address away once.
        if !self.is_for_swarm() && call.ranges().any(|range| is_foreign(&range.address_space)) {
            return Err(ApiError::bad_request(
                "Docker's address management would assign the same addresses on several hosts",
            )
            .with_help("add `--ipam-driver overlay-ebpf`"));
        }
        let mut options = call.options();
        let network = options.remove(NETWORK_OPTION);
        let gateways = call.ranges().filter_map(|range| range.gateway);
        let reserved = call.ranges().flat_map(|range| &range.aux_addresses);
        let subnets: Vec<IpNet> = call.ranges().filter_map(|range| range.pool).collect();
        for subnet in &subnets {
            self.restarts.lock().forget(*subnet);
        }
        let mut offers = self.offers.lock();
        let ranges = subnets.iter().filter_map(|subnet| offers.range(*subnet));
        let ranges = ranges.collect();
        offers.end(&subnets);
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
        if let Some(known) = networks.find(|known| known.labels.get(ORIGIN) == Some(&call.id)) {
            record.network.get_or_insert(known.network.name);
        }
        *self.all_listed_at.lock() = Instant::now() + LISTED_WITHIN;
        let kept = self.records.networks.put(&call.id, record);
        kept.map_err(|error| ApiError::internal(&error))
    }

    async fn prepare(&self, call: CreateEndpoint) -> Result<Created, ApiError> {
        let Interface {
            address,
            ipv6,
            mac_address,
        } = call.interface;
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
        let is_fixed = |address: &IpAddr| self.restarts.lock().is_fixed(*address);
        let fixed = addresses.iter().copied().filter(is_fixed).collect();
        let record = EndpointRecord {
            network,
            fixed,
            addresses,
            mac: mac_address,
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
        self.plane().await?;
        let record = self.records.endpoints.get(&call.id);
        let record = record.ok_or_else(|| ApiError::not_found("endpoint not found"))?;
        let network = self.wait_for_network(&record.network).await?;
        let name = call.id.get(..SHORT_ID).unwrap_or(&call.id).to_owned();
        let request = AttachRequest {
            netns: call.sandbox_key.clone().into(),
            network: record.network.clone(),
            name,
            addresses: record.addresses.clone(),
            mac: record.mac,
            id: Some(call.id.clone()),
            inherited: policies::pending(self, call.sandbox_key.as_ref()).await,
            ..AttachRequest::default()
        };
        self.agent.attach(request, None).await?;
        for address in &record.addresses {
            self.forget_permit(&record.network, *address);
        }
        let interface = temporary_interface(&call.id);
        let moved = Move {
            endpoint: call.id,
            namespace: call.sandbox_key.into(),
        };
        let sent = self.moves.send(moved);
        sent.map_err(|_closed| ApiError::unavailable("the agent is stopping"))?;
        Ok(joined(&network, &record.addresses, interface))
    }

    fn forget_permit(&self, network: &str, address: IpAddr) {
        let permit = self.permits.lock().remove(&(network.to_owned(), address));
        drop(permit);
    }

    /// Disconnects an endpoint; returns whether it was connected.
    async fn disconnect(&self, id: String) -> bool {
        let Ok(plane) = self.plane().await else {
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
        let (Ok(subnet), Some(address)) = (subnet(&call.pool), call.address) else {
            return;
        };
        let (Some(network), Ok(plane)) = (self.network_with(subnet), self.plane().await) else {
            return;
        };
        self.forget_permit(&network.network.name, address);
        let vni = network.network.vni;
        let unused = Place { vni, address };
        let release = owner::call(&plane.commands, move |owner| owner.release_address(unused));
        if release.await.is_err() {
            debug!("address not released: the agent is stopping");
        }
        self.restarts
            .lock()
            .release(subnet, address, Instant::now());
    }

    async fn create_network(self: Arc<Self>, call: CreateNetwork) -> Result<(), DriverError> {
        if let Some(invitation) = Invitation::read(&call.options()).filter(|_| self.is_for_swarm())
        {
            return Err(invitation.answer(&self.invitations).await);
        }
        self.wait_for_swarm().await.map_err(driver_error)?;
        self.plane().await.map_err(driver_error)?;
        if self.is_for_swarm() && self.labelled.is_connected.load(Ordering::Relaxed) {
            failed_starts::wait(&self.agent.settings.docker.engine, &call.id).await;
        }
        self.save_network(&call).map_err(driver_error)?;
        self.new_network.notify_one();
        Ok(())
    }

    async fn allocate_network(self: Arc<Self>, call: AllocateNetwork) {
        debug!(network = call.id, "network created in Docker's swarm");
        self.networks_changed();
    }

    async fn free_network(self: Arc<Self>, call: DeleteNetwork) {
        debug!(network = call.id, "network removed from Docker's swarm");
        self.new_network.notify_one();
    }

    async fn delete_network(self: Arc<Self>, call: DeleteNetwork) {
        let record = self.records.networks.take(&call.id);
        // Docker's swarm may still have it.
        let origin = record.filter(|record| record.is_origin && !self.is_for_swarm());
        let Some(name) = origin.and_then(|record| record.network) else {
            return;
        };
        // It comes back in Docker if the cluster keeps it.
        let removed = async { self.agent.remove_unused(&self.network(&name)?).await };
        match removed.await {
            Ok(()) => info!(
                network = name,
                "removed the network from the cluster as well"
            ),
            Err(error) => info!(network = name, %error, "keeping the network in the cluster"),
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
        let ports = call.ports();
        if ports.is_empty() {
            return Ok(());
        }
        let published = self.amend(call.id, Amendment::Publish(ports)).await;
        published.map_err(driver_error)
    }

    async fn unpublish(self: Arc<Self>, call: EndpointCall) {
        if let Err(error) = self.amend(call.id, Amendment::Unpublish).await {
            debug!(%error, "could not unpublish ports; they will be removed with the endpoint");
        }
    }

    async fn leave(self: Arc<Self>, call: EndpointCall) {
        let record = self.records.endpoints.get(&call.id);
        if !self.disconnect(call.id).await {
            // Docker cleans up after a reboot or a crash. The next container is probably not this one.
            for address in record.into_iter().flat_map(|record| record.addresses) {
                self.restarts.lock().fix(address);
            }
        }
    }

    async fn delete_endpoint(self: Arc<Self>, call: EndpointCall) {
        // An earlier agent may have made it. Docker gives its addresses back next.
        let record = self.records.endpoints.take(&call.id);
        for address in record.into_iter().flat_map(|record| record.fixed) {
            self.restarts.lock().fix(address);
        }
        // After a failed join there is no other call.
        self.disconnect(call.id).await;
    }
}

/// What is left to Docker: it moves the interface into the container, and leads the default route through the gateway if
/// this network gives the container outside access.
fn joined(network: &ClusterNetwork, addresses: &[IpAddr], interface: String) -> Joined {
    let gateway = |is_ipv4| {
        let own = addresses.iter().find(|own| own.is_ipv4() == is_ipv4)?;
        let subnet = network.network.subnet_of(*own)?;
        let mut gateways = network.network.gateways.iter().copied();
        let gateway = gateways.find(|gateway| subnet.contains(gateway));
        gateway.filter(|_| !network.internal)
    };
    Joined {
        interface_name: InterfaceName {
            src_name: interface,
            dst_prefix: "eth".to_owned(),
        },
        gateway: gateway(true),
        gateway_ipv6: gateway(false),
        disable_gateway_service: network.internal,
    }
}

fn subnet(pool: &str) -> Result<IpNet, ApiError> {
    pool.parse().map_err(|_no_subnet| {
        ApiError::bad_request(format!("`{pool}` is not a valid overlay address pool"))
    })
}

/// The error as Docker shows it to the user.
pub(super) fn driver_error(error: ApiError) -> DriverError {
    let ApiError { error, help, .. } = error;
    DriverError(match help {
        Some(help) => format!("{error}; {help}"),
        None => error,
    })
}
