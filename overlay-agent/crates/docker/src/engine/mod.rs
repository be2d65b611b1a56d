//! A client for the Docker Engine API: networks, containers and events here, the objects of Docker's swarm in `swarm`.
//!
//! It reads only the fields that the agent uses, and lists object by object. So no value that a later Docker adds, and
//! no single object, makes a reply unreadable.

mod http;
mod objects;
mod replies;
mod swarm;
#[cfg(test)]
mod tests;
mod whole;

use std::{
    collections::BTreeMap,
    io,
    path::{Path, PathBuf},
    time::{Duration, UNIX_EPOCH},
};

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _, future, stream};
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::timeout;

use self::http::escaped;
pub use self::{
    objects::{
        Container, ContainerEndpoint, ContainerEvent, ContainerId, ContainerState, EngineConfig,
        EngineEvent, EngineNetwork, EngineNode, EngineService, EngineTask, EngineTokens,
        ListedContainer, Listing, LocalNode, Signal, SwarmSettings, Unreadable,
    },
    whole::{
        Attachment, Connections, EndpointSpec, IpamSpec, NetworkSpec, ServiceSpec, SubnetSpec,
        TaskSpec, UpdateStatus, Version, WholeNetwork, WholeService,
    },
};
use super::NETWORK_OPTION;

/// How long an answer may take. Docker does not answer while it waits for a driver.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The minor number of the API version that is requested: 1.48 is Docker 28's, the first with networks without IPv4.
const API_VERSION: u16 = 48;

/// Docker on this host.
#[derive(Clone, Debug)]
pub struct Engine {
    socket: PathBuf,
    /// The minor number of the API version in use.
    version: u16,
    release: String,
}

#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    #[error("could not connect to Docker at {}", .socket.display())]
    Unreachable { socket: PathBuf, source: io::Error },
    #[error("Docker returned an error: {message}")]
    Refused { status: u16, message: String },
    #[error("Docker has stopped")]
    Ended,
    #[error("Docker did not respond within {} seconds", TIMEOUT.as_secs())]
    TimedOut,
    #[error("the request to Docker failed")]
    Failed(#[source] io::Error),
    #[error("invalid name: Docker has no object that is named `.` or `..`")]
    DotsAsName,
    #[error("could not read Docker's response")]
    Malformed(#[from] serde_json::Error),
}

impl EngineError {
    /// Whether the object does not exist.
    pub fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { status: 404, .. } | Self::DotsAsName)
    }
}

impl Engine {
    /// Connects to Docker. One that does not support the usual API version is asked for the nearest that it has.
    pub async fn connect(socket: &Path) -> Result<Self, EngineError> {
        let reply = exchange(socket, Method::GET, "/version", None).await?;
        let minor = |key: &str| reply[key].as_str()?.strip_prefix("1.")?.parse::<u16>().ok();
        let newest = minor("ApiVersion").unwrap_or(API_VERSION);
        let oldest = minor("MinAPIVersion").unwrap_or_default();
        Ok(Self {
            socket: socket.to_owned(),
            version: API_VERSION.min(newest).max(oldest),
            release: reply["Version"].as_str().unwrap_or_default().to_owned(),
        })
    }

    /// Docker's version, such as `28.5.2+dfsg1`.
    pub fn release(&self) -> &str {
        &self.release
    }

    /// The networks of every driver. While Docker's swarm has no leader, and on its workers, the list has only those that
    /// containers of this host use, and nothing in the reply says so.
    pub async fn networks(&self) -> Result<Listing<EngineNetwork>, EngineError> {
        self.list("/networks", replies::network).await
    }

    /// A network, by name or identifier.
    pub async fn network(&self, name: &str) -> Result<Option<EngineNetwork>, EngineError> {
        let path = format!("/networks/{}", escaped(name));
        Ok(if_found(self.get(&path).await)?.map(replies::network))
    }

    /// Creates a network. One that stands for a network of the cluster gets its addresses from the same driver.
    pub async fn create_network(&self, wanted: &EngineNetwork) -> Result<(), EngineError> {
        let of_cluster = wanted.network.iter();
        let of_cluster: BTreeMap<String, String> = of_cluster
            .map(|name| (NETWORK_OPTION.to_owned(), name.clone()))
            .collect();
        let mut options = wanted.options.clone();
        options.extend(of_cluster.clone());
        let has = |is_ipv4| {
            let mut subnets = wanted.subnets.iter();
            subnets.any(|(subnet, _)| subnet.addr().is_ipv4() == is_ipv4)
        };
        let subnets = wanted.subnets.iter();
        let subnets: Vec<Value> = subnets
            .map(|(subnet, gateway)| json!({"Subnet": subnet, "Gateway": gateway}))
            .collect();
        let ipam_driver = wanted.network.as_ref().map(|_| &wanted.driver);
        let request = json!({
            "Name": wanted.name,
            "Driver": wanted.driver,
            "Internal": wanted.is_internal,
            // Docker before 28 ignores this, and asks for an IPv4 subnet.
            "EnableIPv4": has(true),
            "EnableIPv6": has(false),
            "IPAM": {"Driver": ipam_driver, "Config": subnets, "Options": of_cluster},
            "Options": options,
            "Labels": wanted.labels,
        });
        self.post("/networks/create", Some(request)).await
    }

    pub async fn remove_network(&self, id: &str) -> Result<(), EngineError> {
        self.delete("networks", id).await
    }

    /// A container, by name or identifier.
    pub async fn container(&self, id: &str) -> Result<Container, EngineError> {
        let path = format!("/containers/{}/json", escaped(id));
        self.get(&path).await.map(replies::container)
    }

    /// The containers that run, are paused, or are about to restart.
    pub async fn running(&self) -> Result<Listing<ListedContainer>, EngineError> {
        self.list("/containers/json", replies::listed_container)
            .await
    }

    /// All containers, whether they run or not.
    pub async fn containers(&self) -> Result<Vec<ListedContainer>, EngineError> {
        self.containers_with(&json!({})).await
    }

    /// The container with this identifier, if it exists.
    pub async fn listed(&self, id: &ContainerId) -> Result<Option<ListedContainer>, EngineError> {
        Ok(self
            .containers_with(&json!({"id": [id.as_str()]}))
            .await?
            .pop())
    }

    /// The containers on a network that have never run.
    pub async fn unstarted(&self, network: &str) -> Result<Vec<ListedContainer>, EngineError> {
        self.containers_with(&json!({"network": [network], "status": ["created"]}))
            .await
    }

    /// The containers on any of these networks, whether they run or not.
    pub async fn containers_on(
        &self,
        networks: &[&str],
    ) -> Result<Vec<ListedContainer>, EngineError> {
        self.containers_with(&json!({"network": networks})).await
    }

    /// The containers that have run, and do not now.
    pub async fn exited(&self) -> Result<Vec<ListedContainer>, EngineError> {
        self.containers_with(&json!({"status": ["exited"]})).await
    }

    pub async fn start(&self, id: &ContainerId) -> Result<(), EngineError> {
        self.post(&format!("/containers/{}/start", escaped(id.as_str())), None)
            .await
    }

    /// The containers that have a label, whether they run or not.
    pub async fn labelled(&self, label: &str) -> Result<Vec<ListedContainer>, EngineError> {
        self.containers_with(&json!({"label": [label]})).await
    }

    /// The containers that are tasks of Docker Swarm, whether they run or not.
    pub async fn task_containers(&self) -> Result<Vec<ListedContainer>, EngineError> {
        let mut listed = self.labelled(replies::SWARM_SERVICE).await?;
        listed.retain(|it| it.swarm_service.is_some());
        Ok(listed)
    }

    async fn containers_with(&self, filter: &Value) -> Result<Vec<ListedContainer>, EngineError> {
        let path = format!("/containers/json?all=1&{}", filters(filter));
        let reply = fetch(&self.socket, Method::GET, &self.target(&path), None).await?;
        let read = |item| replies::read(item).map(replies::listed_container);
        let listed = replies::items(&reply)?.map(|item| item.and_then(read));
        Ok(listed.collect::<Result<_, _>>()?)
    }

    /// The options that this dockerd adds to networks.
    pub fn network_defaults(&self) -> io::Result<crate::defaults::NetworkDefaults> {
        crate::defaults::NetworkDefaults::read(&self.socket)
    }

    /// Whether a managed plugin is installed and enabled.
    pub async fn has_plugin(&self, name: &str) -> Result<bool, EngineError> {
        let found = if_found(self.get(&format!("/plugins/{}/json", escaped(name))).await)?;
        Ok(found.as_ref().is_some_and(replies::is_enabled))
    }

    /// The labels that containers inherit from an image.
    pub async fn image_labels(&self, id: &str) -> Result<BTreeMap<String, String>, EngineError> {
        let path = format!("/images/{}/json", escaped(id));
        Ok(replies::image_labels(self.get(&path).await?))
    }

    pub async fn signal(&self, id: &ContainerId, signal: &str) -> Result<(), EngineError> {
        let (id, signal) = (escaped(id.as_str()), escaped(signal));
        self.post(&format!("/containers/{id}/kill?signal={signal}"), None)
            .await
    }

    /// What happens from now on. Ends with the connection. Read it without pause: Docker drops events for a slow reader.
    pub fn events(&self) -> impl Stream<Item = Result<EngineEvent, EngineError>> + use<> {
        let kinds =
            filters(&json!({"type": ["container", "network", "service", "node", "config"]}));
        // The request is only sent when the stream is polled.
        let now = UNIX_EPOCH.elapsed().unwrap_or_default();
        let (seconds, nanoseconds) = (now.as_secs(), now.subsec_nanos());
        let target = self.target(&format!("/events?since={seconds}.{nanoseconds:09}&{kinds}"));
        let socket = self.socket.clone();
        let lines = stream::once(async move {
            let response = http::send(&socket, Method::GET, &target, None).await;
            response.map(http::lines)
        });
        let lines = lines.try_flatten();
        lines.try_filter_map(|line| future::ok(replies::event(&line)))
    }

    fn target(&self, path: &str) -> String {
        format!("/v1.{}{path}", self.version)
    }

    async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, EngineError> {
        let reply = exchange(&self.socket, Method::GET, &self.target(path), None).await?;
        Ok(replies::read(reply)?)
    }

    async fn list<R: DeserializeOwned, T>(
        &self,
        path: &str,
        convert: fn(R) -> T,
    ) -> Result<Listing<T>, EngineError> {
        let reply = fetch(&self.socket, Method::GET, &self.target(path), None).await?;
        Ok(replies::listing(&reply, convert)?)
    }

    async fn post(&self, path: &str, body: Option<Value>) -> Result<(), EngineError> {
        let reply = exchange(&self.socket, Method::POST, &self.target(path), body).await;
        reply.map(drop)
    }

    /// Succeeds if the object is gone already.
    async fn delete(&self, collection: &str, id: &str) -> Result<(), EngineError> {
        let target = self.target(&format!("/{collection}/{}", escaped(id)));
        if_found(exchange(&self.socket, Method::DELETE, &target, None).await).map(drop)
    }
}

/// Sends a request and reads the whole reply; `null` if it is empty.
pub(crate) async fn exchange(
    socket: &Path,
    method: Method,
    target: &str,
    body: Option<Value>,
) -> Result<Value, EngineError> {
    let reply = fetch(socket, method, target, body).await?;
    if reply.trim_ascii().is_empty() {
        return Ok(Value::Null);
    }
    Ok(serde_json::from_slice(&reply)?)
}

async fn fetch(
    socket: &Path,
    method: Method,
    target: &str,
    body: Option<Value>,
) -> Result<Bytes, EngineError> {
    let whole = async {
        let response = http::send(socket, method, target, body).await?;
        Ok(response.bytes().await?)
    };
    let reply = timeout(TIMEOUT, whole).await;
    reply.map_err(|_elapsed| EngineError::TimedOut)?
}

/// The part of a query that selects objects.
fn filters(values: &Value) -> String {
    format!("filters={}", escaped(&values.to_string()))
}

fn if_found<T>(reply: Result<T, EngineError>) -> Result<Option<T>, EngineError> {
    match reply {
        Err(error) if error.is_not_found() => Ok(None),
        reply => reply.map(Some),
    }
}
