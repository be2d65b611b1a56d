//! Forwards the managers' view to the other tasks of this node.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use overlay_gossip::GossipHandle;
use overlay_model::{ClusterView, NodeId, Vni};
use tokio::sync::{mpsc, watch};

use super::SwarmEvent;
use crate::shared::Names;

/// Gossip addresses of the nodes of a view.
pub(super) fn gossip_addresses(view: &ClusterView) -> BTreeMap<NodeId, SocketAddr> {
    let members = view.members.values();
    members.map(|member| (member.id, member.gossip)).collect()
}

/// The view with the virtual addresses that Docker's swarm has chosen for its services.
pub(super) fn with_chosen_addresses(view: Arc<ClusterView>) -> Arc<ClusterView> {
    let subnets = |vni: Vni| {
        let network = view.networks.get(&vni);
        network.map_or_else(Vec::new, |network| network.network.subnets.clone())
    };
    let services = view.services.iter();
    let changed: Vec<_> = services
        .filter_map(|(id, service)| Some((*id, service.with_chosen_addresses(subnets)?)))
        .collect();
    if changed.is_empty() {
        return view;
    }
    let mut view = ClusterView::clone(&view);
    let changed = changed.into_iter();
    view.services
        .extend(changed.map(|(id, service)| (id, Arc::new(service))));
    Arc::new(view)
}

/// Forwards each view until a receiver has ended.
pub(super) async fn forward(
    mut views: watch::Receiver<Arc<ClusterView>>,
    view: watch::Sender<Arc<ClusterView>>,
    gossip: GossipHandle,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    names: Arc<Names>,
) {
    while views.changed().await.is_ok() {
        let latest = with_chosen_addresses(Arc::clone(&views.borrow_and_update()));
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
