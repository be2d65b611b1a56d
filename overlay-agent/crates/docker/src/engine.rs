//! Docker's API: its networks and containers, and what happens to them.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bollard::{
    API_DEFAULT_VERSION, Docker,
    models::{
        EndpointPortConfig, EndpointPortConfigProtocolEnum, EndpointPortConfigPublishModeEnum,
        EndpointSettings, EndpointSpecModeEnum, EventMessage, EventMessageTypeEnum,
        HealthStatusEnum, Ipam, IpamConfig, Network, NetworkCreateRequest, Service, Task,
        TaskState as EngineTaskState,
    },
    query_parameters::{
        EventsOptionsBuilder, InspectContainerOptions, KillContainerOptionsBuilder,
        ListContainersOptions, ListNetworksOptions, ListServicesOptions, ListTasksOptionsBuilder,
    },
};
use futures_util::{Stream, StreamExt as _};
use ipnet::IpNet;
use overlay_model::{PortSpec, Protocol, PublishMode, TaskState};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::NETWORK_OPTION;

/// Characters of a container's identifier by which it is found, too: its host name.
const SHORT_ID: usize = 12;

/// How long an answer may take. Docker does not answer while it waits for a driver.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Docker on this host.
#[derive(Clone, Debug)]
pub struct Engine {
    docker: Docker,
    /// Whether this host was a manager of Docker's swarm when it was asked last.
    is_manager: Arc<AtomicBool>,
}

/// Why Docker did not do something.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// There is no Docker, or it does not answer.
    #[error("Docker does not answer at {}", .socket.display())]
    Silent {
        /// Its socket.
        socket: PathBuf,
        /// What went wrong.
        source: bollard::errors::Error,
    },
    /// It answered with an error.
    #[error("Docker refuses: {message}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// Docker's words.
        message: String,
    },
    /// It ends.
    #[error("Docker has ended")]
    Ended,
    /// The connection broke, or the answer was not understood.
    #[error("no answer of Docker")]
    Failed {
        /// Why.
        #[from]
        source: bollard::errors::Error,
    },
}

impl EngineError {
    /// Whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. })
    }
}

/// A network as Docker knows it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EngineNetwork {
    /// Docker's identifier; empty for one that is still to be made.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its driver. Docker adds `:latest` to the name of a managed plugin.
    pub driver: String,
    /// The network of the cluster that it stands for, if it was made for that one.
    pub network: Option<String>,
    /// Its subnets, each with the gateway.
    pub subnets: Vec<(IpNet, Option<IpAddr>)>,
    /// Whether it has no way out.
    pub is_internal: bool,
    /// Labels by name.
    pub labels: BTreeMap<String, String>,
    /// Driver options by name, as typed.
    pub options: BTreeMap<String, String>,
}

/// A container as Docker knows it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Container {
    /// 64 hexadecimal digits.
    pub id: String,
    /// Its name.
    pub name: String,
    /// Labels by name.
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
    /// Its name.
    pub name: String,
    /// Its networks, by Docker's identifiers.
    pub networks: Vec<String>,
    /// Its virtual addresses there, and in Docker's ingress network.
    pub addresses: Vec<IpAddr>,
    /// Whether its name stands for these addresses, and not for its tasks'.
    pub is_virtual: bool,
    /// Ports that every node publishes.
    pub ports: Vec<PortSpec>,
    /// Whether Docker has still to choose ports or addresses.
    pub is_pending: bool,
}

/// What happened.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum EngineEvent {
    /// A container runs, is healthy or not, has another name, or is on other networks; its identifier.
    Container(String),
    /// A container has got a signal. It may have been started again since.
    Signalled {
        /// Its identifier.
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

impl Engine {
    /// Connects to Docker, and agrees on a version of its API.
    ///
    /// # Errors
    /// Nobody answers.
    pub async fn connect(socket: &Path) -> Result<Self, EngineError> {
        let silent = |source| EngineError::Silent {
            socket: socket.to_owned(),
            source,
        };
        let path = socket.display().to_string();
        let docker = Docker::connect_with_unix(&path, TIMEOUT.as_secs(), API_DEFAULT_VERSION);
        let docker = docker.map_err(silent)?.negotiate_version().await;
        Ok(Self {
            docker: docker.map_err(silent)?,
            is_manager: Arc::default(),
        })
    }

    /// All networks, of every driver.
    ///
    /// # Errors
    /// Docker does not answer.
    pub async fn networks(&self) -> Result<Vec<EngineNetwork>, EngineError> {
        let networks = self.docker.list_networks(None::<ListNetworksOptions>).await;
        let networks = networks.map_err(refused)?;
        Ok(networks.into_iter().map(network).collect())
    }

    /// The services of Docker's swarm; `None` on a host that is no manager there.
    ///
    /// # Errors
    /// Docker does not answer.
    pub async fn services(&self) -> Result<Option<Vec<EngineService>>, EngineError> {
        // Docker logs an error when it is asked for services elsewhere.
        if !self.is_manager.load(Ordering::Relaxed) {
            let swarm = self.docker.info().await.map_err(refused)?.swarm;
            if swarm.and_then(|swarm| swarm.control_available) != Some(true) {
                return Ok(None);
            }
        }
        let services = self.docker.list_services(None::<ListServicesOptions>).await;
        let services = match services.map_err(refused) {
            Ok(services) => Some(services.into_iter().map(service).collect()),
            Err(EngineError::Refused { .. }) => None,
            Err(error) => return Err(error),
        };
        let is_manager = services.is_some();
        self.is_manager.store(is_manager, Ordering::Relaxed);
        Ok(services)
    }

    /// Tasks of Docker's swarm that run, and that its managers are about to end: each with its service. They get their
    /// signal three seconds later.
    ///
    /// # Errors
    /// This host is no manager there, or Docker does not answer.
    pub async fn ending_tasks(&self) -> Result<Vec<(String, String)>, EngineError> {
        let filters = HashMap::from([("desired-state", vec!["shutdown", "remove"])]);
        let options = ListTasksOptionsBuilder::new().filters(&filters).build();
        let tasks = self.docker.list_tasks(Some(options)).await;
        let tasks = tasks.map_err(refused)?.into_iter();
        let runs = |task: &Task| {
            let status = task.status.as_ref();
            status.is_some_and(|status| status.state == Some(EngineTaskState::RUNNING))
        };
        Ok(tasks
            .filter(runs)
            .filter_map(|task| Some((task.service_id?, task.id?)))
            .collect())
    }

    /// Sends a signal to a container, unless it has been started again since it was looked at.
    ///
    /// # Errors
    /// It does not run, or Docker does not answer.
    pub async fn signal(&self, container: &Container, signal: &str) -> Result<(), EngineError> {
        let id = &container.id;
        if self.container(id).await?.started_ns != container.started_ns {
            return Ok(());
        }
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        let sent = self.docker.kill_container(id, Some(options)).await;
        sent.map_err(refused)
    }

    /// Makes a network of our driver, for a network of the cluster.
    ///
    /// # Errors
    /// Docker has another network of this name, or does not answer.
    pub async fn create_network(&self, wanted: &EngineNetwork) -> Result<(), EngineError> {
        let of_cluster = wanted.network.iter();
        let options: HashMap<String, String> = of_cluster
            .map(|name| (NETWORK_OPTION.to_owned(), name.clone()))
            .chain(wanted.options.clone())
            .collect();
        let has = |is_ipv4| {
            let mut subnets = wanted.subnets.iter();
            subnets.any(|(subnet, _)| subnet.addr().is_ipv4() == is_ipv4)
        };
        let config = wanted.subnets.iter().map(|(subnet, gateway)| IpamConfig {
            subnet: Some(subnet.to_string()),
            gateway: gateway.map(|gateway| gateway.to_string()),
            ..IpamConfig::default()
        });
        let request = NetworkCreateRequest {
            name: wanted.name.clone(),
            driver: Some(wanted.driver.clone()),
            internal: Some(wanted.is_internal),
            // Docker before 28 ignores this, and asks for an IPv4 subnet.
            enable_ipv4: Some(has(true)),
            enable_ipv6: Some(has(false)),
            ipam: Some(Ipam {
                driver: Some(wanted.driver.clone()),
                config: Some(config.collect()),
                options: Some(options.clone()),
            }),
            options: Some(options),
            labels: Some(wanted.labels.clone().into_iter().collect()),
            ..NetworkCreateRequest::default()
        };
        let created = self.docker.create_network(request).await;
        created.map(drop).map_err(refused)
    }

    /// Removes a network.
    ///
    /// # Errors
    /// It is used, or Docker does not answer.
    pub async fn remove_network(&self, id: &str) -> Result<(), EngineError> {
        self.docker.remove_network(id).await.map_err(refused)
    }

    /// A container, by name or identifier.
    ///
    /// # Errors
    /// There is none, or Docker does not answer.
    pub async fn container(&self, id: &str) -> Result<Container, EngineError> {
        let found = self
            .docker
            .inspect_container(id, None::<InspectContainerOptions>);
        let found = found.await.map_err(refused)?;
        let id = found.id.unwrap_or_default();
        let name = found.name.unwrap_or_default();
        let name = name.trim_start_matches('/').to_owned();
        let config = found.config.unwrap_or_default();
        let state = found.state.unwrap_or_default();
        let health = state.health.and_then(|health| health.status);
        let started = OffsetDateTime::parse(&state.started_at.unwrap_or_default(), &Rfc3339);
        let settings = found.network_settings.unwrap_or_default();
        let networks = settings.networks.unwrap_or_default().into_values();
        Ok(Container {
            namespace: settings.sandbox_key.unwrap_or_default().into(),
            labels: config.labels.unwrap_or_default().into_iter().collect(),
            health: match health {
                Some(HealthStatusEnum::STARTING) => TaskState::Starting,
                Some(HealthStatusEnum::UNHEALTHY) => TaskState::Unhealthy,
                _ => TaskState::Running,
            },
            started_ns: started.map_or(0, OffsetDateTime::unix_timestamp_nanos),
            stop_signal: config.stop_signal.unwrap_or_default(),
            endpoints: networks.map(|found| endpoint(found, &name, &id)).collect(),
            id,
            name,
        })
    }

    /// The identifiers of all running containers.
    ///
    /// # Errors
    /// Docker does not answer.
    pub async fn running(&self) -> Result<Vec<String>, EngineError> {
        let containers = self.docker.list_containers(None::<ListContainersOptions>);
        let containers = containers.await.map_err(refused)?;
        Ok(containers.into_iter().filter_map(|one| one.id).collect())
    }

    /// What happens from now on. Ends with the connection. Read it without pause: Docker drops events for a slow reader.
    pub fn events(&self) -> impl Stream<Item = Result<EngineEvent, EngineError>> + use<> {
        let kinds = HashMap::from([("type", vec!["container", "network", "service"])]);
        // The request is only sent when the stream is polled.
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let since = format!("{}.{:09}", now.as_secs(), now.subsec_nanos());
        let options = EventsOptionsBuilder::new()
            .since(&since)
            .filters(&kinds)
            .build();
        let events = self.docker.events(Some(options));
        events.filter_map(async |message| match message {
            Ok(message) => event(message).map(Ok),
            Err(error) => Some(Err(refused(error))),
        })
    }
}

fn refused(error: bollard::errors::Error) -> EngineError {
    if let bollard::errors::Error::DockerResponseServerError {
        status_code: status,
        message,
    } = error
    {
        return EngineError::Refused { status, message };
    }
    EngineError::Failed { source: error }
}

fn network(found: Network) -> EngineNetwork {
    let mut options = found.options.unwrap_or_default();
    let config = found.ipam.and_then(|ipam| ipam.config).unwrap_or_default();
    let subnets = config.into_iter().filter_map(|range| {
        let gateway = range.gateway.and_then(|gateway| gateway.parse().ok());
        Some((range.subnet?.parse().ok()?, gateway))
    });
    EngineNetwork {
        id: found.id.unwrap_or_default(),
        name: found.name.unwrap_or_default(),
        driver: found.driver.unwrap_or_default(),
        network: options.remove(NETWORK_OPTION),
        subnets: subnets.collect(),
        is_internal: found.internal.unwrap_or_default(),
        labels: found.labels.unwrap_or_default().into_iter().collect(),
        options: options.into_iter().collect(),
    }
}

/// The names are Docker's own list of them where it has one (26 and later).
fn endpoint(found: EndpointSettings, container: &str, id: &str) -> ContainerEndpoint {
    let names = found.dns_names.or(found.aliases).unwrap_or_default();
    let short = id.get(..SHORT_ID).unwrap_or(id).to_owned();
    let names = names.into_iter().chain([short]);
    let mut aliases: Vec<String> = names.filter(|name| name != container).collect();
    aliases.sort();
    aliases.dedup();
    ContainerEndpoint {
        id: found.endpoint_id.unwrap_or_default(),
        network: found.network_id.unwrap_or_default(),
        aliases,
    }
}

fn service(found: Service) -> EngineService {
    let spec = found.spec.unwrap_or_default();
    let endpoint = found.endpoint.unwrap_or_default();
    // Old clients of Docker's put them into the service itself.
    let of_tasks = spec.task_template.and_then(|template| template.networks);
    let networks = of_tasks.or(spec.networks).unwrap_or_default().into_iter();
    let networks: Vec<String> = networks.filter_map(|network| network.target).collect();
    let wanted = spec.endpoint_spec.unwrap_or_default();
    let wanted_ports = wanted.ports.unwrap_or_default();
    let ports = endpoint.ports.unwrap_or_default();
    let given = endpoint.virtual_ips.unwrap_or_default();
    let has_address = |network: &String| {
        let mut given = given.iter();
        given.any(|address| address.network_id.as_ref() == Some(network))
    };
    let is_virtual = wanted.mode != Some(EndpointSpecModeEnum::DNSRR);
    let addresses = given.iter().filter_map(|address| address.addr.as_deref());
    EngineService {
        id: found.id.unwrap_or_default(),
        name: spec.name.unwrap_or_default(),
        is_virtual,
        is_pending: wanted_ports.len() != ports.len()
            || is_virtual && !networks.iter().all(has_address),
        addresses: addresses
            .filter_map(|address| Some(address.parse::<IpNet>().ok()?.addr()))
            .collect(),
        ports: PortSpec::joined(ports.iter().filter_map(mesh_port)),
        networks,
    }
}

/// A port that every node publishes. Docker itself publishes those of mode `host`, container by container.
fn mesh_port(port: &EndpointPortConfig) -> Option<PortSpec> {
    let number = |port: Option<i64>| u16::try_from(port?).ok().filter(|port| *port != 0);
    if port.publish_mode == Some(EndpointPortConfigPublishModeEnum::HOST) {
        return None;
    }
    Some(PortSpec {
        protocol: match port.protocol {
            Some(EndpointPortConfigProtocolEnum::UDP) => Protocol::Udp,
            Some(EndpointPortConfigProtocolEnum::SCTP) => Protocol::Sctp,
            _ => Protocol::Tcp,
        },
        published: Some(number(port.published_port)?),
        target: number(port.target_port)?,
        mode: PublishMode::Ingress,
        address: None,
        following: 0,
        from: BTreeSet::new(),
    })
}

fn event(message: EventMessage) -> Option<EngineEvent> {
    let action = message.action.unwrap_or_default();
    let actor = message.actor.unwrap_or_default();
    let id = actor.id.unwrap_or_default();
    let mut attributes = actor.attributes.unwrap_or_default();
    match (message.typ?, action.as_str()) {
        (EventMessageTypeEnum::CONTAINER, "start" | "rename") => Some(EngineEvent::Container(id)),
        (EventMessageTypeEnum::CONTAINER, "die") => Some(EngineEvent::Ended(id)),
        (EventMessageTypeEnum::CONTAINER, "destroy") => Some(EngineEvent::Removed(id)),
        (EventMessageTypeEnum::CONTAINER, "kill") => Some(EngineEvent::Signalled {
            container: id,
            signal: attributes.remove("signal")?.parse().ok()?,
            at_ns: message.time_nano.map_or(i128::MAX, i128::from),
        }),
        (EventMessageTypeEnum::CONTAINER, action) => action
            .starts_with("health_status")
            .then_some(EngineEvent::Container(id)),
        (EventMessageTypeEnum::NETWORK, "connect") => {
            let container = attributes.remove("container");
            container.map(EngineEvent::Container)
        }
        (EventMessageTypeEnum::NETWORK, "create" | "remove" | "destroy") => {
            Some(EngineEvent::Networks)
        }
        (EventMessageTypeEnum::SERVICE, _) => Some(EngineEvent::Services),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::{io, pin::pin, time::UNIX_EPOCH};

    use axum::{
        Router,
        extract::Query,
        http::{StatusCode, Uri},
    };
    use serde_json::json;
    use tokio::{net::UnixListener, task::JoinSet};

    use super::*;

    /// Answers like a Docker whose container got a signal at the very time from which events are wanted. It
    /// refuses signals, so that a test sees them.
    async fn docker(
        uri: Uri,
        Query(query): Query<BTreeMap<String, String>>,
    ) -> (StatusCode, String) {
        let reply = match uri.path().rsplit('/').next() {
            Some("version") => json!({"ApiVersion": "1.41"}),
            Some("events") => json!({
                "Type": "container",
                "Action": "kill",
                "Actor": {"ID": "web", "Attributes": {"signal": "15"}},
                "timeNano": query["since"].replace('.', "").parse::<i64>().unwrap(),
            }),
            Some("kill") => {
                let reply = json!({"message": format!("got {}", query["signal"])});
                return (StatusCode::CONFLICT, reply.to_string());
            }
            _ => json!({"Id": "web", "State": {"StartedAt": "1970-01-01T00:01:00.25Z"}}),
        };
        (StatusCode::OK, format!("{reply}\n"))
    }

    async fn connect(directory: &Path) -> (Engine, JoinSet<io::Result<()>>) {
        let path = directory.join("docker.sock");
        let listener = UnixListener::bind(&path).unwrap();
        let mut server = JoinSet::new();
        server.spawn(axum::serve(listener, Router::new().fallback(docker)).into_future());
        (Engine::connect(&path).await.unwrap(), server)
    }

    #[tokio::test]
    async fn a_container_that_was_started_again_gets_no_signal_of_its_last_run() {
        let directory = tempfile::tempdir().unwrap();
        let (engine, _server) = connect(directory.path()).await;
        let running = engine.container("web").await.unwrap();
        let earlier = Container {
            started_ns: running.started_ns - 1,
            ..running.clone()
        };

        engine.signal(&earlier, "SIGTERM").await.unwrap();
        let sent = engine.signal(&running, "SIGTERM").await.unwrap_err();

        assert_eq!(sent.to_string(), "Docker refuses: got SIGTERM");
    }

    #[tokio::test]
    async fn events_begin_at_the_call_and_have_the_same_clock_as_starts() {
        let directory = tempfile::tempdir().unwrap();
        let (engine, _server) = connect(directory.path()).await;
        let now = || UNIX_EPOCH.elapsed().unwrap().as_nanos().cast_signed();

        let before = now();
        let mut events = pin!(engine.events());
        let call = before..=now();
        let container = engine.container("web").await.unwrap();
        let event = events.next().await.unwrap().unwrap();

        assert_eq!(container.started_ns, 60_250_000_000);
        assert!(
            matches!(event, EngineEvent::Signalled { at_ns, .. } if call.contains(&at_ns)),
            "{event:?}"
        );
    }
}
