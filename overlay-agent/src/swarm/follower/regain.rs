//! Endpoints whose addresses the managers do not know. Managers that were restored from a backup, or that go on
//! without the others, may have lost leases.

use std::{collections::BTreeSet, sync::Arc};

use overlay_model::{ClusterView, Place, Vni};

use super::{Follower, Response};
use crate::{owner::addresses::LeaseRequest, swarm::Leases};

impl<L: Leases> Follower<L> {
    /// Asks for the addresses of endpoints here that no lease of this node covers, now and at the last cleanup: the
    /// managers' newest view may not have arrived yet.
    pub(super) fn regain(&mut self) {
        let unleased = self.find_unleased();
        self.request_addresses(&self.unleased & &unleased);
        self.unleased = unleased;
    }

    /// Asks for the addresses that a new manager does not know, except in `replaced` networks. Nodes that never saw
    /// their leases do not reach these endpoints until then.
    pub(super) fn regain_at_once(&mut self, replaced: &BTreeSet<Vni>) {
        let mut unleased = self.find_unleased();
        unleased.retain(|place| !replaced.contains(&place.vni));
        self.request_addresses(unleased);
        self.unleased.clear();
    }

    fn find_unleased(&self) -> BTreeSet<Place> {
        let present = self.endpoints.iter().filter(|endpoint| {
            endpoint.conflict.is_none()
                && self.cluster.member().is_some()
                && self.cluster.has(endpoint.vni)
        });
        let places = present.flat_map(|endpoint| {
            let vni = endpoint.vni;
            let addresses = endpoint.addresses();
            addresses.map(move |address| Place { vni, address })
        });
        // If its holder claims the address, the gossip cuts the endpoint off.
        let unleased = places.filter(|place| {
            self.cluster.own_lease(*place).is_none() && self.cluster.claimant(*place).is_none()
        });
        unleased.collect()
    }

    fn request_addresses(&mut self, places: BTreeSet<Place>) {
        for Place { vni, address } in places {
            let leases = Arc::clone(&self.leases);
            self.pending_requests.spawn(async move {
                let granted = leases.lease_exact(vni, address).await;
                Response::Leased(vni, LeaseRequest::Exact(address), granted)
            });
        }
    }
}

/// Networks whose VNI belongs to another network now: managers that have lost a network assign its VNI again.
pub(super) fn replaced(before: &ClusterView, now: &ClusterView) -> BTreeSet<Vni> {
    let both = before
        .networks
        .iter()
        .filter_map(|(vni, network)| Some((vni, network, now.networks.get(vni)?)));
    both.filter(|(_, before, now)| before.id != now.id)
        .map(|(vni, _, _)| *vni)
        .collect()
}
