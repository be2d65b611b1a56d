//! The service tasks among this node's endpoints, and the states announced for them.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_datapath::control::planner::{Cluster, OwnTask};
use overlay_model::{Attachment, Availability, ClusterView, NodeId, TaskClaim, TaskState};

use super::{claims::claimed_places, health::Check};

#[derive(Debug, Default)]
pub(super) struct Tasks {
    /// Results of their health checks, by endpoint.
    checked: BTreeMap<String, TaskState>,
    /// Results of Docker's own health checks, by endpoint.
    reported: BTreeMap<String, TaskState>,
    /// Endpoints of an earlier agent, until their health checks have started.
    resumed: BTreeSet<String>,
    /// Endpoints that are about to be detached.
    draining: BTreeSet<String>,
    is_node_draining: bool,
}

impl Tasks {
    /// Endpoints from the previous agent are assumed to be running until a health check fails once.
    pub(super) fn resumed<'a>(
        endpoints: impl Iterator<Item = &'a String>,
        this: NodeId,
        view: &ClusterView,
    ) -> Self {
        let resumed: BTreeSet<String> = endpoints.cloned().collect();
        let running = resumed.iter().map(|id| (id.clone(), TaskState::Running));
        let mut tasks = Self {
            checked: running.collect(),
            resumed,
            ..Self::default()
        };
        tasks.update_availability(this, view);
        tasks
    }

    /// Health checks that start from now on are not those of an earlier agent.
    pub(super) fn forget_resumed(&mut self) {
        self.resumed.clear();
    }

    pub(super) fn checked(&mut self, endpoint: String, state: TaskState) {
        self.checked.insert(endpoint, state);
    }

    pub(super) fn report(&mut self, endpoint: String, state: TaskState) {
        self.reported.insert(endpoint, state);
    }

    pub(super) fn drain(&mut self, endpoints: impl IntoIterator<Item = String>) {
        self.draining.extend(endpoints);
    }

    pub(super) fn resume(&mut self, endpoint: &str) {
        self.draining.remove(endpoint);
    }

    pub(super) fn forget(&mut self, endpoint: &str) {
        self.checked.remove(endpoint);
        self.reported.remove(endpoint);
        self.draining.remove(endpoint);
    }

    /// Tasks of services without a health check count as running. If the service gets a check, they stay so until it
    /// fails.
    pub(super) fn assume_running<'a>(
        &mut self,
        endpoints: impl Iterator<Item = &'a Arc<Attachment>>,
        view: &ClusterView,
    ) {
        let is_unchecked = |endpoint: &&Arc<Attachment>| {
            let service = endpoint.service.and_then(|id| view.services.get(&id));
            service.is_some_and(|service| service.health.is_none())
        };
        for endpoint in endpoints.filter(is_unchecked) {
            self.checked.insert(endpoint.id.clone(), TaskState::Running);
        }
    }

    pub(super) fn update_availability(&mut self, this: NodeId, view: &ClusterView) {
        let member = view.members.get(&this);
        self.is_node_draining =
            member.is_some_and(|member| member.availability == Availability::Drain);
    }

    /// The task state to announce for an endpoint; `None` if it is not a task.
    pub(super) fn claim(&self, endpoint: &Attachment, view: &ClusterView) -> Option<TaskClaim> {
        let service = endpoint.service?;
        let known = view.services.get(&service);
        let is_checked = known.is_some_and(|service| service.health.is_some());
        let reported = self.reported.get(&endpoint.id);
        let unready = reported.filter(|state| **state != TaskState::Running);
        let is_ending = known.is_some_and(|service| service.is_ending(&endpoint.name));
        // Docker's last draining tasks still get traffic, so only healthy ones may drain.
        let may_drain = unready.is_none() || known.is_none_or(|it| !it.is_of_docker());
        let state = if may_drain
            && (is_ending || self.is_node_draining || self.draining.contains(&endpoint.id))
        {
            TaskState::Draining
        } else if let Some(state) = unready {
            *state
        } else if is_checked {
            let checked = self.checked.get(&endpoint.id);
            checked.copied().unwrap_or(TaskState::Starting)
        } else {
            TaskState::Running
        };
        Some(TaskClaim { service, state })
    }

    /// Gives the planner the tasks at the addresses of these endpoints.
    pub(super) fn plan<'a>(
        &self,
        endpoints: impl Iterator<Item = &'a Arc<Attachment>>,
        cluster: &mut Cluster,
    ) {
        for endpoint in endpoints {
            let claim = self.claim(endpoint, cluster.view());
            let task = claim.and_then(|claim| OwnTask::of(endpoint, claim.state));
            for place in claimed_places(endpoint) {
                cluster.set_own_task(place, task);
            }
        }
    }

    /// The health check that an endpoint's service defines.
    pub(super) fn check(&self, endpoint: &Attachment, view: &ClusterView) -> Option<Check> {
        let service = view.services.get(&endpoint.service?)?;
        let initial = self.checked.get(&endpoint.id).copied();
        Some(Check {
            health: service.health.clone()?,
            name: endpoint.name.clone(),
            netns: endpoint.netns.clone(),
            namespace: endpoint.namespace,
            address: endpoint.addresses().next()?,
            initial: initial.unwrap_or(TaskState::Starting),
            is_resumed: self.resumed.contains(&endpoint.id),
        })
    }
}
