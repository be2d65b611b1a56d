//! Docker's networks, containers, services and events, as far as the agent needs them.

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};

use ipnet::IpNet;
use overlay_model::{PortSpec, TaskState};

/// A network as Docker knows it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EngineNetwork {
    /// Docker's ID; empty for a network that has not been created yet.
    pub id: String,
    pub name: String,
    /// Its driver. Docker adds `:latest` to the name of a managed plugin.
    pub driver: String,
    /// The network of the cluster that it stands for, if it was made for that one.
    pub network: Option<String>,
    /// Its subnets, each with the gateway.
    pub subnets: Vec<(IpNet, Option<IpAddr>)>,
    /// Whether outside access is disabled.
    pub is_internal: bool,
    pub labels: BTreeMap<String, String>,
    /// Driver options by name, as typed.
    pub options: BTreeMap<String, String>,
    pub ranges: Vec<IpNet>,
    pub reserved: BTreeMap<String, IpAddr>,
}

/// A container as Docker knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Container {
    /// 64 hexadecimal digits.
    pub id: String,
    pub name: String,
    pub labels: BTreeMap<String, String>,
    /// Path of its network namespace.
    pub namespace: PathBuf,
    /// What its health check says; running without one.
    pub health: TaskState,
    /// The signal by which `docker stop` asks it to end.
    pub stop_signal: String,
    /// When it was last started, nanoseconds since 1970; 0 if Docker does not say.
    pub started_ns: i128,
    /// Its endpoints in all networks.
    pub endpoints: Vec<ContainerEndpoint>,
}

/// The endpoint of a container in one network.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ContainerEndpoint {
    /// Docker's identifier of the endpoint; empty while the container does not run.
    pub id: String,
    /// Docker's identifier of the network.
    pub network: String,
    /// Other names of the container in this network, without its own.
    pub aliases: Vec<String>,
}

/// A service of Docker's swarm.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EngineService {
    /// Its identifier, 25 characters.
    pub id: String,
    pub name: String,
    /// Its networks, by Docker's identifiers.
    pub networks: Vec<String>,
    /// Its virtual IPs in those networks and in Docker's ingress network.
    pub addresses: Vec<IpAddr>,
    /// Whether its name resolves to the virtual IPs rather than to its tasks.
    pub is_virtual: bool,
    /// Ports that every node publishes.
    pub ports: Vec<PortSpec>,
    /// Whether Docker has yet to allocate ports or addresses.
    pub is_pending: bool,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub enum EngineEvent {
    /// A container runs, is healthy or not, has another name, or is on other networks; its identifier.
    Container(String),
    /// A container has got a signal. It may have been started again since.
    Signalled {
        container: String,
        /// The signal's number.
        signal: u8,
        /// When, nanoseconds since 1970.
        at_ns: i128,
    },
    /// A container has ended; its identifier.
    Ended(String),
    /// A container was removed; its identifier.
    Removed(String),
    /// A network was made or removed.
    Networks,
    /// A service of Docker's swarm was made, changed or removed.
    Services,
}
