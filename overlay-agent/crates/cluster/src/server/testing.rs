//! A manager's port on loopback, and clients that send raw bytes.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use overlay_model::{Availability, NodeId, Role};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
    sync::watch::{self, Receiver},
    task::JoinSet,
};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::sync::CancellationToken;

use super::{
    Counter, Counters, Host, Limits, Server,
    fake::{Cluster, FakeManager},
};
use crate::{
    pki::{
        Credentials,
        testing::{clock, tls},
        tls::Tls,
    },
    underlay::Listener,
};

/// A running API server of one manager; the port closes when this is dropped.
pub(crate) struct TestServer {
    pub(crate) node: NodeId,
    pub(crate) address: SocketAddr,
    pub(crate) counters: Arc<Counters>,
    pub(crate) tls: watch::Sender<Arc<Tls>>,
    pub(crate) cancel: CancellationToken,
    pub(crate) serving: JoinSet<()>,
}

impl TestServer {
    /// Starts a server for one more manager; the first one leads.
    pub(crate) async fn open(cluster: &Arc<Cluster>, limits: Limits) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        Self::open_on(cluster, limits, (listener, address))
    }

    /// The same on an open port.
    pub(crate) fn open_on(
        cluster: &Arc<Cluster>,
        limits: Limits,
        (listener, address): (impl Listener, SocketAddr),
    ) -> Self {
        let credentials = node(cluster, Role::Manager);
        let node = credentials.identity().node;
        let mut state = cluster.state();
        state.leader.get_or_insert(address);
        state.managers.push(address);
        drop(state);
        let manager = FakeManager {
            cluster: Arc::clone(cluster),
            address,
        };
        let tls = watch::Sender::new(tls(credentials));
        let server = Server::new(Arc::new(manager), tls.subscribe(), clock(), limits);
        let counters = server.counters();
        let cancel = CancellationToken::new();
        let mut serving = JoinSet::new();
        serving.spawn(server.serve(listener, cancel.clone()));
        Self {
            node,
            address,
            counters,
            tls,
            cancel,
            serving,
        }
    }

    /// Waits until an event was counted this often.
    pub(crate) async fn counted(&self, counter: Counter, times: u64) {
        self.counted_as(&[counter], times).await;
    }

    /// Waits until these counters have this sum.
    pub(crate) async fn counted_as(&self, counters: &[Counter], times: u64) {
        let sum = || -> u64 { counters.iter().map(|one| self.counters.get(*one)).sum() };
        for _attempt in 0..1_000 {
            if sum() >= times {
                break;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(sum(), times, "{:?}", self.counters.all());
    }

    /// A connection after its handshake.
    pub(crate) async fn connect(&self, config: &Arc<ClientConfig>) -> TlsStream<TcpStream> {
        let stream = TcpStream::connect(self.address).await.unwrap();
        let name = ServerName::from(self.address.ip());
        let connector = TlsConnector::from(Arc::clone(config));
        connector.connect(name, stream).await.unwrap()
    }

    /// Sends one request; returns status and body of the response.
    pub(crate) async fn ask(
        &self,
        config: &Arc<ClientConfig>,
        call: &str,
        body: &str,
    ) -> (u16, String) {
        let mut stream = self.connect(config).await;
        let request = format!(
            "{call} HTTP/1.1\r\nHost: m\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer).await.unwrap();
        let answer = String::from_utf8(answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        (status, body.to_owned())
    }
}

/// Host `number`, with the usual ports.
pub(crate) fn host(number: u64, address: IpAddr) -> Host {
    Host {
        hostname: format!("n{number}"),
        data_path: address,
        gossip: SocketAddr::new(address, 7946),
        control: SocketAddr::new(address, 2377),
        availability: Availability::Active,
        is_translated: false,
    }
}

/// A node that the managers know.
pub(crate) fn node(cluster: &Cluster, role: Role) -> Credentials {
    let mut state = cluster.state();
    let credentials = state.world.node(role);
    state.roles.insert(credentials.identity().node, role);
    credentials
}

/// A receiver for a TLS configuration that never changes.
pub(crate) fn fixed(credentials: Credentials) -> Receiver<Arc<Tls>> {
    watch::Sender::new(tls(credentials)).subscribe()
}

/// Short timeouts for tests.
pub(crate) fn short() -> Limits {
    Limits {
        handshake: Duration::from_millis(300),
        unauthenticated_timeout: Duration::from_secs(2),
        head: Duration::from_millis(300),
        body: Duration::from_millis(300),
        unacknowledged: Duration::from_secs(1),
        heartbeat: Duration::from_millis(100),
        grace: Duration::from_secs(1),
        ..Limits::default()
    }
}
