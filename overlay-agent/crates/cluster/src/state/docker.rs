//! What the state only repeats from Docker Swarm. Copies leave that out, so that it does not make them write everything again.

use std::net::IpAddr;

use overlay_model::{ClusterService, ClusterView, NetworkId, NodeId, ServiceId};

use super::{
    Change, ChangeRefusal, Cluster, ServiceEdit, State, ViewChange, entry::Entry, family::is_single,
};

impl State {
    /// Position in the log of the last command that may have changed [`Self::without_tasks`].
    pub fn settled(&self) -> u64 {
        self.applied.saturating_sub(self.of_tasks.0)
    }

    /// The state without what changes whenever a task of Docker's swarm starts or ends. Nodes request those addresses
    /// again, and the labels are read from Docker again.
    #[must_use]
    pub fn without_tasks(&self) -> Self {
        let mut state = self.at_rest();
        let Some(cluster) = &mut state.cluster else {
            return state;
        };
        let records = cluster.networks.records_mut();
        for record in records.filter(|it| it.network.docker_network().is_some()) {
            record.leases.forget_cooldown();
            record.leases.give_back_single_addresses();
        }
        for service in cluster.services.iter_mut().filter(|it| it.is_of_docker()) {
            *service = without_tasks(service);
        }
        state
    }

    /// The same without these services, and without the addresses that are cooling down.
    #[must_use]
    pub fn without_services(&self, is_left_out: impl Fn(&ClusterService) -> bool) -> Self {
        let mut state = self.without_tasks();
        let Some(cluster) = &mut state.cluster else {
            return state;
        };
        let left_out = self.services().filter(|it| is_left_out(it));
        for id in left_out.map(|it| it.id) {
            cluster.forget_service(id);
        }
        for record in cluster.networks.records_mut() {
            record.leases.forget_cooldown();
        }
        state
    }

    /// Changes a state that no manager runs yet, without an entry in the log. `at` is in seconds since 1970.
    pub(crate) fn amend(&mut self, change: Change, at: u64) -> Result<(), ChangeRefusal> {
        let mut entry = Entry::new(self.applied, at);
        self.change(&mut entry, change).map(drop)
    }

    /// The single addresses that are leased in networks of Docker's swarm, also to nodes that are gone.
    pub fn docker_leases(&self) -> impl Iterator<Item = (NetworkId, IpAddr, NodeId)> {
        let records = self.cluster.iter().flat_map(|it| it.networks.iter());
        records
            .filter(|(_, record)| record.network.docker_network().is_some())
            .flat_map(|(_, record)| {
                let single = record.leases.iter().filter(|it| is_single(it.block));
                single.map(|it| (record.network.id, it.block.addr(), it.node))
            })
    }
}

/// The length of the end of the log whose commands were all about Docker's tasks. It only saves work, so it is neither stored nor
/// compared: 0 is always right.
#[derive(Clone, Copy, Debug, Default, Eq)]
pub(super) struct OfTasks(pub(super) u64);

impl PartialEq for OfTasks {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Cluster {
    /// Whether a change can only affect what [`State::without_tasks`] leaves out.
    pub(super) fn is_about_tasks(&self, change: &Change) -> bool {
        let is_dockers = |id: &NetworkId| {
            let record = self.networks.by_id(*id);
            record.is_some_and(|it| it.network.docker_network().is_some())
        };
        if let Change::LeaseAddress { network, .. } = change {
            is_dockers(network)
        } else if let Change::GiveBack {
            network, blocks, ..
        } = change
        {
            is_dockers(network) && blocks.iter().copied().all(is_single)
        } else if let Change::UpdateService { service, edit } = change {
            self.is_of_docker(*service) && only_labels_tasks(edit)
        } else {
            false
        }
    }

    fn is_of_docker(&self, service: ServiceId) -> bool {
        let known = self.services.get(service);
        known.is_some_and(ClusterService::is_of_docker)
    }
}

impl ViewChange {
    /// Whether this change of a view only follows a task of Docker's swarm that starts or ends.
    pub(crate) fn is_about_tasks(&self, before: &ClusterView) -> bool {
        if let Self::Lease(lease) = self {
            is_single(lease.block) && before.is_dockers_network(lease.vni)
        } else if let Self::LeaseGone(vni, block) = self {
            is_single(*block) && before.is_dockers_network(*vni)
        } else if let Self::Service(service) = self {
            let former = before.services.get(&service.id);
            service.is_of_docker()
                && former.is_some_and(|it| without_tasks(it) == without_tasks(service))
        } else {
            false
        }
    }

    /// Whether a node that has missed this change still delivers everything: a task's address is free, or a service has got its
    /// first task or lost its last.
    pub(crate) fn can_wait(&self, before: &ClusterView) -> bool {
        let but_for_idle = |service: &ClusterService| {
            let mut labels = service.labels.clone();
            labels.remove(ClusterService::IDLE);
            labels
        };
        let is_harmless = if let Self::Service(service) = self {
            let former = before.services.get(&service.id);
            former.is_some_and(|it| but_for_idle(it) == but_for_idle(service))
        } else {
            matches!(self, Self::LeaseGone(..))
        };
        is_harmless && self.is_about_tasks(before)
    }
}

fn only_labels_tasks(edit: &ServiceEdit) -> bool {
    let mut rest = edit.clone();
    for label in ClusterService::OF_TASKS {
        rest.add_labels.remove(label);
        rest.remove_labels.remove(label);
    }
    rest == ServiceEdit::default()
}

fn without_tasks(service: &ClusterService) -> ClusterService {
    let mut service = service.clone();
    for label in ClusterService::OF_TASKS {
        service.labels.remove(label);
    }
    (service.updated, service.version) = (service.created, 1);
    service
}
