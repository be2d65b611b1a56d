//! Reacts to the membership protocol: nodes join, fail and leave.

use std::time::Duration;

use overlay_model::NodeId;

use super::{
    Effect, Event, Gossip, Timer,
    membership::MemberState,
    outcome::Outcome,
    timer::{Alarm, Duty},
    topic::Topic,
    wire::{self, Kind},
};

impl Gossip {
    /// This node leaves. Nothing is done after this.
    pub fn leave(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        let generation = self.membership.generation();
        let datagram = wire::Writer::new(Kind::Leaving).item(&generation).finish();
        for node in self.membership.active().to_vec() {
            self.send(node, datagram.clone(), effects);
        }
        let outcomes = self.membership.leave();
        self.handle_outcomes(outcomes, now, effects);
        self.has_left = true;
    }

    pub(super) fn handle_leaving(
        &mut self,
        from: NodeId,
        generation: u64,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let Some(outcomes) = self.membership.apply_leaving(from, generation, now) else {
            return;
        };
        let failed = |outcome: &Outcome| !matches!(outcome, Outcome::Down(node) if *node == from);
        self.handle_outcomes(outcomes.into_iter().filter(failed).collect(), now, effects);
        self.hide_node(from);
        effects.push(Effect::Event(Event::MemberLeft(from)));
    }

    /// Carries out what the membership protocol wants.
    pub(super) fn handle_outcomes(
        &mut self,
        outcomes: Vec<Outcome>,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        for outcome in outcomes {
            match outcome {
                Outcome::Send(member_id, packet) => effects.push(Effect::Send {
                    to: member_id.node,
                    address: member_id.address,
                    datagram: wire::Writer::new(Kind::Membership).raw(&packet).finish(),
                }),
                Outcome::Start(timer, after) => effects.push(Effect::StartTimer {
                    timer: Timer(Alarm::Membership {
                        instance: self.membership.instance(),
                        timer,
                    }),
                    after,
                }),
                Outcome::Suspect(member_id, incarnation, after) => {
                    effects.push(Effect::StartTimer {
                        timer: Timer(Alarm::Suspicion {
                            member_id,
                            incarnation,
                        }),
                        after,
                    });
                }
                Outcome::Up(node) => self.node_up(node, effects),
                Outcome::Down(node) => self.node_failed(node, effects),
                Outcome::Renewed(node) => {
                    self.report_moved(node, effects);
                    self.send_own_heads(node, effects);
                }
                Outcome::Joined | Outcome::Rejoined => {
                    self.sync.want_all(self.table.attended());
                    self.announce_own(Topic::Attendance, effects);
                }
                Outcome::Alone => {
                    self.sync.want_all(self.table.attended());
                    self.start_timer(Duty::Reconnect, self.settings.pace.reconnect, effects);
                }
            }
        }
        self.synchronize(now, effects);
    }

    fn node_up(&mut self, node: NodeId, effects: &mut Vec<Effect>) {
        if !self.membership.is_up(node) {
            return;
        }
        self.silence.forget(node);
        self.table.hide(node, false);
        if self.failed.get(&node) == Some(&true) {
            self.failed.remove(&node);
        }
        self.failed.insert(node, false);
        effects.push(Effect::Event(Event::MemberUp(node)));
        self.report_moved(node, effects);
        self.send_own_heads(node, effects);
    }

    fn report_moved(&self, node: NodeId, effects: &mut Vec<Effect>) {
        if let Some(address) = self.membership.moved_to(node) {
            effects.push(Effect::Event(Event::AddressObserved { node, address }));
        }
    }

    fn node_failed(&mut self, node: NodeId, effects: &mut Vec<Effect>) {
        if self.membership.state_of(node) == Some(MemberState::Failed) {
            effects.push(Effect::Event(Event::MemberFailed(node)));
            self.agent_failed(node, effects);
        }
    }

    /// Hides a node that is gone, and its endpoints.
    pub(super) fn hide_node(&mut self, node: NodeId) {
        self.silence.forget(node);
        self.table.hide(node, true);
        self.failed.insert(node, true);
    }

    pub(super) fn reconnect(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        self.start_timer(Duty::Reconnect, self.settings.pace.reconnect, effects);
        for node in self.membership.give_up_on_silent(now) {
            self.node_failed(node, effects);
        }
        let outcomes = self.membership.reconnect(now);
        self.handle_outcomes(outcomes, now, effects);
    }
}
