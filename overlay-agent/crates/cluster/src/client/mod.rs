//! The client for the managers' API. It knows several managers, and finds one that responds.

mod answer;
mod backoff;
mod backup;
mod connection;
mod error;
mod failover;
mod join;
mod lines;
mod options;
mod pool;
mod probe;
mod round;
#[cfg(test)]
mod tests;
mod watch;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, SystemTime, UNIX_EPOCH},
};

pub use backoff::{Backoff, Jitter};
use bytes::Bytes;
pub use error::ClientError;
use http_body_util::Full;
use hyper::{Method, Request, Response, StatusCode};
pub use join::{Join, NewNode, join};
pub use options::{ClientOptions, Timing};
use overlay_model::{NodeId, RequestId};
use parking_lot::{Mutex, MutexGuard};
pub use probe::Greeted;
use rustls::ClientConfig;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::watch::{Receiver, Sender},
    time::{Instant, timeout_at},
};
pub use watch::{Watch, Watched};

use self::{
    connection::{Connection, Exchange},
    pool::Pool,
    round::Round,
};
use super::{
    consensus::RaftCall,
    pki::tls::Tls,
    server::{
        Host, Numbered, Path, ReleaseRequest, Released, Relocated, RenewRequest, Renewed, headers,
    },
};

/// Maximum number of remembered addresses besides those that the managers report.
const MAX_OBSERVED: usize = 16;

/// A client of the managers. Clones share their state and connections.
#[derive(Clone, Debug)]
pub struct Client {
    shared: Arc<Shared>,
}

struct Shared {
    source: Source,
    options: ClientOptions,
    managers: Mutex<Managers>,
    pool: Pool,
    /// When a manager last sent something on a watch, seconds since 1970; 0 before that.
    heard: AtomicU64,
    /// The last change that this node has made.
    written: Sender<Option<watch::Written>>,
    /// The address of the original machine, if this one is a copy of it.
    original: Mutex<Option<IpAddr>>,
    /// The newest generation of commands that each manager knows, by its last response.
    commands: Mutex<BTreeMap<NodeId, u32>>,
}

#[derive(Clone, Copy)]
struct Target {
    manager: SocketAddr,
    /// Only this node is accepted at that address.
    node: Option<NodeId>,
}

/// The TLS configuration of new connections.
enum Source {
    /// For a host that is not a node yet.
    Token(Arc<ClientConfig>),
    /// For a node; its certificate and roots change over time.
    Node(Receiver<Arc<Tls>>),
}

#[derive(Default)]
struct Managers {
    known: Vec<SocketAddr>,
    /// Other addresses where managers may be.
    observed: BTreeSet<SocketAddr>,
    /// Addresses to try while no manager is found.
    guessed: Vec<SocketAddr>,
    /// The manager that responded last: probably the leader.
    preferred: Option<SocketAddr>,
    /// Addresses where managers have authenticated; they may differ from the reported ones.
    found: BTreeMap<NodeId, SocketAddr>,
    /// Other addresses observed for managers, and whether the last attempt used them.
    seen: BTreeMap<NodeId, (SocketAddr, bool)>,
}

impl Managers {
    fn all(&self) -> Vec<SocketAddr> {
        let all = self.known.iter().chain(&self.observed);
        all.chain(&self.guessed).copied().collect()
    }

    /// The address to try for a manager that is reported to be at `reported`. While it is not found, the reported and
    /// the observed address alternate: it may have moved back.
    fn address_to_try(&mut self, node: NodeId, reported: SocketAddr) -> SocketAddr {
        if let Some(found) = self.found.get(&node) {
            return *found;
        }
        let Some((seen, was_there)) = self.seen.get_mut(&node) else {
            return reported;
        };
        *was_there = !*was_there;
        if *was_there { *seen } else { reported }
    }

    fn observe_address(&mut self, manager: SocketAddr) {
        if !self.known.contains(&manager) && self.observed.len() < MAX_OBSERVED {
            self.observed.insert(manager);
        }
    }
}

impl Client {
    /// A client of these managers. New connections use the latest `tls`.
    pub fn new(tls: Receiver<Arc<Tls>>, managers: Vec<SocketAddr>, options: ClientOptions) -> Self {
        Self::with_source(Source::Node(tls), managers, options)
    }

    fn with_source(source: Source, known: Vec<SocketAddr>, options: ClientOptions) -> Self {
        let managers = Managers {
            known,
            ..Managers::default()
        };
        Self {
            shared: Arc::new(Shared {
                source,
                options,
                managers: Mutex::new(managers),
                pool: Pool::default(),
                heard: AtomicU64::new(0),
                written: Sender::default(),
                original: Mutex::default(),
                commands: Mutex::default(),
            }),
        }
    }

    /// When a manager last sent this node something on a watch, seconds since 1970. `None`: not since this client was
    /// created.
    pub fn heard(&self) -> Option<u64> {
        let heard = self.shared.heard.load(Ordering::Relaxed);
        (heard > 0).then_some(heard)
    }

    /// The address of the original machine, if a manager has reported that this one is a copy of it.
    pub fn original(&self) -> Option<IpAddr> {
        *self.shared.original.lock()
    }

    fn note_original<B>(&self, response: &Response<B>) {
        if let Some(reported) = headers::original(response.headers()) {
            *self.shared.original.lock() = Some(reported);
        }
    }

    /// The newest generation of commands that a manager knows, by its last response to this client.
    pub(crate) fn commands_of(&self, manager: NodeId) -> Option<u32> {
        self.shared.commands.lock().get(&manager).copied()
    }

    fn note_commands(&self, exchange: &Exchange) {
        let commands = headers::commands(exchange.response.headers());
        let manager = exchange.connection.node;
        self.shared.commands.lock().insert(manager, commands);
    }

    fn note_heard(&self) {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let seconds = now.map_or(1, |now| now.as_secs());
        self.shared.heard.store(seconds, Ordering::Relaxed);
    }

    /// Sets the current managers. A swarm has at least one, so an empty list changes nothing. The previous ones are
    /// remembered until one of the new ones responds: the new ones may not be ready yet.
    pub fn set_managers(&self, known: Vec<SocketAddr>) {
        if known.is_empty() {
            return;
        }
        let mut managers = self.managers();
        let before = std::mem::replace(&mut managers.known, known);
        for manager in before {
            managers.observe_address(manager);
        }
        let all = managers.all();
        drop(managers);
        self.shared.pool.keep_only(&all);
    }

    /// Addresses where managers are, or may be.
    pub fn all_managers(&self) -> Vec<SocketAddr> {
        self.managers().all()
    }

    /// Adds an observed address of a manager that may have moved. Requests try it like the others until the managers
    /// report their addresses, and consensus tries it for this manager.
    pub fn observe_address(&self, node: NodeId, address: SocketAddr) {
        let mut managers = self.managers();
        managers.observe_address(address);
        if managers
            .seen
            .get(&node)
            .is_none_or(|(seen, _)| *seen != address)
        {
            managers.found.remove(&node);
            managers.seen.insert(node, (address, false));
        }
    }

    /// Records that a manager has responded. If it is a current one, the other addresses are no longer needed.
    fn note_answer(&self, manager: SocketAddr) {
        let mut managers = self.managers();
        managers.preferred = Some(manager);
        if managers.known.contains(&manager) {
            managers.observed.clear();
            managers.guessed.clear();
        }
    }

    /// Also tries these addresses while no manager is found: any node may have become one meanwhile.
    pub fn guess(&self, managers: Vec<SocketAddr>) {
        self.managers().guessed = managers;
    }

    /// Sends a request to the state machine. The same `id` identifies the same request.
    ///
    /// # Errors
    /// After a refusal nothing was executed. After any other error it may have been; repeating the request with the
    /// same `id` shows the result.
    pub async fn request<Q: Serialize + Sync, R: DeserializeOwned>(
        &self,
        id: RequestId,
        request: &Q,
    ) -> Result<R, ClientError> {
        self.ask(Path::Request, &Numbered { id, request }).await
    }

    /// Requests a new certificate for the key that signed `csr` (PKCS #10 in PEM).
    pub async fn renew(&self, csr: String) -> Result<Renewed, ClientError> {
        self.ask(Path::Renew, &RenewRequest { csr }).await
    }

    /// Watches the cluster's state from after `index` on; `None`: from the beginning.
    pub fn watch<C: DeserializeOwned>(&self, index: Option<u64>) -> Watch<C> {
        Watch::new(self.clone(), index)
    }

    /// Asks whether the managers no longer need this node's log, so that it can be deleted. `holds_log` says whether
    /// there is one; a manager that still has its log keeps it.
    pub async fn release(&self, holds_log: bool) -> Result<Released, ClientError> {
        self.ask(Path::Release, &ReleaseRequest { holds_log }).await
    }

    /// Reports this node's current host name and addresses.
    pub async fn relocate(&self, host: &Host) -> Result<(), ClientError> {
        let Relocated {} = self.ask(Path::Relocate, host).await?;
        Ok(())
    }

    /// Sends one consensus message to the manager `to`, without retries. `address` is its reported address; nothing is
    /// sent to any other node that responds there.
    ///
    /// The call continues if the future is dropped, so that a slow connection is ready for the next call.
    pub async fn raft(
        &self,
        to: NodeId,
        address: SocketAddr,
        call: RaftCall,
        body: Bytes,
        time_limit: Duration,
    ) -> Result<Bytes, ClientError> {
        let client = self.clone();
        let deadline = Instant::now() + time_limit;
        let manager = self.managers().address_to_try(to, address);
        #[expect(
            clippy::disallowed_methods,
            reason = "consensus drops a call after a heartbeat; it ends by its deadline"
        )]
        let calling = tokio::spawn(async move {
            let target = Target {
                manager,
                node: Some(to),
            };
            let called = client
                .attempt(target, Path::Raft(call), body, deadline)
                .await;
            if called.as_ref().is_err_and(|error| !error.is_refusal()) {
                // It may have left the address where it was last found.
                client
                    .managers()
                    .found
                    .retain(|node, found| (*node, *found) != (to, manager));
            }
            called
        });
        calling
            .await
            .unwrap_or(Err(ClientError::TimedOut { manager }))
    }

    async fn ask<Q: Serialize + Sync, R: DeserializeOwned>(
        &self,
        path: Path,
        request: &Q,
    ) -> Result<R, ClientError> {
        let body = serde_json::to_vec(request).map_err(ClientError::Encode)?;
        let (manager, answer) = self.ask_any(path, body.into()).await?;
        answer::parse(manager, &answer)
    }

    async fn attempt(
        &self,
        target: Target,
        path: Path,
        body: Bytes,
        deadline: Instant,
    ) -> Result<Bytes, ClientError> {
        let Target { manager, node } = target;
        let mut is_sent = false;
        let asking = async {
            let mut request = |connection: &Connection| {
                is_sent = true;
                let mut request =
                    request(self, manager, Method::POST, path.as_str(), body.clone())?;
                // Consensus orders its messages itself.
                if node.is_none() {
                    let timeout = deadline.saturating_duration_since(connection.last_event);
                    headers::add_timeout(request.headers_mut(), timeout);
                }
                Ok::<_, ClientError>(request)
            };
            let idle = self.shared.pool.take(manager, &self.config());
            if let Some(connection) = idle.filter(|it| node.is_none_or(|node| it.node == node)) {
                let request = request(&connection)?;
                match connection.send(manager, request).await {
                    Ok(exchange) => return self.finish(manager, exchange).await,
                    // It was closed while it was idle.
                    Err(error) if error.is_lost_connection() => (),
                    Err(error) => return Err(error),
                }
            }
            let connection = self.connect(manager).await?;
            if let Some(wanted) = node
                && connection.node != wanted
            {
                let found = connection.node;
                return Err(ClientError::OtherManager {
                    manager,
                    found,
                    wanted,
                });
            }
            let request = request(&connection)?;
            let exchange = connection.send(manager, request).await?;
            self.finish(manager, exchange).await
        };
        match timeout_at(deadline, asking).await {
            Ok(ended) => ended,
            Err(_elapsed) if is_sent => Err(ClientError::Unanswered { manager }),
            Err(_elapsed) => Err(ClientError::TimedOut { manager }),
        }
    }

    async fn finish(&self, manager: SocketAddr, exchange: Exchange) -> Result<Bytes, ClientError> {
        self.note_original(&exchange.response);
        self.note_commands(&exchange);
        let status = exchange.response.status();
        let (body, connection) = answer::receive(manager, exchange).await?;
        if let Some(connection) = connection {
            self.shared.pool.give_back(manager, connection);
        }
        if status == StatusCode::OK {
            Ok(body)
        } else {
            Err(answer::refusal(manager, status, &body))
        }
    }

    async fn connect(&self, manager: SocketAddr) -> Result<Connection, ClientError> {
        let connection = connection::connect(&self.shared.options, manager, self.config()).await?;
        self.managers().found.insert(connection.node, manager);
        Ok(connection)
    }

    fn config(&self) -> Arc<ClientConfig> {
        match &self.shared.source {
            Source::Token(config) => Arc::clone(config),
            Source::Node(tls) => Arc::clone(tls.borrow().client()),
        }
    }

    fn round(&self) -> Round {
        let managers = self.managers();
        let all = managers.all();
        let (known, others) = all.split_at(managers.known.len());
        Round::new(
            known,
            others,
            managers.preferred,
            self.shared.options.jitter.next(),
        )
    }

    fn managers(&self) -> MutexGuard<'_, Managers> {
        self.shared.managers.lock()
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

/// Builds a request. A node adds its agent's headers; a host that is not a node yet does not.
fn request(
    client: &Client,
    manager: SocketAddr,
    method: Method,
    path: &str,
    body: Bytes,
) -> Result<Request<Full<Bytes>>, ClientError> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(hyper::header::HOST, manager.to_string())
        .body(Full::new(body));
    let mut request = request.map_err(ClientError::Build)?;
    if let Source::Node(tls) = &client.shared.source {
        let now = tls.borrow().clock().now();
        headers::add_agent(request.headers_mut(), now);
    }
    Ok(request)
}
