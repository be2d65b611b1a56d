//! The endpoints of hosts that do not answer. The gossip drops their claims after three seconds, but a host may only be
//! paused, as when a virtual machine migrates. So open connections keep their tasks and the rules their names for longer.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use overlay_datapath::control::planner::Cluster;
use overlay_model::{Claim, NodeId, OverlayAddress};
use tokio::time::{Instant, sleep_until};

/// How long they are kept, unless Docker Swarm decides about them. By default, it gives a node up after this time.
pub(super) const PAUSE_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
pub(super) struct Paused {
    /// The addresses whose claims are kept, and since when.
    since: BTreeMap<OverlayAddress, Instant>,
    /// The nodes that have failed, as last reported, and as of the last claims. A node's claims return just after it has.
    reported: BTreeSet<NodeId>,
    failed: BTreeSet<NodeId>,
    due: Option<Instant>,
}

impl Paused {
    pub(super) fn set_failed(&mut self, failed: &BTreeSet<NodeId>) {
        self.reported.clone_from(failed);
    }

    /// Takes the changes out that only drop the claims of failed nodes.
    pub(super) fn hold(
        &mut self,
        changes: &mut Vec<(OverlayAddress, Option<(NodeId, Claim)>)>,
        cluster: &Cluster,
    ) {
        self.failed.clone_from(&self.reported);
        changes.retain(|(place, winner)| {
            let before = cluster.claimant(*place).map(|(node, _)| node);
            let is_held = winner.is_none() && before.is_some_and(|it| self.failed.contains(&it));
            if is_held {
                self.since.entry(*place).or_insert_with(Instant::now);
            } else {
                self.since.remove(place);
            }
            !is_held
        });
    }

    pub(super) fn has(&self, place: OverlayAddress) -> bool {
        self.since.contains_key(&place)
    }

    pub(super) async fn until_due(&self) {
        match self.due {
            Some(due) => sleep_until(due).await,
            None => pending().await,
        }
    }

    /// The addresses whose claims go now: their node was removed or has returned without them, or their time is up.
    pub(super) fn take_ended(&mut self, cluster: &Cluster) -> Vec<OverlayAddress> {
        let (view, now) = (cluster.view(), Instant::now());
        self.due = None;
        let ended = self.since.extract_if(.., |place, since| {
            let Some((node, claim)) = cluster.claimant(*place) else {
                return true;
            };
            if !self.failed.contains(&node) || !view.members.contains_key(&node) {
                return true;
            }
            let service = claim.task.and_then(|it| view.services.get(&it.service));
            if service.is_some_and(|service| service.is_of_docker()) {
                return view.is_ending(claim);
            }
            let end = *since + PAUSE_TIME;
            if end > now {
                self.due = Some(self.due.map_or(end, |due| due.min(end)));
            }
            end <= now
        });
        ended.map(|(place, _)| place).collect()
    }
}
