//! Claims: what this node announces about its endpoints.
//!
//! The gossip must start with all claims: other nodes treat an unclaimed endpoint and its connections as gone.

use std::{collections::BTreeMap, sync::Arc};

use overlay_datapath::control::planner::Cluster;
use overlay_model::{Attachment, Claim, ClusterView, MacAddress, OverlayAddress, policy::Origin};
use tracing::warn;

use super::tasks::Tasks;

/// The addresses of an endpoint; none if it is isolated.
pub(super) fn claimed_places(endpoint: &Attachment) -> impl Iterator<Item = OverlayAddress> {
    endpoint.places().filter(|_| endpoint.conflict.is_none())
}

/// The claims of connected endpoints, by address. `before`: those that were announced already.
pub(super) fn claims<'a>(
    cluster: &Cluster,
    tasks: &Tasks,
    endpoints: impl Iterator<Item = &'a Arc<Attachment>>,
    before: &BTreeMap<OverlayAddress, Claim>,
) -> BTreeMap<OverlayAddress, Claim> {
    let places =
        endpoints.flat_map(|endpoint| claimed_places(endpoint).map(move |place| (endpoint, place)));
    places
        .map(|(endpoint, place)| {
            let index = index(cluster, endpoint, place, before.get(&place));
            let derived = MacAddress::derived(place.address);
            let claim = Claim {
                origin: origin(endpoint, cluster.view()),
                aliases: endpoint.aliases.clone(),
                task: tasks.claim(endpoint, cluster.view()),
                vni: place.vni,
                address: place.address,
                name: endpoint.name.clone(),
                endpoint: endpoint.id.clone(),
                mac: Some(endpoint.mac).filter(|mac| *mac != derived),
                index,
            };
            (place, claim)
        })
        .collect()
}

pub(super) fn origin(endpoint: &Attachment, view: &ClusterView) -> Origin {
    if !endpoint.is_dockers && view.is_dockers_network(endpoint.vni) {
        Origin::BesideDocker
    } else {
        endpoint.policy.origin.clone()
    }
}

/// Index of the claim in the managers' log.
fn index(
    cluster: &Cluster,
    endpoint: &Attachment,
    place: OverlayAddress,
    before: Option<&Claim>,
) -> u64 {
    match (cluster.own_lease(place), before) {
        (Some(lease), _) => lease.index,
        // The managers leased it to another node while this one was down, or lost the lease. The lease holder's claim
        // wins.
        (None, Some(before)) => before.index,
        (None, None) => {
            if !cluster.view().is_dockers_network(place.vni) {
                warn!(
                    endpoint = endpoint.name,
                    "the endpoint's address is not leased to this node; other nodes cannot reach it until a manager grants it"
                );
            }
            0
        }
    }
}
