//! Terminates sockets whose backend task is gone. A socket that was redirected to a task at `connect` has no flow to
//! remove, and a connection that is balanced per packet only notices when it next sends, so both would hang. Other
//! sockets are left alone: a client that uses a task's own address did not connect to a service.
//!
//! Input: [`GoneBackends`], until the data plane ends. Output: none; failures are logged.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::SocketAddr,
    path::PathBuf,
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_datapath::{
    bpf::{self, ClientFlow, Flows, RedirectedSocket, RedirectedSockets},
    control::{BackendCleanup, Ended},
};
use overlay_kernel::netlink::{Conversation, Error, Namespace, SocketDiagnosis, Transport};
use overlay_model::{NamespaceId, Vni, chain};
use tokio::{sync::mpsc, task, time::timeout};
use tracing::{debug, trace, warn};

use crate::shared::Shared;

/// Backends whose task is gone: their numbers and networks.
pub(super) type GoneBackends = BTreeMap<u32, Vni>;

/// Protocol number of TCP (IANA).
const TCP: u8 = 6;

/// Delay before a second search: a socket may connect to a backend while the maps are being updated.
const RECHECK_DELAY: Duration = Duration::from_millis(500);

/// Messages that are handled together, so that each namespace is entered once for a service with many tasks.
const BATCH_SIZE: usize = 1024;

/// Namespaces of containers to search, with the paths by which they were attached.
type Namespaces = BTreeMap<NamespaceId, PathBuf>;

/// Forwards removed backends to [`terminate_sockets`]. Their flows stay in the maps: the programs see at the next
/// packet that the backend is gone.
#[derive(Debug)]
pub(super) struct SocketTerminator {
    gone_backends: mpsc::UnboundedSender<GoneBackends>,
}

impl SocketTerminator {
    /// Sends to [`terminate_sockets`].
    pub(super) fn new(gone_backends: mpsc::UnboundedSender<GoneBackends>) -> Self {
        Self { gone_backends }
    }
}

impl BackendCleanup for SocketTerminator {
    fn ended(&mut self, backends: &[Ended]) {
        let gone = backends.iter().map(|Ended { id, was }| {
            debug!(backend = id.0, service = was.service, "backend removed");
            (id.0, was.place.vni)
        });
        if self.gone_backends.send(gone.collect()).is_err() {
            trace!("the socket cleanup task has stopped");
        }
    }
}

/// Terminates the sockets of these backends. Ends when all senders are gone.
pub(super) async fn terminate_sockets(
    mut gone_backends: mpsc::UnboundedReceiver<GoneBackends>,
    shared: Arc<Shared>,
) {
    let mut recheck = GoneBackends::new();
    loop {
        let mut received = Vec::new();
        let new = gone_backends.recv_many(&mut received, BATCH_SIZE);
        let new = if recheck.is_empty() {
            new.await
        } else {
            match timeout(RECHECK_DELAY, new).await {
                Ok(new) => new,
                Err(_elapsed) => {
                    terminate(mem::take(&mut recheck), &shared).await;
                    continue;
                }
            }
        };
        if new == 0 {
            return;
        }
        let new: GoneBackends = received.into_iter().flatten().collect();
        let mut gone = mem::replace(&mut recheck, new.clone());
        gone.extend(new);
        terminate(gone, &shared).await;
    }
}

async fn terminate(gone: GoneBackends, shared: &Arc<Shared>) {
    let shared = Arc::clone(shared);
    // There may be very many sockets and flows to look at.
    let ended = task::spawn_blocking(move || {
        let started = Instant::now();
        match find_and_terminate(&shared, &gone) {
            Ok(count) => {
                debug!(count, took = ?started.elapsed(), "closed sockets connected to removed tasks");
            }
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not find the sockets connected to a removed task; its clients may hang"
                );
            }
        }
    });
    if let Err(error) = ended.await {
        warn!(
            error = chain(&error),
            "could not close the sockets connected to a removed task; its clients may hang"
        );
    }
}

/// Returns the number of terminated sockets.
fn find_and_terminate(shared: &Shared, gone: &GoneBackends) -> Result<usize, bpf::Error> {
    let flows = Flows::open(&shared.pins)?;
    let is_still_dead = |flow: &ClientFlow| match flows.backend_of(flow) {
        Ok(backend) => backend.is_some_and(|backend| gone.contains_key(&backend)),
        Err(error) => {
            warn!(
                error = chain(&error),
                "could not check a flow to a removed task; closing its socket"
            );
            true
        }
    };
    let mut count = 0;
    for (vni, filter) in find(shared, &flows, gone)? {
        let matches = |socket: &Conversation| filter.matches(socket, is_still_dead);
        count += terminate_in(&namespaces(shared, vni, &filter), matches);
        count += terminate_in_host(&filter);
    }
    Ok(count)
}

/// The sockets to terminate, of one network's containers or of the host.
#[derive(Debug, Default)]
struct SocketFilter {
    /// Sockets that were redirected to a task: cookie and peer address.
    redirected: BTreeSet<(u64, SocketAddr)>,
    /// Connections whose packets were redirected, by the addresses of client and service.
    clients: BTreeMap<(SocketAddr, SocketAddr), ClientFlow>,
}

impl SocketFilter {
    fn add_redirected(&mut self, socket: &RedirectedSocket) {
        self.redirected.insert((socket.cookie, socket.peer));
    }

    /// The next UDP datagram gets another task anyway.
    fn add_client(&mut self, flow: &ClientFlow) {
        if flow.protocol == TCP {
            self.clients.insert((flow.client, flow.service), *flow);
        }
    }

    /// Most flows of a busy client are over, and since they were listed, a connection to another task may have taken
    /// their ports. So `is_still_dead` looks at a flow again, now that the socket is known.
    fn matches(&self, socket: &Conversation, is_still_dead: impl Fn(&ClientFlow) -> bool) -> bool {
        let flow = self.clients.get(&(socket.local, socket.peer));
        self.redirected.contains(&(socket.cookie, socket.peer))
            || (socket.transport == Transport::Tcp && flow.is_some_and(is_still_dead))
    }
}

fn find(
    shared: &Shared,
    flows: &Flows,
    gone: &GoneBackends,
) -> Result<BTreeMap<Vni, SocketFilter>, bpf::Error> {
    let numbers = gone.keys().copied().collect();
    let mut found: BTreeMap<Vni, SocketFilter> = BTreeMap::new();
    for socket in RedirectedSockets::open(&shared.pins)?.redirected_to(&numbers)? {
        if let Some(vni) = gone.get(&socket.backend) {
            found.entry(*vni).or_default().add_redirected(&socket);
        }
    }
    for flow in flows.clients_of(&numbers)? {
        found.entry(flow.network).or_default().add_client(&flow);
    }
    Ok(found)
}

/// The client of a flow is known by its address; a redirected socket may be in any container of the network.
fn namespaces(shared: &Shared, vni: Vni, filter: &SocketFilter) -> Namespaces {
    let clients: BTreeSet<_> = filter
        .clients
        .keys()
        .map(|(client, _)| client.ip())
        .collect();
    let directory = shared.directory();
    let attachments = directory.iter().filter(|attachment| attachment.vni == vni);
    attachments
        .filter(|attachment| {
            !filter.redirected.is_empty()
                || attachment.addresses().any(|own| clients.contains(&own))
        })
        .map(|attachment| (attachment.namespace, attachment.netns.clone()))
        .collect()
}

/// Terminates sockets in these namespaces; returns how many. Each namespace is held open only meanwhile.
fn terminate_in(namespaces: &Namespaces, matches: impl Fn(&Conversation) -> bool) -> usize {
    let ended = namespaces.iter().map(|(id, path)| {
        let Some(namespace) = Namespace::find(path, *id)? else {
            return Ok(0);
        };
        SocketDiagnosis::open_in(&namespace)?.end(&matches)
    });
    ended.map(count_or_log).sum()
}

/// The same in the host's namespace, where only sockets are redirected, not packets.
fn terminate_in_host(filter: &SocketFilter) -> usize {
    if filter.redirected.is_empty() {
        return 0;
    }
    let ended = SocketDiagnosis::open()
        .and_then(|mut diagnosis| diagnosis.end(|socket| filter.matches(socket, |_| false)));
    count_or_log(ended)
}

/// The number of terminated sockets; 0 after a failure.
fn count_or_log(ended: Result<usize, Error>) -> usize {
    ended.unwrap_or_else(|error| {
        // The doctor reports a kernel that cannot terminate sockets.
        if !error.is_unsupported() {
            warn!(
                error = chain(&error),
                "could not close the sockets connected to a removed task; its clients may hang"
            );
        }
        0
    })
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read as _,
        net::{TcpListener, TcpStream},
    };

    use overlay_kernel::netlink::Socket;

    use super::*;

    const COOKIE: u64 = 77;

    fn at(text: &str) -> SocketAddr {
        text.parse().unwrap()
    }

    fn conversation(transport: Transport, cookie: u64, local: &str, peer: &str) -> Conversation {
        Conversation {
            transport,
            cookie,
            local: at(local),
            peer: at(peer),
        }
    }

    fn flow(protocol: u8) -> ClientFlow {
        ClientFlow {
            network: Vni::try_from(4096).unwrap(),
            protocol,
            client: at("10.1.0.5:4000"),
            service: at("10.1.0.9:80"),
        }
    }

    #[test]
    fn a_new_connection_with_the_ports_of_a_dead_flow_is_left_alone() {
        let mut filter = SocketFilter::default();
        filter.add_client(&flow(TCP));
        let socket = conversation(Transport::Tcp, COOKIE, "10.1.0.5:4000", "10.1.0.9:80");

        assert!(filter.matches(&socket, |asked| *asked == flow(TCP)));
        assert!(!filter.matches(&socket, |_| false));
    }

    #[test]
    fn only_the_redirected_socket_of_a_task_is_terminated() {
        let mut filter = SocketFilter::default();
        filter.add_redirected(&RedirectedSocket {
            cookie: COOKIE,
            peer: at("10.1.0.7:80"),
            backend: 1,
        });
        let matches = |transport, cookie, peer| {
            filter.matches(
                &conversation(transport, cookie, "10.1.0.5:4000", peer),
                |_| false,
            )
        };

        assert!(matches(Transport::Tcp, COOKIE, "10.1.0.7:80"));
        assert!(matches(Transport::Udp, COOKIE, "10.1.0.7:80"));
        // It was connected anew.
        assert!(!matches(Transport::Udp, COOKIE, "10.1.0.8:80"));
        assert!(!matches(Transport::Tcp, COOKIE + 1, "10.1.0.7:80"));
    }

    #[test]
    fn a_flow_ends_the_connection_of_its_client_and_no_datagrams() {
        let mut filter = SocketFilter::default();
        filter.add_client(&flow(17));
        filter.add_client(&flow(1));
        assert!(filter.clients.is_empty());
        filter.add_client(&flow(TCP));
        let matches = |transport, local, peer| {
            filter.matches(&conversation(transport, COOKIE, local, peer), |_| true)
        };

        assert!(matches(Transport::Tcp, "10.1.0.5:4000", "10.1.0.9:80"));
        assert!(!matches(Transport::Tcp, "10.1.0.5:4001", "10.1.0.9:80"));
        assert!(!matches(Transport::Tcp, "10.1.0.5:4000", "10.1.0.9:81"));
        assert!(!matches(Transport::Udp, "10.1.0.5:4000", "10.1.0.9:80"));
    }

    #[test]
    #[ignore = "needs root"]
    fn sockets_are_ended_in_the_namespaces_that_are_still_there() {
        let namespace = Namespace::create().unwrap();
        let mut socket = Socket::open_in(&namespace).unwrap();
        let loopback = socket.link_by_name("lo").unwrap();
        socket.set_up(loopback.ifindex).unwrap();
        let (mut client, server) = namespace
            .run(|| {
                let listener = TcpListener::bind("127.0.0.1:0").unwrap();
                let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
                (client, listener.accept().unwrap().0)
            })
            .unwrap();
        let ends = (client.local_addr().unwrap(), client.peer_addr().unwrap());
        let matches = |socket: &Conversation| (socket.local, socket.peer) == ends;
        let gone = NamespaceId {
            inode: 1,
            ..namespace.id()
        };
        let path = path_of(&namespace);
        let namespaces = Namespaces::from([(gone, path.clone()), (namespace.id(), path)]);

        assert_eq!(terminate_in(&namespaces, matches), 1);

        let error = client.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionAborted);
        assert_eq!(terminate_in(&namespaces, matches), 0);
        drop(server);
    }

    fn path_of(namespace: &Namespace) -> PathBuf {
        use std::os::fd::{AsFd as _, AsRawFd as _};
        let descriptor = namespace.as_fd().as_raw_fd();
        PathBuf::from(format!("/proc/self/fd/{descriptor}"))
    }
}
