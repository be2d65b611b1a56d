//! Compares the nodes of both swarms. Pure.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_docker::engine::{EngineNode, EngineTask};
use overlay_model::{Availability, Member, NodeId, Role};

use crate::{agent::docker::joining::obstacle, problems::Problem};

/// Seconds in which a node that was invited has been linked.
const LINK_TIME_S: u64 = 120;

/// A node of our swarm.
#[derive(Clone, Debug)]
pub(super) struct Ours {
    pub(super) member: Member,
    /// Whether the node's agent responds.
    pub(super) is_ready: bool,
}

/// One change of our swarm.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Action {
    SetRole(Role),
    SetAvailability(Availability),
    Remove,
}

pub(super) struct Nodes {
    pub(super) ours: Vec<Ours>,
    /// All of Docker's. They are read later than ours, so that no linked node is too new for them.
    pub(super) dockers: Vec<EngineNode>,
}

impl Nodes {
    /// Our node that follows one of Docker's. A host that has joined again has two: the one that answers counts, or
    /// else the newer one.
    pub(super) fn linked(&self, node: &EngineNode) -> Option<&Ours> {
        let ours = self.ours.iter();
        let linked = ours.filter(|ours| ours.member.docker_node() == Some(&node.id));
        linked.max_by_key(|ours| (ours.is_ready, ours.member.joined))
    }

    /// The node of Docker's that one of ours follows.
    fn followed(&self, id: NodeId) -> Option<&EngineNode> {
        let mut dockers = self.dockers.iter();
        dockers.find(|node| self.linked(node).is_some_and(|it| it.member.id == id))
    }

    /// The nodes to which Docker has given the addresses of these tasks.
    pub(super) fn address_owners(&self, tasks: &[EngineTask]) -> BTreeMap<IpAddr, NodeId> {
        let linked = self.dockers.iter();
        let linked = linked.filter_map(|node| Some((&node.id, self.linked(node)?.member.id)));
        let linked: BTreeMap<&String, NodeId> = linked.collect();
        let placed = tasks
            .iter()
            .filter_map(|task| Some((task, *linked.get(&task.node)?)));
        placed
            .flat_map(|(task, node)| task.addresses.iter().map(move |address| (*address, node)))
            .collect()
    }

    /// The one that makes all changes: a running manager of both swarms.
    pub(super) fn coordinator(&self) -> Option<NodeId> {
        let managers = self.dockers.iter();
        let managers = managers.filter(|node| node.role == Role::Manager && node.is_ready);
        let managers = managers.filter_map(|node| self.linked(node));
        let managers = managers.filter(|ours| ours.member.role == Role::Manager && ours.is_ready);
        managers.map(|ours| ours.member.id).min()
    }

    /// What to change, promotions first. The swarm follows Docker's since `since`, seconds since 1970 like `now`.
    pub(super) fn actions(&self, since: u64, now: u64) -> Vec<(&Member, Action)> {
        let mut candidates = self.dockers.iter().filter(|node| node.plugin.is_some());
        let are_all_linked = candidates.all(|node| self.linked(node).is_some());
        let mut actions = Vec::new();
        for Ours { member, is_ready } in &self.ours {
            let Some(node) = self.followed(member.id) else {
                // An invited node can add further hosts with its secret.
                let is_stranger = are_all_linked
                    && member.joined > since
                    && now.abs_diff(member.joined) > LINK_TIME_S;
                if member.docker_node().is_some() || is_stranger {
                    if member.role == Role::Manager {
                        actions.push((member, Action::SetRole(Role::Worker)));
                    }
                    actions.push((member, Action::Remove));
                }
                continue;
            };
            // A new manager that does not answer could cost the others their majority.
            if member.role != node.role && (*is_ready || node.role == Role::Worker) {
                actions.push((member, Action::SetRole(node.role)));
            }
            if member.availability != node.availability {
                actions.push((member, Action::SetAvailability(node.availability)));
            }
        }
        actions.sort_by_key(|(_, action)| *action != Action::SetRole(Role::Manager));
        actions
    }

    /// Every difference between the two swarms. Nodes of a swarm that does not follow are matched by address, or else by
    /// name.
    pub(super) fn differences(&self, follows: bool) -> Vec<Problem> {
        let remedy = |by_hand: String| {
            if follows {
                "wait for the change to be synced from Docker; if that takes a minute, run `overlay doctor` on that node".to_owned()
            } else {
                format!(
                    "{by_hand}, or run `overlay swarm update --follow-docker` on a manager of both swarms"
                )
            }
        };
        let mut problems = Vec::new();
        let mut unmatched: Vec<&Ours> = self.ours.iter().collect();
        for node in &self.dockers {
            let name = &node.hostname;
            let found = if follows {
                self.linked(node)
            } else {
                similar(node, &unmatched)
            };
            let Some(Ours { member, is_ready }) = found else {
                let remedy = obstacle(node, follows).map_or_else(
                    || remedy(format!("run `overlay swarm join` on {name}")),
                    str::to_owned,
                );
                problems.push(Problem {
                    is_outage: node.is_ready,
                    ..Problem::new(format!("node {name} is only in Docker's swarm"), remedy)
                });
                continue;
            };
            unmatched.retain(|other| other.member.id != member.id);
            if *is_ready && !node.is_ready {
                problems.push(Problem::new(
                    format!("node {name} is not ready in Docker's swarm, but its containers may still be running"),
                    "start Docker there, and let it reach Docker's managers",
                ));
            }
            if member.role != node.role {
                let (theirs, own) = (node.role, member.role);
                problems.push(Problem::new(
                    format!("node {name} is a {theirs} in Docker's swarm, but a {own} in this one"),
                    remedy(format!("run `overlay node update --role {theirs} {name}`")),
                ));
            }
            if member.availability != node.availability {
                let (theirs, own) = (node.availability, member.availability);
                problems.push(Problem::new(
                    format!("node {name} has the availability {theirs} in Docker's swarm, but {own} in this one"),
                    remedy(format!("run `overlay node update --availability {theirs} {name}`")),
                ));
            }
        }
        // An invited node joins first, and is linked afterwards.
        for node in self
            .dockers
            .iter()
            .filter(|it| follows && self.linked(it).is_none())
        {
            let joining = similar(node, &unmatched).map(|it| it.member.id);
            unmatched
                .retain(|it| Some(it.member.id) != joining || it.member.docker_node().is_some());
        }
        problems.extend(unmatched.into_iter().map(|Ours { member, .. }| {
            let name = &member.hostname;
            Problem::new(
                format!("node {name} is not in Docker's swarm, but can use its networks"),
                format!("if it no longer belongs here, run `overlay node rm --force {name}`"),
            )
        }));
        problems
    }
}

fn similar<'a>(node: &EngineNode, candidates: &[&'a Ours]) -> Option<&'a Ours> {
    let likeness = |Ours { member, is_ready }: &Ours| {
        let addresses = [member.control.ip(), member.data_path].map(Some);
        (
            addresses.contains(&node.address),
            member.hostname == node.hostname,
            *is_ready,
        )
    };
    let best = candidates.iter().copied().max_by_key(|ours| likeness(ours));
    best.filter(|ours| likeness(ours) > (false, false, true))
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing::member;

    use super::*;

    fn docker(number: u8, role: Role) -> EngineNode {
        EngineNode {
            id: format!("d{number}"),
            hostname: format!("n{number}"),
            role,
            availability: Availability::Active,
            is_down: false,
            is_ready: true,
            is_reachable: role == Role::Manager,
            is_leader: false,
            address: Some([192, 0, 2, number].into()),
            plugin: Some("overlay-ebpf:latest".to_owned()),
        }
    }

    /// `link` is the number of Docker's node.
    fn ours(number: u8, role: Role, link: Option<u8>) -> Ours {
        let link = link.map(|link| (Member::OF_DOCKER.to_owned(), format!("d{link}")));
        let member = Member {
            role,
            labels: link.into_iter().collect(),
            joined: number.into(),
            ..member(number)
        };
        let is_ready = true;
        Ours { member, is_ready }
    }

    fn actions(nodes: &Nodes, now: u64) -> Vec<String> {
        let actions = nodes.actions(2, now).into_iter();
        let line = |(member, action): (&Member, Action)| format!("{} {action:?}", member.hostname);
        actions.map(line).collect()
    }

    #[test]
    fn roles_availability_and_removal_follow_docker() {
        let drained = EngineNode {
            availability: Availability::Drain,
            ..docker(1, Role::Worker)
        };
        let mut nodes = Nodes {
            ours: vec![
                ours(1, Role::Manager, Some(1)),
                ours(2, Role::Manager, Some(2)),
                ours(3, Role::Worker, Some(3)),
                ours(4, Role::Manager, Some(4)),
            ],
            dockers: vec![drained, docker(3, Role::Manager), docker(4, Role::Manager)],
        };

        assert_eq!(nodes.coordinator(), Some(nodes.ours[3].member.id));
        assert_eq!(
            actions(&nodes, 0),
            [
                "n3 SetRole(Manager)",
                "n1 SetRole(Worker)",
                "n1 SetAvailability(Drain)",
                "n2 SetRole(Worker)",
                "n2 Remove"
            ]
        );
        nodes.ours[2].is_ready = false;
        assert_eq!(actions(&nodes, 0)[0], "n1 SetRole(Worker)");
    }

    #[test]
    fn only_strangers_that_came_later_and_earlier_selves_are_removed() {
        let mut nodes = Nodes {
            ours: vec![
                ours(1, Role::Worker, None),
                ours(2, Role::Worker, Some(3)),
                ours(3, Role::Worker, Some(3)),
                ours(4, Role::Worker, None),
            ],
            dockers: vec![docker(3, Role::Worker)],
        };

        assert_eq!(actions(&nodes, 100), ["n2 Remove"]);
        assert_eq!(actions(&nodes, 1000), ["n2 Remove", "n4 Remove"]);
        nodes.dockers.push(docker(4, Role::Worker));
        assert_eq!(actions(&nodes, 1000), ["n2 Remove"]);
    }

    #[test]
    fn an_address_belongs_to_the_node_that_follows_the_tasks() {
        let nodes = Nodes {
            ours: vec![
                ours(1, Role::Worker, Some(3)),
                ours(2, Role::Worker, Some(3)),
            ],
            dockers: vec![docker(3, Role::Worker), docker(4, Role::Worker)],
        };
        let task = |node: &str, last| EngineTask {
            node: node.to_owned(),
            addresses: vec![[10, 0, 1, last].into()],
            ..EngineTask::default()
        };

        let owners = nodes.address_owners(&[task("d3", 3), task("d4", 4), task("", 5)]);

        assert_eq!(
            owners,
            [([10, 0, 1, 3].into(), nodes.ours[1].member.id)].into()
        );
    }

    #[test]
    fn every_difference_of_a_swarm_that_was_formed_by_hand_is_named() {
        let paused = EngineNode {
            availability: Availability::Pause,
            hostname: "renamed".to_owned(),
            ..docker(2, Role::Manager)
        };
        let nodes = Nodes {
            ours: [1, 2, 3]
                .map(|number| ours(number, Role::Worker, None))
                .into(),
            dockers: vec![docker(1, Role::Worker), paused, docker(4, Role::Worker)],
        };

        let problems = nodes.differences(false).into_iter();

        assert_eq!(
            problems.map(|it| it.detail).collect::<Vec<_>>(),
            [
                "node renamed is a manager in Docker's swarm, but a worker in this one",
                "node renamed has the availability pause in Docker's swarm, but active in this one",
                "node n4 is only in Docker's swarm",
                "node n3 is not in Docker's swarm, but can use its networks",
            ]
        );
    }

    #[test]
    fn a_node_that_is_not_linked_yet_is_no_stranger() {
        let nodes = Nodes {
            ours: vec![ours(1, Role::Worker, None), ours(2, Role::Worker, None)],
            dockers: vec![docker(1, Role::Worker)],
        };

        let problems = nodes.differences(true).into_iter();

        assert_eq!(
            problems.map(|it| it.detail).collect::<Vec<_>>(),
            [
                "node n1 is only in Docker's swarm",
                "node n2 is not in Docker's swarm, but can use its networks",
            ]
        );
    }
}
