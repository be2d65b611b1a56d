//! How much is used of the limits that keep tasks from starting: our subnets, Docker's ingress subnet, and the ports of Docker's bridges.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use ipnet::IpNet;
use overlay_docker::engine::{Engine, EngineError, EngineNetwork};
use overlay_metrics::{Limit, LimitKind};
use overlay_model::{Network, Vni};
use tokio::{task::spawn_blocking, time::timeout};

use crate::{
    agent::Agent,
    host_network::docker_bridges::{self, MAX_PORTS},
    shared::Shared,
};

/// How long Docker may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The first and the last address of a subnet, and its gateway.
const RESERVED: u64 = 3;

/// What Docker has given away. It is empty if Docker does not answer, which another check of `doctor` reports.
#[derive(Clone, Debug, Default)]
pub(crate) struct DockerUse {
    /// The addresses of all services and tasks, also of tasks that do not run yet. Only managers know them.
    allocated: BTreeSet<IpAddr>,
    /// The tasks that have no addresses yet.
    pub(crate) waiting: u64,
    /// Docker's own limits.
    limits: Vec<Limit>,
}

impl DockerUse {
    pub(crate) async fn read(agent: &Agent) -> Self {
        let (docker, mut found) = (&agent.settings.docker, Self::default());
        if !docker.is_for_swarm {
            return found;
        }
        let asking = async {
            let engine = agent.docker.client.engine().await?;
            let networks = engine.networks().await?.objects;
            let listed = networks.clone();
            let bridges = spawn_blocking(move || bridges(&listed)).await;
            found.limits = bridges.unwrap_or_default();
            if agent.manager().is_ok() {
                found.add_allocations(&engine, &networks).await?;
            }
            Ok::<_, EngineError>(())
        };
        drop(timeout(TIMEOUT, asking).await);
        found
    }

    async fn add_allocations(
        &mut self,
        engine: &Engine,
        networks: &[EngineNetwork],
    ) -> Result<(), EngineError> {
        let (services, tasks, nodes) =
            tokio::try_join!(engine.services(), engine.wanted_tasks(), engine.nodes())?;
        self.waiting = tasks.iter().filter(|task| task.is_new).count() as u64;
        let vips = services.objects.into_iter();
        let vips = vips.flat_map(|service| service.addresses.into_values());
        let of_tasks = tasks.into_iter().flat_map(|task| task.addresses);
        self.allocated = vips.chain(of_tasks).collect();
        for ingress in networks.iter().filter(|it| it.is_ingress) {
            let subnets = ingress.subnets.iter().map(|(subnet, _)| *subnet);
            let (used, size) = count(subnets, &self.allocated);
            self.limits.push(Limit {
                kind: LimitKind::Ingress,
                network: ingress.name.clone(),
                // Each node has an address for its load balancer.
                used: used + nodes.objects.len() as u64,
                size,
            });
        }
        Ok(())
    }
}

fn bridges(networks: &[EngineNetwork]) -> Vec<Limit> {
    let limit = |network: &EngineNetwork| {
        Some(Limit {
            kind: LimitKind::Bridge,
            network: network.name.clone(),
            used: docker_bridges::count_ports(network)? as u64,
            size: MAX_PORTS as u64,
        })
    };
    networks.iter().filter_map(limit).collect()
}

/// All limits of which anything is in use.
pub(crate) fn all(shared: &Shared, docker: &DockerUse) -> Vec<Limit> {
    let networks = shared.all_networks();
    let zone = shared.names.zone();
    let mut vips: BTreeMap<Vni, Vec<IpAddr>> = BTreeMap::new();
    for (vni, addresses) in zone.view().services.values().flat_map(|it| &it.networks) {
        vips.entry(*vni).or_default().extend(addresses);
    }
    let mut limits = docker.limits.clone();
    for known in &networks {
        let Network {
            name, vni, subnets, ..
        } = &known.network;
        let mut taken: BTreeSet<IpAddr> = zone.taken(*vni).collect();
        taken.extend(vips.remove(vni).unwrap_or_default());
        for subnet in subnets.iter().filter(|_| known.docker_network().is_some()) {
            taken.extend(
                docker
                    .allocated
                    .range(subnet.network()..=subnet.broadcast()),
            );
        }
        // A network has addresses as long as one subnet of the family has.
        for (kind, is_ipv4) in [
            (LimitKind::Ipv4Subnet, true),
            (LimitKind::Ipv6Subnet, false),
        ] {
            let of_family = subnets.iter().filter(|it| it.addr().is_ipv4() == is_ipv4);
            let (used, size) = count(of_family.copied(), &taken);
            limits.push(Limit {
                kind,
                network: name.clone(),
                used,
                size,
            });
        }
    }
    limits.retain(|limit| limit.used > 0);
    limits
}

/// How many of the subnets' addresses are taken, and how many they have for containers and services.
fn count(subnets: impl Iterator<Item = IpNet>, taken: &BTreeSet<IpAddr>) -> (u64, u64) {
    subnets.fold((0, 0), |(used, size), subnet| {
        let all = 2_u64.saturating_pow((subnet.max_prefix_len() - subnet.prefix_len()).into());
        let there = taken.range(subnet.network()..=subnet.broadcast()).count() as u64;
        (
            used + there,
            size.saturating_add(all.saturating_sub(RESERVED)),
        )
    })
}
