//! Address cooldown: a recently freed address is assigned last, because clients of its previous container or service
//! may still use it.
//!
//! The leader chooses before it proposes a change. The state machine only records when each address was freed.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_model::{ClusterService, EndpointMode, NetworkId, Vni};

use super::{Change, Cluster, State, networks::NetworkRecord};

impl State {
    /// What to propose instead of a lease of the next free addresses, if one of them is cooling down: the lease of a
    /// single address that has cooled down. `now` is in seconds since 1970. `None` for other changes.
    pub fn cooled_down_lease(&self, change: &Change, now: u64) -> Option<Change> {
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
        let address = record.leases.cooled_down_lease(node, *family, now)?;
        Some(Change::LeaseAddress {
            node,
            network,
            address,
        })
    }

    /// Better virtual addresses than the next free ones for the services that a change creates or moves, by network:
    /// those that Docker's swarm has chosen, then those that have cooled down. Empty if the next ones are good.
    pub fn preferred_vips(&self, change: &Change, now: u64) -> BTreeMap<Vni, Vec<IpAddr>> {
        let Some(cluster) = &self.cluster else {
            return BTreeMap::new();
        };
        let (networks, chosen) = cluster.new_vips(change);
        let vips = networks.into_iter().filter_map(|vni| {
            let record = cluster.networks.get(vni)?;
            let is_there = |address: &IpAddr| record.network.network.subnet_of(*address).is_some();
            let chosen = chosen.iter().copied().filter(is_there);
            let preferred: Vec<IpAddr> = chosen.chain(cooled_down(record, now)).collect();
            (!preferred.is_empty()).then_some((vni, preferred))
        });
        vips.collect()
    }
}

impl Cluster {
    /// The networks in which a change may give a service a new virtual address, and the addresses that Docker's swarm
    /// has chosen for the service.
    fn new_vips(&self, change: &Change) -> (Vec<Vni>, Vec<IpAddr>) {
        let vnis = |ids: &[NetworkId]| -> Vec<Vni> {
            ids.iter()
                .filter_map(|id| self.networks.by_id(*id))
                .map(|record| record.network.network.vni)
                .collect()
        };
        let (mut networks, is_on_ingress, chosen) = if let Change::CreateService(spec) = change
            && spec.mode == EndpointMode::Vip
        {
            let chosen = ClusterService::chosen_addresses(&spec.labels);
            (vnis(&spec.networks), spec.networks.is_empty(), chosen)
        } else if let Change::UpdateService { service, edit } = change
            && let Some(before) = self.services.get(*service)
            && edit.mode.unwrap_or(before.mode) == EndpointMode::Vip
        {
            let mut networks = vnis(&edit.add_networks);
            if before.mode != EndpointMode::Vip || edit.options.contains_key(ClusterService::VIP) {
                networks.extend(before.networks.keys());
            }
            let leaves_all = edit.remove_networks.len() >= before.networks.len();
            let chosen = ClusterService::chosen_addresses(&edit.add_labels);
            (networks, leaves_all && edit.add_networks.is_empty(), chosen)
        } else {
            return (Vec::new(), Vec::new());
        };
        networks.extend(self.networks.ingress().filter(|_| is_on_ingress));
        (networks, chosen.unwrap_or_default())
    }
}

fn cooled_down(record: &NetworkRecord, now: u64) -> impl Iterator<Item = IpAddr> + '_ {
    record
        .leases
        .families()
        .filter_map(move |family| record.leases.cooled_down(family, now))
}
