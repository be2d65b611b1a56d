//! The state machine: dispatches input to its parts.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use overlay_model::{Claim, ClusterView, NodeId, Observed, Vni};

use super::{
    Changes, ClaimError, Counters, Effect, Event, Refused, Settings, Timer,
    membership::{MemberState, Membership},
    queue::Queue,
    repair::Repairs,
    silence::Silence,
    spread::Fresh,
    sync::Sync,
    table::Table,
    timer::{Alarm, Duty},
    topic::Topic,
    value,
    watch::Watch,
    wire::{self, Kind},
};

/// How often old withdrawn rows are removed.
const REAP: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub struct Gossip {
    pub(super) settings: Settings,
    pub(super) membership: Membership,
    pub(super) table: Table,
    pub(super) fresh: Fresh,
    pub(super) queues: BTreeMap<Topic, Queue>,
    pub(super) repairs: Repairs,
    pub(super) sync: Sync,
    pub(super) counters: Counters,
    pub(super) running: BTreeSet<Duty>,
    pub(super) failed: BTreeMap<NodeId, bool>,
    pub(super) watch: Watch,
    pub(super) silence: Silence,
    is_reported: bool,
    pub(super) has_left: bool,
}

impl Gossip {
    /// A node that has these claims and knows no other node. Claims that cannot be announced are left out; their errors
    /// are returned.
    pub fn new(settings: Settings, claims: Vec<Claim>) -> (Self, Vec<ClaimError>) {
        let mut errors = Vec::new();
        let mut own = BTreeMap::new();
        for claim in claims {
            match value::rows(&claim) {
                Ok(rows) => {
                    own.insert((claim.vni, claim.address), (claim, rows));
                }
                Err(error) => errors.push(error),
            }
        }
        let own: Vec<_> = own.into_values().collect();
        let table = Table::new(settings.node, settings.epoch, &own);
        let sync = Sync::new(table.attended());
        let gossip = Self {
            membership: Membership::new(&settings),
            table,
            fresh: Fresh::default(),
            queues: BTreeMap::new(),
            repairs: Repairs::default(),
            sync,
            counters: Counters::default(),
            running: BTreeSet::new(),
            failed: BTreeMap::new(),
            watch: Watch::default(),
            silence: Silence::default(),
            is_reported: false,
            has_left: false,
            settings,
        };
        (gossip, errors)
    }

    /// Starts to contact the other nodes. Call it once, after [`members_known`](Self::members_known).
    pub fn start(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let pace = self.settings.pace.clone();
        self.start_timer(Duty::Probe, pace.probe, effects);
        self.start_timer(Duty::Exchange, pace.exchange, effects);
        self.start_timer(Duty::Reap, REAP, effects);
        self.reconnect(now, effects);
    }

    /// Sets all nodes of the cluster and the addresses where they gossip; this one may be among them. Only they may
    /// take part. What was known of others is forgotten.
    pub fn members_known(
        &mut self,
        nodes: &BTreeMap<NodeId, SocketAddr>,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        for node in self.membership.set_nodes(nodes, now) {
            self.table.forget(node, now);
            self.repairs.forget(node);
            for queue in self.queues.values_mut() {
                queue.forget(node);
            }
            self.failed.remove(&node);
            self.silence.forget(node);
        }
        self.report_changes(now, effects);
    }

    /// Sets the leases to those of this view. A claim of another node counts only while that node holds the address; one
    /// that arrives before its lease is kept until then.
    pub fn leases_known(
        &mut self,
        view: Arc<ClusterView>,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        self.table.set_leases(view, now);
        self.report_changes(now, effects);
    }

    /// Sends one node a message for its agent, not for its gossip. It may be lost. At most
    /// [`Pace::datagram`](super::Pace::datagram) bytes, less a few.
    pub fn say(&mut self, to: NodeId, message: &[u8], effects: &mut Vec<Effect>) {
        self.send(
            to,
            wire::Writer::new(Kind::UserMessage).raw(message).finish(),
            effects,
        );
    }

    /// Handles a decrypted datagram. Its sender is authenticated.
    pub fn handle_datagram(
        &mut self,
        from: NodeId,
        datagram: &[u8],
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        let handled = self.dispatch(from, datagram, now, effects);
        self.count(handled.err());
        self.report_changes(now, effects);
        handled
    }

    fn dispatch(
        &mut self,
        from: NodeId,
        datagram: &[u8],
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refused> {
        if self.has_left {
            return Ok(());
        }
        if self.membership.state_of(from).is_none() {
            return Err(Refused::Stranger { node: from });
        }
        let (kind, items) = wire::opened(datagram)?;
        self.watch.answered(from);
        match kind {
            Kind::Ping => self.answer_ping(from, effects),
            Kind::Pong => {}
            Kind::UserMessage => effects.push(Effect::Event(Event::UserMessage {
                from,
                message: items.to_vec(),
            })),
            Kind::Membership => {
                let (outcomes, strangers) = self.membership.handle_packet(from, items, now)?;
                self.counters.unknown_owners += strangers as u64;
                self.handle_outcomes(outcomes, now, effects);
                if self.membership.knows_later_generation(items) {
                    self.correct(from, now, effects);
                }
            }
            Kind::News | Kind::Answer => {
                let spans = wire::spans(items)?;
                self.apply_spans(from, &spans, kind == Kind::News, now, effects);
            }
            Kind::Pulls => {
                let pulls: Vec<wire::Pull> = wire::items(items)?;
                self.answer(from, &pulls, now, effects);
            }
            Kind::Probe => {
                let digests: Vec<wire::Digest> = wire::items(items)?;
                self.compare(from, &digests, now, effects);
            }
            Kind::Leaving => {
                let generation: u64 = wire::single(items)?;
                self.handle_leaving(from, generation, now, effects);
            }
            Kind::Hello | Kind::Members | Kind::Heads | Kind::Spans | Kind::Turn | Kind::Done => {
                return Err(Refused::Malformed);
            }
        }
        Ok(())
    }

    pub(super) fn count(&mut self, refused: Option<Refused>) {
        match refused {
            None => {}
            Some(Refused::Stranger { .. }) => self.counters.strangers += 1,
            Some(Refused::Version { .. } | Refused::Malformed | Refused::OutOfTurn) => {
                self.counters.malformed += 1;
            }
        }
    }

    pub fn handle_timer(&mut self, timer: Timer, now: Duration, effects: &mut Vec<Effect>) {
        if self.has_left {
            return;
        }
        match timer.0 {
            Alarm::Membership { instance, timer } => {
                let outcomes = self.membership.handle_timer(instance, timer, now);
                self.handle_outcomes(outcomes, now, effects);
            }
            // The suspect has answered here since.
            Alarm::Suspicion { member_id, .. } if self.watch.is_answering(member_id.node) => {}
            Alarm::Suspicion {
                member_id,
                incarnation,
            } => {
                let outcomes = self.membership.confirm_failed(member_id, incarnation, now);
                self.handle_outcomes(outcomes, now, effects);
            }
            Alarm::Own(duty) => {
                self.running.remove(&duty);
                self.do_duty(duty, now, effects);
            }
        }
        self.report_changes(now, effects);
    }

    fn do_duty(&mut self, duty: Duty, now: Duration, effects: &mut Vec<Effect>) {
        match duty {
            Duty::Flush => self.flush(effects),
            Duty::Gossip => self.pass_on(effects),
            Duty::Repair => self.repair(now, effects),
            Duty::Reconnect => self.reconnect(now, effects),
            Duty::Watch => self.ping_watched(now, effects),
            Duty::ProbeHosts => self.probe_hosts(effects),
            Duty::Probe => {
                self.start_timer(Duty::Probe, self.settings.pace.probe, effects);
                self.probe(effects);
            }
            Duty::Exchange => {
                self.start_timer(Duty::Exchange, self.settings.pace.exchange, effects);
                self.exchange_with_anyone(now, effects);
            }
            Duty::Reap => {
                self.start_timer(Duty::Reap, REAP, effects);
                let limit = now.saturating_sub(self.settings.pace.tombstone).as_millis();
                self.table.reap(u64::try_from(limit).unwrap_or(u64::MAX));
                self.table.expire_lost_leases(now);
            }
        }
    }

    /// Starts a timer unless it runs.
    pub(super) fn start_timer(&mut self, duty: Duty, after: Duration, effects: &mut Vec<Effect>) {
        if self.running.insert(duty) {
            effects.push(Effect::StartTimer {
                timer: Timer(Alarm::Own(duty)),
                after,
            });
        }
    }

    /// Claims an address for this node and announces it. Joins the network if necessary.
    pub fn claim(
        &mut self,
        claim: &Claim,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> Result<(), ClaimError> {
        let rows = value::rows(claim)?;
        if let Some((_, winner, _)) = self.table.beating(claim.vni, claim.address, claim.index) {
            return Err(ClaimError::Taken { winner });
        }
        self.attend(claim.vni, now, effects);
        self.table.claim(claim, &rows, now);
        self.note_own(Topic::Network(claim.vni), effects);
        self.report_changes(now, effects);
        Ok(())
    }

    /// Withdraws an own claim and announces that to all nodes at once. Returns whether there was one.
    pub fn withdraw(
        &mut self,
        vni: Vni,
        address: IpAddr,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let had = self.table.withdraw(vni, address, now);
        if had {
            self.note_own(Topic::Network(vni), effects);
            self.flush_to_all(Topic::Network(vni), effects);
            self.report_changes(now, effects);
        }
        had
    }

    /// Joins a network. Returns whether this node did not take part before.
    pub fn attend(&mut self, vni: Vni, now: Duration, effects: &mut Vec<Effect>) -> bool {
        let is_new = self.table.attend(vni, now);
        if is_new {
            self.note_own(Topic::Attendance, effects);
            self.flush(effects);
            self.sync.want(Topic::Network(vni));
            self.synchronize(now, effects);
        }
        is_new
    }

    /// Leaves a network: withdraws the own claims there and forgets those of others.
    pub fn leave_network(&mut self, vni: Vni, now: Duration, effects: &mut Vec<Effect>) {
        for address in self.table.own_addresses(vni) {
            if self.table.withdraw(vni, address, now) {
                self.note_own(Topic::Network(vni), effects);
            }
        }
        self.flush_to_all(Topic::Network(vni), effects);
        if self.table.leave(vni, now) {
            self.queues.remove(&Topic::Network(vni));
            self.repairs.forget_topic(Topic::Network(vni));
            self.sync.forget(Topic::Network(vni));
            self.note_own(Topic::Attendance, effects);
            self.flush(effects);
        }
        self.report_changes(now, effects);
    }

    /// Sends to a node, if the managers know it.
    pub(super) fn send(&self, to: NodeId, datagram: Vec<u8>, effects: &mut Vec<Effect>) {
        if let Some(address) = self.membership.address(to) {
            effects.push(Effect::Send {
                to,
                address,
                datagram,
            });
        }
    }

    /// Withdraws own claims that lost, and reports once that there are changes.
    pub(super) fn report_changes(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        for lost in self.table.take_lost_claims() {
            self.counters.lost_claims += 1;
            let (vni, address) = (lost.claim.vni, lost.claim.address);
            if self.table.withdraw(vni, address, now) {
                self.note_own(Topic::Network(vni), effects);
                self.flush_to_all(Topic::Network(vni), effects);
            }
            effects.push(Effect::Event(Event::ClaimLost {
                claim: lost.claim,
                winner: lost.winner,
                index: lost.index,
            }));
        }
        if !self.is_reported
            && (self.table.is_dirty()
                || !self.failed.is_empty()
                || self.watch.is_changed()
                || self.silence.is_changed())
        {
            self.is_reported = true;
            effects.push(Effect::Event(Event::ClaimsChanged));
        }
    }

    /// Everything that is known of the other nodes. This is large: see [`take_changes`](Self::take_changes).
    pub fn observed(&self) -> Observed {
        let is_failed = |node, state| match state {
            MemberState::Failed => !self.silence.is_silent(node),
            MemberState::Left => true,
            MemberState::Unheard { .. } | MemberState::Up { .. } => false,
        };
        Observed {
            failed: self
                .membership
                .states()
                .filter(|(node, state)| is_failed(*node, *state))
                .map(|(node, _)| node)
                .collect(),
            claims: self.table.winners(),
        }
    }

    /// Other nodes that have an endpoint of this name in a network, as far as known here.
    pub fn named(&self, vni: Vni, name: &str) -> BTreeSet<NodeId> {
        self.table.named(vni, name)
    }

    /// How many claims [`observed`](Self::observed) would return.
    pub fn claims_known(&self) -> usize {
        self.table.count_winners()
    }

    /// How many nodes are suspected of having failed. They still count as answering.
    pub fn suspects(&self) -> usize {
        self.membership.suspects()
    }

    /// What changed since the last call; at the first call, since the start.
    pub fn take_changes(&mut self) -> Changes {
        self.is_reported = false;
        Changes {
            failed: std::mem::take(&mut self.failed),
            silent: self.silence.take_changed(),
            suspects: self.watch.take_changed(),
            listeners: self.table.take_dirty_groups(),
            claims: self.table.take_dirty(),
        }
    }

    /// Nodes that answer, except this one.
    pub fn active(&self) -> &[NodeId] {
        self.membership.active()
    }

    /// Nodes that take part in a network, as far as known here. This one is included if it does.
    pub fn attendees(&self, vni: Vni) -> impl Iterator<Item = NodeId> {
        self.table.attendees(vni)
    }

    /// What has arrived so far, and what waits.
    pub fn counters(&self) -> Counters {
        let queued: usize = self.queues.values().map(Queue::len).sum();
        Counters {
            queued: queued as u64 + self.fresh.len() as u64,
            ..self.counters
        }
    }
}
