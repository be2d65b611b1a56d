//! A client for the Docker Engine API: networks, containers, services and events.

mod objects;
mod replies;
#[cfg(test)]
mod tests;

use std::{
    collections::HashMap,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bollard::{
    API_DEFAULT_VERSION, Docker,
    models::{Ipam, IpamConfig, NetworkCreateRequest, Task, TaskState as EngineTaskState},
    query_parameters::{
        EventsOptionsBuilder, InspectContainerOptions, KillContainerOptionsBuilder,
        ListContainersOptions, ListNetworksOptions, ListServicesOptions, ListTasksOptionsBuilder,
    },
};
use futures_util::{Stream, StreamExt as _};

pub use self::objects::{Container, ContainerEndpoint, EngineEvent, EngineNetwork, EngineService};
use self::replies::{container, event, network, service};
use super::NETWORK_OPTION;

/// How long an answer may take. Docker does not answer while it waits for a driver.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Docker on this host.
#[derive(Clone, Debug)]
pub struct Engine {
    docker: Docker,
    /// Whether this host was a manager of Docker's swarm when it was asked last.
    is_manager: Arc<AtomicBool>,
}

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("could not connect to Docker at {}", .socket.display())]
    Silent {
        socket: PathBuf,
        source: bollard::errors::Error,
    },
    #[error("Docker returned an error: {message}")]
    Refused { status: u16, message: String },
    #[error("Docker has stopped")]
    Ended,
    #[error("the request to Docker failed")]
    Failed {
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

impl Engine {
    /// Connects to Docker, and agrees on a version of its API.
    ///
    /// # Errors
    /// Docker is unreachable.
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

    /// Running tasks that Docker's managers are about to stop, as (service ID, task ID). They are signalled three
    /// seconds later.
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
        // If Docker does not say, the signal is sent: otherwise the container would be killed at its timeout.
        let now = self.container(id).await;
        if now.is_ok_and(|now| now.started_ns != container.started_ns) {
            return Ok(());
        }
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        let sent = self.docker.kill_container(id, Some(options)).await;
        sent.map_err(refused)
    }

    /// Creates the Docker network that represents a cluster network.
    ///
    /// # Errors
    /// Docker has another network of this name, or does not answer.
    pub async fn create_network(&self, wanted: &EngineNetwork) -> Result<(), EngineError> {
        let of_cluster = wanted.network.iter();
        let options: HashMap<String, String> = of_cluster
            .map(|name| (NETWORK_OPTION.to_owned(), name.clone()))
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
        found.await.map(container).map_err(refused)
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
