//! Rest for addresses: a container or a service should not get one that another had until recently, because that one's
//! clients may still use it.
//!
//! The leader chooses before it proposes a change. The state machine only remembers since when addresses are free.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::{EndpointMode, Vni};

use super::{Change, Cluster, State, networks::NetworkRecord};

impl State {
    /// What to propose instead of a lease of any single address: the lease of one that has rested, at the time `now`
    /// in seconds since 1970. `None` for other changes.
    pub fn rested_lease(&self, change: &Change, now: u64) -> Option<Change> {
        let &Change::LeaseBlocks {
            node,
            network,
            ref families,
        } = change
        else {
            return None;
        };
        let family = families.first().filter(|_| families.len() == 1)?;
        let record = self.cluster.as_ref()?.networks.by_id(network)?;
        let address = record.leases.rested_lease(node, *family, now)?;
        Some(Change::LeaseAddress {
            node,
            network,
            address,
        })
    }

    /// Better virtual addresses than the next free ones for the services that a change creates or moves, by network.
    /// Empty if the next ones have rested.
    pub fn rested_vips(&self, change: &Change, now: u64) -> BTreeMap<Vni, Vec<IpAddr>> {
        let Some(cluster) = &self.cluster else {
            return BTreeMap::new();
        };
        let vips = cluster.networks_of_change(change).into_iter();
        let vips = vips.filter_map(|vni| {
            let record = cluster.networks.get(vni)?;
            let rested = rested(record, now);
            (!rested.is_empty()).then_some((vni, rested))
        });
        vips.collect()
    }
}

impl Cluster {
    /// The networks in which a change may give a service a virtual address.
    fn networks_of_change(&self, change: &Change) -> Vec<Vni> {
        let (service, ids) = if let Change::UpdateService { service, edit } = change {
            (self.services.get(*service), &edit.add_networks)
        } else if let Change::CreateService(spec) = change
            && spec.mode == EndpointMode::Vip
        {
            (None, &spec.networks)
        } else {
            return Vec::new();
        };
        let present = service
            .into_iter()
            .flat_map(|service| service.networks.keys());
        let requested = ids
            .iter()
            .filter_map(|id| Some(self.networks.by_id(*id)?.network.network.vni));
        let networks = present.copied().chain(requested);
        networks.chain(self.networks.ingress()).collect()
    }
}

fn rested(record: &NetworkRecord, now: u64) -> Vec<IpAddr> {
    let families = record.leases.families();
    families
        .filter_map(|family| record.leases.rested(family, now))
        .collect()
}
