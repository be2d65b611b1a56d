//! The server's sockets at 127.0.0.11 inside containers. As with Docker's resolver, their own firewalls and routes do not get
//! in the way there.
//!
//! A socket keeps its namespace alive, and with it the endpoints. So only Docker's containers get sockets at once, and
//! others after their first query to that address.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, UdpSocket},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use overlay_datapath::bpf::DnsWantedEvents;
use overlay_dns::{Sockets, set_receive_buffer};
use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, NamespaceId, chain};
use socket2::{Domain, Socket, Type};
use tokio::{
    fs,
    sync::{Semaphore, mpsc},
    task::{JoinSet, coop::consume_budget, spawn_blocking},
    time::sleep,
};
use tokio_util::sync::CancellationToken;

use super::{
    connected::{disconnect_clients, may_have_clients},
    listeners::Served,
};
use crate::{
    host_network::{DNS_PORT, dns_server::Place, socket_lists},
    owner::EndpointChange,
    problems::{Kind, Problem, RETRYING},
    shared::Shared,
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

/// Holds what a container may ask while the server is replaced.
const RECEIVE_BUFFER: usize = 1 << 20;

/// Limits the threads that enter containers. After a start, hundreds of them would keep the server from answering at the sockets
/// that they have just bound.
static THREADS: Semaphore = Semaphore::const_new(4);

/// What tells that a container needs sockets, or no longer.
#[derive(Debug)]
pub(crate) struct Inputs {
    pub(crate) queries: DnsWantedEvents,
    pub(crate) changes: mpsc::UnboundedReceiver<EndpointChange>,
}

/// How a container gets its sockets.
enum Begin {
    Inherited(Sockets),
    AtOnce,
    /// Docker's resolver goes on answering until the agent knows the names of other nodes.
    WithZone,
}

struct Servers {
    shared: Arc<Shared>,
    /// By the namespace's cookie.
    running: BTreeMap<u64, Server>,
    tasks: JoinSet<()>,
    /// Each ends with a cookie if that namespace needs sockets.
    checks: JoinSet<Option<u64>>,
}

/// Runs until the ring buffer fails. It closes the inherited sockets of containers that are gone.
pub(super) async fn run(
    shared: &Arc<Shared>,
    mut inherited: BTreeMap<Place, Sockets>,
    mut inputs: Inputs,
) -> io::Result<()> {
    let mut servers = Servers {
        shared: Arc::clone(shared),
        running: BTreeMap::new(),
        tasks: JoinSet::new(),
        checks: JoinSet::new(),
    };
    let present = shared.directory().list();
    for endpoint in &present {
        let place = |address| endpoint.cookie.map(|cookie| Place { cookie, address });
        let mut places = [FALLBACK, SERVER].into_iter().filter_map(place);
        match places.find_map(|place| inherited.remove(&place)) {
            Some(sockets) => servers.start(endpoint, Begin::Inherited(sockets)),
            None if !endpoint.is_dockers => servers.check(endpoint),
            None if shared.settings.docker.is_for_swarm => servers.start(endpoint, Begin::WithZone),
            None => servers.start(endpoint, Begin::AtOnce),
        }
    }
    drop((present, inherited));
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
                self.start(endpoint, Begin::AtOnce);
            }
            EndpointChange::Attached(endpoint) => self.check(endpoint),
            EndpointChange::Detached(endpoint) => self.stop_if_last(endpoint),
        }
    }

    /// If an engine's resolver has drawn our port, the programs send it all queries, and report none.
    fn check(&mut self, endpoint: &Attachment) {
        if endpoint
            .cookie
            .is_some_and(|it| self.running.contains_key(&it))
        {
            return;
        }
        let shared = Arc::clone(&self.shared);
        let (namespace, cookie) = (endpoint.namespace, endpoint.cookie);
        self.checks.spawn_blocking(move || {
            let is_taken =
                || socket_lists::sockets(&socket_lists::read("udp")).any(|it| it.local == SERVER);
            let namespace = open(&shared, namespace).ok()?;
            cookie.filter(|_| matches!(namespace.run(is_taken), Ok(true)))
        });
    }

    fn start_for(&mut self, cookie: u64) {
        if self.running.contains_key(&cookie) {
            return;
        }
        let shared = Arc::clone(&self.shared);
        if let Some(endpoint) = shared
            .directory()
            .iter()
            .find(|it| it.cookie == Some(cookie))
        {
            self.start(endpoint, Begin::AtOnce);
        }
    }

    /// An endpoint has no cookie until Docker has moved its interface into the container.
    fn start(&mut self, endpoint: &Attachment, begin: Begin) {
        let Some(cookie) = endpoint.cookie else {
            return;
        };
        self.running.entry(cookie).or_insert_with(|| {
            let server = Server {
                shared: Arc::clone(&self.shared),
                namespace: endpoint.namespace,
                cookie,
                is_dockers: endpoint.is_dockers,
                stop: CancellationToken::new(),
            };
            let (own, name) = (server.clone(), endpoint.name.clone());
            self.tasks.spawn(async move {
                own.stop.run_until_cancelled(own.run(begin, &name)).await;
                own.report(None);
            });
            server
        });
    }

    fn stop_if_last(&mut self, detached: &Attachment) {
        let directory = self.shared.directory();
        let mut others = directory.all_of_namespace(detached.namespace);
        if let Some(cookie) = detached.cookie
            && others.all(|other| other.cookie != detached.cookie)
            && let Some(server) = self.running.remove(&cookie)
        {
            server.stop.cancel();
        }
    }
}

/// Keeps the sockets of one namespace.
#[derive(Clone)]
struct Server {
    shared: Arc<Shared>,
    namespace: NamespaceId,
    cookie: u64,
    is_dockers: bool,
    stop: CancellationToken,
}

impl Server {
    async fn run(&self, begin: Begin, endpoint: &str) {
        let names = &self.shared.names;
        let mut inherited = match begin {
            Begin::Inherited(sockets) => Some(sockets),
            Begin::AtOnce => None,
            Begin::WithZone => {
                drop(names.is_ready.subscribe().wait_for(|it| *it).await);
                None
            }
        };
        // Without a server, queries would only wait in the sockets.
        let mut failure = names.failure.subscribe();
        while failure.wait_for(Option::is_none).await.is_ok() {
            let serving = tokio::select! {
                error = self.serve(inherited.take()) => Some(error),
                _ = failure.changed() => None,
            };
            if let Some(error) = serving {
                let is_gone = error.kind() == io::ErrorKind::NotFound;
                self.report((!is_gone).then(|| self.problem(endpoint, &error)));
                sleep(RETRY_INTERVAL).await;
            }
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
        let problems = &self.shared.problems;
        problems.report(Kind::Names, &self.cookie.to_string(), problem);
    }

    async fn serve(&self, inherited: Option<Sockets>) -> io::Error {
        let sockets = match inherited {
            Some(sockets) => Ok(sockets),
            None => self.blocking(Self::bind).await,
        };
        match sockets.and_then(|it| Served::new(&self.shared.names, it, Some(self.namespace))) {
            Ok(_served) => {
                self.report(None);
                self.watch().await
            }
            Err(error) => error,
        }
    }

    fn bind(&self) -> io::Result<Sockets> {
        let namespace = open(&self.shared, self.namespace)?;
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
        Ok(open(&self.shared, self.namespace)?.name().into())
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

fn open(shared: &Shared, id: NamespaceId) -> io::Result<Namespace> {
    let endpoint = shared.directory().all_of_namespace(id).next().cloned();
    let found = endpoint.map(|it| Namespace::find(&it.netns, id));
    let namespace = found.transpose().map_err(io::Error::other)?.flatten();
    let gone = "the container's network namespace no longer exists";
    namespace.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, gone))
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
    set_receive_buffer(&udp, RECEIVE_BUFFER)?;
    Ok((udp, tcp.into()))
}
