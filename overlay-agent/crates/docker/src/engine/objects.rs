//! Docker's objects and events, as far as the agent needs them.

use std::{collections::BTreeMap, fmt, net::IpAddr, path::PathBuf, time::Duration};

use ipnet::IpNet;
use overlay_model::{Availability, MacAddress, PortRequest, PortSpec, Role, SHORT_ID, TaskState};

/// Docker's list of one kind of object.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Listing<T> {
    pub objects: Vec<T>,
    /// These exist as well.
    pub unreadable: Vec<Unreadable>,
}

/// An object whose description could not be read.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Unreadable {
    pub id: Option<String>,
    pub reason: String,
}

impl<T> Listing<T> {
    /// Whether the object with this identifier may be among the unreadable ones.
    pub fn may_hide(&self, id: &str) -> bool {
        let mut unreadable = self.unreadable.iter();
        unreadable.any(|one| one.id.as_deref().is_none_or(|other| other == id))
    }
}

/// A network as Docker knows it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EngineNetwork {
    /// Docker's ID; empty for a network that has not been created yet.
    pub id: String,
    pub name: String,
    /// When it was created, nanoseconds since 1970; 0 if Docker does not say.
    pub created_ns: i128,
    /// Its driver. Docker adds `:latest` to the name of a managed plugin. Empty until Docker's swarm has allocated it.
    pub driver: String,
    /// Whether it belongs to Docker's swarm, rather than to this host.
    pub is_of_swarm: bool,
    /// The network of the cluster that it stands for, if it was made for that one.
    pub network: Option<String>,
    /// Its subnets, each with the gateway.
    pub subnets: Vec<(IpNet, Option<IpAddr>)>,
    /// Whether outside access is disabled.
    pub is_internal: bool,
    /// Whether it is that of Docker's routing mesh.
    pub is_ingress: bool,
    pub labels: BTreeMap<String, String>,
    /// Driver options by name, as typed.
    pub options: BTreeMap<String, String>,
    /// The parts of its subnets from which Docker assigns addresses (`--ip-range`).
    pub ranges: Vec<IpNet>,
    /// Addresses that no container gets, by name (`--aux-address`).
    pub reserved: BTreeMap<String, IpAddr>,
}

/// The whole identifier of a container: 64 hexadecimal digits.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct ContainerId(String);

impl ContainerId {
    pub fn new(digits: impl Into<String>) -> Self {
        Self(digits.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// As `docker ps` shows it.
    pub fn short(&self) -> &str {
        self.0.get(..SHORT_ID).unwrap_or(&self.0)
    }
}

impl fmt::Display for ContainerId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum ContainerState {
    /// It has never run.
    Created,
    /// It may be paused.
    Running,
    /// Its restart policy is about to start it again.
    Restarting,
    /// It has run, and may be being removed.
    Ended,
    /// A later Docker may have further states.
    #[default]
    Unknown,
}

/// A container as an inspection shows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Container {
    pub id: ContainerId,
    pub name: String,
    /// The identifier of its image.
    pub image: String,
    /// Its own labels, and those of its image.
    pub labels: BTreeMap<String, String>,
    /// The identifier of the service of Docker Swarm whose task it is.
    pub swarm_service: Option<String>,
    pub state: ContainerState,
    /// Why its last start has failed, if it has a restart policy.
    pub restart_error: Option<String>,
    /// Path of its network namespace.
    pub namespace: PathBuf,
    /// The name or identifier of the container whose network namespace it joins.
    pub joins: Option<String>,
    /// Whether it has `CAP_NET_ADMIN`.
    pub is_net_admin: bool,
    /// What its health check says; running without one.
    pub health: TaskState,
    /// The signal by which `docker stop` asks it to end.
    pub stop_signal: String,
    /// How long `docker stop` waits by default.
    pub stop_timeout: Duration,
    /// The ports of `--publish`, unless another driver publishes them.
    pub ports: Vec<PortRequest>,
    /// The ports of `--publish`, if another driver publishes them.
    pub foreign_ports: Vec<PortRequest>,
    /// Whether `NetworkSettings.Ports` lists any port. Only Docker's own drivers can report ports there.
    pub has_listed_ports: bool,
    /// When it was last started, nanoseconds since 1970; 0 if Docker does not say.
    pub started_ns: i128,
    /// Its endpoints in all networks.
    pub endpoints: Vec<ContainerEndpoint>,
}

impl Container {
    pub fn is_running(&self) -> bool {
        self.state == ContainerState::Running
    }
}

/// The endpoint of a container in one network.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ContainerEndpoint {
    /// Docker's identifier of the endpoint; empty while the container does not run.
    pub id: String,
    /// Docker's identifier of the network.
    pub network: String,
    pub network_name: String,
    /// `gw-priority`.
    pub priority: i64,
    /// Other names of the container in this network, without its own.
    pub aliases: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub mac: Option<MacAddress>,
}

/// A service of Docker's swarm.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct EngineService {
    /// Its identifier, 25 characters.
    pub id: String,
    pub name: String,
    /// Its own labels, and under other names those that it gives its containers.
    pub labels: BTreeMap<String, String>,
    /// Its aliases in each of its networks, by Docker's identifier of the network.
    pub networks: BTreeMap<String, Vec<String>>,
    /// Its virtual IPs, likewise. Docker allocates them shortly after it has accepted the service.
    pub addresses: BTreeMap<String, IpAddr>,
    /// Whether its name resolves to the virtual IPs rather than to its tasks.
    pub is_virtual: bool,
    /// Ports that every node publishes.
    pub ports: Vec<PortSpec>,
    /// Whether Docker knows of no running task.
    pub is_idle: bool,
    /// Whether it is scaled to zero, or is a job that has run.
    pub is_at_rest: bool,
    /// Grows with each change.
    pub version: u64,
    /// Whether it had another specification, which some tasks may still have.
    pub was_updated: bool,
    /// Whether Docker is replacing its tasks one by one.
    pub is_updating: bool,
}

/// A task of a service of Docker's swarm. All identifiers are Docker's.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EngineTask {
    pub id: String,
    pub service: String,
    /// When it was created, nanoseconds since 1970; 0 if Docker does not say.
    pub created_ns: i128,
    /// Empty until it is scheduled.
    pub node: String,
    pub is_running: bool,
    /// Whether Docker has yet to allocate its addresses.
    pub is_new: bool,
    pub networks: Vec<String>,
    /// Its aliases by Docker's identifier of the network: those that its service had when it was created. Empty for a service that
    /// an old client has made.
    pub aliases: BTreeMap<String, Vec<String>>,
    /// Its addresses on all of them.
    pub addresses: Vec<IpAddr>,
    /// Why it has failed, or cannot be scheduled. Only its node and the managers can set that.
    pub error: String,
}

impl EngineNetwork {
    /// Whether Docker may give an address to a task or a service.
    pub fn may_assign(&self, address: IpAddr) -> bool {
        let mut subnets = self.subnets.iter().map(|(subnet, _)| subnet);
        subnets.any(|subnet| {
            let range = self.ranges.iter().find(|range| subnet.contains(*range));
            range.unwrap_or(subnet).contains(&address)
        })
    }
}

/// This host in Docker's swarm.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct LocalNode {
    /// `None` outside a swarm, and while Docker starts or is locked.
    pub id: Option<String>,
    /// Whether it is in no swarm at all.
    pub is_inactive: bool,
    /// The address that it advertises.
    pub address: Option<IpAddr>,
    pub is_manager: bool,
    /// Docker's data directory.
    pub root: PathBuf,
    /// The addresses of the managers that it knows, by their IDs.
    pub managers: BTreeMap<String, IpAddr>,
    /// Known only on a manager, while the swarm has a leader.
    pub swarm: Option<SwarmSettings>,
}

/// Settings of Docker's swarm.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct SwarmSettings {
    pub autolock: bool,
    /// UDP port of its own VXLAN.
    pub data_path_port: u16,
    /// Where its networks get their subnets.
    pub pools: Vec<IpNet>,
}

/// The join tokens of Docker's swarm. Each ends with its secret, and names the CA before that.
pub struct EngineTokens {
    pub worker: String,
    pub manager: String,
}

/// A node of Docker's swarm.
#[derive(Clone, Debug, Eq, PartialEq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "they are facts that Docker lists"
)]
pub struct EngineNode {
    pub id: String,
    pub hostname: String,
    pub role: Role,
    pub availability: Availability,
    pub is_ready: bool,
    /// A node is neither ready nor down for a moment after an election.
    pub is_down: bool,
    /// Whether it is a manager that the leader reaches, or the leader.
    pub is_reachable: bool,
    pub is_leader: bool,
    pub address: Option<IpAddr>,
    /// The full name of our plugin, if the node has it enabled.
    pub plugin: Option<String>,
}

/// A config of Docker's swarm. Every reader of a manager's API sees it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct EngineConfig {
    pub id: String,
    pub name: String,
    pub version: u64,
    pub labels: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum EngineEvent {
    Container(ContainerId, ContainerEvent),
    /// A network was made or removed.
    Networks,
    /// A service of Docker's swarm was made, changed or removed.
    Services,
    /// A node of Docker's swarm has joined, changed or was removed.
    Nodes,
    /// A config of Docker's swarm was made, changed or removed.
    Configs,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ContainerEvent {
    Created,
    Started,
    /// It has another name, or has joined a network. It need not run.
    Changed,
    /// It has left a network, perhaps because it has ended.
    Disconnected,
    /// Its health check has another result.
    Health(TaskState),
    Signalled(Signal),
    Ended,
    Removed,
}

/// A signal that a container has got. It may have been started again since.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Signal {
    pub number: u8,
    /// When, nanoseconds since 1970.
    pub at_ns: i128,
}

/// A container in a list. Unlike an inspection, a list does not wait for a container that is starting.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ListedContainer {
    pub id: ContainerId,
    pub name: String,
    /// The identifier of its image.
    pub image: String,
    pub labels: BTreeMap<String, String>,
    /// As in [`Container`].
    pub swarm_service: Option<String>,
    pub state: ContainerState,
    /// `None` without a health check, and while it is paused.
    pub health: Option<TaskState>,
    /// The name or identifier of the container whose network namespace it joins.
    pub joins: Option<String>,
    /// Without their names.
    pub endpoints: Vec<ContainerEndpoint>,
}
