//! Collects the claims of all nodes on request, also in networks that do not exist on this node.

use std::{collections::BTreeSet, time::Duration};

use overlay_gossip::{GossipHandle, Subscription};
use overlay_model::{Claim, NodeId, OverlayAddress, Vni};
use tokio::time::sleep;

use super::{Access, claims::origin};
use crate::shared::Shared;

/// How long the other nodes take to send their claims in a network to a new subscriber.
const CLAIMS_DELAY: Duration = Duration::from_millis(500);

/// The claims of all nodes in all networks.
pub(crate) async fn all_claims(access: &Access, shared: &Shared) -> Vec<(NodeId, Claim)> {
    let networks = access.view.borrow().networks.keys().copied().collect();
    claims_in(access, shared, &networks).await
}

/// The claims of all nodes in these networks. Subscribes briefly where necessary, because only subscribers receive
/// claims.
pub(crate) async fn claims_in(
    access: &Access,
    shared: &Shared,
    networks: &BTreeSet<Vni>,
) -> Vec<(NodeId, Claim)> {
    let visits = visit(&access.gossip, networks).await;
    let claims = known_claims(access, shared).await;
    drop(visits);
    let claims = claims.into_iter();
    claims
        .filter(|(_, claim)| networks.contains(&claim.vni))
        .collect()
}

/// The claims that this node already knows, including its own.
pub(crate) async fn known_claims(access: &Access, shared: &Shared) -> Vec<(NodeId, Claim)> {
    let observed = access.gossip.observed().await.unwrap_or_default();
    let mut claims: Vec<(NodeId, Claim)> = observed.claims.into_values().collect();
    let (node, view) = (access.local.node, access.view.borrow().clone());
    let all = shared.directory().all();
    for endpoint in all.values() {
        let vni = endpoint.vni;
        claims.extend(endpoint.addresses().map(|address| {
            let claim = Claim {
                origin: origin(endpoint, &view),
                aliases: endpoint.aliases.clone(),
                task: shared
                    .task_states
                    .of(endpoint, OverlayAddress { vni, address }),
                vni,
                address,
                name: endpoint.name.clone(),
                endpoint: endpoint.id.clone(),
                mac: Some(endpoint.mac),
                index: 0,
            };
            (node, claim)
        }));
    }
    claims
}

/// Subscribes to networks for as long as the result lives, and waits for their claims.
pub(super) async fn visit(gossip: &GossipHandle, networks: &BTreeSet<Vni>) -> Vec<Subscription> {
    let mut visits = Vec::new();
    for vni in networks {
        // Without the gossip nobody announces anything.
        visits.extend(gossip.visit(*vni).await);
    }
    if visits.iter().any(Subscription::is_new) {
        sleep(CLAIMS_DELAY).await;
    }
    visits
}
