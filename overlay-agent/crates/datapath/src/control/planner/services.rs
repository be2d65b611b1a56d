//! Which tasks this node balances for which service: combines the managers' decisions, the claims of tasks, and which
//! nodes answer.
//!
//! Every change marks the services that it concerns, and only they are computed again.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_common::holder::stamp_of;
use overlay_model::{
    Attachment, Balance, Balanced, Claim, ClusterService, ClusterView, NodeId, OverlayAddress,
    PublishMode, PublishedPort, ServiceChange, ServiceId, Task, TaskState, Vni, policy,
};

use super::{
    Cluster,
    former_vips::FormerVips,
    released::{Released, Status},
    removed::Removed,
    serving::{Serving, States},
};
use crate::control::policy::Subject;

/// What is known of tasks, besides the claims themselves.
#[derive(Clone, Debug, Default)]
pub(super) struct Services {
    /// Where tasks of other nodes are, by service.
    others: TaskAddresses,
    /// Tasks of this node.
    own: BTreeMap<OverlayAddress, OwnTask>,
    /// Where they are, by service.
    own_places: TaskAddresses,
    /// The services that this node balances, by the other nodes that have their tasks.
    servers: BTreeMap<NodeId, BTreeSet<ServiceId>>,
    /// Nodes that may be failing: no new flows go there.
    suspects: BTreeSet<NodeId>,
    /// Addresses in networks that services have left.
    former: FormerVips,
    removed: Removed,
    /// The removed services whose last task has ended since [`Cluster::take_ended_services`].
    ended: Vec<ServiceId>,
    released: Released,
    /// Services that may have changed.
    touched: BTreeSet<ServiceId>,
}

/// The addresses of tasks, by service.
#[derive(Clone, Debug, Default)]
struct TaskAddresses(BTreeMap<ServiceId, BTreeSet<OverlayAddress>>);

impl TaskAddresses {
    fn of(&self, service: ServiceId) -> impl Iterator<Item = &OverlayAddress> {
        self.0.get(&service).into_iter().flatten()
    }

    fn insert(&mut self, service: ServiceId, place: OverlayAddress) {
        self.0.entry(service).or_default().insert(place);
    }

    fn remove(&mut self, service: ServiceId, place: OverlayAddress) {
        let places = self.0.entry(service).or_default();
        places.remove(&place);
        if places.is_empty() {
            self.0.remove(&service);
        }
    }
}

/// How likely a node is to answer, the best first. The claims of a failed one are only there while it may still return.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Standing {
    Up,
    Suspect,
    Failed,
}

/// One address of a task of this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct OwnTask {
    pub(super) service: ServiceId,
    pub(super) stamp: u32,
    pub(super) state: TaskState,
}

impl OwnTask {
    /// The task of an endpoint; nothing if it has no service.
    pub fn of(endpoint: &Attachment, state: TaskState) -> Option<Self> {
        let service = endpoint.service?;
        let stamp = stamp_of(&endpoint.id);
        Some(Self {
            service,
            stamp,
            state,
        })
    }
}

impl Cluster {
    /// Takes over the task of this node at an address; `None`: there is none.
    pub fn set_own_task(&mut self, place: OverlayAddress, task: Option<OwnTask>) {
        let services = &mut self.services;
        if services.own.get(&place) == task.as_ref() {
            return;
        }
        let before = services.own.remove(&place);
        if let Some(before) = before {
            services.own_places.remove(before.service, place);
            services.touched.insert(before.service);
        }
        if let Some(task) = task {
            services.own.insert(place, task);
            services.own_places.insert(task.service, place);
            services.touched.insert(task.service);
            self.note_use(place);
        }
    }

    /// An endpoint of this node has lost its address.
    pub fn vacate(&mut self, place: OverlayAddress) {
        let service = self.services.own.get(&place).map(|task| task.service);
        self.note_end(place, self.this, service);
        self.set_own_task(place, None);
    }

    fn note_end(&mut self, place: OverlayAddress, node: NodeId, service: Option<ServiceId>) {
        let service = service.and_then(|id| self.service(id));
        if service.is_some_and(ClusterService::is_of_docker) {
            self.services.released.insert(place, node);
            self.services.touched.insert(ServiceId::RELEASED);
        }
    }

    fn note_use(&mut self, place: OverlayAddress) {
        if self.services.released.remove(place) {
            self.services.touched.insert(ServiceId::RELEASED);
        }
    }

    /// No longer refuses connections to the tasks that have ended so far.
    pub fn forget_released(&mut self) {
        self.touch_released();
        self.services.released = Released::default();
    }

    /// Leases, nodes, networks or virtual IPs have changed.
    pub(super) fn touch_released(&mut self) {
        if !self.services.released.is_empty() {
            self.services.touched.insert(ServiceId::RELEASED);
        }
    }

    fn review_released(&mut self) -> Option<Balanced> {
        let services = self
            .view
            .services
            .values()
            .chain(self.services.removed.all());
        let vips: BTreeSet<OverlayAddress> = services.flat_map(|it| self.vips(it)).collect();
        let mut released = std::mem::take(&mut self.services.released);
        let refused = released.review(|place, node| {
            let is_up =
                self.view.members.contains_key(&node) && !self.observed.failed.contains(&node);
            match self.owner(place) {
                _ if !is_up || !self.has(place.vni) || vips.contains(&place) => Status::Unknown,
                Some(lease) if lease.node == node => Status::Leased,
                Some(_) => Status::Unknown,
                None => Status::Free,
            }
        });
        self.services.released = released;
        refused
    }

    fn service(&self, id: ServiceId) -> Option<&ClusterService> {
        let known = self.view.services.get(&id);
        known.or(self.services.removed.get(id)).map(Arc::as_ref)
    }

    /// Whether Docker has removed a service whose tasks still run. They keep their connections, and get no new ones.
    pub fn is_ending(&self, id: ServiceId) -> bool {
        self.services.removed.get(id).is_some()
    }

    /// The services of which that is no longer true, and which the view lacks.
    pub fn take_ended_services(&mut self) -> Vec<ServiceId> {
        std::mem::take(&mut self.services.ended)
    }

    /// Takes over which nodes may be failing.
    pub fn set_suspects(&mut self, suspects: BTreeSet<NodeId>) {
        if self.services.suspects != suspects {
            let changed_nodes = &self.services.suspects ^ &suspects;
            self.touch_tasks_of(&changed_nodes);
            self.services.suspects = suspects;
        }
    }

    /// The services that have changed since the last call; at the first, all.
    pub fn take_services(&mut self) -> Vec<ServiceChange> {
        let mut touched = std::mem::take(&mut self.services.touched);
        let has_ended =
            |id: &ServiceId| self.is_ending(*id) && self.services.networks_of_tasks(*id).is_empty();
        let ended: Vec<ServiceId> = touched.iter().copied().filter(has_ended).collect();
        touched.extend(self.services.removed.forget(&ended, &self.view));
        self.services.ended.extend(ended);
        let has_released = touched.remove(&ServiceId::RELEASED);
        for id in &touched {
            let networks = self.services.networks_of_tasks(*id);
            let former = &mut self.services.former;
            former.keep(*id, |vni| networks.contains(&vni));
            self.index_servers(*id);
        }
        let released = has_released.then(|| (ServiceId::RELEASED, self.review_released()));
        let changed = touched.into_iter().map(|id| (id, self.balanced(id)));
        changed.chain(released).collect()
    }

    /// Networks whose claims are needed even if they do not exist here: tasks behind published ports are there, and
    /// every node answers at those.
    pub fn published(&self) -> BTreeSet<Vni> {
        let services = self
            .view
            .services
            .values()
            .chain(self.services.removed.all());
        let published = services.filter(|service| service.ports.iter().any(is_ingress));
        let networks = published.flat_map(|service| {
            // In networks that the service has left, its tasks are draining.
            let left = self.services.former.networks_of(service.id);
            self.port_networks(service).into_iter().chain(left)
        });
        networks
            .filter(|vni| self.view.networks.contains_key(vni))
            .collect()
    }

    /// Other nodes that have tasks of services which this node balances, as of the last [`Self::take_services`].
    pub fn servers(&self) -> BTreeSet<NodeId> {
        let nodes = self.services.servers.keys().copied();
        nodes
            .filter(|node| !self.observed.failed.contains(node))
            .collect()
    }

    fn index_servers(&mut self, id: ServiceId) {
        self.services.servers.retain(|_, services| {
            services.remove(&id);
            !services.is_empty()
        });
        if !self
            .service(id)
            .is_some_and(|service| self.concerns(service))
        {
            return;
        }
        let claims = self
            .services
            .others
            .of(id)
            .filter_map(|place| self.claimant(*place));
        for node in claims.map(|(node, _)| node).collect::<BTreeSet<_>>() {
            self.services.servers.entry(node).or_default().insert(id);
        }
    }

    /// The network in which nodes forward packets of published ports.
    pub fn ingress(&self) -> Option<Vni> {
        let mut networks = self.view.networks.values();
        let ingress = networks.find(|network| network.ingress);
        ingress.map(|network| network.network.vni)
    }

    fn concerns(&self, service: &ClusterService) -> bool {
        let is_here = |vni| self.present.contains(vni);
        !service.ports.is_empty() || service.networks.keys().any(is_here)
    }

    /// A service as this node balances it; `None`: not at all.
    fn balanced(&self, id: ServiceId) -> Option<Balanced> {
        let (service, is_removed) = (self.service(id)?, self.is_ending(id));
        let port_networks = self.port_networks(service);
        let left: BTreeSet<Vni> = self.services.former.networks_of(id).collect();
        let own_states: States = self
            .services
            .own_of(id)
            .map(|(place, task)| (place.vni, task.state))
            .collect();
        let serving = Serving::new(
            service,
            &own_states | &self.remote_states(id),
            &port_networks,
            &left,
        );
        let takes_new = |vni, state| !is_removed && serving.takes_new(vni, state);
        let mut vips = self.vips(service);
        let former = self.services.former.of(id);
        vips.extend(former.filter(|place| self.present.contains(&place.vni)));
        let mut balanced = Balanced {
            vips,
            ports: BTreeSet::new(),
            yielded: BTreeSet::new(),
            dockers: BTreeSet::new(),
            is_open_to_docker: !self.has_rules(service),
            port_network: serving.port_network(&own_states),
            is_direct_return: service.direct_return,
            // All nodes must agree on this, whichever network each of them uses.
            is_encrypted: self.is_mesh_encrypted(serving.common_network()),
            is_by_client: service.balance() == Balance::Client,
            tasks: BTreeMap::new(),
        };
        let own = self.services.own_of(id);
        let local: BTreeMap<OverlayAddress, Task> = own
            .map(|(place, task)| {
                let is_open = takes_new(place.vni, task.state);
                (*place, task.seen(is_open))
            })
            .collect();
        let ports = service.ports.iter();
        balanced.ports = ports
            .filter(|port| is_ingress(port) || !local.is_empty())
            .cloned()
            .collect();
        if balanced.vips.is_empty() && balanced.ports.is_empty() && !is_removed {
            return None;
        }
        let has_vip = |vni| balanced.vips.iter().any(|vip| vip.vni == vni);
        // This node's containers reach its ports through any network that they share with the tasks.
        let is_published = |vni| {
            let is_shared = self.present.contains(&vni) && service.networks.contains_key(&vni);
            !balanced.ports.is_empty()
                && (is_shared || port_networks.contains(&vni) || left.contains(&vni))
        };
        let all = |worst| {
            let others = self.services.others.of(id);
            let others = others.filter_map(|place| {
                let task = self.remote_task(*place, worst, takes_new)?;
                Some((*place, task))
            });
            let local = local.iter().map(|(place, task)| (*place, *task));
            let tasks = local.chain(others);
            let tasks = tasks
                .filter(|(place, _)| is_removed || has_vip(place.vni) || is_published(place.vni));
            tasks.collect::<BTreeMap<OverlayAddress, Task>>()
        };
        let mut tasks = all(Standing::Up);
        // A node that may be failing is better than none.
        for worst in [Standing::Suspect, Standing::Failed] {
            if !tasks.values().any(|task| task.is_open) {
                tasks = all(worst);
            }
        }
        if service.balance() == Balance::Local {
            prefer_local(&mut tasks);
        }
        balanced.tasks = tasks;
        if is_removed {
            // The next service with these ports may be on another driver.
            (balanced.yielded, balanced.dockers) = (balanced.ports.clone(), balanced.ports.clone());
            return Some(balanced);
        }
        balanced.yielded = balanced
            .ports
            .iter()
            .filter(|it| serving.yields(it))
            .cloned()
            .collect();
        if !balanced.tasks.values().any(|task| task.is_open) {
            // Clients that skip the host's rules must not be refused either.
            balanced.ports.retain(|port| !serving.yields(port));
            balanced.yielded.clear();
        }
        let dockers = balanced.ports.iter().filter(|it| serving.is_dockers(it));
        balanced.dockers = dockers.cloned().collect();
        Some(balanced)
    }

    fn has_rules(&self, service: &ClusterService) -> bool {
        let mut networks = (service.networks.keys()).filter_map(|vni| self.view.networks.get(vni));
        policy::is_in_labels(&service.labels)
            || networks.any(|network| Subject::of_network(network).has_lists())
    }

    /// Virtual addresses of networks that exist here.
    fn vips(&self, service: &ClusterService) -> BTreeSet<OverlayAddress> {
        let networks = service.networks.iter();
        let here = networks.filter(|(vni, _)| self.present.contains(vni));
        let places = here.flat_map(|(vni, addresses)| {
            let place = |address: &_| OverlayAddress {
                vni: *vni,
                address: *address,
            };
            addresses.iter().map(place)
        });
        places.collect()
    }

    /// The networks through which published ports may reach the tasks, the best first; the same on every node.
    fn port_networks(&self, service: &ClusterService) -> Vec<Vni> {
        let ingress = self.ingress();
        let mut networks: Vec<Vni> = service.networks.keys().copied().collect();
        if service.is_of_docker() {
            // Docker replaces tasks one by one when their networks change, so no single network need have them all.
            // In this order Docker chooses the default route, by which a UDP socket without an address answers.
            networks.sort_by_key(|vni| {
                let known = self.view.networks.get(vni);
                known.map(|known| (known.internal, &known.network.name))
            });
        } else {
            networks.sort_by_key(|vni| Some(*vni) == ingress);
            networks.truncate(1);
        }
        networks
    }

    /// Those of a service's tasks on other nodes that have not failed.
    fn remote_states(&self, id: ServiceId) -> States {
        let others = self.services.others.of(id).filter_map(|place| {
            let (node, claim) = self.claimant(*place)?;
            let task = claim
                .task
                .filter(|_| !self.observed.failed.contains(&node))?;
            Some((place.vni, task.state))
        });
        others.collect()
    }

    /// Whether nodes encrypt packets of published ports whose tasks are in this network.
    fn is_mesh_encrypted(&self, port_network: Option<Vni>) -> bool {
        let mut networks = [port_network, self.ingress()].into_iter().flatten();
        networks.any(|vni| {
            let network = self.view.networks.get(&vni);
            network.is_some_and(|network| network.encrypted)
        })
    }

    /// It only gets new flows if its node's standing is `worst` or better.
    fn remote_task(
        &self,
        place: OverlayAddress,
        worst: Standing,
        takes_new: impl Fn(Vni, TaskState) -> bool,
    ) -> Option<Task> {
        let (node, claim) = self.claimant(place)?;
        let task = claim.task?;
        if node == self.this {
            return None;
        }
        let standing = if self.observed.failed.contains(&node) {
            Standing::Failed
        } else if self.services.suspects.contains(&node) {
            Standing::Suspect
        } else {
            Standing::Up
        };
        Some(Task {
            node: Some(*self.addresses.get(&node)?),
            stamp: stamp_of(&claim.endpoint),
            is_open: takes_new(place.vni, task.state) && standing <= worst,
        })
    }

    /// Marks every service.
    pub(super) fn touch_all(&mut self) {
        let all = self
            .view
            .services
            .keys()
            .chain(self.services.removed.all().map(|it| &it.id));
        let all: Vec<ServiceId> = all.copied().collect();
        self.services.touched.extend(all);
    }

    /// Marks the services that the managers changed.
    pub(super) fn touch_changed(&mut self, before: &ClusterView) {
        let changed = self.services.removed.apply(before, &self.view);
        self.services.touched.extend(changed);
        if ingress_of(&self.view) != ingress_of(before) {
            self.touch_all();
        }
        let reconfigured = self.view.networks.iter().filter(|(vni, network)| {
            (before.networks.get(vni)).is_some_and(|it| it.options != network.options)
        });
        self.touch_networks(&reconfigured.map(|(vni, _)| *vni).collect());
        let losers = self.services.former.apply(before, &self.view);
        self.services.touched.extend(losers);
        let (was, is) = (&before.services, &self.view.services);
        let gone = was.keys().filter(|id| !is.contains_key(id));
        let new = is
            .iter()
            .filter(|(id, service)| was.get(id) != Some(service))
            .map(|(id, _)| id);
        self.services.touched.extend(gone.chain(new).copied());
    }

    /// Marks the services of these networks.
    pub(super) fn touch_networks(&mut self, networks: &BTreeSet<Vni>) {
        let services = self
            .view
            .services
            .values()
            .chain(self.services.removed.all());
        let touched =
            services.filter(|service| service.networks.keys().any(|vni| networks.contains(vni)));
        self.services
            .touched
            .extend(touched.map(|service| service.id));
    }

    /// Marks the services that have tasks on these nodes.
    pub(super) fn touch_tasks_of(&mut self, nodes: &BTreeSet<NodeId>) {
        let claims = self.observed.claims.values();
        let tasks = claims.filter(|(node, _)| nodes.contains(node));
        let services = tasks.filter_map(|(_, claim)| Some(claim.task?.service));
        self.services.touched.extend(services);
    }

    /// Marks the services that a new winner of an address concerns. Called before the claims change.
    pub(super) fn touch_claimed(
        &mut self,
        place: OverlayAddress,
        winner: Option<&(NodeId, Claim)>,
    ) {
        let before = self.claimant(place);
        let before = before.map(|(node, claim)| (node, claim.task, stamp_of(&claim.endpoint)));
        let after = winner.map(|(node, claim)| (*node, claim.task, stamp_of(&claim.endpoint)));
        if before == after {
            return;
        }
        let service = |known: Option<(NodeId, Option<overlay_model::TaskClaim>, u32)>| {
            known.and_then(|(_, task, _)| Some(task?.service))
        };
        match (before, after) {
            (Some((node, ..)), None) => self.note_end(place, node, service(before)),
            _ => self.note_use(place),
        }
        if let Some(service) = service(before) {
            self.services.others.remove(service, place);
            self.services.touched.insert(service);
        }
        if let Some(service) = service(after) {
            self.services.others.insert(service, place);
            self.services.touched.insert(service);
        }
    }
}

impl Services {
    fn own_of(&self, id: ServiceId) -> impl Iterator<Item = (&OverlayAddress, &OwnTask)> {
        self.own_places
            .of(id)
            .filter_map(|place| self.own.get_key_value(place))
    }

    fn networks_of_tasks(&self, id: ServiceId) -> BTreeSet<Vni> {
        let places = self.others.of(id).chain(self.own_places.of(id));
        places.map(|place| place.vni).collect()
    }
}

impl OwnTask {
    fn seen(&self, is_open: bool) -> Task {
        Task {
            node: None,
            stamp: self.stamp,
            is_open,
        }
    }
}

/// Closes the tasks of other nodes in each network and family in which a task of this node is open. Their flows continue.
fn prefer_local(tasks: &mut BTreeMap<OverlayAddress, Task>) {
    let group = |place: &OverlayAddress| (place.vni, place.address.is_ipv4());
    let local = tasks
        .iter()
        .filter(|(_, task)| task.node.is_none() && task.is_open);
    let served: BTreeSet<(Vni, bool)> = local.map(|(place, _)| group(place)).collect();
    for (place, task) in tasks {
        if task.node.is_some() && served.contains(&group(place)) {
            task.is_open = false;
        }
    }
}

/// With whether it is encrypted. Its successor may have the same VNI.
fn ingress_of(view: &ClusterView) -> Option<(Vni, bool)> {
    let mut networks = view.networks.values();
    let ingress = networks.find(|network| network.ingress);
    ingress.map(|network| (network.network.vni, network.encrypted))
}

fn is_ingress(port: &PublishedPort) -> bool {
    match port.mode {
        PublishMode::Ingress => true,
        PublishMode::Host => false,
    }
}
