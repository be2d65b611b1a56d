//! Passes changes of this node's endpoints on to the gossip, the planner and the health checks.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_model::{Attachment, Vni};
use tracing::info;

use super::{Follower, endpoints::Changes};
use crate::swarm::{Leases, claims::claims};

impl<L: Leases> Follower<L> {
    /// Withdraws claims, and updates tasks and health checks. Returns the endpoints for [`Self::claim`], by identifier.
    pub(super) fn apply_endpoint_changes(&mut self) -> BTreeMap<String, Arc<Attachment>> {
        let changes = self.endpoints.take_changes();
        for place in &changes.vacated {
            self.cluster.set_own_task(*place, None);
            if self.announced.remove(place).is_some() {
                self.announce.withdraw(place.vni, place.address);
            }
        }
        self.tasks.plan(changes.touched.iter(), &mut self.cluster);
        self.update_checks(&changes);
        let touched = changes.touched.into_iter();
        touched
            .map(|endpoint| (endpoint.id.clone(), endpoint))
            .collect()
    }

    fn update_checks(&self, changes: &Changes) {
        if changes.gone.is_empty() && changes.touched.is_empty() {
            return;
        }
        self.checks.send_if_modified(|checks| {
            let mut is_modified = false;
            for id in &changes.gone {
                is_modified |= checks.remove(id).is_some();
            }
            for endpoint in &changes.touched {
                let before = checks.remove(&endpoint.id);
                let Some(check) = self.tasks.check(endpoint, self.cluster.view()) else {
                    is_modified |= before.is_some();
                    continue;
                };
                is_modified |= before.is_none_or(|before| !before.is_like(&check));
                checks.insert(endpoint.id.clone(), check);
            }
            is_modified
        });
    }

    /// Takes part in the gossip of these networks, and of no others.
    pub(super) fn attend(&mut self, networks: BTreeSet<Vni>) {
        for vni in self.attended.difference(&networks) {
            info!(network = %vni, "unsubscribing from the network: no longer used on this node");
            self.announce.leave(*vni);
        }
        for vni in networks.difference(&self.attended) {
            info!(network = %vni, "subscribing to the network");
            self.announce.attend(*vni);
        }
        self.attended = networks;
    }

    /// Announces those claims of these endpoints that are new or different.
    pub(super) fn claim<'a>(&mut self, endpoints: impl Iterator<Item = &'a Arc<Attachment>>) {
        for (place, claim) in claims(&self.cluster, &self.tasks, endpoints, &self.announced) {
            if self.announced.get(&place) != Some(&claim) {
                self.announce.claim(claim.clone());
                self.announced.insert(place, claim);
            }
        }
    }
}
