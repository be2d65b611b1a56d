//! The states that this node has announced for its own tasks, and why their health checks fail. Written by the
//! announcer and the health checks; read when tasks are listed.

use std::collections::{BTreeMap, BTreeSet};

use overlay_model::{Attachment, Claim, NodeId, Place, TaskClaim, TaskState};
use parking_lot::RwLock;
use tokio::sync::watch;

/// The health check failures that other nodes reported in response to the last query.
#[derive(Debug, Default)]
pub(crate) struct Answers(BTreeMap<NodeId, Answer>);

#[derive(Debug, Default)]
struct Answer {
    /// By endpoint.
    failures: BTreeMap<String, String>,
    is_complete: bool,
}

impl Answers {
    /// Whether a node has sent its last message.
    pub(crate) fn is_complete(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|answer| answer.is_complete)
    }

    /// The failures that these nodes reported, by endpoint. A node is only trusted for the endpoints that it claims.
    pub(crate) fn of(
        &self,
        nodes: &BTreeSet<NodeId>,
        claims: &[(NodeId, Claim)],
    ) -> BTreeMap<String, String> {
        let asked = claims.iter().filter(|(node, _)| nodes.contains(node));
        let failures = asked.filter_map(|(node, claim)| {
            let failure = self.0.get(node)?.failures.get(&claim.endpoint)?;
            Some((claim.endpoint.clone(), failure.clone()))
        });
        failures.collect()
    }
}

/// The announced states, by address.
#[derive(Debug, Default)]
pub(crate) struct TaskStates {
    announced: RwLock<BTreeMap<Place, TaskState>>,
    /// Why the last health check has failed, by endpoint.
    failures: RwLock<BTreeMap<String, String>>,
    /// The failures reported by other nodes.
    answers: watch::Sender<Answers>,
}

impl TaskStates {
    /// Records an announced claim.
    pub(crate) fn claim(&self, claim: &Claim) {
        let place = Place {
            vni: claim.vni,
            address: claim.address,
        };
        self.set(place, claim.task.map(|task| task.state));
    }

    /// Records that an address was freed.
    pub(crate) fn withdraw(&self, place: Place) {
        self.set(place, None);
    }

    /// Records why an endpoint's last health check failed, or `None` if it passed.
    pub(crate) fn explain(&self, endpoint: &str, failure: Option<String>) {
        let mut failures = self.failures.write();
        match failure {
            Some(failure) => failures.insert(endpoint.to_owned(), failure),
            None => failures.remove(endpoint),
        };
    }

    /// Why the last health checks have failed, by endpoint.
    pub(crate) fn failures(&self) -> BTreeMap<String, String> {
        self.failures.read().clone()
    }

    /// Call before querying these nodes for health check failures; returns a receiver for their responses.
    pub(crate) fn expect(&self, nodes: &BTreeSet<NodeId>) -> watch::Receiver<Answers> {
        self.answers.send_modify(|answers| {
            let pending = nodes.iter().map(|node| (*node, Answer::default()));
            answers.0 = pending.collect();
        });
        self.answers.subscribe()
    }

    /// Records one message of a node's response.
    pub(crate) fn record(&self, node: NodeId, failures: Vec<(String, String)>, is_last: bool) {
        self.answers.send_modify(|answers| {
            if let Some(answer) = answers.0.get_mut(&node) {
                answer.failures.extend(failures);
                answer.is_complete |= is_last;
            }
        });
    }

    fn set(&self, place: Place, state: Option<TaskState>) {
        let mut announced = self.announced.write();
        match state {
            Some(state) => announced.insert(place, state),
            None => announced.remove(&place),
        };
    }

    /// An endpoint's state in its service, by one of its addresses; `None` if it is not a task. A task that has not
    /// been announced yet is starting. A task that has lost its address is unhealthy, as it receives no traffic.
    pub(crate) fn of(&self, endpoint: &Attachment, place: Place) -> Option<TaskClaim> {
        let service = endpoint.service?;
        let announced = self.announced.read();
        let state = if endpoint.conflict.is_some() {
            TaskState::Unhealthy
        } else {
            announced
                .get(&place)
                .copied()
                .unwrap_or(TaskState::Starting)
        };
        Some(TaskClaim { service, state })
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::ServiceId;

    use super::*;
    use crate::testing::{attachment, blue};

    #[test]
    fn a_task_has_the_state_that_was_announced_last() {
        let service = ServiceId::from_random(1);
        let task = Attachment {
            service: Some(service),
            ..attachment(1)
        };
        let place = Place {
            vni: blue(),
            address: task.addresses().next().unwrap(),
        };
        let claim = |state| Claim {
            origin: overlay_model::policy::Origin::Plain,
            vni: blue(),
            address: place.address,
            name: task.name.clone(),
            endpoint: task.id.clone(),
            mac: None,
            aliases: Vec::new(),
            task: Some(TaskClaim { service, state }),
            index: 0,
        };
        let states = TaskStates::default();
        let seen =
            |states: &TaskStates, task: &Attachment| states.of(task, place).map(|task| task.state);

        assert_eq!(seen(&states, &attachment(1)), None);
        assert_eq!(seen(&states, &task), Some(TaskState::Starting));
        states.claim(&claim(TaskState::Running));
        states.claim(&claim(TaskState::Draining));
        assert_eq!(seen(&states, &task), Some(TaskState::Draining));
        let lost = Attachment {
            conflict: Some("lost".to_owned()),
            ..task.clone()
        };
        assert_eq!(seen(&states, &lost), Some(TaskState::Unhealthy));
        states.withdraw(place);
        assert_eq!(seen(&states, &task), Some(TaskState::Starting));
    }

    #[test]
    fn other_nodes_say_why_their_checks_fail_when_asked() {
        let node = NodeId::from_random(1);
        let (nodes, failure) = ([node].into(), |id: &str| {
            vec![(id.to_owned(), "refused".to_owned())]
        });
        let states = TaskStates::default();
        states.record(node, failure("c0"), true);

        let answers = states.expect(&nodes);
        states.record(NodeId::from_random(2), failure("c1"), true);
        states.record(node, failure("c2"), false);
        assert!(!answers.borrow().is_complete(node));
        states.record(node, failure("c3"), true);

        assert!(answers.borrow().is_complete(node));
        let claims = ["c0", "c1", "c2", "c3"].map(|id| (node, claim_of(id)));
        let known: Vec<String> = answers.borrow().of(&nodes, &claims).into_keys().collect();
        assert_eq!(known, ["c2", "c3"]);
    }

    #[test]
    fn a_node_cannot_explain_the_tasks_of_another() {
        let [one, other] = [1, 2].map(NodeId::from_random);
        let nodes = [one, other].into();
        let states = TaskStates::default();
        let answers = states.expect(&nodes);

        states.record(other, vec![("c1".to_owned(), "made up".to_owned())], true);

        let claims = [(one, claim_of("c1")), (other, claim_of("c2"))];
        assert_eq!(answers.borrow().of(&nodes, &claims), BTreeMap::new());
    }

    fn claim_of(endpoint: &str) -> Claim {
        Claim {
            origin: overlay_model::policy::Origin::Plain,
            vni: blue(),
            address: [10, 1, 0, 2].into(),
            name: endpoint.to_owned(),
            endpoint: endpoint.to_owned(),
            mac: None,
            aliases: Vec::new(),
            task: None,
            index: 0,
        }
    }

    #[test]
    fn a_failure_is_known_until_a_check_succeeds() {
        let states = TaskStates::default();

        states.explain("c1", Some("status 400".to_owned()));
        states.explain("c2", Some("connection refused".to_owned()));
        states.explain("c1", None);

        assert_eq!(
            states.failures(),
            [("c2".to_owned(), "connection refused".to_owned())].into()
        );
    }
}
