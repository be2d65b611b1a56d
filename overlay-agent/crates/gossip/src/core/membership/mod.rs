//! Which nodes are up: the membership protocol (SWIM with suspicion) over the nodes that the managers know.

mod updates;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    num::{NonZeroU32, NonZeroUsize},
    time::Duration,
};

use foca::{Foca, NoCustomBroadcast, PostcardCodec};
use overlay_model::NodeId;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    Pace, Refused, Settings, admission, fingerprint,
    identity::MemberId,
    outcome::{Collected, Outcome},
    wire,
};

/// How far an epoch or a generation may be ahead of this node's clock, milliseconds. No clock is that wrong; the limit
/// leaves headroom above every number that was accepted, so that a node can always supersede what was said in its name.
const FURTHEST_AHEAD: u64 = 1 << 62;

/// The state of a node, as seen here.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum MemberState {
    /// The managers know it, but this node has never heard from it.
    Unheard { since: Duration },
    /// It answers.
    Up {
        /// The generation that answers.
        generation: u64,
    },
    /// It does not answer.
    Failed,
    /// It announced that it leaves.
    Left,
}

/// The membership protocol and what it has found.
pub(super) struct Membership {
    foca: Foca<MemberId, PostcardCodec, StdRng, NoCustomBroadcast>,
    /// Number of the protocol's instance; timers of earlier instances are void.
    instance: u32,
    /// The epoch of this run: the clock at its start.
    started: u64,
    pace: Pace,
    nodes: BTreeMap<NodeId, Node>,
    active: Vec<NodeId>,
    /// Fingerprint of the nodes that answer, including this one.
    sum: u64,
    /// This node's generation as counted in `sum`.
    counted: u64,
    moved: Duration,
    rng: StdRng,
}

#[derive(Debug)]
struct Node {
    /// The address that the managers have for it.
    address: SocketAddr,
    state: MemberState,
}

impl std::fmt::Debug for Membership {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Membership")
            .field("instance", &self.instance)
            .field("nodes", &self.nodes)
            .finish_non_exhaustive()
    }
}

impl Membership {
    /// A node that knows no other node.
    pub(super) fn new(settings: &Settings) -> Self {
        let mut rng = StdRng::seed_from_u64(settings.seed);
        let member_id = MemberId {
            node: settings.node,
            address: settings.address,
            generation: settings.epoch,
        };
        Self {
            foca: begun(member_id, &settings.pace, 1, &mut rng),
            instance: 0,
            started: settings.epoch,
            pace: settings.pace.clone(),
            nodes: BTreeMap::new(),
            active: Vec::new(),
            sum: fingerprint::of_generation(member_id.node, member_id.generation),
            counted: member_id.generation,
            moved: Duration::ZERO,
            rng,
        }
    }

    /// Which instance of the protocol runs.
    pub(super) fn instance(&self) -> u32 {
        self.instance
    }

    pub(super) fn generation(&self) -> u64 {
        self.foca.identity().generation
    }

    /// The random number generator of this node.
    pub(super) fn rng(&mut self) -> &mut StdRng {
        &mut self.rng
    }

    /// Nodes that answer, except this one.
    pub(super) fn active(&self) -> &[NodeId] {
        &self.active
    }

    /// How many nodes are suspected of having failed.
    pub(super) fn suspects(&self) -> usize {
        let members = self.foca.iter_members();
        members
            .filter(|member| member.state() == foca::State::Suspect)
            .count()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        matches!(self.state_of(node), Some(MemberState::Up { .. }))
    }

    /// Fingerprint of the nodes that answer, and when it changed last.
    pub(super) fn digest(&self) -> (u64, Duration) {
        (self.sum, self.moved)
    }

    /// The state of a node; `None`: the managers do not know it.
    pub(super) fn state_of(&self, node: NodeId) -> Option<MemberState> {
        self.nodes.get(&node).map(|known| known.state)
    }

    /// Whether the managers know a node, and it can have reached this epoch or generation.
    pub(super) fn admits(&self, node: NodeId, epoch: u64, now: Duration) -> bool {
        let latest = u128::from(self.started) + now.as_millis() + u128::from(FURTHEST_AHEAD);
        let is_known = node == self.foca.identity().node || self.nodes.contains_key(&node);
        is_known && u128::from(epoch) <= latest
    }

    pub(super) fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.nodes.get(&node).map(|known| known.address)
    }

    /// The address that an answering node advertises, if it differs from the one that the managers have.
    pub(super) fn moved_to(&self, node: NodeId) -> Option<SocketAddr> {
        let advertised = self.member_id_of(node)?.address;
        (self.address(node)? != advertised).then_some(advertised)
    }

    pub(super) fn states(&self) -> impl Iterator<Item = (NodeId, MemberState)> {
        self.nodes.iter().map(|(node, known)| (*node, known.state))
    }

    /// Sets the nodes that the managers know. Returns those that are gone.
    pub(super) fn set_nodes(
        &mut self,
        addresses: &BTreeMap<NodeId, SocketAddr>,
        now: Duration,
    ) -> Vec<NodeId> {
        let this = self.foca.identity().node;
        for (node, address) in addresses.iter().filter(|(node, _)| **node != this) {
            let fresh = Node {
                address: *address,
                state: MemberState::Unheard { since: now },
            };
            self.nodes.entry(*node).or_insert(fresh).address = *address;
        }
        let gone: Vec<NodeId> = self
            .nodes
            .keys()
            .copied()
            .filter(|node| !addresses.contains_key(node))
            .collect();
        for node in &gone {
            self.set_state(*node, MemberState::Left, now);
            self.nodes.remove(node);
            self.remove_from_protocol(*node);
        }
        self.resize();
        gone
    }

    fn remove_from_protocol(&mut self, node: NodeId) {
        let known = |member: &&foca::Member<MemberId>| member.id().node == node;
        let Some(member_id) = self
            .foca
            .iter_membership_state()
            .find(known)
            .map(|member| *member.id())
        else {
            return;
        };
        let mut silent = Collected::default();
        let down = std::iter::once(foca::Member::down(member_id));
        // Its announcements do not matter here: the managers inform every node.
        drop(self.foca.apply_many(down, false, &mut silent));
        drop(
            self.foca
                .handle_timer(foca::Timer::RemoveDown(member_id), &mut silent),
        );
    }

    fn resize(&mut self) {
        let config = config(&self.pace, self.nodes.len() + 1);
        // It refuses only a change of periods, and these are constant.
        drop(self.foca.set_config(config));
    }

    pub(super) fn handle_packet(
        &mut self,
        from: NodeId,
        packet: &[u8],
        now: Duration,
    ) -> Result<(Vec<Outcome>, usize), Refused> {
        let (packet, strangers) = admission::admitted(packet, from, |member_id| {
            self.admits(member_id.node, member_id.generation, now)
        })?;
        let mut collected = Collected::default();
        let outcome = self.foca.handle_data(&packet, &mut collected);
        let outcomes = self.update_states(collected, now);
        match outcome {
            Err(foca::Error::Decode(_) | foca::Error::MalformedPacket) => Err(Refused::Malformed),
            _ => Ok((outcomes, strangers)),
        }
    }

    pub(super) fn handle_timer(
        &mut self,
        instance: u32,
        timer: foca::Timer<MemberId>,
        now: Duration,
    ) -> Vec<Outcome> {
        if instance != self.instance {
            return Vec::new();
        }
        let mut collected = Collected::default();
        // It reports probes that were interrupted, and continues by itself.
        drop(self.foca.handle_timer(timer, &mut collected));
        self.update_states(collected, now)
    }

    /// Tries to contact nodes that do not answer, a few at a time: all nodes together make about four attempts per
    /// second at each of them.
    pub(super) fn reconnect(&mut self, now: Duration) -> Vec<Outcome> {
        let others = self.active.len();
        let all = 1000 * others.max(1) as u32;
        let some = all.min(4 * self.pace.reconnect.as_millis() as u32);
        let silent: Vec<MemberId> = self
            .nodes
            .iter()
            .filter(|(_, known)| !matches!(known.state, MemberState::Up { .. }))
            .map(|(node, known)| MemberId {
                node: *node,
                address: known.address,
                generation: 0,
            })
            .collect();
        let is_minority = others * 2 < silent.len();
        let chosen = silent.into_iter().sample(&mut self.rng, 3);
        let mut collected = Collected::default();
        for member_id in chosen {
            if is_minority || self.rng.random_ratio(some, all) {
                drop(self.foca.announce(member_id, &mut collected));
            }
        }
        self.update_states(collected, now)
    }

    /// Declares nodes failed that were never heard from for too long. Returns them.
    pub(super) fn give_up_on_silent(&mut self, now: Duration) -> Vec<NodeId> {
        let limit = self.pace.silence;
        let silent: Vec<NodeId> = self
            .states()
            .filter(|(_, state)| {
                matches!(state, MemberState::Unheard { since } if now.saturating_sub(*since) >= limit)
            })
            .map(|(node, _)| node)
            .collect();
        for node in &silent {
            self.set_state(*node, MemberState::Failed, now);
        }
        silent
    }

    pub(super) fn leave(&mut self) -> Vec<Outcome> {
        let mut collected = Collected::default();
        drop(self.foca.leave_cluster(&mut collected));
        self.instance += 1;
        let is_send = |outcome: &Outcome| matches!(outcome, Outcome::Send(..));
        collected.outcomes.into_iter().filter(is_send).collect()
    }

    /// Updates the states. Starts a new instance if no other node answers: what this node found out about the others
    /// then says more about its own connection, and must not be sent.
    fn update_states(&mut self, collected: Collected, now: Duration) -> Vec<Outcome> {
        let mut outcomes = Vec::with_capacity(collected.outcomes.len());
        let mut is_alone = false;
        for outcome in collected.outcomes {
            match &outcome {
                Outcome::Up(node) => {
                    let generation = self
                        .member_id_of(*node)
                        .map_or(0, |member_id| member_id.generation);
                    self.set_state(*node, MemberState::Up { generation }, now);
                }
                Outcome::Down(node) => self.set_state(*node, MemberState::Failed, now),
                Outcome::Renewed(node) => {
                    if self.is_up(*node) {
                        let generation = self
                            .member_id_of(*node)
                            .map_or(0, |member_id| member_id.generation);
                        self.set_state(*node, MemberState::Up { generation }, now);
                    }
                }
                Outcome::Alone => is_alone = true,
                Outcome::Send(to, _) if !self.nodes.contains_key(&to.node) => continue,
                Outcome::Send(..)
                | Outcome::Start(..)
                | Outcome::Suspect(..)
                | Outcome::Joined
                | Outcome::Rejoined => {}
            }
            outcomes.push(outcome);
        }
        if is_alone {
            self.restart();
            outcomes.retain(|outcome| !matches!(outcome, Outcome::Start(..)));
        }
        self.update_own_sum(now);
        outcomes
    }

    fn restart(&mut self) {
        let old = *self.foca.identity();
        let member_id = MemberId {
            generation: old.generation.saturating_add(1),
            ..old
        };
        self.instance += 1;
        self.foca = begun(member_id, &self.pace, self.nodes.len() + 1, &mut self.rng);
    }

    fn member_id_of(&self, node: NodeId) -> Option<MemberId> {
        self.foca
            .iter_members()
            .find(|member| member.id().node == node)
            .map(|member| *member.id())
    }

    fn set_state(&mut self, node: NodeId, state: MemberState, now: Duration) {
        let Some(known) = self.nodes.get_mut(&node) else {
            return;
        };
        let before = std::mem::replace(&mut known.state, state);
        if let MemberState::Up { generation } = before {
            self.sum ^= fingerprint::of_generation(node, generation);
            self.active.retain(|active| *active != node);
            self.moved = now;
        }
        if let MemberState::Up { generation } = state {
            self.sum ^= fingerprint::of_generation(node, generation);
            self.active.push(node);
            self.moved = now;
        }
    }

    fn update_own_sum(&mut self, now: Duration) {
        let MemberId {
            node, generation, ..
        } = *self.foca.identity();
        if generation != self.counted {
            self.sum ^= fingerprint::of_generation(node, self.counted)
                ^ fingerprint::of_generation(node, generation);
            self.counted = generation;
            self.moved = now;
        }
    }
}

fn begun(
    member_id: MemberId,
    pace: &Pace,
    size: usize,
    rng: &mut StdRng,
) -> Foca<MemberId, PostcardCodec, StdRng, NoCustomBroadcast> {
    let rng = StdRng::from_rng(rng);
    Foca::new(member_id, config(pace, size), rng, PostcardCodec)
}

fn config(pace: &Pace, size: usize) -> foca::Config {
    let size = u32::try_from(size).ok().and_then(NonZeroU32::new);
    let mut config = foca::Config::new_lan(size.unwrap_or(NonZeroU32::MIN));
    let packet = pace.datagram.saturating_sub(wire::PREFIX);
    config.max_packet_size = NonZeroUsize::new(packet).unwrap_or(NonZeroUsize::MIN);
    // Both are done here, with the nodes that the managers know.
    config.periodic_announce = None;
    config.periodic_announce_to_down_members = None;
    config
}
