//! Answers Docker's calls with the agent's own endpoints and addresses. docs/internals/docker-run.md has the order of the calls
//! that this relies on.

use std::{net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use overlay_api::ApiError;
use overlay_docker::{
    message::{
        Address, AllocateNetwork, CreateEndpoint, CreateNetwork, Created, DeleteNetwork,
        EndpointCall, Interface, InterfaceName, Join, Joined, Pool, ProgramExternalConnectivity,
        ReleaseAddress, RequestAddress, RequestPool,
    },
    plugin::{Driver, DriverError},
};
use overlay_model::{ClusterNetwork, MacAddress, Occasion};
use tokio::{sync::mpsc, task::spawn_blocking, time::timeout};
use tracing::{debug, warn};

use super::{
    addresses::Addresses,
    containers::{
        detours, has_labelled_ports,
        moves::{self, Move},
        policies,
        starting::{self, Starting},
    },
    endpoints::{Endpoints, joining},
    host, host_binding,
    networks::{Links, adoption::is_of_one_host},
    swarm::{self, membership::Invited},
    translation::driver_error,
    waiting::Patience,
};
use crate::{
    agent::{Agent, docker::records::EndpointRecord},
    host_network::temporary_interface,
    member::Plane,
    owner::{Amendment, close_unguarded},
};

/// How long the agent may take for the policy of a starting container. After 30 s, Docker starts the container without it.
const GUARD_TIMEOUT: Duration = Duration::from_secs(20);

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
    pub(super) scope: Scope,
    /// Endpoints into whose container Docker moves the interface.
    pub(super) moves: mpsc::UnboundedSender<Move>,
    pub(super) patience: Patience,
    pub(super) addresses: Addresses,
    pub(super) links: Arc<Links>,
    pub(super) endpoints: Arc<Endpoints>,
}

impl DockerDriver {
    async fn plane(&self) -> Result<Arc<Plane>, ApiError> {
        self.patience.plane(&self.agent).await
    }

    async fn add_network(&self, call: &CreateNetwork) -> Result<(), ApiError> {
        match &self.scope {
            Scope::Host => self.plane().await.and_then(|_| host::admit(call))?,
            Scope::Swarm(invitations) => {
                swarm::admit(&self.agent, &self.patience, call, invitations).await?;
            }
        }
        self.addresses.hand_over(call)?;
        self.links.announced.notify_one();
        Ok(())
    }

    async fn prepare(&self, call: CreateEndpoint) -> Result<Created, ApiError> {
        let interface_name = call.interface_name();
        let Interface {
            address,
            ipv6,
            mac_address,
        } = call.interface;
        if self.agent.docker.progress.awaited_for().is_some() {
            let (agent, limit) = (&self.agent, swarm::joining::WHILE_STARTING);
            let waiting = swarm::joining::wait(agent, &self.patience, &call.network, limit);
            waiting.await.or_refuse(agent)?;
        }
        let network = self.links.counterpart(&call.network).await?;
        let known = self.agent.network(&network).ok();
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
            fixed: self.addresses.fixed(&addresses),
            addresses,
            mac: mac_address,
            interface_name,
            is_detached: false,
        };
        if !record.fixed.is_empty() {
            self.addresses
                .remember_fixed(&call.network, &record.fixed)?;
        }
        let kept = self.agent.docker.records.endpoints.put(&call.id, record);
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
        let record = self.agent.docker.records.endpoints.get(&call.id);
        let record = record.ok_or_else(|| ApiError::not_found("endpoint not found"))?;
        let network = match self.scope {
            Scope::Host => self.agent.network(&record.network)?,
            Scope::Swarm(_) => {
                let network = self
                    .links
                    .wait_for_network(&call.network, &record.network)
                    .await?;
                self.endpoints
                    .remove_abandoned(network.network.vni, &record.addresses)
                    .await?;
                network
            }
        };
        let namespace = PathBuf::from(&call.sandbox_key);
        let container = starting::identify(&namespace).await;
        let starting = match &container {
            Some(id) => Starting::find(&self.agent, id, network.network.vni).await,
            None => None,
        };
        let policy = match starting.as_ref().and_then(Starting::pending) {
            Some(policy) => policy,
            None => policies::pending(&self.agent, &namespace, container.as_ref()).await,
        };
        let occasion = if self
            .agent
            .docker
            .inventory
            .in_namespace(&namespace)
            .is_some()
        {
            Occasion::Connect
        } else {
            Occasion::Start
        };
        let joining = joining(occasion, &call.ports());
        self.endpoints
            .attach(&call.id, &record, namespace, policy, joining)
            .await?;
        for address in &record.addresses {
            self.addresses.forget_permit(&record.network, *address);
        }
        let endpoint = self.agent.endpoint(&call.id);
        let has_docker_gateway = endpoint.is_some_and(|it| it.has_docker_gateway());
        if let Some(starting) = starting {
            if let Err(error) = starting.apply(&self.agent, &call.network, &call.id).await {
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

    /// Returns whether the endpoint was connected.
    async fn disconnect(&self, id: &str) -> bool {
        drop(self.patience.plane_for_removal(&self.agent).await);
        self.endpoints.detach(id).await
    }

    /// Extends the policy of a starting container to the interfaces that Docker has added.
    async fn guard(&self, id: &str) -> Result<(), ApiError> {
        let plane = self.plane().await?;
        moves::finish_before_start(&self.agent, id).await;
        let Some(endpoint) = self.agent.endpoint(id) else {
            return Ok(());
        };
        if endpoint.has_docker_gateway() {
            self.agent
                .amend(id.to_owned(), Amendment::BridgePort)
                .await?;
        }
        let has_several_networks = detours::guard_early(&self.agent, &endpoint.netns).await?;
        plane
            .shared
            .names
            .set_order_matters(id, has_several_networks);
        Ok(())
    }

    async fn lose_gateway(&self, id: String) -> Result<(), ApiError> {
        self.patience.plane_for_removal(&self.agent).await?;
        let (endpoint, inventory) = (self.agent.endpoint(&id), &self.agent.docker.inventory);
        let container = endpoint.and_then(|it| inventory.in_namespace(&it.netns));
        let amendment = Amendment::LoseGateway {
            has_docker_ports: !container.as_deref().is_some_and(has_labelled_ports),
            is_running: container.is_some(),
        };
        self.agent.amend(id, amendment).await
    }
}

impl Driver for DockerDriver {
    async fn request_pool(self: Arc<Self>, call: RequestPool) -> Result<Pool, DriverError> {
        self.plane().await.map_err(driver_error)?;
        let pool = self.addresses.find_pool(&call).map_err(driver_error)?;
        let id = pool.to_string();
        Ok(Pool { id, pool })
    }

    async fn request_address(
        self: Arc<Self>,
        call: RequestAddress,
    ) -> Result<Address, DriverError> {
        self.plane().await.map_err(driver_error)?;
        let address = self
            .addresses
            .find_address(call)
            .await
            .map_err(driver_error)?;
        Ok(Address { address })
    }

    async fn release_address(self: Arc<Self>, call: ReleaseAddress) {
        drop(self.patience.plane_for_removal(&self.agent).await);
        self.addresses.free_address(call).await;
    }

    async fn create_network(self: Arc<Self>, call: CreateNetwork) -> Result<(), DriverError> {
        self.add_network(&call).await.map_err(driver_error)
    }

    async fn allocate_network(self: Arc<Self>, call: AllocateNetwork) {
        debug!(network = call.id, "network created in Docker's swarm");
        self.links.networks_changed();
    }

    async fn free_network(self: Arc<Self>, call: DeleteNetwork) {
        debug!(network = call.id, "network removed from Docker's swarm");
        self.links.announced.notify_one();
    }

    async fn delete_network(self: Arc<Self>, call: DeleteNetwork) {
        let record = self.agent.docker.records.networks.take(&call.id);
        // Docker's swarm calls this whenever the last task leaves a node.
        if let (Scope::Host, Some(record)) = (&self.scope, record) {
            host::delete_network(&self.agent, record).await;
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
        let ports = host_binding::apply(&self.agent.docker.records, call.ports());
        if ports.is_empty() {
            return Ok(());
        }
        self.plane().await.map_err(driver_error)?;
        let published = self.agent.amend(call.id, Amendment::Publish(ports)).await;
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
        let record = self.agent.docker.records.endpoints.get(&call.id);
        if !self.disconnect(&call.id).await {
            // Docker cleans up after a reboot or a crash. The next container is probably not this one.
            self.addresses
                .fix(record.into_iter().flat_map(|record| record.addresses));
        }
    }

    async fn delete_endpoint(self: Arc<Self>, call: EndpointCall) {
        // An earlier agent may have made it. Docker gives its addresses back next.
        let record = self.agent.docker.records.endpoints.take(&call.id);
        self.addresses
            .fix(record.into_iter().flat_map(|record| record.fixed));
        // After a failed join there is no other call.
        self.disconnect(&call.id).await;
    }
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
