//! Finds the container behind a query.

use std::{net::IpAddr, sync::Arc};

use overlay_dns::{DnsClient, DnsClients, Source, Zone};
use overlay_model::{NamespaceId, TransitPools, Vni, transit_position};

use crate::shared::{Directory, Shared};

/// The containers of this node.
#[derive(Debug)]
pub(super) struct Containers(pub(super) Arc<Shared>);

impl DnsClients for Containers {
    fn client_at(&self, source: Source) -> Option<DnsClient> {
        let pools = self.0.transit_pools()?;
        let (zone, directory) = (self.0.names.zone(), self.0.directory());
        match source {
            Source::Address(address) => behind(&directory, &zone, pools, address),
            Source::Loopback(namespace) => Some(inside(&directory, &zone, namespace)),
        }
    }

    fn lacks_order(&self, client: &DnsClient) -> bool {
        client.is_dockers
            && self
                .0
                .directory()
                .all_of_namespace(client.namespace)
                .any(|it| self.0.names.holds_queries(&it.id))
    }

    fn retain_reachable(&self, client: &DnsClient, vni: Vni, addresses: &mut Vec<IpAddr>) {
        let (zone, directory) = (self.0.names.zone(), self.0.directory());
        let mut endpoints = directory.all_of_namespace(client.namespace);
        if let Some(asker) = endpoints.find(|it| it.vni == vni) {
            super::reach::retain(&directory, &zone, asker, addresses);
        }
    }
}

/// The container behind a transit address.
pub(super) fn behind(
    directory: &Directory,
    zone: &Zone,
    pools: TransitPools,
    source: IpAddr,
) -> Option<DnsClient> {
    let position = pools
        .iter()
        .find_map(|pool| transit_position(pool, source))?;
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
