//! The networks of a container, whatever their driver.

use ipnet::IpNet;
use overlay_docker::{
    engine::{ContainerEndpoint, Engine, EngineError},
    is_our_driver,
};
use overlay_model::{ForeignNetwork, SearchOrder};

use crate::{agent::Agent, docker::networks::search_rank, host_network::foreign::OtherNetworks};

/// Docker's resolver has no names on its default bridge.
const DEFAULT_BRIDGE: &str = "bridge";

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Networks {
    /// In the order in which they are searched for names, without Docker's `ingress`.
    searched: Vec<Searched>,
    has_priorities: bool,
    /// The IPv4 subnet of Docker's `ingress`, if the container is on it.
    ingress: Option<IpNet>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
enum Searched {
    /// Docker's identifier.
    Ours(String),
    Foreign(ForeignNetwork),
}

impl Networks {
    pub(super) async fn of(
        agent: &Agent,
        engine: &Engine,
        endpoints: &[ContainerEndpoint],
    ) -> Result<Self, EngineError> {
        let (mut networks, mut ranked) = (Self::default(), Vec::new());
        for endpoint in endpoints {
            let (id, name) = (&endpoint.network, endpoint.network_name.as_str());
            let rank = |is_of_swarm, is_internal| {
                search_rank(is_of_swarm, endpoint.priority, is_internal, name)
            };
            networks.has_priorities |= endpoint.priority != 0;
            if let Some(record) = agent.docker.records.networks.get(id) {
                let is_of_swarm = agent.serves_docker_swarm();
                let ours = Searched::Ours(id.clone());
                ranked.push((rank(is_of_swarm, record.is_internal), ours));
                continue;
            }
            let Some(found) = agent.docker.inventory.network_of(engine, endpoint).await? else {
                continue;
            };
            let rank = rank(found.is_of_swarm, found.is_internal);
            if is_our_driver(&found.driver) {
                ranked.push((rank, Searched::Ours(found.id)));
            } else if found.is_ingress {
                let mut subnets = found.subnets.iter().map(|(subnet, _)| *subnet);
                networks.ingress = subnets.find(|it| it.addr().is_ipv4());
            } else {
                let foreign = ForeignNetwork {
                    name: found.name,
                    subnets: found.subnets.iter().map(|(subnet, _)| *subnet).collect(),
                };
                ranked.push((rank, Searched::Foreign(foreign)));
            }
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        networks.searched = ranked.into_iter().map(|(_, network)| network).collect();
        Ok(networks)
    }

    fn foreign(&self) -> impl Iterator<Item = (usize, &ForeignNetwork)> {
        let all = self.searched.iter().enumerate();
        all.filter_map(|(position, network)| match network {
            Searched::Foreign(network) => Some((position, network)),
            Searched::Ours(_) => None,
        })
    }

    /// The names of the networks of other drivers that the user has added.
    pub(super) fn added(&self) -> Vec<&str> {
        self.foreign().map(|(_, it)| it.name.as_str()).collect()
    }

    pub(super) fn others(&self) -> OtherNetworks {
        OtherNetworks {
            ingress: self.ingress,
            has_added: self.foreign().next().is_some(),
        }
    }

    /// For the endpoint in the network with this identifier. Most containers get the default, which need not be saved.
    pub(super) fn search_order(&self, network: &str) -> SearchOrder {
        let foreign = self.foreign().filter(|(_, it)| it.name != DEFAULT_BRIDGE);
        let foreign: Vec<_> = foreign.map(|(at, it)| (at, it.clone())).collect();
        if foreign.is_empty() && !self.has_priorities {
            return SearchOrder::default();
        }
        let is_it = |it: &Searched| matches!(it, Searched::Ours(id) if id == network);
        let position = self.searched.iter().position(is_it);
        SearchOrder {
            position: position.unwrap_or(self.searched.len()),
            foreign,
        }
    }
}
