//! Keeps a zone in another process equal to this one.

use std::sync::Arc;

use overlay_model::{
    ClusterNetwork, ClusterService, ClusterView, OverlayAddress, ServiceId, Vni, apply_differences,
    differences,
};
use serde::{Deserialize, Serialize};

use super::{NetworkFacts, NetworkNames, Zone, network::Slot};

/// What has changed in a zone. Of the managers' view it only has networks and services, and so none of the cluster's keys.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ZoneChanges {
    networks: Vec<(Vni, Option<ClusterNetwork>)>,
    services: Vec<(ServiceId, Option<Arc<ClusterService>>)>,
    /// A static cluster has these without a view.
    facts: Vec<(Vni, Option<Arc<NetworkFacts>>)>,
    slots: Vec<(OverlayAddress, Option<Slot>)>,
}

impl Zone {
    /// What leads from an earlier copy, or from the empty zone, to this one.
    pub fn changes_since(&self, before: &Self) -> ZoneChanges {
        let mut changes = ZoneChanges::default();
        if !Arc::ptr_eq(&before.view, &self.view) {
            changes.networks = differences(&before.view.networks, &self.view.networks);
            changes.services = differences(&before.view.services, &self.view.services);
        }
        let empty = Arc::<NetworkNames>::default();
        let gone = before.networks.keys();
        let gone = gone.filter(|vni| !self.networks.contains_key(vni));
        for &vni in self.networks.keys().chain(gone) {
            let [old, new] = [before, self].map(|it| it.networks.get(&vni).unwrap_or(&empty));
            if Arc::ptr_eq(old, new) {
                continue;
            }
            if old.facts != new.facts {
                changes.facts.push((vni, new.facts.clone()));
            }
            for (address, slot) in new.slots.changes_since(&old.slots) {
                changes.slots.push((OverlayAddress { vni, address }, slot));
            }
        }
        changes
    }

    pub fn apply(&mut self, changes: ZoneChanges) {
        if !(changes.networks.is_empty() && changes.services.is_empty()) {
            let mut view = ClusterView::clone(&self.view);
            apply_differences(&mut view.networks, changes.networks);
            apply_differences(&mut view.services, changes.services);
            self.set_view(&Arc::new(view));
        }
        for (vni, facts) in changes.facts {
            self.network(vni).facts = facts;
            self.drop_if_empty(vni);
        }
        for (OverlayAddress { vni, address }, slot) in changes.slots {
            self.network(vni)
                .set_slot(address, slot.unwrap_or_default());
            self.drop_if_empty(vni);
        }
    }
}
