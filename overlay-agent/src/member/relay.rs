//! Connects the controller to the gossip: sends announcements in order without blocking, and receives updates.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_gossip::{Changes, ClaimError, ClaimRefused, GossipHandle, Update};
use overlay_model::{NodeId, OverlayAddress, Vni, chain};
use tokio::sync::{mpsc, watch};
use tracing::{debug, warn};

use super::{
    SwarmEvent,
    controller::{Announce, Announcement},
    groups::Listeners,
};
use crate::{
    problems::{Kind, Problem, Problems},
    shared::{Names, TaskStates},
};

/// Queues announcements for the gossip; never blocks.
#[derive(Clone, Debug)]
pub(super) struct Announcer {
    announcements: mpsc::UnboundedSender<Announcement>,
    names: Arc<Names>,
    states: Arc<TaskStates>,
    subscribed: watch::Sender<BTreeSet<Vni>>,
}

impl Announcer {
    /// An announcer and its queue. Claims and withdrawals take effect on this node at once.
    pub(super) fn new(
        names: Arc<Names>,
        states: Arc<TaskStates>,
    ) -> (Self, mpsc::UnboundedReceiver<Announcement>) {
        let (announcements, queue) = mpsc::unbounded_channel();
        let subscribed = watch::Sender::default();
        let announcer = Self {
            announcements,
            names,
            states,
            subscribed,
        };
        (announcer, queue)
    }

    /// The networks that this node subscribes to.
    pub(super) fn subscribed(&self) -> watch::Receiver<BTreeSet<Vni>> {
        self.subscribed.subscribe()
    }
}

impl Announce for Announcer {
    fn send(&self, announcement: Announcement) {
        match &announcement {
            Announcement::Subscribe(vni) => self.subscribed.send_modify(|subscribed| {
                subscribed.insert(*vni);
            }),
            Announcement::Unsubscribe(vni) => self.subscribed.send_modify(|subscribed| {
                subscribed.remove(vni);
            }),
            Announcement::Claim(claim) => {
                self.names.claim(claim);
                self.states.claim(claim);
            }
            Announcement::Withdraw(place) => {
                self.names.withdraw(place.vni, place.address);
                self.states.withdraw(*place);
            }
            Announcement::Watch(_) => {}
        }
        if self.announcements.send(announcement).is_err() {
            debug!("announcement dropped: the gossip relay has stopped");
        }
    }
}

/// Sends queued announcements to the gossip until the queue is closed or the gossip has ended.
pub(super) async fn send(
    mut announcements: mpsc::UnboundedReceiver<Announcement>,
    gossip: GossipHandle,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    problems: Arc<Problems>,
) {
    while let Some(announcement) = announcements.recv().await {
        let sent = match announcement {
            Announcement::Subscribe(vni) => gossip.attend(vni).await,
            Announcement::Watch(nodes) => gossip.watch(nodes).await,
            Announcement::Unsubscribe(vni) => gossip.leave_network(vni).await,
            Announcement::Withdraw(place) => {
                note_announced(&problems, place, None);
                gossip.withdraw(place.vni, place.address).await.map(|_| ())
            }
            Announcement::Claim(claim) => {
                let place = OverlayAddress {
                    vni: claim.vni,
                    address: claim.address,
                };
                match gossip.claim(claim).await {
                    Ok(()) => {
                        note_announced(&problems, place, None);
                        Ok(())
                    }
                    Err(ClaimRefused::Refused(ClaimError::Taken { winner })) => {
                        if swarm_events.send(SwarmEvent::Lost(place, winner)).is_err() {
                            return;
                        }
                        Ok(())
                    }
                    Err(ClaimRefused::Refused(refused)) => {
                        note_announced(&problems, place, Some(&refused));
                        Ok(())
                    }
                    Err(ClaimRefused::Stopped(stopped)) => Err(stopped),
                }
            }
        };
        if sent.is_err() {
            return;
        }
    }
}

/// The same claim would be refused again, so only a changed one is tried.
pub(super) fn note_announced(
    problems: &Problems,
    place: OverlayAddress,
    refusal: Option<&ClaimError>,
) {
    let OverlayAddress { vni, address } = place;
    let problem = refusal.map(|refusal| {
        let detail = format!("other nodes do not learn of {address}: {}", chain(refusal));
        Problem::new(detail, "correct that, and start the container again")
    });
    problems.report(Kind::Announcement, &format!("{vni} {address}"), problem);
}

/// Forwards updates of the gossip until it ends.
pub(super) async fn receive(
    mut updates: mpsc::Receiver<Update>,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    down: watch::Sender<BTreeSet<NodeId>>,
    listeners: watch::Sender<Listeners>,
    names: Arc<Names>,
) {
    let (mut failed, mut silent) = (BTreeSet::new(), BTreeSet::new());
    let (mut avoided, mut suspected) = (BTreeSet::new(), BTreeSet::new());
    while let Some(update) = updates.recv().await {
        let sent = match update {
            Update::Changed(changes) => {
                let Changes { claims, .. } = changes;
                listeners.send_if_modified(|all| {
                    let is_changed = !changes.listeners.is_empty();
                    for ((vni, address), nodes) in changes.listeners {
                        all.insert(OverlayAddress { vni, address }, nodes);
                    }
                    all.retain(|_, nodes| !nodes.is_empty());
                    is_changed
                });
                let has_failed_changed = apply(&mut failed, changes.failed);
                let has_silent_changed = apply(&mut silent, changes.silent);
                apply(&mut suspected, changes.suspects);
                // Managers do not care why an agent does not answer.
                if has_failed_changed || has_silent_changed {
                    down.send_replace(&failed | &silent);
                }
                // Existing flows continue to a host whose agent is silent, but new ones go elsewhere.
                let now_avoided = &suspected | &silent;
                let has_avoided_changed = now_avoided != avoided;
                avoided = now_avoided;
                let claims: Vec<_> = claims
                    .into_iter()
                    .map(|((vni, address), winner)| (OverlayAddress { vni, address }, winner))
                    .collect();
                names.claims(&claims);
                let sent = if has_failed_changed {
                    swarm_events.send(SwarmEvent::Failed(failed.clone()))
                } else {
                    Ok(())
                };
                let sent = if has_avoided_changed {
                    sent.and_then(|()| swarm_events.send(SwarmEvent::Suspects(avoided.clone())))
                } else {
                    sent
                };
                sent.and_then(|()| swarm_events.send(SwarmEvent::Claims(claims)))
            }
            Update::Informed { complete } => {
                names.start_answering();
                swarm_events.send(SwarmEvent::Informed(complete))
            }
            Update::Lost { claim, winner, .. } => {
                warn!(
                    endpoint = claim.name,
                    "the endpoint's address was claimed by another node"
                );
                let place = OverlayAddress {
                    vni: claim.vni,
                    address: claim.address,
                };
                swarm_events.send(SwarmEvent::Lost(place, winner))
            }
        };
        if sent.is_err() {
            return;
        }
    }
}

/// Applies which nodes failed and which answer again; returns whether that changed the set.
fn apply(down: &mut BTreeSet<NodeId>, failed: BTreeMap<NodeId, bool>) -> bool {
    let mut is_changed = false;
    for (node, has_failed) in failed {
        is_changed |= if has_failed {
            down.insert(node)
        } else {
            down.remove(&node)
        };
    }
    is_changed
}
