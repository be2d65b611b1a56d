//! Validates and completes a `network create` request. Changes nothing.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_model::{
    ClusterNetwork, ClusterService, Network,
    subnet::{first_host, longest_prefix, not_a_host, overlap, unfit_for_containers},
};

use super::{
    Change, ChangeRefusal, Cluster, CreateNetwork, Family, State, entry::Entry, options, pool,
};

impl State {
    /// Whether a change creates a network that overlaps one with which it [may share addresses](may_overlap).
    pub(super) fn overlaps_ingress(&self, change: &Change) -> bool {
        let (Change::CreateNetwork(spec), Some(cluster)) = (change, &self.cluster) else {
            return false;
        };
        let others = cluster.networks.subnets();
        let mut shared = others.filter(|(_, other)| may_overlap(spec, other));
        shared.any(|(other, _)| spec.subnets.iter().any(|net| overlap(*net, other)))
    }
}

/// Docker Swarm does not know the ingress network, and may give its subnet to another. No container is on both.
fn may_overlap(spec: &CreateNetwork, other: &ClusterNetwork) -> bool {
    spec.ingress && other.docker_network().is_some()
        || other.ingress && spec.labels.contains_key(ClusterService::OF_DOCKER)
}

/// The network that `spec` asks for.
pub(super) fn define(
    spec: &CreateNetwork,
    cluster: &Cluster,
    entry: &Entry,
) -> Result<ClusterNetwork, ChangeRefusal> {
    check_given(spec, cluster, entry)?;
    let subnets = with_pools(spec, cluster)?;
    let gateways = gateways(&spec.gateways, &subnets)?;
    check_ranges(&spec.ranges, &subnets)?;
    for address in &spec.kept {
        locate("aux-address", *address, &subnets)?;
    }
    let vni = options::vni(&spec.options)?;
    let encrypted = options::encrypted(&spec.options)?;
    let mtu = options::mtu(&spec.options, &subnets, cluster.overhead())?;
    Ok(ClusterNetwork {
        id: spec.id,
        network: Network {
            name: spec.name.clone(),
            vni: cluster.networks.choose_vni(vni)?,
            subnets,
            gateways,
            mtu,
        },
        ranges: spec.ranges.clone(),
        attachable: spec.attachable,
        internal: spec.internal,
        encrypted,
        ingress: spec.ingress,
        labels: spec.labels.clone(),
        options: spec.options.clone(),
        created: entry.at,
    })
}

fn check_given(
    spec: &CreateNetwork,
    cluster: &Cluster,
    entry: &Entry,
) -> Result<(), ChangeRefusal> {
    for (position, net) in spec.subnets.iter().copied().enumerate() {
        if net != net.trunc() {
            return Err(ChangeRefusal::HostBits { net });
        }
        let longest = longest_prefix(net);
        if net.prefix_len() > longest {
            return Err(ChangeRefusal::SubnetTooSmall { net, longest });
        }
        if let Some(what) = unfit_for_containers(net) {
            let what = what.to_owned();
            return Err(ChangeRefusal::NotForContainers { net, what });
        }
        let mut before = spec.subnets.iter().take(position).copied();
        if let Some(other) = before.find(|other| overlap(net, *other)) {
            return Err(ChangeRefusal::SubnetsOverlap { net, other });
        }
        let all = cluster.networks.subnets();
        let mut taken = all.filter(|(_, it)| !(entry.overlaps_ingress && may_overlap(spec, it)));
        if let Some((other, network)) = taken.find(|(other, _)| overlap(net, *other)) {
            return Err(ChangeRefusal::SubnetTaken {
                net,
                other,
                network: network.network.name.clone(),
            });
        }
        if let Some(route) = host_routes(spec).find(|route| overlap(net, *route)) {
            return Err(ChangeRefusal::HostRoute { net, route });
        }
    }
    Ok(())
}

/// The requested subnets, plus one from the pools for each requested family without a subnet.
fn with_pools(spec: &CreateNetwork, cluster: &Cluster) -> Result<Vec<IpNet>, ChangeRefusal> {
    let mut subnets = spec.subnets.clone();
    for family in spec.families.iter().copied() {
        if subnets.iter().any(|net| Family::of(*net) == family) {
            continue;
        }
        let taken = cluster.networks.subnets().map(|(net, _)| net);
        let used: Vec<IpNet> = taken.chain(host_routes(spec)).collect();
        let free = pool::smallest_free(&cluster.pools, family, &used);
        subnets.push(free.ok_or_else(|| ChangeRefusal::PoolsExhausted {
            family: family.name().to_owned(),
        })?);
    }
    if subnets.is_empty() {
        return Err(ChangeRefusal::NoFamily);
    }
    Ok(subnets)
}

/// Routes of the requesting host. Default routes overlap everything and are ignored.
fn host_routes(spec: &CreateNetwork) -> impl Iterator<Item = IpNet> {
    spec.host_routes
        .iter()
        .map(IpNet::trunc)
        .filter(|route| route.prefix_len() > 0)
}

/// One gateway for each subnet, in the order of the subnets.
fn gateways(given: &[IpAddr], subnets: &[IpNet]) -> Result<Vec<IpAddr>, ChangeRefusal> {
    let mut of_subnets: Vec<Option<IpAddr>> = vec![None; subnets.len()];
    for address in given.iter().copied() {
        let (position, net) = locate("gateway", address, subnets)?;
        if let Some(what) = not_a_host(address, net) {
            let what = what.to_owned();
            return Err(ChangeRefusal::NotAHost { address, what, net });
        }
        if let Some(other) = of_subnets[position].replace(address) {
            return Err(ChangeRefusal::GatewaysInOneSubnet {
                address,
                other,
                net,
            });
        }
    }
    let with_subnets = of_subnets.into_iter().zip(subnets);
    Ok(with_subnets
        .map(|(gateway, net)| gateway.unwrap_or_else(|| first_host(*net)))
        .collect())
}

/// The subnet that holds an address, and its position.
fn locate(what: &str, address: IpAddr, subnets: &[IpNet]) -> Result<(usize, IpNet), ChangeRefusal> {
    subnets
        .iter()
        .copied()
        .enumerate()
        .find(|(_, net)| net.contains(&address))
        .ok_or_else(|| ChangeRefusal::NoMatchingSubnet {
            what: what.to_owned(),
            given: address.to_string(),
        })
}

/// Checks that every range is in a subnet, and that no subnet has two.
fn check_ranges(ranges: &[IpNet], subnets: &[IpNet]) -> Result<(), ChangeRefusal> {
    let mut of_subnets: Vec<Option<IpNet>> = vec![None; subnets.len()];
    for range in ranges.iter().copied() {
        if range != range.trunc() {
            return Err(ChangeRefusal::HostBits { net: range });
        }
        let position = subnets.iter().position(|net| net.contains(&range));
        let Some(position) = position else {
            return Err(ChangeRefusal::NoMatchingSubnet {
                what: "range".to_owned(),
                given: range.to_string(),
            });
        };
        if let Some(other) = of_subnets[position].replace(range) {
            return Err(ChangeRefusal::RangesInOneSubnet {
                range,
                other,
                net: subnets[position],
            });
        }
    }
    Ok(())
}
