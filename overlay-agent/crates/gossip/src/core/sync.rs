//! Anti-entropy: compares digests with other nodes, and decides when to start a full exchange.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use overlay_model::{NodeId, Vni};
use rand::{RngExt, seq::IndexedRandom};

use super::{
    Effect, Gossip,
    topic::Topic,
    wire::{self, Digest, Kind},
};

/// Number of nodes with which a topic is exchanged when this node joins it.
const PARTNERS: u8 = 2;

/// Maximum number of exchanges that this node has open at a time.
const MAX_OPEN: usize = 3;

/// After this time without a change, a difference is not explained by messages under way.
const QUIET_PERIOD: Duration = Duration::from_millis(800);

/// After this time the transport has given up an exchange that did not end.
const EXCHANGE_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct Sync {
    /// Topics that still have to be exchanged, and with how many nodes.
    wanted: BTreeMap<Topic, u8>,
    /// Nodes with which this node has started an exchange, and when.
    open: BTreeMap<NodeId, Duration>,
    /// Nodes that have started an exchange with this one.
    accepted: BTreeSet<NodeId>,
    /// When the last exchange was started because of a difference.
    last: Duration,
}

impl Sync {
    /// The state of a node that has to learn everything.
    pub(super) fn new(topics: impl Iterator<Item = Topic>) -> Self {
        let mut sync = Self {
            wanted: BTreeMap::new(),
            open: BTreeMap::new(),
            accepted: BTreeSet::new(),
            last: Duration::ZERO,
        };
        sync.want_all(topics);
        sync
    }

    /// A topic has to be exchanged.
    pub(super) fn want(&mut self, topic: Topic) {
        self.wanted.insert(topic, PARTNERS);
    }

    /// These topics have to be exchanged.
    pub(super) fn want_all(&mut self, topics: impl Iterator<Item = Topic>) {
        topics.for_each(|topic| self.want(topic));
    }

    /// A node has begun an exchange.
    pub(super) fn accept(&mut self, from: NodeId) {
        self.accepted.insert(from);
    }

    /// This node has left a topic.
    pub(super) fn forget(&mut self, topic: Topic) {
        self.wanted.remove(&topic);
    }
}

impl Gossip {
    /// Whether each topic has been exchanged once, unless no other node takes part in it.
    pub fn is_informed(&self) -> bool {
        self.sync.wanted.iter().all(|(topic, left)| match topic {
            _ if *left < PARTNERS => true,
            Topic::Attendance => false,
            Topic::Network(vni) => self.attendees(*vni).all(|node| node == self.settings.node),
        })
    }

    /// The networks of this node in which no claim of any of these nodes can be missing.
    pub fn complete_networks(&self, nodes: &[NodeId]) -> BTreeSet<Vni> {
        let networks = self.table.attended().filter_map(|topic| match topic {
            Topic::Attendance => None,
            Topic::Network(vni) => Some(vni),
        });
        networks
            .filter(|vni| {
                nodes
                    .iter()
                    .all(|node| self.table.knows_claims_of(*node, *vni))
            })
            .collect()
    }

    /// Starts exchanges for the topics that this node has to learn.
    pub(super) fn synchronize(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        self.sync
            .open
            .retain(|_, since| now.saturating_sub(*since) < EXCHANGE_TIMEOUT);
        let wanted: Vec<Topic> = self.sync.wanted.keys().copied().collect();
        for topic in wanted {
            let recipients = self.recipients(topic);
            let is_covered = |node: &NodeId| self.table.attends(*node, topic);
            if recipients.is_empty() || self.sync.open.keys().any(is_covered) {
                continue;
            }
            if let Some(node) = recipients.choose(self.membership.rng()).copied() {
                self.begin(node, now, effects);
            }
        }
    }

    fn begin(&mut self, node: NodeId, now: Duration, effects: &mut Vec<Effect>) {
        if self.sync.open.len() >= MAX_OPEN || self.sync.open.contains_key(&node) {
            return;
        }
        if let Some(address) = self.membership.address(node) {
            self.sync.open.insert(node, now);
            effects.push(Effect::Exchange {
                with: node,
                address,
            });
        }
    }

    /// Begins an exchange with a node that is known here with a later generation than the one it uses. It then
    /// learns of that generation and continues above it; until then the membership protocol ignores it.
    pub(super) fn correct(&mut self, node: NodeId, now: Duration, effects: &mut Vec<Effect>) {
        if now.saturating_sub(self.sync.last) >= QUIET_PERIOD {
            self.sync.last = now;
            self.begin(node, now, effects);
        }
    }

    /// Exchanges everything with a random node.
    pub(super) fn exchange_with_anyone(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let active = self.membership.active().to_vec();
        if let Some(node) = active.choose(self.membership.rng()).copied() {
            self.begin(node, now, effects);
        }
    }

    /// An exchange is over; both sides have sent everything but `omitted`, or it has failed if that is `None`.
    pub(super) fn exchanged(
        &mut self,
        with: NodeId,
        is_own: bool,
        omitted: Option<&BTreeSet<Topic>>,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        if is_own {
            self.sync.open.remove(&with);
        } else {
            self.sync.accepted.remove(&with);
        }
        let Some(omitted) = omitted else {
            return;
        };
        self.counters.exchanges += 1;
        let shared: Vec<Topic> = self
            .table
            .attended()
            .filter(|topic| self.table.attends(with, *topic) && !omitted.contains(topic))
            .collect();
        for topic in shared {
            let Some(left) = self.sync.wanted.get_mut(&topic) else {
                continue;
            };
            *left -= 1;
            if *left == 0 {
                self.sync.wanted.remove(&topic);
                self.announce_own(topic, effects);
            }
        }
        self.synchronize(now, effects);
    }

    /// Fingerprints of the members, and of the topics that both this node and `node` take part in.
    pub(super) fn digests(&self, node: NodeId) -> Vec<Digest> {
        let topics = self
            .table
            .attended()
            .filter(|topic| self.table.attends(node, *topic))
            .filter_map(|topic| {
                Some(Digest {
                    of: Some(topic),
                    sum: self.table.ledger(topic)?.sum,
                })
            });
        let members = Digest {
            of: None,
            sum: self.membership.digest().0,
        };
        std::iter::once(members).chain(topics).collect()
    }

    /// Sends fingerprints to a random node; every other time to one that shares a network with this node.
    pub(super) fn probe(&mut self, effects: &mut Vec<Effect>) {
        let topics: Vec<Topic> = self.table.attended().collect();
        let is_any = self.membership.rng().random_bool(0.5);
        let topic = match topics.choose(self.membership.rng()) {
            Some(topic) if !is_any => *topic,
            _ => Topic::Attendance,
        };
        let recipients = self.recipients(topic);
        let Some(node) = recipients.choose(self.membership.rng()).copied() else {
            return;
        };
        let digests = self.digests(node);
        let digests = digests.iter().map(wire::encoded);
        for datagram in wire::packed(Kind::Probe, digests, self.settings.pace.datagram) {
            self.send(node, datagram, effects);
        }
    }

    /// Compares another node's fingerprints with the own ones. Starts a full exchange if the difference is not
    /// explained by messages under way.
    pub(super) fn compare(
        &mut self,
        from: NodeId,
        digests: &[Digest],
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let is_quiet = |moved: Duration| now.saturating_sub(moved) >= QUIET_PERIOD;
        let differs = digests.iter().any(|digest| match digest.of {
            None => {
                let (sum, moved) = self.membership.digest();
                sum != digest.sum && is_quiet(moved)
            }
            Some(topic) => self
                .table
                .ledger(topic)
                .is_some_and(|ledger| ledger.sum != digest.sum && is_quiet(ledger.moved)),
        });
        let is_under_way = self.sync.accepted.contains(&from);
        if differs && !is_under_way && is_quiet(self.sync.last) && self.membership.is_up(from) {
            self.sync.last = now;
            self.begin(from, now, effects);
        }
    }
}
