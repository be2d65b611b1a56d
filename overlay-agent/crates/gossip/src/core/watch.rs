//! Nodes that serve each other watch each other more closely than the membership protocol does: flows to a node that is
//! gone are lost, so a failure must be found within seconds.
//!
//! A watched node is pinged every [`Pace::watch`](super::Pace::watch). After two pings without an answer it is
//! suspected: here at once and, by the membership protocol, everywhere. It can refute that, over any path that it still
//! has, before it counts as failed. Anything that a node sends is an answer. Only pings that were really sent count, so
//! a node that got no processor time suspects no other.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use overlay_model::NodeId;

use super::{
    Effect, Gossip,
    timer::Duty,
    wire::{self, Kind},
};

/// Unanswered pings that make a node a suspect.
const MISSED_PINGS: u32 = 2;

/// The watched nodes and their state.
#[derive(Debug, Default)]
pub(super) struct Watch {
    watched: BTreeMap<NodeId, Watched>,
    /// Nodes that became suspects (`true`) or stopped being suspects since the last call that took them.
    changed: BTreeMap<NodeId, bool>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Watched {
    /// Pings since its last answer.
    pings: u32,
    /// When the last ping was sent.
    when: Duration,
    is_suspect: bool,
}

impl Watch {
    /// A node has sent something.
    pub(super) fn answered(&mut self, node: NodeId) {
        if let Some(watched) = self.watched.get_mut(&node) {
            watched.pings = 0;
            if std::mem::take(&mut watched.is_suspect) {
                self.changed.insert(node, false);
            }
        }
    }

    /// Whether a node is watched and not suspected.
    pub(super) fn is_answering(&self, node: NodeId) -> bool {
        let watched = self.watched.get(&node);
        watched.is_some_and(|watched| !watched.is_suspect)
    }

    /// Whether a node has not answered a ping yet.
    pub(super) fn is_waiting(&self, node: NodeId) -> bool {
        let watched = self.watched.get(&node);
        watched.is_some_and(|watched| watched.pings > 0)
    }

    /// Watches exactly these nodes.
    pub(super) fn set(&mut self, nodes: &BTreeSet<NodeId>) {
        let changed = &mut self.changed;
        self.watched.retain(|node, watched| {
            let stays = nodes.contains(node);
            if !stays && watched.is_suspect {
                changed.insert(*node, false);
            }
            stays
        });
        for node in nodes {
            self.watched.entry(*node).or_default();
        }
    }

    pub(super) fn is_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn take_changed(&mut self) -> BTreeMap<NodeId, bool> {
        std::mem::take(&mut self.changed)
    }
}

impl Gossip {
    /// Watches exactly these nodes closely.
    pub fn watch(&mut self, nodes: &BTreeSet<NodeId>, now: Duration, effects: &mut Vec<Effect>) {
        self.watch.set(nodes);
        if !nodes.is_empty() {
            self.start_timer(Duty::Watch, Duration::ZERO, effects);
        }
        self.report_changes(now, effects);
    }

    /// Pings the nodes that are due, and suspects those that do not answer.
    pub(super) fn ping_watched(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        if self.watch.watched.is_empty() {
            return;
        }
        let interval = self.settings.pace.watch;
        self.start_timer(Duty::Watch, interval / 2, effects);
        let ping = wire::Writer::new(Kind::Ping).finish();
        let nodes: Vec<NodeId> = self.watch.watched.keys().copied().collect();
        for node in nodes {
            let is_up = self.membership.is_up(node);
            let Some(watched) = self.watch.watched.get_mut(&node) else {
                continue;
            };
            if !is_up {
                // It counts as failed, which is more than suspected.
                watched.pings = 0;
                if std::mem::take(&mut watched.is_suspect) {
                    self.watch.changed.insert(node, false);
                }
                continue;
            }
            let since = now.saturating_sub(watched.when);
            let is_late = watched.pings > 0;
            if watched.pings >= MISSED_PINGS && since >= interval / 2 && !watched.is_suspect {
                watched.is_suspect = true;
                self.watch.changed.insert(node, true);
                let after = interval * 5 / 2;
                let outcomes = self.membership.suspect(node, after, now);
                self.handle_outcomes(outcomes, now, effects);
            }
            if is_late {
                self.suspect_host(node, effects);
            }
            let Some(watched) = self.watch.watched.get_mut(&node) else {
                continue;
            };
            if watched.pings == 0 && watched.when == Duration::ZERO || since >= interval {
                watched.pings = watched.pings.saturating_add(1);
                watched.when = now;
                self.send(node, ping.clone(), effects);
            }
        }
    }

    pub(super) fn answer_ping(&mut self, from: NodeId, effects: &mut Vec<Effect>) {
        self.send(from, wire::Writer::new(Kind::Pong).finish(), effects);
    }
}
