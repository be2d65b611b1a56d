//! Answers at 127.0.0.11 inside containers, as Docker's resolver does, so that their own firewalls and routes do not get
//! in the way.
//!
//! A socket keeps its namespace alive, and with it the endpoints. So only Docker's containers get sockets at once, and
//! others after their first query to that address.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, UdpSocket},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use overlay_datapath::bpf::DnsWantedEvents;
use overlay_dns::{Responder, Sockets, serve_loopback};
use overlay_kernel::netlink::SocketDiagnosis;
use overlay_model::{Attachment, NamespaceId, chain};
use socket2::{Domain, Socket, Type};
use tokio::{
    fs,
    sync::mpsc,
    task::{JoinSet, coop::consume_budget, spawn_blocking},
    time::sleep,
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{clients::Containers, stored::Listener};
use crate::{
    owner::EndpointChange,
    plumbing::DNS_PORT,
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
    running: BTreeMap<u64, CancellationToken>,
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
    // Unlike `listens_in`, this closes a single socket that a killed agent has left.
    let has_sockets = |cookie| matches!(Listener::Loopback(cookie).stored(), Ok(Some(_)));
    shared.names.has_loopback.store(true, Ordering::Relaxed);
    for endpoint in &present {
        if endpoint.is_dockers || endpoint.cookie.is_some_and(has_sockets) {
            servers.start(endpoint);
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
            Some(change) = inputs.changes.recv() => match change {
                EndpointChange::Attached(endpoint) if endpoint.is_dockers => servers.start(&endpoint),
                EndpointChange::Attached(endpoint) => servers.check(&endpoint),
                EndpointChange::Detached(endpoint) => servers.stop_if_last(&endpoint),
            },
        }
        consume_budget().await;
    }
}

/// Whether the server has sockets in the namespace with this cookie.
pub(crate) fn listens_in(cookie: u64) -> bool {
    Listener::Loopback(cookie).is_stored()
}

impl Servers {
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
            self.start(endpoint);
        }
    }

    /// An endpoint has no cookie until Docker has moved its interface into the container.
    fn start(&mut self, endpoint: &Attachment) {
        let Some(cookie) = endpoint.cookie else {
            return;
        };
        self.running.entry(cookie).or_insert_with(|| {
            let server = Server {
                containers: Arc::clone(&self.containers),
                namespace: endpoint.namespace,
                cookie,
                is_dockers: endpoint.is_dockers,
            };
            let run = server
                .clone()
                .run(Arc::clone(&self.responder), endpoint.name.clone());
            let stop = CancellationToken::new();
            let run = stop.clone().run_until_cancelled_owned(run);
            // The sockets stay stored if the task is dropped, as when the agent stops.
            self.tasks.spawn(async move {
                run.await;
                Listener::Loopback(cookie).close();
                server.report(None);
            });
            stop
        });
    }

    fn stop_if_last(&mut self, detached: &Attachment) {
        let directory = self.containers.0.directory();
        let mut others = directory.all_of_namespace(detached.namespace);
        if let Some(cookie) = detached.cookie
            && others.all(|other| other.cookie != detached.cookie)
            && let Some(server) = self.running.remove(&cookie)
        {
            server.cancel();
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
}

impl Server {
    async fn run(self, responder: Arc<Responder>, endpoint: String) {
        loop {
            let error = match self.sockets().await {
                Ok(sockets) => {
                    self.report(None);
                    tokio::select! {
                        error = serve_loopback(&responder, sockets, self.namespace) => error,
                        error = self.watch() => error,
                    }
                }
                Err(error) => error,
            };
            Listener::Loopback(self.cookie).close();
            let is_gone = error.kind() == io::ErrorKind::NotFound;
            self.report((!is_gone).then(|| self.problem(&endpoint, &error)));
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

    async fn sockets(&self) -> io::Result<Sockets> {
        let listener = Listener::Loopback(self.cookie);
        match listener.stored()? {
            Some(sockets) => Ok(sockets),
            None => listener.store(self.blocking(Self::bind).await?),
        }
    }

    fn bind(&self) -> io::Result<Sockets> {
        let namespace = self.containers.open(self.namespace)?;
        // The kernel gives the inode of a namespace that has ended to the next one.
        if namespace.cookie().map_err(io::Error::other)? != self.cookie {
            return Err(io::ErrorKind::NotFound.into());
        }
        namespace.run(bind).map_err(io::Error::other)?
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
        let server = self.clone();
        spawn_blocking(move || task(&server)).await?
    }
}

fn bind() -> io::Result<Sockets> {
    let sockets = match bind_at(SERVER) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            bind_at(FALLBACK).inspect(|_| take_clients(SERVER.port()))
        }
        bound => bound,
    };
    sockets.inspect(|_| take_clients(DNS_PORT))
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

/// A socket stays with the resolver that it was connected to, and nginx keeps its own until it fails.
fn take_clients(port: u16) {
    let dockers = SocketAddr::new(SERVER.ip(), port);
    if let Err(error) = SocketDiagnosis::open().and_then(|mut it| it.end_udp_to(dockers)) {
        warn!(
            error = chain(&error),
            "could not close a container's connections to Docker's resolver; reload programs that cannot resolve service names"
        );
    }
}
