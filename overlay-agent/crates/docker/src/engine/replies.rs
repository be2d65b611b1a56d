//! Reads the replies of Docker's API. Words such as states and modes are read as text, as Docker adds to them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use ipnet::IpNet;
use overlay_model::{
    Availability, PortRequest, PortSpec, Protocol, PublishMode, Role, SHORT_ID, TaskState,
};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::{Value, value::RawValue};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{
    Container, ContainerEndpoint, ContainerEvent, ContainerId, ContainerState, EngineConfig,
    EngineEvent, EngineNetwork, EngineNode, EngineService, EngineTask, EngineTokens,
    ListedContainer, Listing, LocalNode, Signal, SwarmSettings, Unreadable,
};
use crate::{NETWORK_OPTION, is_our_driver, message::PortBinding};

/// The labels that Docker Swarm gives the container of a task.
pub(super) const SWARM_SERVICE: &str = "com.docker.swarm.service.id";
const SWARM_TASK: &str = "com.docker.swarm.task.id";

/// Docker's default, seconds.
const STOP_TIMEOUT_S: i64 = 10;

type Labels = BTreeMap<String, String>;

/// Declares objects with Docker's keys. Every key may be missing.
macro_rules! objects {
    ($($name:ident { $($($key:literal =>)? $field:ident: $type:ty),+ $(,)? })+) => {$(
        #[derive(Default, Deserialize)]
        #[serde(default, rename_all = "PascalCase")]
        pub(super) struct $name {
            $($(#[serde(rename = $key)])? $field: $type),+
        }
    )+};
}

/// Docker sends `null` for empty lists and maps, which is the same as leaving them out.
pub(super) fn read<T: DeserializeOwned>(mut reply: Value) -> Result<T, serde_json::Error> {
    // The exception: a container's port that is exposed but not published has `null` for its bindings.
    if let Some(Value::Object(ports)) = reply.pointer_mut("/NetworkSettings/Ports") {
        for bindings in ports.values_mut().filter(|it| it.is_null()) {
            *bindings = Value::Array(Vec::new());
        }
    }
    remove_nulls(&mut reply);
    serde_json::from_value(reply)
}

fn remove_nulls(value: &mut Value) {
    if let Value::Object(fields) = value {
        fields.retain(|_, field| !field.is_null());
        fields.values_mut().for_each(remove_nulls);
    } else if let Value::Array(items) = value {
        items.iter_mut().for_each(remove_nulls);
    }
}

/// The items of a list, one at a time. As a `Value`, a list of all containers would take twenty times the size of its text.
pub(super) fn items(
    reply: &[u8],
) -> Result<impl Iterator<Item = Result<Value, serde_json::Error>>, serde_json::Error> {
    let items: Vec<&RawValue> = serde_json::from_slice(reply)?;
    Ok(items
        .into_iter()
        .map(|item| serde_json::from_str(item.get())))
}

pub(super) fn listing<R: DeserializeOwned, T>(
    reply: &[u8],
    convert: fn(R) -> T,
) -> Result<Listing<T>, serde_json::Error> {
    let (mut objects, mut unreadable) = (Vec::new(), Vec::new());
    for item in items(reply)? {
        let mut item = item?;
        remove_nulls(&mut item);
        let id = id(&item);
        let reason = match serde_json::from_value(item) {
            Ok(object) if id.is_some() => {
                objects.push(convert(object));
                continue;
            }
            Ok(_) => "it has no ID".to_owned(),
            Err(error) => error.to_string(),
        };
        unreadable.push(Unreadable { id, reason });
    }
    Ok(Listing {
        objects,
        unreadable,
    })
}

pub(super) fn id(object: &Value) -> Option<String> {
    let id = object["Id"].as_str().or_else(|| object["ID"].as_str());
    id.map(str::to_owned)
}

/// Nanoseconds since 1970; 0 if Docker does not say.
fn time_ns(text: &str) -> i128 {
    OffsetDateTime::parse(text, &Rfc3339).map_or(0, OffsetDateTime::unix_timestamp_nanos)
}

objects! {
    ContainerReply {
        id: String,
        name: String,
        image: String,
        config: ContainerConfig,
        host_config: HostConfig,
        state: StateReply,
        network_settings: NetworkSettings,
    }
    ContainerConfig {
        labels: Labels,
        stop_signal: String,
        stop_timeout: Option<i64>,
        exposed_ports: BTreeMap<String, Value>,
    }
    HostConfig {
        port_bindings: BTreeMap<String, Vec<HostPort>>,
        publish_all_ports: bool,
        restart_policy: RestartPolicy,
        network_mode: String,
        privileged: bool,
        cap_add: Vec<String>,
    }
    RestartPolicy { name: String }
    HostPort { host_ip: String, host_port: String }
    StateReply { status: String, error: String, started_at: String, health: Health }
    Health { status: String }
    NetworkSettings {
        sandbox_key: String,
        networks: BTreeMap<String, EndpointSettings>,
        ports: BTreeMap<String, Vec<HostPort>>,
    }
    EndpointSettings {
        "EndpointID" => id: String,
        "NetworkID" => network: String,
        "DNSNames" => dns_names: Option<Vec<String>>,
        aliases: Vec<String>,
        "IPAddress" => ipv4: String,
        "GlobalIPv6Address" => ipv6: String,
        mac_address: String,
        gw_priority: i64,
    }
    ListedReply {
        id: String,
        names: Vec<String>,
        "ImageID" => image: String,
        labels: Labels,
        state: String,
        status: String,
        host_config: HostConfig,
        network_settings: NetworkSettings,
    }
    PluginReply { enabled: bool }
    ImageReply { config: ContainerConfig }
}

pub(super) fn container(found: ContainerReply) -> Container {
    let (id, name) = (found.id, found.name.trim_start_matches('/').to_owned());
    let mut published = found.network_settings.ports.values();
    let requests = port_requests(&found.host_config, found.config.exposed_ports.keys());
    let (ports, foreign_ports) = if published.all(Vec::is_empty) {
        (requests, Vec::new())
    } else {
        (Vec::new(), requests)
    };
    // A negative one is no limit.
    let stop_timeout = found.config.stop_timeout.unwrap_or(STOP_TIMEOUT_S);
    let networks = found.network_settings.networks.into_iter();
    let restarts = !["", "no"].contains(&&*found.host_config.restart_policy.name);
    Container {
        swarm_service: swarm_service(&name, &found.config.labels),
        joins: joins(&found.host_config),
        is_net_admin: is_net_admin(&found.host_config),
        restart_error: Some(found.state.error).filter(|error| restarts && !error.is_empty()),
        state: state(&found.state.status),
        stop_timeout: Duration::from_secs(u32::try_from(stop_timeout).unwrap_or(u32::MAX).into()),
        ports,
        foreign_ports,
        has_listed_ports: !found.network_settings.ports.is_empty(),
        namespace: found.network_settings.sandbox_key.into(),
        image: found.image,
        labels: found.config.labels,
        health: health(&found.state.health.status),
        started_ns: time_ns(&found.state.started_at),
        stop_signal: found.config.stop_signal,
        endpoints: networks.map(|found| endpoint(found, &name, &id)).collect(),
        id: ContainerId::new(id),
        name,
    }
}

fn state(status: &str) -> ContainerState {
    match status {
        "created" => ContainerState::Created,
        "running" | "paused" => ContainerState::Running,
        "restarting" => ContainerState::Restarting,
        "exited" | "dead" | "removing" => ContainerState::Ended,
        _ => ContainerState::Unknown,
    }
}

/// `docker commit` copies the labels of a task into an image, so they prove nothing alone. Docker Swarm also ends the name of a
/// task's container with the task's identifier.
fn swarm_service(name: &str, labels: &Labels) -> Option<String> {
    name.strip_suffix(labels.get(SWARM_TASK)?)?
        .strip_suffix('.')?;
    labels.get(SWARM_SERVICE).cloned()
}

fn joins(config: &HostConfig) -> Option<String> {
    Some(config.network_mode.strip_prefix("container:")?.to_owned())
}

/// Docker takes a capability in any case, with or without `CAP_`. An added one wins over a dropped one.
fn is_net_admin(config: &HostConfig) -> bool {
    let has_it = |name: &String| {
        ["ALL", "NET_ADMIN"].contains(&name.to_uppercase().trim_start_matches("CAP_"))
    };
    config.privileged || config.cap_add.iter().any(has_it)
}

/// Ports are named as in `80/tcp`. The host's port is empty, a number, or a range.
fn port_requests<'a>(
    config: &HostConfig,
    exposed: impl Iterator<Item = &'a String>,
) -> Vec<PortRequest> {
    let any = HostPort::default();
    let bound = config.port_bindings.iter();
    let bound = bound.flat_map(|(port, hosts)| hosts.iter().map(move |host| (port, host)));
    let others = exposed
        .filter(|port| config.publish_all_ports && !config.port_bindings.contains_key(*port));
    let binding = |(port, host): (&String, &HostPort)| {
        let (port, protocol) = port.split_once('/')?;
        let (first, last) = host
            .host_port
            .split_once('-')
            .unwrap_or((&host.host_port, ""));
        Some(PortBinding {
            proto: protocol_named(protocol)?.number(),
            port: port.parse().ok()?,
            address: host.host_ip.parse().ok(),
            host_port: first.parse().unwrap_or_default(),
            host_port_end: last.parse().unwrap_or_default(),
        })
    };
    let bindings = others
        .map(|port| (port, &any))
        .chain(bound)
        .filter_map(binding);
    PortBinding::requests(&bindings.collect::<Vec<_>>())
}

pub(super) fn listed_container(found: ListedReply) -> ListedContainer {
    let endpoints = found.network_settings.networks.into_iter();
    // The names of legacy links have a second slash.
    let mut names = found.names.iter().map(|name| name.trim_start_matches('/'));
    let name = names.find(|name| !name.contains('/')).unwrap_or_default();
    // As in `Up 3 hours (healthy)` and `Up 1 second (health: starting)`.
    let status = found.status.rsplit(['(', ' ']).next();
    let status = status.and_then(|it| it.strip_suffix(')'));
    let status = status.filter(|it| ["starting", "healthy", "unhealthy"].contains(it));
    ListedContainer {
        swarm_service: swarm_service(name, &found.labels),
        joins: joins(&found.host_config),
        id: ContainerId::new(found.id),
        name: name.to_owned(),
        image: found.image,
        labels: found.labels,
        state: state(&found.state),
        health: status.map(health),
        endpoints: endpoints.map(|found| endpoint(found, "", "")).collect(),
    }
}

pub(super) fn is_enabled(found: &PluginReply) -> bool {
    found.enabled
}

/// The names are Docker's own list of them where it has one (26 and later).
fn endpoint(
    (network_name, found): (String, EndpointSettings),
    container: &str,
    id: &str,
) -> ContainerEndpoint {
    let names = found.dns_names.unwrap_or(found.aliases);
    let short = id.get(..SHORT_ID).unwrap_or(id).to_owned();
    let names = names.into_iter().chain([short]);
    let mut aliases: Vec<String> = names.filter(|name| name != container).collect();
    aliases.sort();
    aliases.dedup();
    ContainerEndpoint {
        id: found.id,
        network: found.network,
        network_name,
        priority: found.gw_priority,
        aliases,
        addresses: [found.ipv4, found.ipv6]
            .iter()
            .filter_map(|address| address.parse().ok())
            .collect(),
        mac: found.mac_address.parse().ok(),
    }
}

pub(super) fn image_labels(found: ImageReply) -> Labels {
    found.config.labels
}

objects! {
    NetworkReply {
        id: String,
        name: String,
        created: String,
        driver: String,
        scope: String,
        internal: bool,
        ingress: bool,
        "IPAM" => ipam: Ipam,
        labels: Labels,
        options: Labels,
    }
    Ipam { config: Vec<IpamConfig> }
    IpamConfig {
        subnet: String,
        gateway: String,
        "IPRange" => range: String,
        auxiliary_addresses: Labels,
    }
}

pub(super) fn network(mut found: NetworkReply) -> EngineNetwork {
    let pools = found.ipam.config.iter();
    let subnets = pools
        .clone()
        .filter_map(|pool| Some((pool.subnet.parse().ok()?, pool.gateway.parse().ok())));
    let reserved = pools.clone().flat_map(|pool| &pool.auxiliary_addresses);
    let reserved =
        reserved.filter_map(|(name, address)| Some((name.clone(), address.parse().ok()?)));
    EngineNetwork {
        id: found.id,
        name: found.name,
        created_ns: time_ns(&found.created),
        driver: found.driver,
        is_of_swarm: found.scope == "swarm",
        network: found.options.remove(NETWORK_OPTION),
        subnets: subnets.collect(),
        is_internal: found.internal,
        is_ingress: found.ingress,
        labels: found.labels,
        options: found.options,
        ranges: pools.filter_map(|pool| pool.range.parse().ok()).collect(),
        reserved: reserved.collect(),
    }
}

objects! {
    ServiceReply {
        "ID" => id: String,
        spec: ServiceSpec,
        previous_spec: Option<IgnoredAny>,
        endpoint: Endpoint,
        service_status: Option<ServiceStatus>,
        version: Version,
        update_status: UpdateStatus,
    }
    ServiceSpec {
        name: String,
        labels: Labels,
        task_template: TaskTemplate,
        networks: Vec<NetworkTarget>,
        endpoint_spec: EndpointSpec,
    }
    TaskTemplate { container_spec: ContainerConfig, networks: Option<Vec<NetworkTarget>> }
    NetworkTarget { target: String, aliases: Vec<String> }
    EndpointSpec { mode: String }
    Endpoint { ports: Vec<Port>, "VirtualIPs" => virtual_ips: Vec<VirtualIp> }
    Port {
        protocol: String,
        publish_mode: String,
        "PublishedPort" => published: u16,
        "TargetPort" => target: u16,
    }
    VirtualIp { "NetworkID" => network: String, addr: String }
    UpdateStatus { state: String }
    ServiceStatus { running_tasks: u64, "DesiredTasks" => desired: u64, "CompletedTasks" => completed: u64 }
}

pub(super) fn service(found: ServiceReply) -> EngineService {
    let (spec, endpoint) = (found.spec, found.endpoint);
    // Old clients of Docker's put them into the service itself.
    let networks = spec.task_template.networks.unwrap_or(spec.networks);
    let networks = networks.into_iter().map(|one| (one.target, one.aliases));
    let addresses = endpoint.virtual_ips.into_iter();
    let addresses =
        addresses.filter_map(|one| Some((one.network, one.addr.parse::<IpNet>().ok()?.addr())));
    let mut labels = spec.task_template.container_spec.labels;
    // It is about each task, not about the service.
    labels.remove(crate::SOURCE_CHECK_LABEL);
    labels.extend(spec.labels);
    EngineService {
        id: found.id,
        name: spec.name,
        labels,
        networks: networks.collect(),
        addresses: addresses.collect(),
        is_virtual: spec.endpoint_spec.mode != "dnsrr",
        ports: PortSpec::joined(endpoint.ports.iter().filter_map(mesh_port)),
        is_at_rest: (found.service_status.as_ref())
            .is_some_and(|it| it.desired == 0 || it.completed > 0),
        is_idle: found
            .service_status
            .is_some_and(|status| status.running_tasks == 0),
        version: found.version.index,
        // A rollback clears the previous specification.
        was_updated: found.previous_spec.is_some() || !found.update_status.state.is_empty(),
        is_updating: ["updating", "rollback_started"].contains(&found.update_status.state.as_str()),
    }
}

fn protocol_named(name: &str) -> Option<Protocol> {
    match name {
        "" => Some(Protocol::Tcp),
        name => name.parse().ok(),
    }
}

/// A port that every node publishes. Docker itself publishes those of mode `host`, container by container.
fn mesh_port(port: &Port) -> Option<PortSpec> {
    if port.publish_mode == "host" || port.published == 0 || port.target == 0 {
        return None;
    }
    Some(PortSpec {
        protocol: protocol_named(&port.protocol)?,
        published: Some(port.published),
        target: port.target,
        mode: PublishMode::Ingress,
        address: None,
        following: 0,
        from: BTreeSet::new(),
    })
}

objects! {
    TaskReply {
        "ID" => id: String,
        "ServiceID" => service: String,
        "NodeID" => node: String,
        created_at: String,
        spec: TaskSpec,
        status: TaskStatus,
        networks_attachments: Vec<NetworkAttachment>,
    }
    TaskSpec { networks: Vec<NetworkTarget> }
    TaskStatus { state: String, err: String }
    NetworkAttachment { network: Reference, addresses: Vec<String> }
    Reference { "ID" => id: String }
}

pub(super) fn task(found: TaskReply) -> EngineTask {
    let addresses = found
        .networks_attachments
        .iter()
        .flat_map(|it| &it.addresses);
    let addresses = addresses.filter_map(|it| Some(it.parse::<IpNet>().ok()?.addr()));
    let addresses = addresses.collect();
    let networks = found.networks_attachments.into_iter();
    let aliases = found.spec.networks.into_iter();
    EngineTask {
        addresses,
        aliases: aliases.map(|one| (one.target, one.aliases)).collect(),
        id: found.id,
        service: found.service,
        created_ns: time_ns(&found.created_at),
        node: found.node,
        is_running: found.status.state == "running",
        is_new: found.status.state == "new",
        networks: networks.map(|one| one.network.id).collect(),
        error: found.status.err,
    }
}

objects! {
    InfoReply { swarm: SwarmInfo, docker_root_dir: String }
    SwarmInfo {
        "NodeID" => id: String,
        node_addr: String,
        local_node_state: String,
        control_available: bool,
        remote_managers: Vec<RemoteManager>,
        cluster: ClusterInfo,
    }
    RemoteManager { "NodeID" => id: String, addr: String }
    ClusterInfo { "ID" => id: String, spec: ClusterSpec, data_path_port: u16, default_addr_pool: Vec<String> }
    ClusterSpec { encryption_config: EncryptionConfig }
    EncryptionConfig { auto_lock_managers: bool }
    SwarmReply { join_tokens: Tokens }
    Tokens { worker: String, manager: String }
    UnlockKeyReply { unlock_key: String }
    NodeReply {
        "ID" => id: String,
        spec: NodeSpec,
        description: Description,
        status: NodeStatus,
        manager_status: ManagerStatus,
    }
    NodeSpec { role: String, availability: String }
    Description { hostname: String, engine: EngineDescription }
    EngineDescription { plugins: Vec<Plugin> }
    Plugin { name: String }
    NodeStatus { state: String, addr: String }
    ManagerStatus { leader: bool, reachability: String, addr: String }
    ConfigReply { "ID" => id: String, version: Version, spec: ConfigSpec }
    Version { index: u64 }
    ConfigSpec { name: String, labels: Labels }
}

pub(super) fn local_node(found: InfoReply) -> LocalNode {
    let (swarm, root) = (found.swarm, found.docker_root_dir);
    let managers = swarm.remote_managers.into_iter();
    let managers =
        managers.filter_map(|it| Some((it.id, it.addr.parse::<SocketAddr>().ok()?.ip())));
    let cluster = swarm.cluster;
    let pools = cluster.default_addr_pool.iter();
    let settings = SwarmSettings {
        autolock: cluster.spec.encryption_config.auto_lock_managers,
        data_path_port: cluster.data_path_port,
        pools: pools.filter_map(|pool| pool.parse().ok()).collect(),
    };
    LocalNode {
        id: Some(swarm.id).filter(|id| !id.is_empty()),
        is_inactive: swarm.local_node_state == "inactive",
        address: swarm.node_addr.parse().ok(),
        is_manager: swarm.control_available,
        root: root.into(),
        managers: managers.collect(),
        swarm: (!cluster.id.is_empty()).then_some(settings),
    }
}

pub(super) fn tokens(found: SwarmReply) -> Option<EngineTokens> {
    let Tokens { worker, manager } = found.join_tokens;
    manager
        .starts_with("SWMTKN-")
        .then_some(EngineTokens { worker, manager })
}

pub(super) fn unlock_key(found: UnlockKeyReply) -> String {
    found.unlock_key
}

pub(super) fn node(found: NodeReply) -> EngineNode {
    let advertised = found.manager_status.addr.parse::<SocketAddr>().ok();
    let seen = found.status.addr.parse::<IpAddr>().ok();
    let plugins = found.description.engine.plugins.into_iter();
    // Docker lists a driver that is no managed plugin without a tag, and its swarm cannot use that one.
    let mut managed = plugins
        .map(|one| one.name)
        .filter(|name| name.contains(':'));
    EngineNode {
        id: found.id,
        hostname: found.description.hostname,
        role: match found.spec.role.as_str() {
            "manager" => Role::Manager,
            _ => Role::Worker,
        },
        availability: match found.spec.availability.as_str() {
            "pause" => Availability::Pause,
            "drain" => Availability::Drain,
            _ => Availability::Active,
        },
        is_ready: found.status.state == "ready",
        is_down: found.status.state == "down",
        is_reachable: found.manager_status.reachability == "reachable",
        is_leader: found.manager_status.leader,
        address: advertised.map(|address| address.ip()).or(seen),
        plugin: managed.find(|name| is_our_driver(name)),
    }
}

pub(super) fn config(found: ConfigReply) -> EngineConfig {
    EngineConfig {
        id: found.id,
        name: found.spec.name,
        version: found.version.index,
        labels: found.spec.labels,
    }
}

objects! {
    EventReply {
        "Type" => kind: String,
        action: String,
        actor: Actor,
        "timeNano" => at_ns: Option<i64>,
    }
    Actor { "ID" => id: String, attributes: Labels }
}

/// A container without a health check has no status.
fn health(status: &str) -> TaskState {
    match status {
        "starting" => TaskState::Starting,
        "unhealthy" => TaskState::Unhealthy,
        _ => TaskState::Running,
    }
}

/// `None` for an event that does not concern the agent, or cannot be read.
pub(super) fn event(line: &[u8]) -> Option<EngineEvent> {
    let found: EventReply = serde_json::from_slice(line)
        .and_then(read)
        .inspect_err(|error| tracing::warn!(%error, "could not read a Docker event"))
        .ok()?;
    let Actor { id, mut attributes } = found.actor;
    let of = |id, event| Some(EngineEvent::Container(ContainerId::new(id), event));
    match (found.kind.as_str(), found.action.as_str()) {
        ("container", "create") => of(id, ContainerEvent::Created),
        ("container", "start") => of(id, ContainerEvent::Started),
        ("container", "rename") => of(id, ContainerEvent::Changed),
        ("container", "die") => of(id, ContainerEvent::Ended),
        ("container", "destroy") => of(id, ContainerEvent::Removed),
        ("container", "kill") => {
            let signal = Signal {
                number: attributes.get("signal")?.parse().ok()?,
                at_ns: found.at_ns.map_or(i128::MAX, i128::from),
            };
            of(id, ContainerEvent::Signalled(signal))
        }
        ("container", action) => {
            let status = action.strip_prefix("health_status:")?.trim();
            of(id, ContainerEvent::Health(health(status)))
        }
        ("network", "connect") => of(attributes.remove("container")?, ContainerEvent::Changed),
        ("network", "disconnect") => of(
            attributes.remove("container")?,
            ContainerEvent::Disconnected,
        ),
        ("network", "create" | "update" | "remove" | "destroy") => Some(EngineEvent::Networks),
        ("service", _) => Some(EngineEvent::Services),
        ("node", _) => Some(EngineEvent::Nodes),
        ("config", _) => Some(EngineEvent::Configs),
        _ => None,
    }
}
