//! Which manager copies Docker's networks and services. It is Docker's leader, if that runs an agent: while it is down,
//! Docker changes nothing anyway. The others look now and then, for `doctor`, and step in if the copy makes no progress.

use std::{sync::Arc, time::Duration};

use overlay_api::types::NodeState;
use overlay_docker::engine::{Engine, EngineNode};
use overlay_model::{ClusterView, NodeId, Role};
use tokio::time::Instant;

use crate::{agent::Agent, status::nodes};

/// Time between two lists of Docker's managers, and between two looks of a manager that does not copy.
const INTERVAL: Duration = Duration::from_secs(5);

/// What a manager does in one round.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Turn {
    Copy,
    /// It copies just once: nothing has changed since its last look, so the other manager has nothing to do, or fails.
    StepIn,
    /// It compares, and changes nothing.
    Look,
    Wait,
}

#[derive(Default)]
pub(super) struct Copier {
    /// Docker's, and when they were listed.
    managers: Option<(Vec<EngineNode>, Instant)>,
    /// The view at the last look, and its time.
    looked: Option<(Arc<ClusterView>, Instant)>,
}

impl Copier {
    pub(super) fn forget_managers(&mut self) {
        self.managers = None;
    }

    /// [`Turn::Copy`] also where nobody is chosen: on workers, and in a swarm that does not follow Docker's.
    pub(super) async fn turn(&mut self, agent: &Agent, engine: &Engine) -> Turn {
        let access = agent.manager().ok();
        let Some(access) = access.filter(|_| agent.docker.progress.is_manager()) else {
            return Turn::Copy;
        };
        self.managers.take_if(|(_, at)| at.elapsed() >= INTERVAL);
        if self.managers.is_none() {
            // The comparison meets the same error, and reports it.
            let listed = engine.managers().await.unwrap_or_default();
            self.managers = Some((listed, Instant::now()));
        }
        let managers = self.managers.iter().flat_map(|(listed, _)| listed);
        let view = access.view.borrow().clone();
        let is_ready = |node| nodes::state(&access, node) == NodeState::Ready;
        if choose(managers, &view, is_ready).is_none_or(|node| node == access.local.node) {
            self.looked = None;
            return Turn::Copy;
        }
        self.stand_by(view, Instant::now())
    }

    fn stand_by(&mut self, view: Arc<ClusterView>, now: Instant) -> Turn {
        let turn = match &self.looked {
            Some((_, at)) if now < *at + INTERVAL => return Turn::Wait,
            Some((before, _))
                if before.services == view.services && before.networks == view.networks =>
            {
                Turn::StepIn
            }
            Some(_) | None => Turn::Look,
        };
        self.looked = Some((view, now));
        turn
    }
}

/// A running manager of both swarms: Docker's leader, or else the one with the lowest ID.
fn choose<'a>(
    managers: impl Iterator<Item = &'a EngineNode>,
    view: &ClusterView,
    is_ready: impl Fn(NodeId) -> bool,
) -> Option<NodeId> {
    let linked = managers.filter(|it| it.is_reachable).filter_map(|docker| {
        let mut members = view.members.values();
        let member = members.find(|it| {
            it.role == Role::Manager && it.docker_node() == Some(&docker.id) && is_ready(it.id)
        })?;
        Some((!docker.is_leader, member.id))
    });
    linked.min().map(|(_, node)| node)
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing::{member, service};
    use overlay_model::{Availability, Member};

    use super::*;
    use crate::testing::blue;

    #[test]
    fn dockers_leader_copies_unless_its_agent_is_down() {
        let members = [1, 2, 3].map(|number| Member {
            role: Role::Manager,
            labels: [(Member::OF_DOCKER.to_owned(), format!("d{number}"))].into(),
            ..member(number)
        });
        let [_, second, third] = members.clone().map(|it| it.id);
        let view = ClusterView {
            members: members.map(|it| (it.id, it)).into(),
            ..ClusterView::default()
        };
        let managers = [1, 2, 3].map(|number| EngineNode {
            id: format!("d{number}"),
            hostname: String::new(),
            role: Role::Manager,
            availability: Availability::Active,
            is_down: false,
            is_ready: true,
            is_reachable: number != 1,
            is_leader: number == 3,
            address: None,
            plugin: None,
        });

        assert_eq!(choose(managers.iter(), &view, |_| true), Some(third));
        assert_eq!(
            choose(managers.iter(), &view, |it| it != third),
            Some(second)
        );
        assert_eq!(choose(managers.iter(), &view, |_| false), None);
    }

    #[test]
    fn another_manager_only_steps_in_while_the_copy_stands_still() {
        let (mut copier, began) = (Copier::default(), Instant::now());
        let web = service(1, blue(), "10.1.0.250");
        let with_web = Arc::new(ClusterView {
            services: [(web.id, Arc::new(web))].into(),
            ..ClusterView::default()
        });

        let turns = [
            copier.stand_by(Arc::default(), began),
            copier.stand_by(Arc::default(), began + INTERVAL / 2),
            copier.stand_by(Arc::clone(&with_web), began + INTERVAL),
            copier.stand_by(with_web, began + 2 * INTERVAL),
        ];

        assert_eq!(turns, [Turn::Look, Turn::Wait, Turn::Look, Turn::StepIn]);
    }
}
