//! `swarm init`: creates a swarm, or makes this node the only manager of its existing one.

use overlay_api::{
    ApiError, refusals,
    types::{Addresses, JoinToken, SwarmInit, SwarmInitialized, UnlockKey},
};
use overlay_cluster::{
    lock::format_key,
    manager::{NewCluster, begin},
    node::{Begin, DockerNode, LocalNode},
    state::Pool,
};
use overlay_model::Role;

use super::{Lifecycle, Running, docker_defaults, relocate::with_addresses};
use crate::member::{
    addresses,
    running::{Access, Member, MemberError},
};

/// Default UDP port of VXLAN.
const DEFAULT_DATA_PATH_PORT: u16 = 4789;

/// Default prefix lengths of the subnets of address pools: IPv4, IPv6.
const DEFAULT_MASK_LENGTHS: (u8, u8) = (24, 64);

impl Lifecycle {
    /// `docker`: the swarm is formed for this node of Docker's.
    pub(crate) async fn init(
        &self,
        request: SwarmInit,
        docker: Option<DockerNode>,
    ) -> Result<SwarmInitialized, ApiError> {
        let mut member = self.member.lock().await;
        if request.force_new_cluster {
            return self.force_new(&mut member, &request).await;
        }
        self.ensure_not_member(member.as_ref())?;
        let settings = self.effective_settings();
        let node_addresses =
            addresses::select(&request.addresses, &settings, request.gossip_port, None)?;
        let has_docker = self.context.settings.docker.is_there();
        let data_path_port = if has_docker {
            docker_defaults::DATA_PATH_PORT
        } else {
            DEFAULT_DATA_PATH_PORT
        };
        let mut pools = pools(&request);
        if has_docker && !pools.iter().any(|pool| pool.net.addr().is_ipv4()) {
            pools.push(docker_defaults::pool());
        }
        let spec = NewCluster {
            host: self.host(node_addresses, request.availability),
            pools,
            data_path_port: request.data_path_port.unwrap_or(data_path_port),
            host_routes: addresses::host_routes()?,
            autolock: request.autolock,
        };
        let beginning =
            begin(spec, self.context.clock.now()).map_err(|error| ApiError::internal(&error))?;
        let credentials = beginning.credentials.clone();
        let identity = (credentials.identity().node, Role::Manager);
        let local = self.local(
            identity,
            node_addresses,
            vec![node_addresses.control],
            docker,
        );
        let unlock_key = beginning
            .unlock_key
            .as_ref()
            .map(format_key)
            .map(UnlockKey::new);
        let (warnings, setup) = (self.clear_leftovers()?, self.setup());
        let starting = async {
            setup.init(&beginning).map_err(MemberError::from)?;
            let begin = Begin::Init(Box::new(beginning));
            Member::start(&self.context, local, credentials, begin).await
        };
        let started = starting.await.inspect_err(|_| setup.undo());
        *member = Some(self.start(started.map_err(|error| ApiError::internal(&error))?));
        Ok(SwarmInitialized {
            unlock_key,
            warnings,
            ..self.initialized()?
        })
    }

    async fn force_new(
        &self,
        member: &mut Option<Running>,
        request: &SwarmInit,
    ) -> Result<SwarmInitialized, ApiError> {
        if request.autolock {
            return Err(ApiError::bad_request(
                "--autolock cannot be used with --force-new-cluster, which keeps the current autolock setting",
            )
            .with_help("change it afterwards with `overlay swarm update --autolock`"));
        }
        let access = self.access();
        let is_log_lost =
            |access: &Access| access.node.role_fault().is_some_and(|it| it.is_log_lost);
        let local = match &access {
            Ok(access) if is_log_lost(access) => {
                return Err(access
                    .manager_fault()
                    .unwrap_or_else(refusals::not_a_manager));
            }
            Ok(access) => Some(access.node.local()),
            Err(unavailable_error) if self.disk().is_locked() => {
                return Err(unavailable_error.clone());
            }
            Err(_) => self
                .disk()
                .node()
                .map_err(|error| ApiError::internal(&error))?,
        };
        drop(access);
        let Some(local) = local.filter(|_| self.disk().has_log()) else {
            return Err(refusals::not_a_manager());
        };
        let local = if request.addresses == Addresses::default() {
            self.with_current_settings(local)
        } else {
            let port = request.gossip_port.or(Some(local.gossip.port()));
            let settings = docker_defaults::keep_avoiding(&self.swarm, &local);
            let node_addresses = addresses::select(&request.addresses, &settings, port, None)?;
            with_addresses(local, node_addresses)
        };
        self.stop(member.take()).await;
        let credentials = self
            .credentials(&local)
            .map_err(|error| ApiError::internal(&error))?;
        let local = LocalNode {
            managers: vec![local.control],
            ..local
        };
        // If that fails, the node resumes its membership as it was.
        let started = Member::start(&self.context, local, credentials, Begin::Forced)
            .await
            .map_err(|error| ApiError::internal(&error))?;
        *member = Some(self.start(started));
        self.initialized()
    }

    fn initialized(&self) -> Result<SwarmInitialized, ApiError> {
        let access = self.access()?;
        let tokens = access
            .manager()
            .and_then(|manager| manager.join_tokens())
            .ok_or_else(refusals::no_leader)?;
        Ok(SwarmInitialized {
            node_id: access.local.node,
            worker_token: JoinToken::new(tokens.worker.reveal().to_string()),
            address: access.local.control,
            gossip_port: access.local.gossip.port(),
            unlock_key: None,
            warnings: Vec::new(),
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
