//! How long this node relies on the previous agent's record of other nodes' endpoints and tasks. Open connections need it
//! until their node has announced them again, which it cannot do while its own agent is down.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use overlay_gossip::NodeState;
use overlay_model::{ClusterView, NodeId};
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use crate::owner::Awaited;

/// Time within which a node that answers has announced its endpoints.
const ANNOUNCED_WITHIN: Duration = Duration::from_secs(10);

pub(in crate::member) type States = watch::Receiver<BTreeMap<NodeId, NodeState>>;

pub(super) struct Inherited {
    states: States,
    /// `None` when nothing is left.
    due: Option<Instant>,
    /// The nodes that had not answered at the last review; `None` before the first.
    silent: Option<BTreeSet<NodeId>>,
    /// Whether the gossip has brought the claims of all nodes, so that nothing is left to wait for.
    is_complete: bool,
    /// Nodes whose hosts are down.
    failed: BTreeSet<NodeId>,
}

impl Inherited {
    pub(super) fn new(states: States) -> Self {
        Self {
            states,
            due: Some(Instant::now() + ANNOUNCED_WITHIN),
            silent: None,
            is_complete: false,
            failed: BTreeSet::new(),
        }
    }

    pub(super) async fn until_due(&self) {
        match self.due {
            Some(due) => sleep_until(due).await,
            None => pending().await,
        }
    }

    pub(super) fn set_failed(&mut self, failed: &BTreeSet<NodeId>) {
        if self
            .silent
            .as_ref()
            .is_some_and(|silent| !silent.is_disjoint(failed))
        {
            self.due = Some(Instant::now());
        }
        self.failed.clone_from(failed);
    }

    /// What stays once the gossip has reported other nodes' claims; `None` if that changes nothing. Unless these are all claims, the
    /// previous agent's tasks stay for open connections, and for services that have no other task.
    pub(super) fn inform(
        &mut self,
        is_complete: bool,
        view: &ClusterView,
        this: NodeId,
    ) -> Option<Awaited> {
        if self.is_complete || self.due.is_none() {
            return None;
        }
        self.is_complete = is_complete;
        if is_complete {
            return Some(Awaited::default());
        }
        let others = view.members.keys().copied().filter(|node| *node != this);
        self.silent
            .is_none()
            .then(|| awaited(view, &others.collect()))
    }

    /// What stays until the next review.
    pub(super) fn review(&mut self, view: &ClusterView, this: NodeId) -> Awaited {
        let states = self.states.borrow();
        let is_silent = |node: &NodeId| states.get(node).is_none_or(|it| *it == NodeState::Failed);
        let others = view.members.keys().copied();
        let others =
            others.filter(|node| *node != this && !self.failed.contains(node) && !self.is_complete);
        // One that has only just returned gets its time, too.
        let kept: BTreeSet<NodeId> = match &self.silent {
            Some(silent) => others.filter(|node| silent.contains(node)).collect(),
            None => others.filter(is_silent).collect(),
        };
        self.silent = Some(kept.iter().copied().filter(is_silent).collect());
        self.due = (!kept.is_empty()).then(|| Instant::now() + ANNOUNCED_WITHIN);
        awaited(view, &kept)
    }
}

fn awaited(view: &ClusterView, nodes: &BTreeSet<NodeId>) -> Awaited {
    let members = view.members.values().filter(|it| nodes.contains(&it.id));
    let leases = view.leases.iter().filter(|it| nodes.contains(&it.node));
    Awaited {
        nodes: members.map(|it| it.data_path).collect(),
        blocks: leases.map(|it| (it.vni, it.block)).collect(),
    }
}
