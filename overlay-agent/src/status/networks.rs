//! The networks of the swarm.

use std::{collections::BTreeMap, ops::RangeInclusive};

use overlay_api::{
    ApiError,
    types::{NetworkContainer, NetworkInfo, NetworkPeer, NetworkService, NetworkTask},
};
use overlay_model::{Claim, ClusterNetwork, MacAddress, Member, NodeId, Role, ServiceId, Vni};

use super::{local, nodes::hostname, services::by_service};
use crate::{
    agent::find_network,
    member::{Access, claims_in},
    shared::Shared,
};

/// The networks that this node knows: all of them on a manager, those that exist here on a worker.
pub(crate) fn list(access: &Access, shared: &Shared) -> Vec<NetworkInfo> {
    let view = access.view.borrow().clone();
    let is_manager = access.role() == Role::Manager;
    let desired = shared.desired();
    let known = view.networks.values().filter(|network| {
        let is_here = desired.network_by_vni(network.network.vni).is_some();
        is_manager || network.ingress || is_here
    });
    let mut networks: Vec<NetworkInfo> = known.map(|network| summary_of(shared, network)).collect();
    networks.sort_by(|a, b| a.name.cmp(&b.name));
    networks
}

/// One network with its peers and its containers on this node, or on all with its services.
pub(crate) async fn inspect(
    access: &Access,
    shared: &Shared,
    name: &str,
    is_verbose: bool,
) -> Result<NetworkInfo, ApiError> {
    let network = find_network(access, name)?;
    let info = summary_of(shared, &network);
    let here = local::network(shared, &network.network.name);
    let (containers, peers) = match here {
        Some(here) => (here.containers, here.peers),
        None => (Vec::new(), peers(access, &network)),
    };
    let (containers, services) = if is_verbose {
        let vni = network.network.vni;
        let claims = claims_in(access, shared, &[vni].into()).await;
        (
            all_containers(access, &network, &claims),
            services_on(access, vni, &by_service(claims)),
        )
    } else {
        (containers, BTreeMap::new())
    };
    Ok(NetworkInfo {
        containers,
        peers,
        services,
        ..info
    })
}

fn all_containers(
    access: &Access,
    network: &ClusterNetwork,
    claims: &[(NodeId, Claim)],
) -> Vec<NetworkContainer> {
    let mut found: BTreeMap<(NodeId, String), NetworkContainer> = BTreeMap::new();
    for (node, claim) in claims {
        let mac = claim
            .mac
            .unwrap_or_else(|| MacAddress::derived(claim.address));
        let container = found
            .entry((*node, claim.endpoint.clone()))
            .or_insert_with(|| NetworkContainer {
                id: claim.endpoint.clone(),
                name: claim.name.clone(),
                ipv4: None,
                ipv6: None,
                mac,
                node: Some(hostname(access, *node)),
            });
        let length = network
            .network
            .subnet_of(claim.address)
            .map_or(0, |subnet| subnet.prefix_len());
        match claim.address {
            std::net::IpAddr::V4(address) => {
                container.ipv4 = ipnet::Ipv4Net::new(address, length).ok();
            }
            std::net::IpAddr::V6(address) => {
                container.ipv6 = ipnet::Ipv6Net::new(address, length).ok();
            }
        }
    }
    let mut containers: Vec<NetworkContainer> = found.into_values().collect();
    containers.sort_by(|a, b| (&a.name, &a.node).cmp(&(&b.name, &b.node)));
    containers
}

/// `80`, or `80-90`.
fn format_range(ports: &RangeInclusive<u16>) -> String {
    let (first, last) = (ports.start(), ports.end());
    if first == last {
        first.to_string()
    } else {
        format!("{first}-{last}")
    }
}

/// The services of a network, with what is claimed for their tasks there.
fn services_on(
    access: &Access,
    vni: Vni,
    claims: &BTreeMap<ServiceId, Vec<(NodeId, Claim)>>,
) -> BTreeMap<String, NetworkService> {
    let view = access.view.borrow().clone();
    let on = view.services.values();
    let on = on.filter_map(|service| Some((service, service.networks.get(&vni)?)));
    let services = on.map(|(service, vips)| {
        let ports = service.ports.iter();
        let ports = ports.map(|port| {
            let (targets, published) = (port.targets(), port.ports());
            format!(
                "Target: {}, Publish: {}",
                format_range(&targets),
                format_range(&published)
            )
        });
        let mut tasks: BTreeMap<(String, NodeId), NetworkTask> = BTreeMap::new();
        for (node, claim) in claims.get(&service.id).into_iter().flatten() {
            let Some(part) = claim.task else {
                continue;
            };
            let key = (claim.name.clone(), *node);
            let task = tasks.entry(key).or_insert_with(|| NetworkTask {
                name: claim.name.clone(),
                endpoint_id: claim.endpoint.clone(),
                endpoint_ip: Vec::new(),
                node: hostname(access, *node),
                state: part.state,
            });
            task.endpoint_ip.push(claim.address);
        }
        let network_service = NetworkService {
            vip: vips.clone(),
            ports: ports.collect(),
            tasks: tasks.into_values().collect(),
        };
        (service.name.clone(), network_service)
    });
    services.collect()
}

pub(crate) fn summary_of(shared: &Shared, network: &ClusterNetwork) -> NetworkInfo {
    let summary = shared.summary();
    let mtu = summary.mtus.get(&network.network.vni).copied();
    let left = if network.encrypted {
        summary.encrypted_mtu
    } else {
        summary.inner_mtu
    };
    let mtu = mtu.or(network.network.mtu).unwrap_or(left);
    NetworkInfo::of_cluster(network, mtu)
}

/// Nodes with leases in a network that does not exist here.
fn peers(access: &Access, network: &ClusterNetwork) -> Vec<NetworkPeer> {
    let view = access.view.borrow();
    let vni = network.network.vni;
    let others = view
        .members
        .values()
        .filter(|member| member.id != access.local.node);
    let peer = |member: &Member| {
        let blocks: Vec<_> = view.blocks(member.id, vni).collect();
        (!blocks.is_empty()).then(|| NetworkPeer {
            name: member.hostname.clone(),
            address: member.data_path,
            blocks,
            endpoints: 0,
        })
    };
    others.filter_map(peer).collect()
}
