//! Docker's objects at one moment of a migration.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use overlay_api::{ApiError, types::Migration};
use overlay_cluster::state::ENCRYPTED;
use overlay_docker::{
    DOCKERS_DRIVER,
    engine::{Engine, EngineError, EngineTask, NetworkSpec, WholeNetwork, WholeService},
};
use overlay_model::{Member, chain, subnet::overlap};

use super::{
    route::{Context, Route},
    services::Services,
};
use crate::agent::Agent;

/// Docker names no pool unless `docker swarm init` has.
const DEFAULT_POOL: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8);

/// Docker's refusals say little about whether they last, so the client repeats its request for a while.
#[expect(clippy::needless_pass_by_value, reason = "it is for `map_err`")]
pub(super) fn unavailable(error: EngineError) -> ApiError {
    ApiError::unavailable(chain(&error))
}

pub(super) struct Survey {
    pub(super) engine: Engine,
    pub(super) routes: Vec<Route>,
    /// The agents of Docker's nodes.
    pub(super) nodes: Vec<Member>,
    /// Where Docker takes the subnets of new networks from.
    pub(super) pools: Vec<IpNet>,
    networks: Vec<WholeNetwork>,
    services: Vec<WholeService>,
    tasks: BTreeMap<String, Vec<EngineTask>>,
}

impl Survey {
    pub(super) async fn take(agent: &Agent, call: &Migration) -> Result<Self, ApiError> {
        if call.subnet.is_some() && call.networks.len() > 1 {
            return Err(ApiError::bad_request(
                "--subnet can only be used with one network",
            ));
        }
        let engine = agent.docker.client.engine().await.map_err(unavailable)?;
        let local = engine.local_node().await.map_err(unavailable)?;
        if !local.is_manager || !agent.serves_docker_swarm() {
            let error = "this node is not a manager of Docker Swarm on which the driver is set up";
            let help = "run this command on a manager, after `overlay setup`";
            return Err(ApiError::conflict(error).with_help(help));
        }
        let view = agent.manager()?.view.borrow().clone();
        // The services come last. Only their list fails without a leader, and an update that has replaced a task shows there.
        let networks = engine.whole_networks().await.map_err(unavailable)?;
        let mut tasks: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let wanted = engine.wanted_tasks().await.map_err(unavailable)?;
        for task in wanted
            .into_iter()
            .chain(engine.ending_tasks(&[]).await.map_err(unavailable)?)
        {
            tasks.entry(task.service.clone()).or_default().push(task);
        }
        let services = engine.whole_services().await.map_err(unavailable)?;

        let defaults = engine.network_defaults().map_err(|error| {
            ApiError::conflict(format!(
                "could not read dockerd's default-network-opts, which may ask for encryption: {error}"
            ))
        })?;
        let context = Context {
            view: &view,
            encrypts_by_default: defaults.get(DOCKERS_DRIVER, ENCRYPTED).is_some(),
        };
        let mut names = call.networks.clone();
        names.sort();
        names.dedup();
        let routes = names
            .iter()
            .map(|name| Route::of(name, call, &networks, context));
        let members = view
            .members
            .values()
            .filter(|it| it.docker_node().is_some());
        let pools = local.swarm.map(|it| it.pools).filter(|it| !it.is_empty());
        Ok(Self {
            routes: routes.collect::<Result<_, _>>()?,
            nodes: members.cloned().collect(),
            pools: pools.unwrap_or_else(|| vec![DEFAULT_POOL]),
            engine,
            networks,
            services,
            tasks,
        })
    }

    pub(super) fn services(&self) -> Services<'_> {
        Services {
            all: &self.services,
            tasks: &self.tasks,
        }
    }

    /// The subnets that networks have, or will have.
    pub(super) fn taken(&self) -> Vec<IpNet> {
        let present = self.networks.iter().map(|it| &it.spec);
        let specs = present.chain(self.routes.iter().map(|it| &it.wanted));
        specs.flat_map(NetworkSpec::subnets).collect()
    }

    /// The name of another network that has a part of the subnets which a network is to have.
    pub(super) fn rival(&self, route: &Route) -> Option<&str> {
        let is_rival = |it: &&WholeNetwork| {
            let mut subnets = it.spec.subnets();
            it.spec.name != route.name()
                && subnets.any(|one| route.wanted.subnets().any(|other| overlap(one, other)))
        };
        Some(&self.networks.iter().find(is_rival)?.spec.name)
    }
}
