//! Tells the other nodes to which groups this one listens, and the owner which of them listen. A node claims the
//! address of each such group in the gossip.
//!
//! Input: changes of endpoints, the gossip's listeners, the view. Output: claims, and commands to the owner. Ends when
//! the gossip or the owner does.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use overlay_datapath::control::planner::RemoteListeners;
use overlay_gossip::{ClaimRefused, GossipHandle};
use overlay_model::{
    Attachment, Claim, ClusterNetwork, ClusterView, NodeId, OverlayAddress, policy::Origin,
    switch::UNCHECKED,
};
use tokio::{
    sync::{mpsc, watch},
    time::{Instant, sleep_until},
};

use super::relay::note_announced;
use crate::{
    owner::{Command, EndpointChange},
    problems::Problems,
};

/// How long the lists of an earlier agent stay while the gossip has named no listener.
const INHERITED_FOR: Duration = Duration::from_secs(30);

/// The other nodes that have listeners, by group.
pub(super) type Listeners = BTreeMap<OverlayAddress, BTreeSet<NodeId>>;

/// The endpoints of this node that listen to a group, by identifier.
pub(super) type Own = BTreeMap<String, Arc<Attachment>>;

/// Takes over a change; returns whether it concerns groups.
pub(super) fn note(own: &mut Own, change: &EndpointChange) -> bool {
    match change {
        EndpointChange::Attached(endpoint) if endpoint.listens_to().next().is_some() => {
            own.insert(endpoint.id.clone(), Arc::clone(endpoint));
            true
        }
        EndpointChange::Attached(endpoint) | EndpointChange::Detached(endpoint) => {
            own.remove(&endpoint.id).is_some()
        }
    }
}

/// The groups that other nodes must know of.
pub(super) fn wanted(own: &Own, view: &ClusterView) -> BTreeSet<OverlayAddress> {
    let groups = own.values().flat_map(|endpoint| {
        let vni = endpoint.vni;
        let has_multicast = view
            .networks
            .get(&vni)
            .is_some_and(ClusterNetwork::has_multicast);
        let groups = endpoint
            .listens_to()
            .filter(move |group| has_multicast || *group == UNCHECKED);
        groups.map(move |address| OverlayAddress { vni, address })
    });
    groups.collect()
}

pub(super) fn claim(group: OverlayAddress) -> Claim {
    Claim {
        origin: Origin::Plain,
        vni: group.vni,
        address: group.address,
        name: String::new(),
        endpoint: String::new(),
        mac: None,
        aliases: Vec::new(),
        task: None,
        index: 0,
    }
}

/// `claimed`: the groups with which the gossip has started.
pub(super) async fn announce(
    mut own: watch::Receiver<Own>,
    mut claimed: BTreeSet<OverlayAddress>,
    view: watch::Receiver<Arc<ClusterView>>,
    gossip: GossipHandle,
    problems: Arc<Problems>,
) {
    while own.changed().await.is_ok() {
        let wanted = wanted(&own.borrow_and_update(), &view.borrow());
        for group in wanted.difference(&claimed) {
            match gossip.claim(claim(*group)).await {
                Ok(()) => {}
                Err(ClaimRefused::Refused(refused)) => {
                    note_announced(&problems, *group, Some(&refused));
                }
                Err(ClaimRefused::Stopped(_)) => return,
            }
        }
        for group in claimed.difference(&wanted) {
            note_announced(&problems, *group, None);
            if gossip.withdraw(group.vni, group.address).await.is_err() {
                return;
            }
        }
        claimed = wanted;
    }
}

pub(super) async fn follow(
    mut listeners: watch::Receiver<Listeners>,
    mut view: watch::Receiver<Arc<ClusterView>>,
    commands: mpsc::Sender<Command>,
) {
    let inherited_until = Instant::now() + INHERITED_FOR;
    let mut sent = None;
    loop {
        let changed = tokio::select! {
            changed = listeners.changed() => changed,
            changed = view.changed(), if sent.is_some() => changed,
            () = sleep_until(inherited_until), if sent.is_none() => Ok(()),
        };
        let nodes = addresses(&listeners.borrow_and_update(), &view.borrow_and_update());
        if sent.as_ref() != Some(&nodes) {
            sent = Some(nodes.clone());
            if commands
                .send(Command::RemoteListeners(nodes))
                .await
                .is_err()
            {
                return;
            }
        }
        if changed.is_err() {
            return;
        }
    }
}

fn addresses(listeners: &Listeners, view: &ClusterView) -> RemoteListeners {
    let address = |node| view.members.get(node).map(|member| member.data_path);
    let groups = listeners.iter();
    groups
        .map(|(group, nodes)| (*group, nodes.iter().filter_map(address).collect()))
        .collect()
}
