//! All names of the cluster's networks, as of one moment.
//!
//! A zone is a value. Queries are answered from a copy, which costs only a list of the networks; the original keeps
//! changing, a few kilobytes at a time. Not here: the clients and the format of queries.

mod changes;
mod network;
mod sharded;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    ops::RangeInclusive,
    sync::Arc,
};

pub use changes::ZoneChanges;
pub use network::{NetworkFacts, Origin};
pub(crate) use network::{NetworkNames, Target};
use overlay_model::{
    Claim, ClusterService, ClusterView, DockerState, EndpointMode, OverlayAddress, Protocol,
    ServiceId, TaskClaim, TaskState, Vni, policy,
};
use serde::{Deserialize, Serialize};
use sharded::Sharded;

/// Digits of a container's identifier that Docker accepts as its name.
const ID_DIGITS: usize = 12;

/// The names of one endpoint.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Endpoint {
    /// Its name as given.
    pub(crate) name: Arc<str>,
    /// The first digits of its identifier.
    pub(crate) id: Arc<str>,
    /// All its names: lower case, ascending.
    pub(crate) keys: Vec<Arc<str>>,
    /// With its name, these are what rules know it by.
    task: Option<TaskClaim>,
    origin: policy::Origin,
}

impl Endpoint {
    /// The names of an endpoint that is no task.
    pub fn new(name: &str, id: &str, aliases: &[String]) -> Self {
        let id: String = id.chars().take(ID_DIGITS).collect();
        let id: Arc<str> = id.to_ascii_lowercase().into();
        let given = aliases.iter().map(String::as_str).chain([name]);
        let mut keys: Vec<Arc<str>> = given.map(|name| name.to_ascii_lowercase().into()).collect();
        keys.push(Arc::clone(&id));
        keys.retain(|key| !key.is_empty());
        keys.sort_unstable();
        keys.dedup();
        Self {
            name: name.into(),
            id,
            keys,
            task: None,
            origin: policy::Origin::Plain,
        }
    }
}

impl From<&Claim> for Endpoint {
    fn from(claim: &Claim) -> Self {
        Self {
            task: claim.task,
            origin: claim.origin.clone(),
            ..Self::new(&claim.name, &claim.endpoint, &claim.aliases)
        }
    }
}

/// A service in one network.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Service {
    pub(crate) id: ServiceId,
    /// Its name as given.
    pub(crate) name: Arc<str>,
    /// Its name and its aliases there: lower case, each once.
    keys: BTreeSet<Arc<str>>,
    /// Those of them that only some of its tasks have, because an update changes them.
    changing: BTreeMap<Arc<str>, Holders>,
    docker: DockerState,
    mode: EndpointMode,
    /// Its virtual addresses there.
    vips: Vec<IpAddr>,
    /// The published ports, as the tasks know them.
    ports: Vec<(Protocol, RangeInclusive<u16>)>,
}

/// Which tasks have an alias.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Holders {
    /// Whether the service has it now, and so its new tasks do.
    is_current: bool,
    /// The tasks for which the opposite holds, by Docker's identifiers.
    exceptions: BTreeSet<String>,
}

impl Holders {
    fn contain(&self, endpoint: &Endpoint) -> bool {
        let task = ClusterService::task_of(&endpoint.name);
        self.is_current != task.is_some_and(|task| self.exceptions.contains(task))
    }
}

/// The longest range of ports of which an answer names all.
const MAX_LISTED: u16 = 64;

impl Service {
    fn new(service: &ClusterService, vni: Vni, vips: &[IpAddr]) -> Self {
        let docker = service.docker();
        let keys_with = |aliases: Vec<&str>| -> BTreeSet<Arc<str>> {
            let names = aliases.into_iter().chain([service.name.as_str()]);
            names.map(|name| name.to_ascii_lowercase().into()).collect()
        };
        let mut keys = keys_with(docker.aliases(vni).collect());
        let mut changing = BTreeMap::new();
        for (tasks, aliases) in &docker.task_aliases {
            let aliases = aliases.get(&vni).into_iter().flatten();
            let theirs = keys_with(aliases.map(String::as_str).collect());
            for key in keys.symmetric_difference(&theirs) {
                let holders = changing.entry(Arc::clone(key)).or_insert_with(|| Holders {
                    is_current: keys.contains(key),
                    exceptions: BTreeSet::new(),
                });
                holders.exceptions.extend(tasks.iter().cloned());
            }
        }
        keys.extend(changing.keys().cloned());
        let published = service.ports.iter();
        Self {
            id: service.id,
            name: service.name.as_str().into(),
            keys,
            changing,
            docker,
            mode: service.mode,
            vips: vips.to_vec(),
            ports: published
                .map(|port| (port.protocol, port.targets()))
                .collect(),
        }
    }

    /// Whether its names exist only while it has a live task, as with Docker's resolver. That needs Docker's word: an agent that has just
    /// started knows no tasks yet.
    fn needs_task(&self) -> bool {
        self.docker.is_idle || self.docker.is_moving()
    }

    /// The published ports, or this one if it is published. Of a long range only the first.
    pub(crate) fn ports(&self, only: Option<(Protocol, u16)>) -> BTreeSet<(Protocol, u16)> {
        if let Some((protocol, port)) = only {
            let mut ports = self.ports.iter();
            let has = ports.any(|(other, range)| *other == protocol && range.contains(&port));
            return only.into_iter().filter(|_| has).collect();
        }
        let ports = self.ports.iter().flat_map(|(protocol, range)| {
            let (first, last) = (*range.start(), *range.end());
            let last = if last - first < MAX_LISTED {
                last
            } else {
                first
            };
            (first..=last).map(|port| (*protocol, port))
        });
        ports.collect()
    }
}

/// All names of all networks that this node knows.
#[derive(Clone, Debug, Default)]
pub struct Zone {
    networks: BTreeMap<Vni, Arc<NetworkNames>>,
    /// The managers' view, with the services.
    view: Arc<ClusterView>,
}

impl Zone {
    /// Replaces the set of networks. Names of a removed network are kept, but no client gets them.
    pub fn set_networks(&mut self, networks: &BTreeMap<Vni, NetworkFacts>) {
        for (vni, facts) in networks {
            let is_known = |known: &Arc<NetworkNames>| known.facts() == Some(facts);
            if !self.networks.get(vni).is_some_and(is_known) {
                self.network(*vni).facts = Some(Arc::new(facts.clone()));
            }
        }
        let known: Vec<Vni> = self.networks.keys().copied().collect();
        for vni in known {
            if !networks.contains_key(&vni) {
                self.network(vni).facts = None;
                self.drop_if_empty(vni);
            }
        }
    }

    /// Takes over the managers' networks and services.
    pub fn set_view(&mut self, view: &Arc<ClusterView>) {
        let networks = view
            .networks
            .iter()
            .map(|(vni, known)| (*vni, NetworkFacts::from(known)));
        self.set_networks(&networks.collect());
        let before = mem::replace(&mut self.view, Arc::clone(view));
        if before.services != view.services {
            self.apply_services(&before.services, &view.services);
        }
    }

    fn apply_services(
        &mut self,
        before: &BTreeMap<ServiceId, Arc<ClusterService>>,
        after: &BTreeMap<ServiceId, Arc<ClusterService>>,
    ) {
        let removed = before.iter().filter(|(id, old)| after.get(id) != Some(old));
        for (_, old) in removed {
            for (vni, vips) in &old.networks {
                self.network(*vni)
                    .remove_service(&Service::new(old, *vni, vips));
                self.drop_if_empty(*vni);
            }
        }
        let added = after.iter().filter(|(id, new)| before.get(id) != Some(new));
        for (_, new) in added {
            for (vni, vips) in &new.networks {
                let service = Arc::new(Service::new(new, *vni, vips));
                self.network(*vni).add_service(&service);
            }
        }
    }

    /// Sets the endpoint that `origin` reports at an address; `None` removes it.
    pub fn set_endpoint(
        &mut self,
        place: OverlayAddress,
        origin: Origin,
        endpoint: Option<Endpoint>,
    ) {
        let endpoint = endpoint.map(Arc::new);
        self.network(place.vni).set(place.address, origin, endpoint);
        self.drop_if_empty(place.vni);
    }

    /// Whether a network is known, and has no external access.
    pub fn is_internal(&self, vni: Vni) -> bool {
        let facts = self.names(vni).and_then(NetworkNames::facts);
        facts.is_some_and(|facts| facts.is_internal)
    }

    /// The endpoints that other nodes have reported.
    pub fn remote_endpoints(&self) -> Vec<(OverlayAddress, Arc<Endpoint>)> {
        let mut all = Vec::new();
        for (&vni, names) in &self.networks {
            for address in names.taken() {
                let endpoint = names.slots.get(&address).and_then(|it| it.remote.clone());
                all.extend(endpoint.map(|it| (OverlayAddress { vni, address }, it)));
            }
        }
        all
    }

    /// The names of a network; `None` if there is no such network.
    pub(crate) fn names(&self, vni: Vni) -> Option<&NetworkNames> {
        let names = self.networks.get(&vni)?;
        names.facts().is_some().then_some(names)
    }

    /// The name of a service.
    pub fn service(&self, id: ServiceId) -> Option<&str> {
        Some(&self.view.services.get(&id)?.name)
    }

    /// The name of the service that has this virtual address, or of which there is a live task.
    pub fn service_at(&self, place: OverlayAddress) -> Option<&str> {
        let names = self.names(place.vni)?;
        if let Some(service) = names.service_at(place.address) {
            return Some(&service.name);
        }
        let task = names.endpoint(place.address)?.task?;
        self.service(task.service)
            .filter(|_| task.state == TaskState::Running)
    }

    /// The service of a virtual address or a task.
    pub fn service_behind(&self, place: OverlayAddress) -> Option<&ClusterService> {
        let names = self.names(place.vni)?;
        let of_task = || Some(names.endpoint(place.address)?.task?.service);
        let id = names
            .service_at(place.address)
            .map(|it| it.id)
            .or_else(of_task)?;
        self.view.services.get(&id).map(Arc::as_ref)
    }

    /// The names by which rules know an address, if they are known.
    pub fn identity(&self, place: OverlayAddress) -> Option<policy::Names> {
        let service = self.service_behind(place).map(policy::ServicePolicy::from);
        match self.names(place.vni)?.endpoint(place.address) {
            Some(endpoint) => policy::Names::of(&endpoint.name, service.as_ref(), &endpoint.origin),
            None => service.as_ref().map(policy::Names::of_vip),
        }
    }

    /// The name of the endpoint that has an address.
    pub fn endpoint_at(&self, place: OverlayAddress) -> Option<&str> {
        Some(&self.names(place.vni)?.endpoint(place.address)?.name)
    }

    /// The addresses of the endpoints in a network that have this name or alias.
    pub fn endpoints_named(&self, vni: Vni, name: &str) -> &[IpAddr] {
        let key = name.to_ascii_lowercase();
        let named = self
            .names(vni)
            .and_then(|network| network.names.get(key.as_str()));
        named.map_or(&[], Vec::as_slice)
    }

    /// The addresses of the endpoints in a network.
    pub fn taken(&self, vni: Vni) -> impl Iterator<Item = IpAddr> {
        self.names(vni).into_iter().flat_map(NetworkNames::taken)
    }

    /// Whether an endpoint has this address.
    pub fn is_taken(&self, vni: Vni, address: IpAddr) -> bool {
        self.names(vni).is_some_and(|names| names.is_taken(address))
    }

    /// The managers' view that it reflects; empty in a static cluster.
    pub fn view(&self) -> &ClusterView {
        &self.view
    }

    /// How many addresses have names.
    pub fn addresses(&self) -> usize {
        self.networks.values().map(|names| names.len()).sum()
    }

    fn network(&mut self, vni: Vni) -> &mut NetworkNames {
        Arc::make_mut(self.networks.entry(vni).or_default())
    }

    fn drop_if_empty(&mut self, vni: Vni) {
        if self
            .networks
            .get(&vni)
            .is_some_and(|names| names.is_empty())
        {
            self.networks.remove(&vni);
        }
    }
}
