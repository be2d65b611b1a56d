//! Nodes: names, underlay addresses and address blocks.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use overlay_model::{Network, Vni};

use super::{
    name,
    network::{list, parse_net},
    problem::{Problem, ValueErrors, names},
    typed,
};

/// Addresses of all nodes, in the order of the file.
pub(super) struct Addresses {
    pub(super) addresses: Vec<IpAddr>,
    /// Length of the outer headers in bytes: Ethernet, VXLAN, UDP, and IP of the nodes' family.
    pub(super) overhead: u32,
}

/// Checks names and underlay addresses. An invalid address is replaced by 0.0.0.0.
pub(super) fn addresses(nodes: &[typed::Node], errors: &mut ValueErrors) -> Addresses {
    let all_names = nodes.iter().map(|node| node.name.as_str());
    name::check_all("cluster.nodes", all_names, errors);
    let mut owner: BTreeMap<IpAddr, &str> = BTreeMap::new();
    let mut first: Option<(IpAddr, &str)> = None;
    let mut addresses: Vec<IpAddr> = Vec::with_capacity(nodes.len());
    for node in nodes {
        let key = || format!("cluster.nodes[{}].address", node.name);
        let address = underlay(&node.address).map_err(|problem| problem.at_key(key()));
        let Some(address) = errors.keep(address) else {
            addresses.push(Ipv4Addr::UNSPECIFIED.into());
            continue;
        };
        if let Some(other) = owner.insert(address, &node.name) {
            let other = other.to_owned();
            errors.add(Problem::AddressTwice { address, other }.at_key(key()));
        }
        let (other_address, other) = *first.get_or_insert((address, &node.name));
        if other_address.is_ipv4() != address.is_ipv4() {
            let mixed = Problem::MixedFamilies {
                address,
                family: family(address),
                other: other.to_owned(),
                other_address,
            };
            errors.add(mixed.at_key(key()));
        }
        addresses.push(address);
    }
    let overhead = match first {
        Some((IpAddr::V6(_), _)) => 70,
        Some((IpAddr::V4(_), _)) | None => 50,
    };
    Addresses {
        addresses,
        overhead,
    }
}

fn family(address: IpAddr) -> &'static str {
    match address {
        IpAddr::V4(_) => "IPv4",
        IpAddr::V6(_) => "IPv6",
    }
}

/// Parses an address at which other hosts can reach this one.
pub(super) fn underlay(text: &str) -> Result<IpAddr, Problem> {
    let address: IpAddr = text.parse().map_err(|_unparsable| Problem::NotAnAddress {
        text: text.to_owned(),
        example: "192.0.2.1 or \"2001:db8::1\"",
    })?;
    let is_link_local = match address {
        IpAddr::V4(_) => false,
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    let what = if address.is_unspecified() {
        "the unspecified address"
    } else if address.is_loopback() {
        "a loopback address"
    } else if address.is_multicast() || address == IpAddr::from([255, 255, 255, 255]) {
        "a multicast or broadcast address"
    } else if is_link_local {
        "a link-local address, which is ambiguous without an interface"
    } else if address.to_canonical() != address {
        "an IPv4-mapped IPv6 address"
    } else {
        return Ok(address);
    };
    Err(Problem::NotForUnderlay { address, what })
}

/// Checks every node's blocks; returns one map for each node, in the order of the file.
pub(super) fn blocks(
    nodes: &[typed::Node],
    networks: &BTreeMap<&str, &Network>,
    errors: &mut ValueErrors,
) -> Vec<BTreeMap<Vni, Vec<IpNet>>> {
    let mut all: Vec<(Vni, IpNet, usize)> = Vec::new();
    let mut checked = Vec::with_capacity(nodes.len());
    for (index, node) in nodes.iter().enumerate() {
        let mut of_node: BTreeMap<Vni, Vec<IpNet>> = BTreeMap::new();
        for (network_name, texts) in &node.blocks.0 {
            let key = || block_key(node, network_name);
            let network = find(network_name, networks).map_err(|problem| problem.at_key(key()));
            let Some(network) = errors.keep(network) else {
                continue;
            };
            if of_node.contains_key(&network.vni) {
                let name = network_name.clone();
                errors.add(Problem::NameTwice { name }.at_key(key()));
                continue;
            }
            let nets = texts.iter().filter_map(|text| {
                let checked = block(text, network).map_err(|problem| problem.at_key(key()));
                errors.keep(checked)
            });
            let nets: Vec<IpNet> = nets.collect();
            all.extend(nets.iter().map(|net| (network.vni, *net, index)));
            of_node.insert(network.vni, nets);
        }
        checked.push(of_node);
    }
    reject_overlap(all, nodes, networks, errors);
    checked
}

fn block_key(node: &typed::Node, network: &str) -> String {
    format!("cluster.nodes[{}].blocks.{network}", node.name)
}

pub(super) fn find<'a>(
    name: &str,
    networks: &BTreeMap<&str, &'a Network>,
) -> Result<&'a Network, Problem> {
    let found = networks.get(name).copied();
    found.ok_or_else(|| Problem::NoNetwork {
        name: name.to_owned(),
        known: names(networks.keys().copied()),
    })
}

fn block(text: &str, network: &Network) -> Result<IpNet, Problem> {
    let net = parse_net(text)?;
    if network.subnets.iter().any(|subnet| subnet.contains(&net)) {
        Ok(net)
    } else {
        Err(Problem::BlockOutside {
            net,
            subnets: list(&network.subnets),
        })
    }
}

/// In sorted order, a block that contains any other contains the next one.
fn reject_overlap(
    mut all: Vec<(Vni, IpNet, usize)>,
    nodes: &[typed::Node],
    networks: &BTreeMap<&str, &Network>,
    errors: &mut ValueErrors,
) {
    all.sort_unstable();
    for two in all.windows(2) {
        let [(vni, outer, first), (inner_vni, inner, second)] = [two[0], two[1]];
        if vni != inner_vni || !outer.contains(&inner) {
            continue;
        }
        // Report the one further down in the file.
        let (net, at, other, owner) = if first > second {
            (outer, first, inner, second)
        } else {
            (inner, second, outer, first)
        };
        let network = networks.values().find(|network| network.vni == vni);
        let network = network.map_or_else(String::new, |network| network.name.clone());
        let overlap = Problem::BlocksOverlap {
            net,
            other,
            node: nodes[owner].name.clone(),
        };
        errors.add(overlap.at_key(block_key(&nodes[at], &network)));
    }
}
