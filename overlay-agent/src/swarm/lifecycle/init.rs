//! `swarm init`: creates a swarm, or goes on with one as its only manager.

use overlay_api::{
    ApiError, refusals,
    types::{Addresses, JoinToken, SwarmInit, SwarmInitialized},
};
use overlay_cluster::{
    manager::{NewCluster, begin},
    node::{Begin, LocalNode},
    state::Pool,
};

use super::{Lifecycle, Running};
use crate::swarm::{
    addresses::{self},
    beside_docker,
    member::Member,
    relocation::with_addresses,
};

/// Default UDP port of VXLAN.
const DEFAULT_DATA_PATH_PORT: u16 = 4789;

/// Default prefix lengths of the subnets of address pools: IPv4, IPv6.
const DEFAULT_MASK_LENGTHS: (u8, u8) = (24, 64);

impl Lifecycle {
    /// Creates a swarm.
    pub(crate) async fn init(&self, request: SwarmInit) -> Result<SwarmInitialized, ApiError> {
        let mut member = self.member.lock().await;
        if request.force_new_cluster {
            return self.force_new(&mut member, &request).await;
        }
        if member.is_some() || self.context.disk.has_node() {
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
