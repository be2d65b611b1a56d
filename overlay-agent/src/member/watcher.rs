//! Forwards the managers' view to the other tasks of this node.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use overlay_gossip::GossipHandle;
use overlay_model::{ClusterService, ClusterView, NodeId, Vni};
use tokio::sync::{mpsc, watch};

use super::{SwarmEvent, kept_rules::KeptRules};
use crate::shared::Names;

/// Gossip addresses of the nodes of a view.
pub(super) fn gossip_addresses(view: &ClusterView) -> BTreeMap<NodeId, SocketAddr> {
    let members = view.members.values();
    members.map(|member| (member.id, member.gossip)).collect()
}

/// The view with the virtual addresses that Docker's swarm has chosen for its services.
///
/// `former` is an earlier view, and the result for it. Services that have not changed since are shared with that result, so that
/// no task plans them again.
pub(super) fn with_chosen_addresses(
    view: Arc<ClusterView>,
    former: Option<(&ClusterView, &ClusterView)>,
) -> Arc<ClusterView> {
    let subnets = |vni: Vni| {
        let network = view.networks.get(&vni);
        network.map_or_else(Vec::new, |network| network.network.subnets.clone())
    };
    let former = former.filter(|(received, _)| received.networks == view.networks);
    let shown = |id, service: &Arc<ClusterService>| match former {
        Some((received, shown)) if received.services.get(id) == Some(service) => {
            shown.services.get(id).cloned()
        }
        Some(_) | None => service.with_chosen_addresses(subnets).map(Arc::new),
    };
    let dockers = view.services.iter();
    let dockers = dockers.filter(|(_, it)| it.labels.contains_key(ClusterService::ADDRESSES));
    let changed: Vec<_> = dockers
        .filter_map(|(id, service)| Some((*id, shown(id, service)?)))
        .collect();
    if changed.is_empty() {
        return view;
    }
    let mut view = ClusterView::clone(&view);
    view.services.extend(changed);
    Arc::new(view)
}

/// Forwards each view until a receiver has ended.
pub(super) async fn forward(
    (mut views, mut rules): (watch::Receiver<Arc<ClusterView>>, KeptRules),
    view: watch::Sender<Arc<ClusterView>>,
    gossip: GossipHandle,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    names: Arc<Names>,
) {
    let mut former: Option<(Arc<ClusterView>, Arc<ClusterView>)> = None;
    while views.changed().await.is_ok() {
        let received = Arc::clone(&views.borrow_and_update());
        let received = rules.pass(received);
        let known = former
            .as_ref()
            .map(|(received, shown)| (&**received, &**shown));
        let latest = with_chosen_addresses(Arc::clone(&received), known);
        former = Some((received, Arc::clone(&latest)));
        // Keys first: a removed node must not read the next messages.
        let sent = async {
            gossip.set_keys(latest.keys.clone()).await?;
            gossip.set_members(gossip_addresses(&latest)).await?;
            gossip.set_leases(Arc::clone(&latest)).await
        };
        let sent = sent.await;
        names.view(&latest);
        view.send_replace(Arc::clone(&latest));
        if sent.is_err() || swarm_events.send(SwarmEvent::View(latest)).is_err() {
            return;
        }
    }
}
