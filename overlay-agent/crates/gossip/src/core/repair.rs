//! Requests for missed parts of streams.

use std::{collections::BTreeMap, time::Duration};

use overlay_model::NodeId;
use rand::seq::IndexedRandom;

use super::{
    Effect, Gossip,
    timer::Duty,
    topic::Topic,
    wire::{self, Head, Kind, Pull, Span},
};

/// How often a part is requested; after that it is left to the next exchange.
const MAX_TRIES: u8 = 6;

/// Maximum number of streams requested in one round.
const MAX_PER_ROUND: usize = 64;

/// Maximum number of datagrams that answer one request. A node that needs more asks again.
const MAX_DATAGRAMS: usize = 16;

/// What is missing.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    wants: BTreeMap<(Topic, NodeId), Want>,
}

#[derive(Debug)]
struct Want {
    /// The node that has it.
    ask: NodeId,
    /// Complete once the stream is known up to here.
    target: Head,
    /// How far the stream was known at the last request.
    seen: Head,
    tries: u8,
    due: Duration,
    /// It was announced without rows; the nodes that have the rows pass them on.
    is_marker: bool,
}

impl Repairs {
    /// A span has shown that something before it is missing.
    pub(super) fn want(&mut self, span: &Span<'_>, from: NodeId, now: Duration, delay: Duration) {
        let is_marker = span.rows.is_empty();
        let target = Head {
            epoch: span.epoch,
            seq: span.upto,
        };
        let want = self
            .wants
            .entry((span.topic, span.owner))
            .or_insert_with(|| Want {
                ask: from,
                target,
                seen: Head::default(),
                tries: 0,
                // Rows under way may close a gap, but not one that a marker has announced.
                due: if is_marker { now } else { now + delay },
                is_marker,
            });
        want.is_marker |= is_marker;
        if target > want.target {
            want.target = target;
            want.ask = from;
        }
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.wants.retain(|(_, owner), _| *owner != node);
    }

    pub(super) fn forget_topic(&mut self, topic: Topic) {
        self.wants.retain(|(other, _), _| *other != topic);
    }
}

impl Gossip {
    /// Requests what is missing and due.
    pub(super) fn repair(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let mut questions: BTreeMap<NodeId, Vec<Pull>> = BTreeMap::new();
        let mut wants = std::mem::take(&mut self.repairs.wants);
        let mut asked = 0;
        wants.retain(|(topic, owner), want| {
            let Some(ledger) = self.table.ledger(*topic) else {
                return false;
            };
            let have = ledger.head(*owner);
            if have >= want.target {
                if want.is_marker {
                    let marker = self.marker(*topic, *owner);
                    self.enqueue(*topic, marker.into_iter().collect(), effects);
                }
                return false;
            }
            if have > want.seen && want.tries > 0 {
                want.tries = 0;
                want.due = now;
            }
            if want.due > now || asked >= MAX_PER_ROUND {
                return true;
            }
            if want.tries >= MAX_TRIES {
                return false;
            }
            asked += 1;
            let ask = self.choose_source(*topic, *owner, want);
            want.seen = have;
            want.due = now + self.settings.pace.repair * (1 << want.tries);
            want.tries += 1;
            questions.entry(ask).or_default().push(Pull {
                topic: *topic,
                owner: *owner,
                have,
            });
            true
        });
        self.repairs.wants = wants;
        self.counters.repairs += asked as u64;
        for (node, pulls) in questions {
            let pulls = pulls.iter().map(wire::encoded);
            for datagram in wire::packed(Kind::Pulls, pulls, self.settings.pace.datagram) {
                self.send(node, datagram, effects);
            }
        }
        if !self.repairs.wants.is_empty() {
            self.start_timer(Duty::Repair, self.settings.pace.repair / 3, effects);
        }
    }

    fn choose_source(&mut self, topic: Topic, owner: NodeId, want: &Want) -> NodeId {
        match want.tries {
            0 => want.ask,
            1 if self.membership.is_up(owner) => owner,
            _ => {
                let recipients = self.recipients(topic);
                *recipients
                    .choose(self.membership.rng())
                    .unwrap_or(&want.ask)
            }
        }
    }

    /// Answers a request for parts of streams.
    pub(super) fn answer(
        &mut self,
        from: NodeId,
        pulls: &[Pull],
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let datagram = self.settings.pace.datagram;
        let mut budget = MAX_DATAGRAMS * datagram;
        let mut spans = Vec::new();
        for pull in pulls {
            if pull.owner == self.settings.node {
                self.defend(pull.topic, pull.have, now, effects);
            }
            let Some(stream) = self
                .table
                .ledger(pull.topic)
                .and_then(|ledger| ledger.stream(pull.owner))
            else {
                continue;
            };
            let Some(cursor) = stream.cursor(pull.have) else {
                continue;
            };
            let mut plan = stream.plan(cursor);
            while !plan.is_done && budget > 0 {
                let limit = datagram - wire::PREFIX;
                let span = stream.part(pull.topic, pull.owner, &mut plan, limit);
                let span = wire::encoded(&span);
                budget = budget.saturating_sub(span.len());
                spans.push(span);
            }
            if budget == 0 {
                break;
            }
        }
        for datagram in wire::packed(Kind::Answer, spans, datagram) {
            self.send(from, datagram, effects);
        }
    }
}
