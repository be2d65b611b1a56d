//! Which tasks of a service get new connections, and through which network its ports lead. Pure.

use std::collections::BTreeSet;

use overlay_model::{
    ClusterService, DockerState, FoundBy, PublishedPort,
    TaskState::{self, Draining, Running},
    Vni,
};

/// The states that tasks have in each network.
pub(super) type States = BTreeSet<(Vni, TaskState)>;

pub(super) struct Serving<'a> {
    service: &'a ClusterService,
    docker: DockerState,
    /// On all nodes that have not failed.
    all: States,
    /// The networks through which ports may lead, the best first.
    port_networks: &'a [Vni],
    /// A network that the service has left, if only its tasks there can serve its ports.
    fallback: Option<Vni>,
}

impl<'a> Serving<'a> {
    pub(super) fn new(
        service: &'a ClusterService,
        all: States,
        port_networks: &'a [Vni],
        left: &BTreeSet<Vni>,
    ) -> Self {
        let has = |vni: &Vni, state| all.contains(&(*vni, state));
        let is_served =
            service.ports.is_empty() || port_networks.first().is_some_and(|vni| has(vni, Running));
        let fallback = left
            .iter()
            .copied()
            .find(|vni| !is_served && (has(vni, Running) || has(vni, Draining)));
        Self {
            service,
            docker: service.docker(),
            all,
            port_networks,
            fallback,
        }
    }

    fn has_running(&self, vni: Vni) -> bool {
        self.all.contains(&(vni, Running))
    }

    pub(super) fn takes_new(&self, vni: Vni, state: TaskState) -> bool {
        if self.fallback == Some(vni) {
            return matches!(state, Running | Draining);
        }
        self.service.networks.contains_key(&vni)
            && self
                .docker
                .gets_traffic(state, self.has_running(vni), FoundBy::Address)
    }

    /// Whether a port is left to Docker's routing mesh.
    pub(super) fn yields(&self, port: &PublishedPort) -> bool {
        let mut networks = self.service.networks.keys();
        self.docker
            .yields(port, networks.any(|vni| self.has_running(*vni)))
    }

    /// Whether Docker's routing mesh publishes a port too.
    pub(super) fn is_dockers(&self, port: &PublishedPort) -> bool {
        self.docker.publishes(port)
    }

    /// The network for ports on which all nodes agree.
    pub(super) fn common_network(&self) -> Option<Vni> {
        self.fallback.or(self.port_networks.first().copied())
    }

    /// The one that this node uses: it has a running task, if possible one of this node's `own`. So nodes need not agree: whichever task
    /// another node has chosen here, this node has one to answer.
    pub(super) fn port_network(&self, own: &States) -> Option<Vni> {
        let serving = self
            .port_networks
            .iter()
            .copied()
            .filter(|vni| self.has_running(*vni));
        let lacks_own = |vni: &Vni| [Running, Draining].map(|state| !own.contains(&(*vni, state)));
        self.fallback
            .or(serving.min_by_key(lacks_own))
            .or(self.common_network())
    }
}
