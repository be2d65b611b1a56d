//! The subnets of the networks on this node.

use ipnet::IpNet;
use overlay_api::types::Check;
use overlay_model::{Desired, Network};

use super::{is_nearly_full, some_of, warn};
use crate::{plumbing::routes_into, shared::Shared};

/// Subnets whose addresses the host also reaches elsewhere.
pub(super) fn overlaps(shared: &Shared) -> Option<Check> {
    let desired = shared.desired();
    let ranges: Vec<IpNet> = subnets(&desired).map(|(_, subnet)| subnet).collect();
    let found = routes_into(&ranges).ok()?;
    let found = subnets(&desired).filter_map(|(network, subnet)| {
        let overlap = found.iter().find(|overlap| overlap.pool == subnet)?;
        Some(format!(
            "{subnet} of {} overlaps the route to {} by {}",
            network.name, overlap.route, overlap.device
        ))
    });
    let found: Vec<String> = found.collect();
    let remedy = "containers cannot connect to hosts there, and tasks do not see the addresses of clients there; \
                  if they must, use a network with another --subnet";
    (!found.is_empty()).then(|| warn("subnets", some_of(&found), remedy))
}

/// Subnets with so few free addresses that these cannot rest.
pub(super) fn crowded(shared: &Shared) -> Option<Check> {
    /// The first and the last address, and the gateway.
    const RESERVED: u64 = 3;
    let (desired, zone) = (shared.desired(), shared.names.zone());
    let found = subnets(&desired).filter_map(|(network, subnet)| {
        let size = 1_u64.checked_shl((subnet.max_prefix_len() - subnet.prefix_len()).into())?;
        let size = size.saturating_sub(RESERVED);
        let taken = zone.taken(network.vni).filter(|it| subnet.contains(it));
        let taken = taken.count() as u64;
        is_nearly_full(taken, size)
            .then(|| format!("{taken} of {size} in {} are in use", network.name))
    });
    let found: Vec<String> = found.collect();
    let remedy = "new containers get addresses that others have just had, or none; use a network with a larger --subnet";
    (!found.is_empty()).then(|| warn("addresses", some_of(&found), remedy))
}

/// All but those of the ingress network, which has no containers.
fn subnets(desired: &Desired) -> impl Iterator<Item = (&Network, IpNet)> {
    let networks = desired.networks.iter().map(|known| &known.network);
    networks
        .filter(|network| Some(network.vni) != desired.ingress)
        .flat_map(|network| network.subnets.iter().map(move |subnet| (network, *subnet)))
}
