//! What Docker Swarm says about a service, and which tasks get traffic therefore. The managers' log has no fields for that, so it is
//! stored in labels.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;

use super::{ClusterService, Protocol, PublishedPort, TaskState, Vni};

/// Published ports. A range has its first.
type Ports = BTreeSet<(u16, Protocol)>;

/// The other names of a service or a task in each network.
pub type Aliases = BTreeMap<Vni, Vec<String>>;

/// The default is that of a service which Docker does not have.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct DockerState {
    pub is_of_docker: bool,
    /// See [`ClusterService::IDLE`].
    pub is_idle: bool,
    aliases: Aliases,
    /// See [`ClusterService::TASK_ALIASES`].
    pub task_aliases: Vec<(BTreeSet<String>, Aliases)>,
    /// See [`ClusterService::MOVING`].
    moving: Option<Ports>,
    /// See [`ClusterService::YIELDED`].
    yielded: Ports,
    /// See [`ClusterService::OWN_PORTS`].
    own_ports: Ports,
}

/// How a client finds a task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum FoundBy {
    /// A virtual IP or a published port.
    Address,
    Name,
}

impl DockerState {
    /// Whether a task gets new traffic. `has_running` says whether the same address or name leads to a running task.
    ///
    /// Docker's managers also give up tasks that work, as when heartbeats are lost. So a task is only withdrawn in favour of another.
    /// In a move, that one may be on another driver, to which names can lead and our addresses cannot.
    pub fn gets_traffic(&self, state: TaskState, has_running: bool, found_by: FoundBy) -> bool {
        match state {
            TaskState::Running => true,
            TaskState::Starting | TaskState::Unhealthy => false,
            TaskState::Draining if self.is_moving() => !has_running && found_by == FoundBy::Address,
            TaskState::Draining => !has_running && self.is_of_docker,
        }
    }

    /// Its other names in a network.
    pub fn aliases(&self, vni: Vni) -> impl Iterator<Item = &str> {
        self.aliases
            .get(&vni)
            .into_iter()
            .flatten()
            .map(String::as_str)
    }

    pub fn is_moving(&self) -> bool {
        self.moving.is_some()
    }

    /// Whether Docker's routing mesh may publish a port of the service, whatever the driver of its networks.
    pub fn publishes(&self, port: &PublishedPort) -> bool {
        self.is_of_docker && !self.own_ports.contains(&(port.published, port.protocol))
    }

    /// Whether a node leaves a port to Docker's routing mesh. One that knows no running task of a moving service does not
    /// wait for the managers: Docker may know one.
    pub fn yields(&self, port: &PublishedPort, has_running: bool) -> bool {
        let early = self.moving.as_ref().filter(|_| !has_running);
        early
            .unwrap_or(&self.yielded)
            .contains(&(port.published, port.protocol))
    }
}

fn read_ports(label: &str) -> Ports {
    let port = |text: &str| {
        let (number, name) = text.split_once('/')?;
        Some((number.parse().ok()?, name.parse().ok()?))
    };
    label.split(',').filter_map(port).collect()
}

fn read_task_aliases(label: &str) -> Vec<(BTreeSet<String>, Aliases)> {
    let group = |text: &str| {
        let (tasks, aliases) = text.split_once(':')?;
        let tasks = tasks.split(',').map(str::to_owned);
        Some((tasks.collect(), read_aliases(aliases)))
    };
    label.split(";;").filter_map(group).collect()
}

fn read_aliases(label: &str) -> Aliases {
    let network = |text: &str| {
        let (vni, names) = text.split_once('=')?;
        let vni = Vni::try_from(vni.parse::<u32>().ok()?).ok()?;
        Some((vni, names.split_whitespace().map(str::to_owned).collect()))
    };
    label.split(';').filter_map(network).collect()
}

impl ClusterService {
    /// The label of a service that Docker's swarm has: Docker's identifier.
    pub const OF_DOCKER: &str = "overlay.docker";

    /// The label with virtual addresses that somebody else has chosen, separated by commas: the managers of Docker's swarm.
    pub const ADDRESSES: &str = "overlay.docker.addresses";

    /// The label with which the managers reserve no virtual addresses of their own: Docker may give those to tasks.
    pub const ONLY_CHOSEN: &str = "overlay.docker.addresses-only";

    /// The label with the other names of a service of Docker's swarm, by VNI: `4096=web www;4097=web`.
    pub const ALIASES: &str = "overlay.docker.aliases";

    /// The label with the running tasks whose aliases differ from those, because an update has not reached them:
    /// `TASK,TASK:4096=old;4097=old;;TASK:4096=older`.
    pub const TASK_ALIASES: &str = "overlay.docker.task-aliases";

    /// The label that is `true` while Docker's managers know of no running task.
    pub const IDLE: &str = "overlay.docker.idle";

    /// The label that it has while its running tasks may have other networks than the service. It lists the ports at which Docker's
    /// routing mesh reaches them, as [`Self::YIELDED`] does.
    pub const MOVING: &str = "overlay.docker.moving";

    /// The label with the ports whose new clients are left to Docker's routing mesh, because only that reaches all tasks:
    /// `8080/tcp,53/udp`. A range has its first port.
    pub const YIELDED: &str = "overlay.docker.yielded";

    /// The label with the ports that Docker's routing mesh does not publish for any service, listed like [`Self::YIELDED`].
    /// Without it, all ports count as Docker's.
    pub const OWN_PORTS: &str = "overlay.docker.own-ports";

    /// The label with the tasks that Docker's managers have decided to end and that still run, separated by commas.
    pub const ENDING: &str = "overlay.docker.ending";

    /// The label with the options that Docker's labels have set, separated by commas. They return to their defaults when those
    /// labels go; options that were set with `overlay service update` stay.
    pub const LABELLED: &str = "overlay.docker.options";

    /// The labels that change when tasks start or end.
    pub const OF_TASKS: [&str; 4] = [Self::ENDING, Self::IDLE, Self::MOVING, Self::YIELDED];

    /// The value of the label [`Self::ALIASES`]. Aliases with its separators are left out: no resolver asks for those.
    pub fn aliases_label(aliases: &Aliases) -> String {
        let of_network = |(vni, aliases): (&Vni, &Vec<String>)| {
            let aliases = aliases.iter().map(String::as_str);
            let aliases: Vec<&str> = aliases.filter(|it| !it.contains([' ', ';'])).collect();
            (!aliases.is_empty()).then(|| format!("{vni}={}", aliases.join(" ")))
        };
        let networks: Vec<String> = aliases.iter().filter_map(of_network).collect();
        networks.join(";")
    }

    /// The value of the label [`Self::TASK_ALIASES`], from the identifiers and aliases of those tasks.
    pub fn task_aliases_label<'a>(tasks: impl Iterator<Item = (&'a str, Aliases)>) -> String {
        let mut groups: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
        for (task, aliases) in tasks {
            let group = groups.entry(Self::aliases_label(&aliases)).or_default();
            group.insert(task);
        }
        let group = |(aliases, tasks)| format!("{}:{aliases}", Vec::from_iter(tasks).join(","));
        let groups: Vec<String> = groups.into_iter().map(group).collect();
        groups.join(";;")
    }

    /// The value of the labels [`Self::MOVING`], [`Self::YIELDED`] and [`Self::OWN_PORTS`].
    pub fn ports_label(ports: impl Iterator<Item = PublishedPort>) -> String {
        let ports = ports.map(|port| format!("{}/{}", port.published, port.protocol));
        ports.collect::<Vec<_>>().join(",")
    }

    pub fn docker(&self) -> DockerState {
        let label = |name| self.labels.get(name).map(String::as_str);
        DockerState {
            is_of_docker: self.is_of_docker(),
            is_idle: label(Self::IDLE) == Some("true"),
            aliases: read_aliases(label(Self::ALIASES).unwrap_or_default()),
            task_aliases: read_task_aliases(label(Self::TASK_ALIASES).unwrap_or_default()),
            moving: label(Self::MOVING).map(read_ports),
            own_ports: read_ports(label(Self::OWN_PORTS).unwrap_or_default()),
            yielded: read_ports(label(Self::YIELDED).unwrap_or_default()),
        }
    }

    /// Whether Docker's swarm has it.
    pub fn is_of_docker(&self) -> bool {
        self.labels.contains_key(Self::OF_DOCKER)
    }

    /// The items of a label, which are separated by commas.
    pub fn listed<'a>(&'a self, label: &str) -> impl Iterator<Item = &'a str> + use<'a> {
        let items = self.labels.get(label).map_or("", String::as_str);
        items.split(',').filter(|item| !item.is_empty())
    }

    /// The identifiers in the label [`Self::ENDING`].
    pub fn ending_tasks(&self) -> impl Iterator<Item = &str> {
        self.listed(Self::ENDING)
    }

    /// Whether Docker's managers have decided to end the task whose container has this name.
    pub fn is_ending(&self, container: &str) -> bool {
        let task = Self::task_of(container);
        self.ending_tasks().any(|ending| Some(ending) == task)
    }

    /// Docker's identifier of the task whose container has this name: `SERVICE.SLOT.TASK`.
    pub fn task_of(container: &str) -> Option<&str> {
        container.rsplit_once('.').map(|(_, task)| task)
    }

    /// The addresses of the label [`Self::ADDRESSES`]; `None` without that label.
    pub fn chosen_addresses(labels: &BTreeMap<String, String>) -> Option<Vec<IpAddr>> {
        let chosen = labels.get(Self::ADDRESSES)?.split(',');
        Some(chosen.filter_map(|address| address.parse().ok()).collect())
    }

    /// The service with the addresses of that label instead of the managers', in the networks where it has one. Fixed
    /// addresses stay. `subnets` are those of a network.
    #[must_use]
    pub fn with_chosen_addresses(&self, subnets: impl Fn(Vni) -> Vec<IpNet>) -> Option<Self> {
        let chosen = Self::chosen_addresses(&self.labels)?;
        let fixed = self.fixed_vips();
        let mut service = self.clone();
        for (vni, addresses) in &mut service.networks {
            let subnets = subnets(*vni);
            let is_there = |address: &&IpAddr| subnets.iter().any(|net| net.contains(*address));
            let mut there: Vec<IpAddr> = chosen.iter().filter(is_there).copied().collect();
            if !there.is_empty() {
                there.extend(fixed.iter().filter(is_there));
                there.sort_unstable();
                there.dedup();
                *addresses = there;
            }
        }
        Some(service)
    }
}
