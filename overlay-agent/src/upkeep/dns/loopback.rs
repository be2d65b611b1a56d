//! Answers at 127.0.0.11 inside containers, as Docker's resolver does, so that their own firewalls and routes do not get
//! in the way.
//!
//! A socket keeps its namespace alive, and with it the endpoints. So only Docker's containers get sockets at once, and
//! others after their first query to that address.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    io,
    net::{SocketAddr, UdpSocket},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use overlay_datapath::bpf::DnsWantedEvents;
use overlay_dns::{Listening, Responder, Sockets};
use overlay_model::{Attachment, NamespaceId, chain};
use socket2::{Domain, Socket, Type};
use tokio::{
    fs,
    sync::{Notify, Semaphore, mpsc},
    task::{JoinSet, coop::consume_budget, spawn_blocking},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    clients::Containers,
    handover::{disconnect_clients, has_docker_taken_over, may_have_clients, must_wait},
    stored::Listener,
};
use crate::{
    host_network::DNS_PORT,
    owner::EndpointChange,
    problems::{Kind, Problem, RETRYING},
};

const SERVER: SocketAddr = DnsWantedEvents::SERVER;
const FALLBACK: SocketAddr = DnsWantedEvents::FALLBACK;

/// Time between two looks whether anything else still keeps a namespace. Its endpoints outlive it by that much.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);

/// The same for Docker's containers, whose endpoints Docker removes itself.
const DOCKERS_LOOK_INTERVAL: Duration = Duration::from_secs(30);

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// Limits the threads that enter containers. After a start, hundreds of them would keep the runtime from answering at the sockets
/// that they have just bound.
static THREADS: Semaphore = Semaphore::const_new(4);

/// What tells that a container needs sockets, or no longer.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) queries: DnsWantedEvents,
    pub(crate) changes: mpsc::UnboundedReceiver<EndpointChange>,
}

struct Servers {
    containers: Arc<Containers>,
    responder: Arc<Responder>,
    /// By the namespace's cookie.
    running: BTreeMap<u64, Server>,
    tasks: JoinSet<()>,
    /// Each ends with a cookie if that namespace needs sockets.
    checks: JoinSet<Option<u64>>,
}

/// Runs until the ring buffer fails.
pub(super) async fn run(
    containers: Arc<Containers>,
    responder: Arc<Responder>,
    mut inputs: Inputs,
) -> io::Result<()> {
    let shared = Arc::clone(&containers.0);
    let mut servers = Servers {
        containers,
        responder,
        running: BTreeMap::new(),
        tasks: JoinSet::new(),
        checks: JoinSet::new(),
    };
    let present = shared.directory().list();
    // This also closes a single socket that a killed agent has left.
    let has_sockets = |cookie| matches!(Listener::Loopback(cookie).stored(), Ok(Some(_)));
    shared.names.has_loopback.store(true, Ordering::Relaxed);
    let has_docker_taken_over = has_docker_taken_over(&shared);
    for endpoint in &present {
        let is_stored = endpoint.cookie.is_some_and(has_sockets);
        if endpoint.is_dockers || is_stored {
            servers.start(endpoint, has_docker_taken_over && !is_stored);
        } else {
            servers.check(endpoint);
        }
    }
    loop {
        tokio::select! {
            Some(_stopped) = servers.tasks.join_next() => {}
            Some(checked) = servers.checks.join_next() => if let Some(cookie) = checked? {
                servers.start_for(cookie);
            },
            cookie = inputs.queries.next() => servers.start_for(cookie?),
            Some(change) = inputs.changes.recv() => servers.follow(&change),
        }
        consume_budget().await;
    }
}

impl Servers {
    fn follow(&mut self, change: &EndpointChange) {
        match change {
            EndpointChange::Attached(endpoint) if endpoint.is_dockers => {
                self.start(endpoint, false);
            }
            EndpointChange::Attached(endpoint) => self.check(endpoint),
            EndpointChange::Detached(endpoint) => self.stop_if_last(endpoint),
        }
        let (EndpointChange::Attached(endpoint) | EndpointChange::Detached(endpoint)) = change;
        if let Some(server) = endpoint.cookie.and_then(|it| self.running.get(&it)) {
            server.networks_changed.notify_one();
        }
    }

    /// If an engine's resolver has drawn our port, the programs send it all queries, and report none.
    fn check(&mut self, endpoint: &Attachment) {
        let containers = Arc::clone(&self.containers);
        let (namespace, cookie) = (endpoint.namespace, endpoint.cookie);
        self.checks.spawn_blocking(move || {
            cookie.filter(|_| matches!(containers.has_server(namespace), Ok(true)))
        });
    }

    fn start_for(&mut self, cookie: u64) {
        if self.running.contains_key(&cookie) {
            return;
        }
        let shared = Arc::clone(&self.containers.0);
        if let Some(endpoint) = shared
            .directory()
            .iter()
            .find(|it| it.cookie == Some(cookie))
        {
            self.start(endpoint, false);
        }
    }

    /// An endpoint has no cookie until Docker has moved its interface into the container. With `waits_for_zone`, Docker's resolver
    /// goes on answering until the agent knows the names of other nodes.
    fn start(&mut self, endpoint: &Attachment, waits_for_zone: bool) {
        let Some(cookie) = endpoint.cookie else {
            return;
        };
        self.running.entry(cookie).or_insert_with(|| {
            let server = Server {
                containers: Arc::clone(&self.containers),
                namespace: endpoint.namespace,
                cookie,
                is_dockers: endpoint.is_dockers,
                networks_changed: Arc::default(),
                stop: CancellationToken::new(),
            };
            let (own, responder, name) = (
                server.clone(),
                Arc::clone(&self.responder),
                endpoint.name.clone(),
            );
            // Stored sockets stay open if the task is dropped, as when the agent stops.
            self.tasks.spawn(async move {
                if waits_for_zone {
                    own.containers.0.names.until_ready().await;
                }
                own.stop
                    .run_until_cancelled(own.run(&responder, &name))
                    .await;
                own.close();
                own.report(None);
            });
            server
        });
    }

    fn stop_if_last(&mut self, detached: &Attachment) {
        let directory = self.containers.0.directory();
        let mut others = directory.all_of_namespace(detached.namespace);
        if let Some(cookie) = detached.cookie
            && others.all(|other| other.cookie != detached.cookie)
            && let Some(server) = self.running.remove(&cookie)
        {
            server.stop.cancel();
        }
    }
}

/// The server of one namespace.
#[derive(Clone)]
struct Server {
    containers: Arc<Containers>,
    namespace: NamespaceId,
    cookie: u64,
    is_dockers: bool,
    networks_changed: Arc<Notify>,
    stop: CancellationToken,
}

impl Server {
    async fn run(&self, responder: &Arc<Responder>, endpoint: &str) {
        loop {
            let Err(error) = self.serve(responder).await;
            self.close();
            let is_gone = error.kind() == io::ErrorKind::NotFound;
            self.report((!is_gone).then(|| self.problem(endpoint, &error)));
            sleep(RETRY_INTERVAL).await;
        }
    }

    fn problem(&self, endpoint: &str, error: &io::Error) -> Problem {
        let result = if self.is_dockers {
            "it cannot resolve service names"
        } else {
            "they must pass its firewall"
        };
        let detail = format!(
            "could not listen for DNS queries in {endpoint}, so {result}: {}",
            chain(error)
        );
        let remedy = if error.kind() == io::ErrorKind::AddrInUse {
            format!(
                "free TCP and UDP port {} or {} in the container",
                SERVER.port(),
                FALLBACK.port()
            )
        } else {
            RETRYING.to_owned()
        };
        Problem {
            is_outage: self.is_dockers,
            ..Problem::new(detail, remedy)
        }
    }

    fn report(&self, problem: Option<Problem>) {
        let problems = &self.containers.0.problems;
        problems.report(Kind::Names, &self.cookie.to_string(), problem);
    }

    async fn serve(&self, responder: &Arc<Responder>) -> io::Result<Infallible> {
        let sockets = match Listener::Loopback(self.cookie).stored()? {
            Some(sockets) => sockets,
            None => self.blocking(Self::bind).await?,
        };
        let sockets = Listening::on_loopback(sockets, self.namespace)?;
        self.containers
            .0
            .names
            .on_loopback
            .lock()
            .insert(self.cookie);
        self.report(None);
        tokio::select! {
            failed = self.store_while_needed(&sockets) => failed,
            error = sockets.answer(responder) => Err(error),
            error = self.watch() => Err(error),
        }
    }

    /// Queries wait in stored sockets. Other sockets close with the agent, and the programs leave the queries to Docker's resolver.
    async fn store_while_needed(&self, sockets: &Listening) -> io::Result<Infallible> {
        let (shared, listener) = (&self.containers.0, Listener::Loopback(self.cookie));
        let mut in_docker = shared.names.in_docker.subscribe();
        let mut with_policies = shared.names.with_policies.subscribe();
        loop {
            match must_wait(shared, self.namespace) {
                Some(true) if !listener.is_stored() => listener.store(sockets.descriptors())?,
                Some(false) => listener.close(),
                Some(true) | None => {}
            }
            tokio::select! {
                _ = in_docker.changed() => {}
                _ = with_policies.changed() => {}
                () = self.networks_changed.notified() => {}
            }
        }
    }

    fn close(&self) {
        self.containers
            .0
            .names
            .on_loopback
            .lock()
            .remove(&self.cookie);
        Listener::Loopback(self.cookie).close();
    }

    fn bind(&self) -> io::Result<Sockets> {
        let namespace = self.containers.open(self.namespace)?;
        // The kernel gives the inode of a namespace that has ended to the next one.
        if namespace.cookie().map_err(io::Error::other)? != self.cookie {
            return Err(io::ErrorKind::NotFound.into());
        }
        // Docker's resolver has a socket in each of its containers.
        let servers = 1 + u32::from(self.is_dockers);
        namespace.run(|| bind(servers)).map_err(io::Error::other)?
    }

    /// Ends when neither a file nor a process leads to the namespace.
    async fn watch(&self) -> io::Error {
        let interval = if self.is_dockers {
            DOCKERS_LOOK_INTERVAL
        } else {
            LOOK_INTERVAL
        };
        loop {
            let path = match self.blocking(Self::path).await {
                Ok(path) => path,
                Err(error) => return error,
            };
            sleep(interval).await;
            while self.is_at(&path).await {
                sleep(interval).await;
            }
        }
    }

    fn path(&self) -> io::Result<PathBuf> {
        Ok(self.containers.open(self.namespace)?.name().into())
    }

    async fn is_at(&self, path: &Path) -> bool {
        let NamespaceId { device, inode } = self.namespace;
        let found = fs::metadata(path).await;
        found.is_ok_and(|found| (found.dev(), found.ino()) == (device, inode))
    }

    async fn blocking<T: Send + 'static>(&self, task: fn(&Self) -> io::Result<T>) -> io::Result<T> {
        let (server, _turn) = (self.clone(), THREADS.acquire().await);
        spawn_blocking(move || task(&server)).await?
    }
}

/// `servers` is the number of UDP sockets of DNS servers that the namespace has afterwards.
fn bind(servers: u32) -> io::Result<Sockets> {
    let sockets = match bind_at(SERVER) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            bind_at(FALLBACK).inspect(|_| disconnect_clients(SERVER))
        }
        bound => bound,
    };
    if sockets.is_ok() && may_have_clients(servers) {
        disconnect_clients(SocketAddr::new(SERVER.ip(), DNS_PORT));
    }
    sockets
}

/// The programs redirect both protocols as soon as the UDP socket is bound.
fn bind_at(address: SocketAddr) -> io::Result<Sockets> {
    let bound = |kind| {
        let socket = Socket::new(Domain::IPV4, kind, None)?;
        // The loopback device may still be down.
        socket.set_freebind_v4(true)?;
        socket.set_reuse_address(kind == Type::STREAM)?;
        socket.bind(&address.into())?;
        io::Result::Ok(socket)
    };
    let tcp = bound(Type::STREAM)?;
    tcp.listen(BACKLOG)?;
    let udp = UdpSocket::from(bound(Type::DGRAM)?);
    Ok((udp, tcp.into()))
}
