//! A full exchange over a stream, in turns:
//!
//! 1. the initiator sends the fingerprints that it has;
//! 2. the responder sends its members and heads where they differ;
//! 3. the initiator sends its own members and heads, and what the responder lacks;
//! 4. the responder sends what the initiator lacks.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    time::Duration,
};

use overlay_model::NodeId;

use super::{
    Effect, Event, FRAME, Gossip, Refused,
    delta::{Cursor, Plan},
    topic::Topic,
    wire::{self, Digest, Head, Kind, Pull, WireMember},
};

/// One exchange, from one side.
#[derive(Debug)]
pub struct Exchange {
    with: NodeId,
    is_own: bool,
    /// The networks that this node left out of its own exchange, because it did not know that the other takes part.
    omitted: BTreeSet<Topic>,
    step: Step,
    /// Frames to write before anything else.
    ready: VecDeque<Vec<u8>>,
    /// Parts of streams to send after that.
    due: VecDeque<(Topic, NodeId, Cursor)>,
    current: Option<(Topic, NodeId, Plan)>,
    /// What the other side knows, for topics that differ.
    heads: BTreeMap<Topic, BTreeMap<NodeId, Head>>,
    heard_members: bool,
    /// How often the other side has passed the turn.
    turns: u8,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Step {
    /// Write; then the other side's turn, or the end.
    Write {
        is_last: bool,
    },
    Read,
    /// Everything is sent.
    Over,
}

impl Exchange {
    /// Whether both sides have sent everything.
    pub fn is_over(&self) -> bool {
        self.step == Step::Over && self.ready.is_empty()
    }

    /// The other node.
    pub fn with(&self) -> NodeId {
        self.with
    }
}

impl Gossip {
    /// Begins an exchange that an [`Effect::Exchange`] asked for.
    pub fn begin_exchange(&mut self, with: NodeId) -> Exchange {
        let digests = self.digests(with);
        let hello = digests
            .iter()
            .fold(wire::Writer::new(Kind::Hello), |hello, digest| {
                hello.item(digest)
            });
        Exchange {
            with,
            is_own: true,
            omitted: self
                .table
                .attended()
                .filter(|topic| !self.table.attends(with, *topic))
                .collect(),
            step: Step::Write { is_last: false },
            ready: VecDeque::from([hello.finish()]),
            due: VecDeque::new(),
            current: None,
            heads: BTreeMap::new(),
            heard_members: false,
            turns: 0,
        }
    }

    /// Accepts a stream that another node has opened.
    pub fn accept_exchange(&mut self, from: NodeId) -> Result<Exchange, Refused> {
        if self.membership.state_of(from).is_none() {
            self.counters.strangers += 1;
            return Err(Refused::Stranger { node: from });
        }
        self.sync.accept(from);
        Ok(Exchange {
            with: from,
            is_own: false,
            omitted: BTreeSet::new(),
            step: Step::Read,
            ready: VecDeque::new(),
            due: VecDeque::new(),
            current: None,
            heads: BTreeMap::new(),
            heard_members: false,
            turns: 0,
        })
    }

    /// The next frame to write, at most [`FRAME`] and a few bytes long. After `None`, read, unless the exchange
    /// [is over](Exchange::is_over).
    pub fn next_frame(&self, exchange: &mut Exchange) -> Option<Vec<u8>> {
        let Step::Write { is_last } = exchange.step else {
            return None;
        };
        if let Some(frame) = exchange.ready.pop_front() {
            return Some(frame);
        }
        if let Some(frame) = self.next_spans(exchange) {
            return Some(frame);
        }
        if is_last {
            exchange.step = Step::Over;
            Some(wire::Writer::new(Kind::Done).finish())
        } else {
            exchange.step = Step::Read;
            Some(wire::Writer::new(Kind::Turn).finish())
        }
    }

    fn next_spans(&self, exchange: &mut Exchange) -> Option<Vec<u8>> {
        let mut spans = Vec::new();
        let mut remaining = FRAME;
        while remaining > FRAME / 4 {
            let Some((topic, owner, mut plan)) = self.next_plan(exchange) else {
                break;
            };
            let ledger = self.table.ledger(topic);
            let Some(stream) = ledger.and_then(|ledger| ledger.stream(owner)) else {
                continue;
            };
            if stream.head.epoch != plan.epoch {
                continue;
            }
            let span = wire::encoded(&stream.part(topic, owner, &mut plan, remaining));
            remaining = remaining.saturating_sub(span.len());
            spans.push(span);
            if !plan.is_done {
                exchange.current = Some((topic, owner, plan));
            }
        }
        wire::packed(Kind::Spans, spans, usize::MAX).pop()
    }

    fn next_plan(&self, exchange: &mut Exchange) -> Option<(Topic, NodeId, Plan)> {
        if let Some(current) = exchange.current.take() {
            return Some(current);
        }
        while let Some((topic, owner, cursor)) = exchange.due.pop_front() {
            let ledger = self.table.ledger(topic);
            let stream = ledger.and_then(|ledger| ledger.stream(owner));
            if let Some(stream) = stream.filter(|stream| stream.head.epoch == cursor.epoch) {
                return Some((topic, owner, stream.plan(cursor)));
            }
        }
        None
    }

    /// Handles a frame from the other side.
    pub fn handle_frame(
        &mut self,
        exchange: &mut Exchange,
        frame: &[u8],
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        let handled = self.take_frame(exchange, frame, now, effects);
        self.count(handled.err());
        self.report_changes(now, effects);
        handled
    }

    fn take_frame(
        &mut self,
        exchange: &mut Exchange,
        frame: &[u8],
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        if exchange.step != Step::Read {
            return Err(Refused::OutOfTurn);
        }
        if self.membership.state_of(exchange.with).is_none() {
            return Err(Refused::Stranger {
                node: exchange.with,
            });
        }
        let (kind, items) = wire::opened(frame)?;
        match (kind, exchange.is_own) {
            (Kind::Hello, false) => self.answer_digests(exchange, &wire::items(items)?),
            (Kind::Members, _) => {
                let mut members: Vec<WireMember> = wire::items(items)?;
                for node in self.membership.take_gone_hosts(&mut members, now) {
                    self.hide_node(node);
                    effects.push(Effect::Event(Event::MemberFailed(node)));
                }
                exchange.heard_members = true;
                let (outcomes, strangers) = self.membership.learn(members, now);
                self.counters.unknown_owners += strangers as u64;
                self.handle_outcomes(outcomes, now, effects);
            }
            (Kind::Heads, _) => {
                for pull in wire::items::<Pull>(items)? {
                    if pull.owner == self.settings.node {
                        self.defend(pull.topic, pull.have, now, effects);
                    }
                    let heads = exchange.heads.entry(pull.topic).or_default();
                    heads.insert(pull.owner, pull.have);
                }
            }
            (Kind::Spans, _) => {
                let spans = wire::spans(items)?;
                let before = self.counters.received;
                self.apply_spans(exchange.with, &spans, false, now, effects);
                self.counters.exchanged += self.counters.received - before;
            }
            (Kind::Turn, true) => self.second_turn(exchange),
            (Kind::Turn, false) => self.answering_turn(exchange),
            (Kind::Done, true) => exchange.step = Step::Over,
            _ => return Err(Refused::OutOfTurn),
        }
        Ok(())
    }

    /// Answers fingerprints with the members and heads that differ here.
    fn answer_digests(&mut self, exchange: &mut Exchange, digests: &[Digest]) {
        for digest in digests {
            match digest.of {
                None if digest.sum != self.membership.digest().0 => self.queue_members(exchange),
                Some(topic) => {
                    let sum = self.table.ledger(topic).map(|ledger| ledger.sum);
                    if sum.is_some_and(|sum| sum != digest.sum) {
                        self.queue_heads(exchange, topic);
                    }
                }
                None => {}
            }
        }
    }

    /// The other side has sent its members and heads: send ours, and what it lacks.
    fn second_turn(&mut self, exchange: &mut Exchange) {
        if exchange.heard_members {
            self.queue_members(exchange);
        }
        let topics: Vec<Topic> = exchange.heads.keys().copied().collect();
        for topic in topics {
            self.queue_heads(exchange, topic);
        }
        self.queue_missing(exchange);
        exchange.step = Step::Write { is_last: false };
    }

    fn answering_turn(&mut self, exchange: &mut Exchange) {
        // The other side sends fingerprints in its first turn and everything in its second.
        let is_last = exchange.turns > 0;
        exchange.turns = exchange.turns.saturating_add(1);
        self.queue_missing(exchange);
        exchange.step = Step::Write { is_last };
    }

    fn queue_members(&self, exchange: &mut Exchange) {
        let members = self.membership.members();
        let members = members.iter().map(wire::encoded);
        exchange
            .ready
            .extend(wire::packed(Kind::Members, members, FRAME));
    }

    fn queue_heads(&self, exchange: &mut Exchange, topic: Topic) {
        let Some(ledger) = self.table.ledger(topic) else {
            return;
        };
        let heads = ledger.streams().map(|(owner, stream)| {
            wire::encoded(&Pull {
                topic,
                owner,
                have: stream.head,
            })
        });
        exchange
            .ready
            .extend(wire::packed(Kind::Heads, heads, FRAME));
    }

    fn queue_missing(&self, exchange: &mut Exchange) {
        for (topic, heads) in &exchange.heads {
            let Some(ledger) = self.table.ledger(*topic) else {
                continue;
            };
            for (owner, stream) in ledger.streams() {
                let have = heads.get(&owner).copied().unwrap_or_default();
                if let Some(cursor) = stream.cursor(have) {
                    exchange.due.push_back((*topic, owner, cursor));
                }
            }
        }
        // A node that has just started would take the endpoints of these for alive.
        let owners = exchange.due.iter().map(|(_, owner, _)| *owner);
        let gone: BTreeSet<NodeId> = owners
            .filter(|owner| *owner != exchange.with && self.table.is_hidden(*owner))
            .collect();
        let gone = gone
            .into_iter()
            .filter_map(|node| self.membership.gone_host(node));
        let gone = gone.map(|member| wire::encoded(&member));
        exchange
            .ready
            .extend(wire::packed(Kind::Members, gone, FRAME));
    }

    /// The stream that an [`Effect::Exchange`] asked for could not be opened.
    pub fn fail_exchange(&mut self, with: NodeId, now: Duration, effects: &mut Vec<Effect>) {
        self.exchanged(with, true, None, now, effects);
    }

    /// The stream of an exchange is closed, after success or failure.
    #[expect(clippy::needless_pass_by_value, reason = "it ends here")]
    pub fn end_exchange(&mut self, exchange: Exchange, now: Duration, effects: &mut Vec<Effect>) {
        let omitted = exchange.is_over().then_some(&exchange.omitted);
        self.exchanged(exchange.with, exchange.is_own, omitted, now, effects);
        self.report_changes(now, effects);
    }
}
