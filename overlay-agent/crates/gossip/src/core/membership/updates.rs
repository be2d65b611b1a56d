//! What nodes send each other about the members, outside the protocol's own packets.

use std::time::Duration;

use foca::{Header, Identity as _, State};
use overlay_model::NodeId;

use super::{
    super::{
        identity::MemberId,
        outcome::{Collected, Outcome},
        wire,
    },
    MemberState, Membership, config,
};

impl Membership {
    /// Every member in the form of the protocol, including this node.
    pub(in crate::core) fn members(&self) -> Vec<wire::WireMember> {
        let own = foca::Member::alive(*self.foca.identity());
        let others = self.foca.iter_membership_state().cloned();
        others
            .filter(|member| self.nodes.contains_key(&member.id().node))
            .chain([own])
            .collect()
    }

    /// Says that a node's host is gone, in the form of a member: down, in a generation before all others. To older
    /// releases this is old news.
    pub(in crate::core) fn gone_host(&self, node: NodeId) -> Option<wire::WireMember> {
        Some(foca::Member::down(MemberId {
            node,
            address: self.address(node)?,
            generation: 0,
        }))
    }

    /// Takes the [gone hosts](Self::gone_host) out of the members that another node has sent. Those that this node has
    /// never heard from count as failed now, and are returned.
    pub(in crate::core) fn take_gone_hosts(
        &mut self,
        members: &mut Vec<wire::WireMember>,
        now: Duration,
    ) -> Vec<NodeId> {
        let gone = members.extract_if(.., |member| member.id().generation == 0);
        let mut gone: Vec<NodeId> = gone.map(|member| member.id().node).collect();
        gone.retain(|node| matches!(self.state_of(*node), Some(MemberState::Unheard { .. })));
        for node in &gone {
            self.set_state(*node, MemberState::Failed, now);
        }
        gone
    }

    /// Applies the members that another node has sent. If that node declares a node down that answers here, the node is
    /// only suspected: the sender may have been cut off. Also returns how many of the members the managers do not know.
    pub(in crate::core) fn learn(
        &mut self,
        members: Vec<wire::WireMember>,
        now: Duration,
    ) -> (Vec<Outcome>, usize) {
        let total = members.len();
        let members: Vec<_> = members
            .into_iter()
            .filter(|member| self.admits(member.id().node, member.id().generation, now))
            .collect();
        let strangers = total - members.len();
        let this = self.foca.identity().node;
        let after = config(&self.pace, self.nodes.len() + 1).suspect_to_down_after;
        let mut suspicions = Vec::new();
        let mut news = Vec::with_capacity(members.len());
        for member in members {
            let member_id = *member.id();
            if member_id.node == this && member_id.win_addr_conflict(self.foca.identity()) {
                suspicions.extend(self.supersede(member_id, now));
                continue;
            }
            let is_here = self.state_of(member_id.node)
                == Some(MemberState::Up {
                    generation: member_id.generation,
                });
            if member.state() == State::Down && is_here && member_id.node != this {
                let incarnation = member.incarnation();
                news.push(foca::Member::new(member_id, incarnation, State::Suspect));
                suspicions.push(Outcome::Suspect(member_id, incarnation, after));
            } else {
                news.push(member);
            }
        }
        let mut outcomes = self.apply(news, now);
        outcomes.extend(suspicions);
        (outcomes, strangers)
    }

    /// Whether the sender of a packet is known here with a later generation than the one that the packet names.
    pub(in crate::core) fn knows_later_generation(&self, packet: &[u8]) -> bool {
        let Ok((Header::<MemberId> { src, .. }, _)) = postcard::take_from_bytes(packet) else {
            return false;
        };
        let mut members = self.foca.iter_membership_state().map(foca::Member::id);
        members.any(|member_id| member_id.node == src.node && member_id.win_addr_conflict(&src))
    }

    /// Another node knows a later generation of this node: the clock was set back since, or a member has made it up.
    /// Continues above that one.
    fn supersede(&mut self, later: MemberId, now: Duration) -> Vec<Outcome> {
        let Some(generation) = later.generation.checked_add(1) else {
            return Vec::new();
        };
        let member_id = MemberId {
            generation,
            ..*self.foca.identity()
        };
        let mut collected = Collected::default();
        drop(self.foca.change_identity(member_id, &mut collected));
        self.update_states(collected, now)
    }

    /// Handles a node's announcement that it leaves.
    pub(in crate::core) fn apply_leaving(
        &mut self,
        node: NodeId,
        generation: u64,
        now: Duration,
    ) -> Option<Vec<Outcome>> {
        let known = |member: &&foca::Member<MemberId>| member.id().node == node;
        let member_id = *self.foca.iter_membership_state().find(known)?.id();
        if member_id.generation > generation {
            return None;
        }
        let outcomes = self.apply(vec![foca::Member::down(member_id)], now);
        self.set_state(node, MemberState::Left, now);
        Some(outcomes)
    }

    /// Suspects a node that does not answer. It counts as failed unless it refutes that in time.
    pub(in crate::core) fn suspect(
        &mut self,
        node: NodeId,
        after: Duration,
        now: Duration,
    ) -> Vec<Outcome> {
        let known = |member: &&foca::Member<MemberId>| member.id().node == node;
        let found = self.foca.iter_members().find(known);
        let Some((member_id, incarnation)) =
            found.map(|member| (*member.id(), member.incarnation()))
        else {
            return Vec::new();
        };
        let suspect = foca::Member::new(member_id, incarnation, State::Suspect);
        let mut outcomes = self.apply(vec![suspect], now);
        outcomes.push(Outcome::Suspect(member_id, incarnation, after));
        outcomes
    }

    /// Declares a suspect failed that has not refuted that.
    pub(in crate::core) fn confirm_failed(
        &mut self,
        member_id: MemberId,
        incarnation: u16,
        now: Duration,
    ) -> Vec<Outcome> {
        let is_suspect = self.foca.iter_membership_state().any(|member| {
            *member.id() == member_id
                && member.state() == State::Suspect
                && member.incarnation() == incarnation
        });
        if !is_suspect {
            return Vec::new();
        }
        self.apply(
            vec![foca::Member::new(member_id, incarnation, State::Down)],
            now,
        )
    }

    fn apply(&mut self, members: Vec<wire::WireMember>, now: Duration) -> Vec<Outcome> {
        let mut collected = Collected::default();
        drop(
            self.foca
                .apply_many(members.into_iter(), true, &mut collected),
        );
        self.update_states(collected, now)
    }
}
