//! Networks: numbers, subnets, gateways and MTU.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use overlay_model::{
    ClusterNetwork, Network, Vni,
    subnet::{first_host, least_mtu, longest_prefix, not_a_host, overlap, unfit_for_containers},
};

use super::{
    name,
    problem::{Problem, ValueErrors, names},
    typed,
};

/// Checks every network, and leaves out those with errors. `overhead` is the length of the outer headers in bytes.
/// Sorts by name.
pub(super) fn check_all(
    networks: &[typed::Network],
    overhead: u32,
    errors: &mut ValueErrors,
) -> Vec<ClusterNetwork> {
    let all_names = networks.iter().map(|network| network.name.as_str());
    name::check_all("cluster.networks", all_names, errors);
    let mut by_vni = BTreeMap::new();
    let mut checked = Vec::with_capacity(networks.len());
    for network in networks {
        let at = |what: &'static str| {
            let key = format!("cluster.networks[{}].{what}", network.name);
            |problem: Problem| problem.at_key(key)
        };
        let vni = errors.keep(vni(network.vni).map_err(at("vni")));
        if let Some(vni) = vni
            && let Some(other) = by_vni.insert(vni, &network.name)
        {
            let (vni, other) = (vni.into(), other.clone());
            errors.add(at("vni")(Problem::VniTwice { vni, other }));
        }
        let subnets = errors.keep(subnets(&network.subnets).map_err(at("subnets")));
        let Some(subnets) = subnets else {
            continue;
        };
        let gateways = gateways(&network.gateway, &subnets).map_err(at("gateway"));
        let gateways = errors.keep(gateways);
        let mtu = network.mtu.map(|mtu| self::mtu(mtu, &subnets, overhead));
        let mtu = errors.keep(mtu.transpose().map_err(at("mtu")));
        let (Some(vni), Some(gateways), Some(mtu)) = (vni, gateways, mtu) else {
            continue;
        };
        let segment = Network {
            name: network.name.clone(),
            vni,
            mtu,
            gateways,
            subnets,
        };
        let (internal, encrypted) = (network.internal, network.encrypted);
        let mut known = ClusterNetwork::configured(segment, internal, encrypted);
        if let Some(is_on) = network.direct_routing {
            known
                .options
                .insert(ClusterNetwork::DIRECT_ROUTING.to_owned(), is_on.to_string());
            if encrypted && is_on {
                errors.add(at("direct_routing")(Problem::NeedsTunnel));
            }
        }
        checked.push(known);
    }
    checked.sort_by(|a, b| a.network.name.cmp(&b.network.name));
    checked
}

fn vni(number: u64) -> Result<Vni, Problem> {
    let small = u32::try_from(number).map_err(|_too_big| Problem::OutOfRange {
        number,
        least: 1,
        most: (1 << 24) - 1,
    })?;
    Ok(Vni::try_from(small)?)
}

/// Parses a subnet or block; refuses host bits.
pub(super) fn parse_net(text: &str) -> Result<IpNet, Problem> {
    let net: IpNet = text.parse().map_err(|_unparsable| Problem::NotASubnet {
        text: text.to_owned(),
    })?;
    if net == net.trunc() {
        Ok(net)
    } else {
        Err(Problem::HostBits { net })
    }
}

fn subnets(texts: &[String]) -> Result<Vec<IpNet>, Problem> {
    if texts.is_empty() {
        return Err(Problem::NoSubnets);
    }
    let mut subnets: Vec<IpNet> = Vec::with_capacity(texts.len());
    for text in texts {
        let net = parse_net(text)?;
        let longest = longest_prefix(net);
        if net.prefix_len() > longest {
            return Err(Problem::SubnetTooSmall { net, longest });
        }
        if let Some(what) = unfit_for_containers(net) {
            return Err(Problem::NotForContainers { net, what });
        }
        if let Some(&other) = subnets.iter().find(|other| overlap(net, **other)) {
            return Err(Problem::SubnetsOverlap { net, other });
        }
        subnets.push(net);
    }
    Ok(subnets)
}

/// One gateway for each subnet, in the order of the subnets; the default is the first host address.
fn gateways(texts: &[String], subnets: &[IpNet]) -> Result<Vec<IpAddr>, Problem> {
    let mut given: Vec<Option<IpAddr>> = vec![None; subnets.len()];
    for text in texts {
        let address: IpAddr = text.parse().map_err(|_unparsable| Problem::NotAnAddress {
            text: text.clone(),
            example: "10.1.0.1 or \"fd00:1::1\"",
        })?;
        let (index, net) = locate(address, subnets)?;
        check_host(address, net)?;
        if let Some(other) = given[index].replace(address) {
            return Err(Problem::GatewaysInOneSubnet {
                address,
                other,
                net,
            });
        }
    }
    let with_defaults = given.into_iter().zip(subnets);
    Ok(with_defaults
        .map(|(gateway, net)| gateway.unwrap_or_else(|| first_host(*net)))
        .collect())
}

/// The subnet that contains an address, and its index.
pub(super) fn locate(address: IpAddr, subnets: &[IpNet]) -> Result<(usize, IpNet), Problem> {
    let mut positions = subnets.iter().copied().enumerate();
    positions
        .find(|(_, net)| net.contains(&address))
        .ok_or_else(|| Problem::OutsideSubnets {
            address,
            subnets: list(subnets),
        })
}

/// Subnets as text for messages.
pub(super) fn list(subnets: &[IpNet]) -> String {
    let texts: Vec<String> = subnets.iter().map(ToString::to_string).collect();
    names(texts.iter().map(String::as_str))
}

/// Refuses the network and the broadcast address of a subnet; IPv6 has only the first.
pub(super) fn check_host(address: IpAddr, net: IpNet) -> Result<(), Problem> {
    let Some(what) = not_a_host(address, net) else {
        return Ok(());
    };
    Err(Problem::NotAHost { address, what, net })
}

fn mtu(mtu: u64, subnets: &[IpNet], overhead: u32) -> Result<u32, Problem> {
    let (family, least) = least_mtu(subnets);
    if mtu < u64::from(least) {
        return Err(Problem::MtuTooSmall { mtu, family, least });
    }
    let most = u32::from(u16::MAX) - overhead;
    match u32::try_from(mtu) {
        Ok(fits) if fits <= most => Ok(fits),
        Ok(_) | Err(_) => Err(Problem::MtuTooBig {
            mtu,
            overhead,
            most,
        }),
    }
}
