//! The names of one network.

use std::{borrow::Cow, net::IpAddr, sync::Arc};

use ipnet::IpNet;
use overlay_model::{ClusterNetwork, EndpointMode, FoundBy, ServiceId, TaskState};
use serde::{Deserialize, Serialize};

use super::{Endpoint, Holders, Service, Sharded};

/// Prefix for the tasks of a service, whatever its endpoint mode; as with Docker.
const TASKS: &str = "tasks.";

/// What is known of a network itself.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NetworkFacts {
    pub name: String,
    pub subnets: Vec<IpNet>,
    /// Whether it is an internal network, without external access.
    pub is_internal: bool,
    /// Whether it is the ingress network, which is searched last.
    pub is_ingress: bool,
}

impl From<&ClusterNetwork> for NetworkFacts {
    fn from(known: &ClusterNetwork) -> Self {
        Self {
            name: known.network.name.clone(),
            subnets: known.network.subnets.clone(),
            is_internal: known.internal,
            is_ingress: known.ingress,
        }
    }
}

/// Which node reports an endpoint; this node's own report wins.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Origin {
    /// This node reports its own endpoint.
    Local,
    /// Another node reports the endpoint.
    Remote,
}

/// What both sides report of one address.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Slot {
    local: Option<Arc<Endpoint>>,
    pub(super) remote: Option<Arc<Endpoint>>,
}

impl Slot {
    fn winner(&self) -> Option<&Arc<Endpoint>> {
        self.local.as_ref().or(self.remote.as_ref())
    }
}

/// The names and addresses of one network.
#[derive(Clone, Debug, Default)]
pub(crate) struct NetworkNames {
    /// `None` until the network itself is known: until then its names are not answered.
    pub(super) facts: Option<Arc<NetworkFacts>>,
    pub(super) slots: Sharded<IpAddr, Slot>,
    /// Addresses by lower-case name.
    pub(super) names: Sharded<Arc<str>, Vec<IpAddr>>,
    tasks: Sharded<(ServiceId, TaskState), Vec<IpAddr>>,
    by_id: Sharded<ServiceId, Arc<Service>>,
    /// By lower-case name and alias, which several services may share.
    services: Sharded<Arc<str>, Vec<Arc<Service>>>,
    vips: Sharded<IpAddr, Arc<Service>>,
}

/// A service, as a whole or as its tasks.
#[derive(Debug)]
pub(crate) struct Target<'a> {
    pub(crate) service: &'a Service,
    /// `None`: the service as a whole, at its virtual addresses.
    pub(crate) tasks: Option<Cow<'a, [IpAddr]>>,
}

impl Target<'_> {
    /// The addresses to answer with.
    pub(crate) fn addresses(&self) -> &[IpAddr] {
        self.tasks.as_deref().unwrap_or(&self.service.vips)
    }
}

impl NetworkNames {
    /// Whether nothing is known of the network.
    pub(super) fn is_empty(&self) -> bool {
        self.facts.is_none() && self.slots.len() == 0 && self.services.len() == 0
    }

    pub(crate) fn name(&self) -> &str {
        self.facts.as_ref().map_or("", |facts| &facts.name)
    }

    /// Whether it has this name, given in lower case.
    pub(crate) fn is_called(&self, name: &str) -> bool {
        self.name().eq_ignore_ascii_case(name)
    }

    pub(crate) fn facts(&self) -> Option<&NetworkFacts> {
        self.facts.as_deref()
    }

    /// How many addresses have a name.
    pub(super) fn len(&self) -> usize {
        self.slots.len()
    }

    /// The addresses of its endpoints.
    pub(super) fn taken(&self) -> impl Iterator<Item = IpAddr> {
        self.slots.keys().copied()
    }

    pub(super) fn is_taken(&self, address: IpAddr) -> bool {
        self.slots.get(&address).is_some()
    }

    /// Sets the endpoint that `origin` reports at an address.
    pub(super) fn set(&mut self, address: IpAddr, origin: Origin, endpoint: Option<Arc<Endpoint>>) {
        let mut slot = self.slots.get(&address).cloned().unwrap_or_default();
        match origin {
            Origin::Local => slot.local = endpoint,
            Origin::Remote => slot.remote = endpoint,
        }
        self.set_slot(address, slot);
    }

    pub(super) fn set_slot(&mut self, address: IpAddr, slot: Slot) {
        let before = self.slots.get(&address).and_then(Slot::winner).cloned();
        let after = slot.winner().cloned();
        self.slots
            .set(address, Some(slot).filter(|slot| slot.winner().is_some()));
        if before == after {
            return;
        }
        let keys = |endpoint: &Option<Arc<Endpoint>>| match endpoint {
            Some(endpoint) => endpoint.keys.clone(),
            None => Vec::new(),
        };
        let (old, new) = (keys(&before), keys(&after));
        for key in old.iter().filter(|key| new.binary_search(key).is_err()) {
            self.names.take(key, &address);
        }
        for key in new.iter().filter(|key| old.binary_search(key).is_err()) {
            self.names.add(Arc::clone(key), address);
        }
        let [old, new] = [before, after].map(|it| it?.task.map(|task| (task.service, task.state)));
        if old == new {
            return;
        }
        if let Some(kind) = old {
            self.tasks.take(&kind, &address);
        }
        if let Some(kind) = new {
            self.tasks.add(kind, address);
        }
    }

    /// Adds a service. An earlier one with the same identifier must have been removed.
    pub(super) fn add_service(&mut self, service: &Arc<Service>) {
        self.by_id.set(service.id, Some(Arc::clone(service)));
        for key in &service.keys {
            let mut same_name = self.services.get(key).cloned().unwrap_or_default();
            same_name.push(Arc::clone(service));
            self.services.set(Arc::clone(key), Some(same_name));
        }
        for vip in &service.vips {
            self.vips.set(*vip, Some(Arc::clone(service)));
        }
    }

    pub(super) fn remove_service(&mut self, service: &Service) {
        self.by_id.set(service.id, None);
        for key in &service.keys {
            let mut same_name = self.services.get(key).cloned().unwrap_or_default();
            same_name.retain(|other| other.id != service.id);
            let same_name = Some(same_name).filter(|same_name| !same_name.is_empty());
            self.services.set(Arc::clone(key), same_name);
        }
        for vip in &service.vips {
            let is_its = |other: &Arc<Service>| other.id == service.id;
            if self.vips.get(vip).is_some_and(is_its) {
                self.vips.set(*vip, None);
            }
        }
    }

    /// The addresses of a lower-case name; `None` if there is no such name.
    pub(crate) fn addresses(&self, name: &str) -> Option<Vec<IpAddr>> {
        let mut addresses = self.named(name);
        let targets = self.targets(name);
        if addresses.is_empty() && targets.is_empty() {
            return None;
        }
        for target in targets {
            addresses.extend(target.addresses());
        }
        addresses.sort_unstable();
        addresses.dedup();
        Some(addresses)
    }

    /// The same for a task of the service `own`, which also finds that service's starting tasks. Members of a cluster may only become
    /// healthy by finding each other.
    pub(crate) fn addresses_for(&self, own: Option<ServiceId>, name: &str) -> Option<Vec<IpAddr>> {
        let live = self.addresses(name);
        let starting = own.map_or_else(Vec::new, |own| self.starting(own, name));
        if starting.is_empty() {
            return live;
        }
        let mut addresses = [live.unwrap_or_default(), starting].concat();
        addresses.sort_unstable();
        addresses.dedup();
        Some(addresses)
    }

    /// The starting tasks of a service that have a name, or all of them for a name of all its tasks.
    fn starting(&self, service: ServiceId, name: &str) -> Vec<IpAddr> {
        let Some(tasks) = self.tasks.get(&(service, TaskState::Starting)) else {
            return Vec::new();
        };
        let is_for_all = self.by_id.get(&service).is_some_and(|service| {
            name.strip_prefix(TASKS)
                .is_some_and(|it| service.keys.contains(it))
                || service.mode == EndpointMode::Dnsrr && service.keys.contains(name)
        });
        let named = self.names.get(name).map_or(&[][..], Vec::as_slice);
        let found = tasks.iter().filter(|it| is_for_all || named.contains(it));
        found.copied().collect()
    }

    /// The endpoints that have a name of their own. A task of Docker's only has it while it is live.
    fn named(&self, name: &str) -> Vec<IpAddr> {
        let dockers = |address: &IpAddr| {
            let task = self.endpoint(*address)?.task?;
            let docker = &self.by_id.get(&task.service)?.docker;
            docker.is_of_docker.then_some((docker, task.state))
        };
        let mut named = self.names.get(name).cloned().unwrap_or_default();
        let has_running = named
            .iter()
            .filter_map(dockers)
            .any(|(_, state)| state == TaskState::Running);
        named.retain(|it| {
            dockers(it).is_none_or(|(docker, state)| {
                docker.gets_traffic(state, has_running, FoundBy::Name)
            })
        });
        named
    }

    /// The same with tasks that are not live.
    pub(crate) fn holders(&self, name: &str) -> Option<&Vec<IpAddr>> {
        self.names.get(name)
    }

    /// The services that a lower-case name stands for.
    pub(crate) fn targets(&self, name: &str) -> Vec<Target<'_>> {
        let mut targets = Vec::new();
        for (key, is_for_tasks) in [(Some(name), false), (name.strip_prefix(TASKS), true)] {
            let Some(key) = key else { continue };
            for service in self.services.get(key).into_iter().flatten() {
                let holders = service.changing.get(key);
                let tasks = self.live_tasks(service, holders);
                if !tasks.is_empty() || !service.needs_task() && holders.is_none() {
                    let has_tasks = is_for_tasks || service.mode == EndpointMode::Dnsrr;
                    let tasks = has_tasks.then_some(tasks);
                    targets.push(Target { service, tasks });
                }
            }
        }
        targets
    }

    /// Whether any task of a service gets new traffic.
    pub(crate) fn has_live_task(&self, service: &Service) -> bool {
        !self.live_tasks(service, None).is_empty()
    }

    /// The tasks that get new traffic: among all, or among the holders of an alias.
    fn live_tasks(&self, service: &Service, holders: Option<&Holders>) -> Cow<'_, [IpAddr]> {
        let in_state = |state| {
            let all = self.tasks.get(&(service.id, state));
            let mut tasks = Cow::Borrowed(all.map_or(&[][..], Vec::as_slice));
            if let Some(holders) = holders {
                let has_alias =
                    |it: &IpAddr| self.endpoint(*it).is_some_and(|it| holders.contain(it));
                tasks.to_mut().retain(has_alias);
            }
            tasks
        };
        let (running, docker) = (in_state(TaskState::Running), &service.docker);
        if docker.gets_traffic(TaskState::Draining, !running.is_empty(), FoundBy::Name) {
            in_state(TaskState::Draining)
        } else {
            running
        }
    }

    /// Removes from the addresses of a name its stopping tasks, and its services without a running task, if it has another owner
    /// that runs.
    pub(crate) fn without_stopping(&self, name: &str, mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
        let services = self.services.get(name.strip_prefix(TASKS).unwrap_or(name));
        if services.map_or(0, Vec::len) + self.names.get(name).map_or(0, Vec::len) < 2 {
            return addresses;
        }
        let state = |address: &IpAddr| match self.service_at(*address) {
            Some(service) if self.tasks.get(&(service.id, TaskState::Running)).is_none() => {
                TaskState::Draining
            }
            Some(_) => TaskState::Running,
            None => (self.endpoint(*address).and_then(|it| it.task))
                .map_or(TaskState::Running, |task| task.state),
        };
        // One family must not lose its only addresses to the other.
        for is_ipv4 in [true, false] {
            let has = |it: &IpAddr, wanted| it.is_ipv4() == is_ipv4 && state(it) == wanted;
            if addresses.iter().any(|it| has(it, TaskState::Running)) {
                addresses.retain(|it| !has(it, TaskState::Draining));
            }
        }
        addresses
    }

    /// Whether a lower-case name is that of a container or an alias, and not made for a task.
    pub(crate) fn is_chosen(&self, name: &str) -> bool {
        let holders = self.names.get(name).into_iter().flatten();
        let mut holders = holders.filter_map(|address| self.endpoint(*address));
        self.services.get(name).is_some()
            || holders.any(|it| it.task.is_none() || !it.name.eq_ignore_ascii_case(name))
    }

    pub(crate) fn endpoint(&self, address: IpAddr) -> Option<&Endpoint> {
        Some(self.slots.get(&address)?.winner()?)
    }

    /// Whether an endpoint of this node has the address.
    pub(crate) fn is_local(&self, address: IpAddr) -> bool {
        self.slots
            .get(&address)
            .is_some_and(|it| it.local.is_some())
    }

    pub(crate) fn service_at(&self, address: IpAddr) -> Option<&Service> {
        self.vips.get(&address).map(|service| &**service)
    }

    /// Whether only one endpoint has this name.
    pub(crate) fn is_unique(&self, key: &str) -> bool {
        let addresses = self.names.get(key).into_iter().flatten();
        let mut holders = addresses.filter_map(|address| self.endpoint(*address));
        match holders.next() {
            Some(first) => holders.all(|other| other.id == first.id),
            None => true,
        }
    }

    /// Whether an address belongs to a subnet of this network.
    pub(crate) fn covers(&self, address: IpAddr) -> bool {
        let subnets = self.facts.iter().flat_map(|facts| &facts.subnets);
        let mut subnets = subnets.filter(|subnet| subnet.contains(&address));
        subnets.next().is_some()
    }
}
