//! The subnets of the networks.

use ipnet::IpNet;
use overlay_api::types::Check;
use overlay_model::{Desired, Network};

use super::{some_of, warn};
use crate::{host_network::routes_into, shared::Shared};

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

/// The subnets of all networks except the ingress network, which has no containers.
pub(super) fn subnets(desired: &Desired) -> impl Iterator<Item = (&Network, IpNet)> {
    let networks = desired.networks.iter().map(|known| &known.network);
    networks
        .filter(|network| Some(network.vni) != desired.ingress)
        .flat_map(|network| network.subnets.iter().map(move |subnet| (network, *subnet)))
}
