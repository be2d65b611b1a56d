//! Finds the container behind a query.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_dns::{DnsClient, Zone};
use overlay_model::{NamespaceId, transit_position};

use crate::shared::Directory;

/// The container behind a transit address.
pub(super) fn behind(
    directory: &Directory,
    zone: &Zone,
    pools: &[IpNet],
    source: IpAddr,
) -> Option<DnsClient> {
    let position = pools
        .iter()
        .find_map(|pool| transit_position(*pool, source))?;
    let asking = directory.at_transit(position)?;
    Some(inside(directory, zone, asking.namespace))
}

/// A container is on all networks of its namespace, in the order in which its interfaces were created, except those from
/// which it is isolated.
pub(crate) fn inside(directory: &Directory, zone: &Zone, namespace: NamespaceId) -> DnsClient {
    let all = directory.all_of_namespace(namespace);
    let mut connected: Vec<_> = all.filter(|it| it.conflict.is_none()).collect();
    connected.sort_by_key(|it| (it.created, it.interface.len(), it.interface.clone()));
    if connected.iter().all(|it| it.is_dockers) {
        // Docker's order. It attaches a container's networks in a random one.
        connected.sort_by_key(|it| {
            (
                it.search_order.position,
                zone.is_internal(it.vni),
                &it.network,
            )
        });
    }
    let orders = connected.iter().map(|it| &it.search_order);
    let foreign = orders
        .clone()
        .map(|it| &it.foreign)
        .find(|it| !it.is_empty());
    let foreign = foreign.into_iter().flatten().map(|(position, network)| {
        let before = orders.clone().take_while(|it| it.position < *position);
        (before.count(), network.clone())
    });
    DnsClient {
        namespace,
        foreign: foreign.collect(),
        is_dockers: connected.iter().any(|it| it.is_dockers),
        service: connected.iter().find_map(|it| it.service),
        networks: connected.iter().map(|it| it.vni).collect(),
    }
}
