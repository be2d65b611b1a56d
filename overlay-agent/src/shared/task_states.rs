//! The states that this node has announced for its own tasks, and why their health checks fail. Written by the
//! announcer and the health checks; read when tasks are listed.

use std::collections::BTreeMap;

use overlay_model::{Attachment, Claim, OverlayAddress, TaskClaim, TaskState};
use parking_lot::RwLock;

/// The announced states, by address.
#[derive(Debug, Default)]
pub(crate) struct TaskStates {
    announced: RwLock<BTreeMap<OverlayAddress, TaskState>>,
    /// Why the last health check has failed, by endpoint.
    failures: RwLock<BTreeMap<String, String>>,
}

impl TaskStates {
    /// Records an announced claim.
    pub(crate) fn claim(&self, claim: &Claim) {
        let place = OverlayAddress {
            vni: claim.vni,
            address: claim.address,
        };
        self.set(place, claim.task.map(|task| task.state));
    }

    /// Records that an address was freed.
    pub(crate) fn withdraw(&self, place: OverlayAddress) {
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

    fn set(&self, place: OverlayAddress, state: Option<TaskState>) {
        let mut announced = self.announced.write();
        match state {
            Some(state) => announced.insert(place, state),
            None => announced.remove(&place),
        };
    }

    /// An endpoint's state in its service, by one of its addresses; `None` if it is not a task. A task that has not
    /// been announced yet is starting. A task that has lost its address is unhealthy, as it receives no traffic.
    pub(crate) fn of(&self, endpoint: &Attachment, place: OverlayAddress) -> Option<TaskClaim> {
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
        let place = OverlayAddress {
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
