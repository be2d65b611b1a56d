//! The subnets of the networks.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_api::types::Check;
use overlay_model::{Desired, Network, Vni};

use super::{all_networks, finding, is_nearly_full, some_of, warn};
use crate::{plumbing::routes_into, shared::Shared};

/// Subnets whose addresses the host also reaches elsewhere.
pub(super) fn overlaps(shared: &Shared) -> Option<Check> {
    let desired = shared.desired();
    let ranges: Vec<IpNet> = subnets(&desired).map(|(_, subnet)| subnet).collect();
    let found = routes_into(&ranges).ok()?;
    let found: Vec<String> = subnets(&desired)
        .filter_map(|(network, subnet)| {
            let overlap = found.iter().find(|overlap| overlap.pool == subnet)?;
            Some(format!(
                "subnet {subnet} of network {} overlaps the route to {} on {}",
                network.name, overlap.route, overlap.device
            ))
        })
        .collect();
    let remedy = "use a network with a different --subnet if containers must reach hosts in that range, or if \
                  tasks must see the addresses of clients in it";
    (!found.is_empty()).then(|| warn("subnets", some_of(&found), remedy))
}

/// Subnets with so few free addresses that released ones are reused at once. `allocated` are those that Docker has given away.
pub(super) fn nearly_full(shared: &Shared, allocated: &BTreeSet<IpAddr>) -> Option<Check> {
    /// The first and the last address, and the gateway.
    const RESERVED: u64 = 3;
    let zone = shared.names.zone();
    let mut vips: BTreeMap<Vni, Vec<IpAddr>> = BTreeMap::new();
    for (vni, addresses) in zone.view().services.values().flat_map(|it| &it.networks) {
        vips.entry(*vni).or_default().extend(addresses);
    }
    let (mut found, mut is_full) = (Vec::new(), false);
    for known in all_networks(shared) {
        let Network {
            name, vni, subnets, ..
        } = &known.network;
        let mut taken: BTreeSet<IpAddr> = zone.taken(*vni).collect();
        taken.extend(vips.remove(vni).unwrap_or_default());
        // A network has addresses as long as one subnet of the family has.
        for is_ipv4 in [true, false] {
            let (mut used, mut size) = (0, 0_u64);
            for subnet in subnets.iter().filter(|it| it.addr().is_ipv4() == is_ipv4) {
                let range = subnet.network()..=subnet.broadcast();
                if known.docker_network().is_some() {
                    taken.extend(allocated.range(range.clone()));
                }
                used += taken.range(range).count() as u64;
                let all =
                    2_u64.saturating_pow((subnet.max_prefix_len() - subnet.prefix_len()).into());
                size = size.saturating_add(all.saturating_sub(RESERVED));
            }
            if used > 0 && is_nearly_full(used, size) {
                found.push(format!("{used} of {size} in use in network {name}"));
                is_full |= used >= size;
            }
        }
    }
    let remedy = "remove services, or use a network with a larger --subnet: each task and each virtual IP takes an address, \
                  and without a free one no task starts";
    (!found.is_empty()).then(|| finding(is_full, "addresses", some_of(&found), remedy))
}

/// The subnets of all networks except the ingress network, which has no containers.
pub(super) fn subnets(desired: &Desired) -> impl Iterator<Item = (&Network, IpNet)> {
    let networks = desired.networks.iter().map(|known| &known.network);
    networks
        .filter(|network| Some(network.vni) != desired.ingress)
        .flat_map(|network| network.subnets.iter().map(move |subnet| (network, *subnet)))
}
