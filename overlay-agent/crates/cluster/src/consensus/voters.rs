//! Plans the changes from the current to the wanted voters, in small steps. A pure function of the leader's view.

use std::collections::{BTreeMap, BTreeSet};

use super::types::{Peer, RaftId};

/// The leader's view of the managers.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    /// The leader.
    pub(super) this: RaftId,
    /// Sets of voters. More than one while a change is not complete; the last one is then the target.
    pub(super) configurations: Vec<BTreeSet<RaftId>>,
    /// All managers that get the log, with their addresses.
    pub(super) nodes: BTreeMap<RaftId, Peer>,
    /// Managers that currently answer.
    pub(super) alive: BTreeSet<RaftId>,
    /// Managers that have nearly all of the log.
    pub(super) copied: BTreeSet<RaftId>,
}

/// One change of the configuration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// Completes a change that was interrupted between its two configurations.
    Finish,
    /// Sends the log to these managers at these addresses.
    SetNodes(BTreeMap<RaftId, Peer>),
    /// Stops sending the log to these managers, which do not vote.
    Forget(BTreeSet<RaftId>),
    /// Makes these the voters.
    Vote(BTreeSet<RaftId>),
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Next {
    Do(Step),
    /// Another manager must lead: see [`next`].
    Resign,
    /// A manager has to copy the log, or to answer, before the next step.
    Wait,
    Nothing,
}

/// The next step towards a swarm in which exactly the `wanted` managers vote, at these addresses.
///
/// No manager votes before it has the log, so a manager that fails to start blocks no other. A voter must be asked
/// before it can stop voting; so all voters are replaced in one joint change, and only if enough of the new ones answer
/// to complete it.
///
/// No leader removes itself from the voters. If it failed after writing the last entry of such a change, and before
/// another manager had that entry, no manager could lead: the others have less of the log, and according to its own log
/// it has no vote.
pub(super) fn next(wanted: &BTreeMap<RaftId, Peer>, seen: &Seen) -> Next {
    let [.., voters] = &*seen.configurations else {
        return Next::Nothing;
    };
    if seen.configurations.len() > 1 {
        return if voters.contains(&seen.this) {
            Next::Do(Step::Finish)
        } else {
            seen.succession(voters)
        };
    }
    let moved = wanted
        .iter()
        .filter(|(id, peer)| seen.nodes.get(id) != Some(peer));
    let moved: BTreeMap<_, _> = moved.map(|(id, peer)| (*id, *peer)).collect();
    if !moved.is_empty() {
        return Next::Do(Step::SetNodes(moved));
    }
    let learners = seen.nodes.keys().filter(|id| !voters.contains(id));
    let unwanted: BTreeSet<_> = learners
        .filter(|id| !wanted.contains_key(id))
        .copied()
        .collect();
    if !unwanted.is_empty() {
        return Next::Do(Step::Forget(unwanted));
    }
    let is_ready = |id: &RaftId| seen.alive.contains(id) && seen.copied.contains(id);
    let shall = wanted.keys().copied();
    let mut shall: BTreeSet<_> = shall
        .filter(|id| voters.contains(id) || is_ready(id))
        .collect();
    if !wanted.contains_key(&seen.this) && !shall.is_empty() {
        if shall.is_subset(voters) {
            return seen.succession(&shall);
        }
        shall.insert(seen.this);
    }
    if shall == *voters {
        let is_complete = wanted.keys().all(|id| voters.contains(id));
        return if is_complete {
            Next::Nothing
        } else {
            Next::Wait
        };
    }
    let answering = shall
        .iter()
        .filter(|id| **id == seen.this || seen.alive.contains(id));
    if answering.count() * 2 > shall.len() {
        Next::Do(Step::Vote(shall))
    } else {
        Next::Wait
    }
}

impl Seen {
    /// Whether one of these can lead, so that this leader can resign.
    fn succession(&self, candidates: &BTreeSet<RaftId>) -> Next {
        let is_fit = |id: &RaftId| self.alive.contains(id) && self.copied.contains(id);
        if candidates.iter().any(is_fit) {
            Next::Resign
        } else {
            Next::Wait
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(number: u64) -> Peer {
        Peer::at(([10, 0, 0, number as u8], 2377).into())
    }

    fn ids(numbers: &[u64]) -> BTreeSet<RaftId> {
        numbers.iter().map(|number| RaftId::from(*number)).collect()
    }

    fn peers(numbers: &[u64]) -> BTreeMap<RaftId, Peer> {
        let peers = numbers
            .iter()
            .map(|number| (RaftId::from(*number), peer(*number)));
        peers.collect()
    }

    /// Manager 1 leads; these vote, these get the log, and all answer and have copied it.
    fn seen(voters: &[u64], nodes: &[u64]) -> Seen {
        Seen {
            this: 1.into(),
            configurations: vec![ids(voters)],
            nodes: peers(nodes),
            alive: ids(nodes),
            copied: ids(nodes),
        }
    }

    #[test]
    fn a_new_manager_gets_the_log_first_and_votes_when_it_has_it() {
        let wanted = peers(&[1, 2]);
        let step = next(&wanted, &seen(&[1], &[1]));
        assert_eq!(step, Next::Do(Step::SetNodes(peers(&[2]))));

        let mut copying = seen(&[1], &[1, 2]);
        copying.copied = ids(&[1]);
        assert_eq!(next(&wanted, &copying), Next::Wait);
        let mut silent = seen(&[1], &[1, 2]);
        silent.alive = ids(&[]);
        assert_eq!(next(&wanted, &silent), Next::Wait, "it may have died since");

        let step = next(&wanted, &seen(&[1], &[1, 2]));
        assert_eq!(step, Next::Do(Step::Vote(ids(&[1, 2]))));
        assert_eq!(next(&wanted, &seen(&[1, 2], &[1, 2])), Next::Nothing);
    }

    #[test]
    fn a_manager_that_is_not_wanted_any_more_while_it_copies_never_votes() {
        let step = next(&peers(&[1]), &seen(&[1], &[1, 2]));

        assert_eq!(step, Next::Do(Step::Forget(ids(&[2]))));
    }

    #[test]
    fn a_leader_that_is_to_go_leaves_that_to_the_next_one() {
        let wanted = peers(&[2]);

        let step = next(&wanted, &seen(&[1], &[1, 2]));
        assert_eq!(step, Next::Do(Step::Vote(ids(&[1, 2]))));
        assert_eq!(next(&wanted, &seen(&[1, 2], &[1, 2])), Next::Resign);
        let mut joint = seen(&[1, 2], &[1, 2]);
        joint.configurations.push(ids(&[2]));
        assert_eq!(next(&wanted, &joint), Next::Resign);
        joint.alive = ids(&[1]);
        assert_eq!(next(&wanted, &joint), Next::Wait, "nobody else can lead");
        let mut copying = seen(&[1], &[1, 2]);
        copying.copied = ids(&[1]);
        assert_eq!(
            next(&wanted, &copying),
            Next::Wait,
            "the last one stays until then"
        );
    }

    #[test]
    fn an_interrupted_change_is_finished_before_anything_else() {
        let mut joint = seen(&[1], &[1, 2, 3]);
        joint.configurations.push(ids(&[1, 2]));

        assert_eq!(next(&peers(&[1, 3]), &joint), Next::Do(Step::Finish));
    }

    #[test]
    fn nobody_leaves_the_vote_if_too_few_of_the_others_answer() {
        let mut one_of_three = seen(&[1, 2, 3, 4], &[1, 2, 3, 4]);
        one_of_three.alive = ids(&[4]);

        assert_eq!(next(&peers(&[1, 2, 3]), &one_of_three), Next::Wait);
        one_of_three.alive = ids(&[2]);
        let step = next(&peers(&[1, 2, 3]), &one_of_three);
        assert_eq!(step, Next::Do(Step::Vote(ids(&[1, 2, 3]))));
    }

    #[test]
    fn a_manager_at_another_address_is_followed() {
        let mut wanted = peers(&[1, 2]);
        wanted.insert(2.into(), peer(9));

        let moved = BTreeMap::from([(RaftId::from(2), peer(9))]);
        let step = next(&wanted, &seen(&[1, 2], &[1, 2]));
        assert_eq!(step, Next::Do(Step::SetNodes(moved)));
    }
}
