//! Who sends how much, as the API reports it: the counters of the data plane, with names.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc};

use overlay_api::{
    ApiError,
    types::{EndpointTraffic, NetworkTraffic, ServiceTraffic, Talk, TaskTraffic, Traffic, Volume},
};
use overlay_config::Cluster;
use overlay_datapath::{
    bpf::{Metered, Meters, ServiceConnections, TalkEstimate, Total, busiest_talks, connections},
    control::usual_number,
};
use overlay_model::{
    Attachment, Claim, ClusterNetwork, ClusterService, NodeId, OverlayAddress, ServiceId, Vni,
};

use crate::{agent::Agent, host_network::DNS_ADDRESSES, shared::Shared};

pub(crate) async fn traffic(agent: &Agent, extent: Extent) -> Result<Traffic, ApiError> {
    let mut swarm = Known::default();
    if let Ok(access) = agent.access() {
        swarm.services.clone_from(&access.view.borrow().services);
        if extent == Extent::Everything {
            // Without the gossip, nobody announces anything.
            swarm.claims = access.gossip.observed().await.unwrap_or_default().claims;
        }
    }
    agent
        .blocking(move |shared| read(shared, &swarm, extent))
        .await
}

#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Extent {
    Everything,
    /// Metrics are read often: without pairs, without endpoints that are no tasks, and without what the gossip knows, so that
    /// tasks of other nodes have no names.
    Metrics,
}

/// What a swarm knows of services and of the endpoints of other nodes.
#[derive(Default)]
struct Known {
    services: BTreeMap<ServiceId, Arc<ClusterService>>,
    claims: BTreeMap<(Vni, IpAddr), (NodeId, Claim)>,
}

type Counted = (Arc<Attachment>, Metered);

/// Reads the counters and gives them their names.
fn read(shared: &Shared, swarm: &Known, extent: Extent) -> Result<Traffic, ApiError> {
    let internal = |error| ApiError::internal(&error);
    let desired = shared.desired();
    let endpoints = shared.directory().list();
    let interfaces = endpoints.iter().map(|one| one.host_ifindex);
    let networks: Vec<Vni> = desired.networks.iter().map(|one| one.network.vni).collect();
    let meters = Meters::open(&shared.pins).map_err(internal)?;
    let readings = meters.read(interfaces, &networks).map_err(internal)?;
    let connections = connections(&shared.pins).map_err(internal)?;

    let mut sums = readings.former;
    let mut endpoints: Vec<Counted> = endpoints.into_iter().zip(readings.endpoints).collect();
    for (endpoint, Metered { sent, received }) in &endpoints {
        let sum = sums.entry(endpoint.vni).or_default();
        add(&mut sum.sent, *sent);
        add(&mut sum.received, *received);
    }
    let talks = match extent {
        Extent::Everything => busiest_talks(&shared.pins, Traffic::TALKS).map_err(internal)?,
        Extent::Metrics => {
            endpoints.retain(|(endpoint, _)| endpoint.service.is_some());
            Vec::new()
        }
    };
    let names = Names {
        shared,
        swarm,
        networks: &desired.networks,
        endpoints: &endpoints,
    };
    let has_ids = matches!(shared.settings.cluster, Cluster::Swarm(_));
    let network = |known: &ClusterNetwork| {
        let sum = sums.get(&known.network.vni).copied().unwrap_or_default();
        NetworkTraffic {
            id: has_ids.then_some(known.id),
            name: known.network.name.clone(),
            vni: known.network.vni,
            sent: volume(sum.sent),
            received: volume(sum.received),
        }
    };
    Ok(Traffic {
        networks: desired.networks.iter().map(network).collect(),
        services: names.services(&connections),
        talks: names.talks(&talks),
        endpoints: names.endpoints(),
    })
}

fn add(sum: &mut Total, counted: Total) {
    sum.packets += counted.packets;
    sum.bytes += counted.bytes;
}

fn volume(Total { packets, bytes }: Total) -> Volume {
    Volume { packets, bytes }
}

/// What gives counters their names.
struct Names<'a> {
    shared: &'a Shared,
    swarm: &'a Known,
    networks: &'a [ClusterNetwork],
    endpoints: &'a [Counted],
}

impl Names<'_> {
    fn endpoints(&self) -> Vec<EndpointTraffic> {
        let described = self.endpoints.iter().map(|(endpoint, metered)| {
            let service = endpoint.service;
            let service = service.and_then(|id| self.swarm.services.get(&id));
            EndpointTraffic {
                id: endpoint.id.clone(),
                name: endpoint.name.clone(),
                network: endpoint.network.clone(),
                addresses: endpoint.addresses().collect(),
                service: service.map(|service| service.name.clone()),
                sent: volume(metered.sent),
                received: volume(metered.received),
            }
        });
        let mut endpoints: Vec<EndpointTraffic> = described.collect();
        endpoints.sort_by(|a, b| (&a.network, &a.name).cmp(&(&b.network, &b.name)));
        endpoints
    }

    fn talks(&self, talks: &[TalkEstimate]) -> Vec<Talk> {
        if talks.is_empty() {
            return Vec::new();
        }
        let mut names = BTreeMap::new();
        for service in self.swarm.services.values() {
            for (vni, addresses) in &service.networks {
                let places = addresses.iter().map(|address| (*vni, *address));
                names.extend(places.map(|place| (place, &service.name)));
            }
        }
        for (endpoint, _) in self.endpoints {
            let places = endpoint.addresses().map(|address| (endpoint.vni, address));
            names.extend(places.map(|place| (place, &endpoint.name)));
        }
        let name = |vni, address| {
            let claimed = || Some(&self.swarm.claims.get(&(vni, address))?.1.name);
            let known = names.get(&(vni, address)).copied();
            let is_host = DNS_ADDRESSES.contains(&address);
            known
                .or_else(claimed)
                .cloned()
                .or_else(|| is_host.then(|| "host".to_owned()))
        };
        let described = talks.iter().map(|talk| Talk {
            network: self.network(talk.vni),
            source: talk.source,
            source_name: name(talk.vni, talk.source),
            destination: talk.destination,
            destination_name: name(talk.vni, talk.destination),
            packets: talk.total.packets,
            bytes: talk.total.bytes,
        });
        described.collect()
    }

    fn services(&self, connections: &BTreeMap<u32, ServiceConnections>) -> Vec<ServiceTraffic> {
        let mut here: BTreeMap<ServiceId, Vec<&Counted>> = BTreeMap::new();
        for counted in self.endpoints {
            if let Some(service) = counted.0.service {
                here.entry(service).or_default().push(counted);
            }
        }
        let drained = self.shared.drained.counts();
        let none = ServiceConnections::default();
        let mut services = Vec::new();
        for (id, service) in &self.swarm.services {
            // Two services with one usual number are one in billions.
            let counted = connections.get(&usual_number(*id));
            let on_this_node = here.remove(id).unwrap_or_default();
            let drained = drained.get(id);
            if counted.is_none() && on_this_node.is_empty() && drained.is_none() {
                continue;
            }
            let counted = counted.unwrap_or(&none);
            let drained = drained.copied().unwrap_or_default();
            let mut opened: BTreeMap<_, u64> = BTreeMap::new();
            for (task, count) in &counted.tasks {
                *opened.entry(task.place).or_default() += count;
            }
            let mut tasks: Vec<TaskTraffic> = on_this_node
                .iter()
                .map(|task| self.own_task(task, &opened))
                .collect();
            tasks.extend(self.other_tasks(counted));
            tasks.sort_by(|a, b| {
                (&a.network, &a.name, &a.node).cmp(&(&b.network, &b.name, &b.node))
            });
            services.push(ServiceTraffic {
                id: *id,
                name: service.name.clone(),
                opened: counted.opened,
                refused: counted.refused,
                failed: counted.failed,
                drained: drained.ended,
                cut: drained.cut,
                tasks,
            });
        }
        services.sort_by(|a, b| a.name.cmp(&b.name));
        services
    }

    fn own_task(
        &self,
        (endpoint, metered): &Counted,
        opened: &BTreeMap<OverlayAddress, u64>,
    ) -> TaskTraffic {
        let vni = endpoint.vni;
        let opened = endpoint
            .addresses()
            .filter_map(|address| opened.get(&OverlayAddress { vni, address }));
        TaskTraffic {
            name: Some(endpoint.name.clone()),
            network: endpoint.network.clone(),
            addresses: endpoint.addresses().collect(),
            node: self.shared.node_name(),
            received: Some(volume(metered.received)),
            sent: Some(volume(metered.sent)),
            opened: opened.sum(),
        }
    }

    /// The tasks of other nodes that got connections from here.
    fn other_tasks(&self, counted: &ServiceConnections) -> Vec<TaskTraffic> {
        let desired = self.shared.desired();
        let numbers = self.shared.summary().peer_ids.clone();
        let mut tasks: BTreeMap<(Vni, String), TaskTraffic> = BTreeMap::new();
        for (task, opened) in &counted.tasks {
            let Some(peer) = task.peer else { continue };
            let (vni, address) = (task.place.vni, task.place.address);
            let claim = self.swarm.claims.get(&(vni, address));
            let claim = claim.map(|(_, claim)| claim);
            let node = numbers.iter().find(|(_, number)| **number == peer);
            let node = node.and_then(|(address, _)| desired.node_at(*address));
            let endpoint =
                claim.map_or_else(|| address.to_string(), |claim| claim.endpoint.clone());
            let described = tasks.entry((vni, endpoint)).or_insert_with(|| TaskTraffic {
                name: claim.map(|claim| claim.name.clone()),
                network: self.network(vni),
                addresses: Vec::new(),
                node: node.map_or_else(|| "?".to_owned(), |node| node.name.clone()),
                received: None,
                sent: None,
                opened: 0,
            });
            described.addresses.push(address);
            described.addresses.sort_unstable();
            described.opened += opened;
        }
        tasks.into_values().collect()
    }

    fn network(&self, vni: Vni) -> String {
        let mut networks = self.networks.iter();
        let known = networks.find(|known| known.network.vni == vni);
        known.map_or_else(|| vni.to_string(), |known| known.network.name.clone())
    }
}
