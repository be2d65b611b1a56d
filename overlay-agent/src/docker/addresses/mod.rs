//! The address driver: subnets for Docker's networks, and addresses for their containers.

mod pools;
mod restarts;

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use overlay_api::{ApiError, ErrorKind};
use overlay_cluster::state::Pool as AddressPool;
use overlay_docker::{
    NETWORK_OPTION,
    message::{CreateNetwork, ReleaseAddress, RequestAddress, RequestPool},
};
use overlay_model::{ClusterNetwork, OverlayAddress};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use self::{pools::Offers, restarts::Restarts};
use super::networks::Links;
use crate::{
    agent::{Agent, docker::records::NetworkRecord},
    member::{AttachPermit, host_routes},
    owner::{self, addresses::AddressRequest},
};

/// How many addresses of `--ip` a network's record remembers.
const MAX_FIXED: usize = 1024;

/// Docker asks for a subnet or an address in one call, and says in a later one what it is for.
#[derive(Debug)]
pub(super) struct Addresses {
    agent: Arc<Agent>,
    links: Arc<Links>,
    /// A subnet is at all times either offered or in a network's record, so that no two networks get it.
    offers: Mutex<Offers>,
    /// Keep the networks of reserved addresses on this node until their endpoints come.
    permits: Mutex<BTreeMap<(String, IpAddr), AttachPermit>>,
    restarts: Mutex<Restarts>,
}

impl Addresses {
    pub(super) fn new(agent: Arc<Agent>, links: Arc<Links>) -> Self {
        Self {
            agent,
            links,
            offers: Mutex::default(),
            permits: Mutex::default(),
            restarts: Mutex::default(),
        }
    }

    /// Ends the offers of a new network's subnets, and saves its record.
    pub(super) fn hand_over(&self, call: &CreateNetwork) -> Result<(), ApiError> {
        let subnets: Vec<IpNet> = call.ranges().filter_map(|range| range.pool).collect();
        for subnet in &subnets {
            self.restarts.lock().forget(*subnet);
        }
        let mut offers = self.offers.lock();
        let ranges = subnets.iter().filter_map(|subnet| offers.range(*subnet));
        let ranges = ranges.collect();
        offers.end(&subnets);
        self.links.save(call, subnets, ranges)
    }

    pub(super) fn forget_permit(&self, network: &str, address: IpAddr) {
        let permit = self.permits.lock().remove(&(network.to_owned(), address));
        drop(permit);
    }

    /// These addresses must not go to the next container.
    pub(super) fn fix(&self, addresses: impl IntoIterator<Item = IpAddr>) {
        let mut restarts = self.restarts.lock();
        for address in addresses {
            restarts.fix(address);
        }
    }

    /// Those of `addresses` that Docker has asked for by name.
    pub(super) fn fixed(&self, addresses: &[IpAddr]) -> Vec<IpAddr> {
        let restarts = self.restarts.lock();
        let addresses = addresses.iter().copied();
        addresses.filter(|it| restarts.is_fixed(*it)).collect()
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
        let networks = self.agent.networks().into_iter();
        let of_cluster = networks.flat_map(|known| known.network.subnets);
        let records = self.agent.docker.records.networks.all().into_values();
        let of_docker = records.flat_map(|record| record.subnets);
        let used = of_cluster.chain(of_docker).chain(host_routes()?).collect();
        offers.make(call, &pools, used, Instant::now())
    }

    pub(super) fn find_pool(&self, call: &RequestPool) -> Result<IpNet, ApiError> {
        let Some(name) = call.options.get(NETWORK_OPTION) else {
            return self.offer_subnet(call);
        };
        let network = self.agent.network(name)?.network;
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

    pub(super) async fn find_address(&self, call: RequestAddress) -> Result<IpNet, ApiError> {
        let subnet = subnet(&call.pool)?;
        let with_length = |address| {
            let with_length = IpNet::new(address, subnet.prefix_len());
            with_length.map_err(|error| ApiError::internal(&error))
        };
        let network = self.network_with(subnet);
        if call.is_for_gateway() {
            let gateway = network.and_then(|known| {
                let mut gateways = known.network.gateways.into_iter();
                gateways.find(|gateway| subnet.contains(gateway))
            });
            let gateway = call.address.or(gateway);
            return with_length(gateway.unwrap_or_else(|| self.offers.lock().gateway(subnet)));
        }
        // The managers of Docker's swarm ask for addresses before this host has the network.
        let is_created = self.agent.serves_docker_swarm() || self.docker_network(subnet).is_ok();
        let name = match (
            network.filter(|_| is_created || call.address.is_none()),
            call.address,
        ) {
            (Some(network), _) => network.network.name,
            // Docker asks for addresses that it keeps free (`--aux-address`) before it makes the network.
            (None, Some(address)) => return with_length(address),
            (None, None) => {
                self.links
                    .counterpart(&self.docker_network(subnet)?)
                    .await?
            }
        };
        let (address, permit) = match call.address {
            Some(address) => self.reserve_fixed(&name, address).await?,
            None => self.reserve_any(&name, subnet).await?,
        };
        if call.address.is_some() {
            self.fix([address.addr()]);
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
            let mut records = self.agent.docker.records.networks.all().into_values();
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
    pub(super) fn remember_fixed(&self, id: &str, fixed: &[IpAddr]) -> Result<(), ApiError> {
        let remember = |record: &mut NetworkRecord| {
            record.fixed.retain(|address| !fixed.contains(address));
            record.fixed.extend(fixed);
            record
                .fixed
                .drain(..record.fixed.len().saturating_sub(MAX_FIXED));
        };
        let kept = self.agent.docker.records.networks.update(id, remember);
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
        let mut records = self.agent.docker.records.networks.all().into_iter();
        let found = records.find(|(_, record)| record.subnets.contains(&subnet));
        found.map(|(id, _)| id).ok_or_else(|| {
            if self.agent.serves_docker_swarm() {
                ApiError::unavailable(format!(
                    "the cluster has no network with subnet {subnet} yet"
                ))
                .with_help("try again, or run `overlay network ls` to list the networks")
            } else {
                ApiError::bad_request(format!(
                "the Docker network with subnet {subnet} uses a different network driver"
            ))
            .with_help(
                "recreate it with both `--driver overlay-ebpf` and `--ipam-driver overlay-ebpf`",
            )
            }
        })
    }

    pub(super) async fn free_address(&self, call: ReleaseAddress) {
        let (Ok(subnet), Some(address)) = (subnet(&call.pool), call.address) else {
            return;
        };
        let (Some(network), Ok(plane)) = (self.network_with(subnet), self.agent.plane()) else {
            return;
        };
        self.forget_permit(&network.network.name, address);
        let vni = network.network.vni;
        let unused = OverlayAddress { vni, address };
        let release = owner::call(&plane.commands, move |owner| owner.release_address(unused));
        if release.await.is_err() {
            debug!("address not released: the agent is stopping");
        }
        self.restarts
            .lock()
            .release(subnet, address, Instant::now());
    }

    fn network_with(&self, subnet: IpNet) -> Option<ClusterNetwork> {
        let has_it = |it: &ClusterNetwork| !it.ingress && it.network.subnets.contains(&subnet);
        self.agent.networks_where(has_it).into_iter().next()
    }
}

fn subnet(pool: &str) -> Result<IpNet, ApiError> {
    pool.parse().map_err(|_no_subnet| {
        ApiError::bad_request(format!("`{pool}` is not a valid overlay address pool"))
    })
}
