//! Swarm services. Nesting and keys are Docker's, so that templates written for Docker work.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::PathBuf,
};

use ipnet::IpNet;
use overlay_model::{
    ClusterService, ClusterView, EndpointMode, HealthCheck, NetworkId, PortSpec, Protocol,
    PublishMode, PublishedPort, ServiceId, TaskState,
};
use reqwest::Method;
use serde::{Deserialize, Serialize};

use super::{EndpointInfo, EndpointOptions};
use crate::Call;

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceInfo {
    pub id: ServiceId,
    pub version: ServiceVersion,
    /// When it was made, seconds since 1970.
    pub created_at: u64,
    /// When it was changed last, seconds since 1970.
    pub updated_at: u64,
    pub spec: ServiceSpec,
    pub endpoint: ServiceEndpoint,
    pub service_status: ServiceStatus,
    /// Why tasks accept no new flows, where known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub task_errors: Vec<TaskError>,
    /// What Docker asks for this service that could not be done.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<String>,
}

/// Why a task accepts no new flows.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct TaskError {
    pub task: String,
    /// Host name of its node.
    pub node: String,
    pub state: TaskState,
    /// The reason, such as `health check http 80/: status 500`.
    pub error: String,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceVersion {
    /// Greater than that of every version before.
    pub index: u64,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceSpec {
    pub name: String,
    pub labels: BTreeMap<String, String>,
    pub networks: Vec<ServiceNetwork>,
    pub endpoint_spec: EndpointSpec,
    /// How long flows to a stopping task may continue, seconds.
    pub drain_s: u32,
    pub health: Option<HealthCheck>,
    /// Driver options by name, as typed.
    pub options: BTreeMap<String, String>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceNetwork {
    /// The network's identifier.
    pub target: NetworkId,
    pub name: String,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EndpointSpec {
    pub mode: EndpointMode,
    pub ports: Vec<ServicePort>,
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceEndpoint {
    pub spec: EndpointSpec,
    pub ports: Vec<ServicePort>,
    /// Its addresses, in the order of networks, IPv4 first.
    pub virtual_ips: Vec<VirtualIp>,
}

/// A published port, or a range of ports.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServicePort {
    pub protocol: Protocol,
    /// The port of the tasks; of a range the first one.
    pub target_port: u16,
    /// The port of the nodes; of a range the first one.
    pub published_port: u16,
    pub publish_mode: PublishMode,
    /// The only address of a node at which it answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_ip: Option<IpAddr>,
    /// How many ports follow the first one in a range, on both sides; left out for a single port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub following_ports: Option<u16>,
    /// Allowed source addresses; omitted if unrestricted.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub from: BTreeSet<IpNet>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct VirtualIp {
    pub network_id: NetworkId,
    /// The address, with the prefix length of its subnet.
    pub addr: IpNet,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceStatus {
    /// Tasks that accept new flows.
    pub running_tasks: u64,
    /// All tasks.
    pub desired_tasks: u64,
}

impl ServiceStatus {
    /// Whether it has no running task, or a task that accepts no new flows.
    pub fn is_short(self) -> bool {
        self.running_tasks < self.desired_tasks.max(1)
    }
}

impl From<PublishedPort> for ServicePort {
    fn from(port: PublishedPort) -> Self {
        Self {
            protocol: port.protocol,
            target_port: port.target,
            published_port: port.published,
            publish_mode: port.mode,
            host_ip: port.address,
            following_ports: Some(port.following).filter(|following| *following > 0),
            from: port.from,
        }
    }
}

impl From<ServicePort> for PublishedPort {
    fn from(port: ServicePort) -> Self {
        Self {
            protocol: port.protocol,
            published: port.published_port,
            target: port.target_port,
            mode: port.publish_mode,
            address: port.host_ip,
            following: port.following_ports.unwrap_or_default(),
            from: port.from,
        }
    }
}

impl ServiceInfo {
    /// A service as the managers know it, and how many tasks it has.
    pub fn new(
        service: &ClusterService,
        view: &ClusterView,
        service_status: ServiceStatus,
    ) -> Self {
        let ports = service.ports.iter().cloned().map(ServicePort::from);
        let spec = EndpointSpec {
            mode: service.mode,
            ports: ports.collect(),
        };
        let known = || {
            let networks = service.networks.iter();
            networks.filter_map(|(vni, vips)| Some((view.networks.get(vni)?, vips)))
        };
        let networks = known().map(|(network, _)| ServiceNetwork {
            target: network.id,
            name: network.network.name.clone(),
        });
        let virtual_ips = known().flat_map(|(network, vips)| {
            vips.iter().map(|address| {
                let subnet = network.network.subnet_of(*address);
                let length = subnet.map(|subnet| subnet.prefix_len());
                let addr = length.and_then(|length| IpNet::new(*address, length).ok());
                VirtualIp {
                    network_id: network.id,
                    addr: addr.unwrap_or_else(|| IpNet::from(*address)),
                }
            })
        });
        Self {
            id: service.id,
            version: ServiceVersion {
                index: service.version,
            },
            created_at: service.created,
            updated_at: service.updated,
            endpoint: ServiceEndpoint {
                ports: spec.ports.clone(),
                virtual_ips: virtual_ips.collect(),
                spec: spec.clone(),
            },
            spec: ServiceSpec {
                name: service.name.clone(),
                labels: service.labels.clone(),
                networks: networks.collect(),
                endpoint_spec: spec,
                drain_s: service.drain_s,
                health: service.health.clone(),
                options: service.options.clone(),
            },
            service_status,
            task_errors: Vec::new(),
            problems: Vec::new(),
        }
    }
}

/// Creates a service. Managers only.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ServiceCreate {
    pub name: String,
    /// Names or identifiers of its networks; none: the ingress network.
    #[serde(default)]
    pub networks: Vec<String>,
    #[serde(default)]
    pub mode: EndpointMode,
    #[serde(default)]
    pub ports: Vec<PortSpec>,
    /// How long flows to a stopping task may continue, seconds.
    #[serde(default = "drain")]
    pub drain_s: u32,
    #[serde(default)]
    pub health: Option<HealthCheck>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Options by name: `dsr`, `vip` (fixed virtual addresses, separated by commas) and `balance` (`local` or `client`).
    #[serde(default)]
    pub options: BTreeMap<String, String>,
}

fn drain() -> u32 {
    ServiceCreate::DRAIN_S
}

impl Call for ServiceCreate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/services";
    const BODY: Option<&str> = Some("to create a service");
    type Reply = ServiceCreated;
}

impl ServiceCreate {
    /// The default drain time, seconds.
    pub const DRAIN_S: u32 = 10;

    /// A service with default settings.
    pub fn new(name: String) -> Self {
        Self {
            name,
            networks: Vec::new(),
            mode: EndpointMode::Vip,
            ports: Vec::new(),
            drain_s: Self::DRAIN_S,
            health: None,
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
        }
    }
}

#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceCreated {
    pub id: ServiceId,
    pub warnings: Vec<String>,
}

/// Updates a service and returns it; fields that are `None` or empty are left unchanged. Managers only.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct ServiceUpdate {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
    /// Names or identifiers of networks to join.
    pub add_networks: Vec<String>,
    /// Names or identifiers of networks to leave.
    pub remove_networks: Vec<String>,
    /// For a port that is already published, only the allowed sources change.
    pub add_ports: Vec<PortSpec>,
    /// Matched by target port, protocol and mode.
    pub remove_ports: Vec<PortSpec>,
    /// Labels to add or update.
    pub add_labels: BTreeMap<String, String>,
    /// Labels to remove; applied before `add_labels`.
    pub remove_labels: BTreeSet<String>,
    pub mode: Option<EndpointMode>,
    pub health: Option<HealthCheck>,
    /// Remove the health check.
    pub no_health: bool,
    /// How long flows to a stopping task may continue, seconds.
    pub drain_s: Option<u32>,
    /// Options to add or update; an empty value removes `vip` or `balance`.
    pub options: BTreeMap<String, String>,
}

impl Call for ServiceUpdate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/services/{name}";
    const BODY: Option<&str> = Some("to update a service");
    type Reply = ServiceInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// A task: a container's endpoints that are part of one service.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceTask {
    /// The identifier of its first endpoint.
    pub id: String,
    pub name: String,
    pub service: String,
    /// Host name of its node.
    pub node: String,
    /// Whether its node answers.
    pub node_answers: bool,
    /// Names of the networks in which it has an endpoint.
    pub networks: Vec<String>,
    /// Its addresses there.
    pub addresses: Vec<IpAddr>,
    pub state: TaskState,
    /// Why it accepts no flows, if known, such as `health check http 80/: status 500`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// Ports published only on its node.
    pub ports: Vec<ServicePort>,
}

/// Creates a task on this node, atomically: an endpoint in each of its service's networks, including those added later.
/// Works on any node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct TaskAttach {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub service: String,
    /// Path of the network namespace, absolute, as the agent sees it.
    pub netns: PathBuf,
    /// The name of its endpoints, also in DNS.
    pub name: String,
    #[serde(flatten)]
    pub options: EndpointOptions,
}

impl Call for TaskAttach {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/services/{name}/tasks";
    const BODY: Option<&str> = Some("to attach a task");
    type Reply = Vec<EndpointInfo>;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.service)
    }
}

/// Asks for every service, sorted by name. Managers only.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListServices {}

impl Call for ListServices {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/services";
    type Reply = Vec<ServiceInfo>;
}

/// Asks for one service. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct GetService {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
}

impl Call for GetService {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/services/{name}";
    type Reply = ServiceInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Removes a service, detaches its tasks, and returns it. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ServiceRemove {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
}

impl Call for ServiceRemove {
    const METHOD: Method = Method::DELETE;
    const PATH: &str = "/services/{name}";
    type Reply = ServiceInfo;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Asks for the tasks of a service, sorted by name and node. Managers only.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListTasks {
    /// The service's name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
}

impl Call for ListTasks {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/services/{name}/tasks";
    type Reply = Vec<ServiceTask>;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}
