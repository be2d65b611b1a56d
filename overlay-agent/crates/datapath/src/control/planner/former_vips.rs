//! Virtual addresses of services in networks that they have left. Connections through them, and through published
//! ports to tasks there, continue while tasks are draining there. There are no new ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_model::{ClusterView, OverlayAddress, ServiceId, Vni};

/// Former virtual addresses, by service.
#[derive(Clone, Debug, Default)]
pub(super) struct FormerVips(BTreeMap<ServiceId, BTreeSet<OverlayAddress>>);

impl FormerVips {
    /// Applies a change of the managers' state. Returns the services that lose such an address to another one.
    pub(super) fn apply(&mut self, before: &ClusterView, after: &ClusterView) -> Vec<ServiceId> {
        for (id, old) in &before.services {
            let Some(new) = after.services.get(id) else {
                self.0.remove(id);
                continue;
            };
            if Arc::ptr_eq(old, new) {
                continue;
            }
            let left = old.networks.iter();
            let left = left.filter(|(vni, _)| !new.networks.contains_key(vni));
            for (vni, addresses) in left {
                let places = addresses.iter().map(|address| OverlayAddress {
                    vni: *vni,
                    address: *address,
                });
                self.0.entry(*id).or_default().extend(places);
            }
        }
        if self.0.is_empty() {
            return Vec::new();
        }
        let services = after.services.values();
        let networks = services.flat_map(|service| &service.networks);
        let in_use: BTreeSet<OverlayAddress> = networks
            .flat_map(|(vni, addresses)| {
                addresses.iter().map(|address| OverlayAddress {
                    vni: *vni,
                    address: *address,
                })
            })
            .collect();
        let mut losers = Vec::new();
        self.0.retain(|id, places| {
            let count = places.len();
            let now = after.services.get(id);
            let has_left = |vni: Vni| now.is_some_and(|now| !now.networks.contains_key(&vni));
            places.retain(|place| has_left(place.vni) && !in_use.contains(place));
            if places.len() < count {
                losers.push(*id);
            }
            !places.is_empty()
        });
        losers
    }

    /// Removes the addresses of a service in networks where it has no task any more.
    pub(super) fn keep(&mut self, id: ServiceId, has_task: impl Fn(Vni) -> bool) {
        if let Some(places) = self.0.get_mut(&id) {
            places.retain(|place| has_task(place.vni));
            if places.is_empty() {
                self.0.remove(&id);
            }
        }
    }

    /// The networks in which a service still has such an address.
    pub(super) fn networks_of(&self, id: ServiceId) -> impl Iterator<Item = Vni> + '_ {
        self.of(id).map(|place| place.vni)
    }

    /// The addresses that a service still has.
    pub(super) fn of(&self, id: ServiceId) -> impl Iterator<Item = OverlayAddress> + '_ {
        self.0.get(&id).into_iter().flatten().copied()
    }
}
