//! The containers of this node, as the server knows them.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    sync::Arc,
    time::{Duration, Instant},
};

use ipnet::IpNet;
use overlay_dns::{DnsClient, DnsClients, EngineSockets, Source, Zone};
use overlay_model::{Attachment, NamespaceId, Vni};
use parking_lot::{Mutex, RwLock};
use socket2::Socket;
use tokio::{net::TcpSocket, sync::watch};

use super::{
    super::clients::{behind, inside},
    opener::{Opener, Purpose},
    reach,
};
use crate::shared::Directory;

/// Generous for a connection within one namespace.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The longest time for which a new server prepares sockets. Changes of names wait meanwhile.
const PREPARING: Duration = Duration::from_secs(3);

/// Sockets for the resolvers of containers that have not asked this server yet, and the resolvers' addresses.
pub(super) type Prepared = BTreeMap<NamespaceId, (Socket, SocketAddr)>;

/// Opens sockets in Docker's containers while the earlier server still answers. On a dense host, the first queries for outside
/// names would otherwise wait for the opener for seconds.
pub(super) fn prepare<'a>(
    opener: &Opener,
    endpoints: impl Iterator<Item = &'a Arc<Attachment>>,
) -> Prepared {
    let dockers = endpoints.filter(|it| it.is_dockers);
    let paths: BTreeMap<_, _> = dockers.map(|it| (it.namespace, &it.netns)).collect();
    let begun = Instant::now();
    (paths.into_iter())
        .take_while(|_| begun.elapsed() < PREPARING)
        .filter_map(|(id, path)| {
            Some((id, opener.open(path.clone(), id, Purpose::Datagrams).ok()??))
        })
        .collect()
}

#[derive(Debug)]
pub(super) struct Containers {
    zone: watch::Receiver<Arc<Zone>>,
    known: RwLock<Known>,
    opener: Opener,
    pub(super) prepared: Mutex<Prepared>,
}

#[derive(Debug, Default)]
struct Known {
    directory: Directory,
    pools: Vec<IpNet>,
    /// Until when the queries of some endpoints wait.
    held: BTreeMap<String, Instant>,
}

impl Containers {
    pub(super) fn new(
        zone: watch::Receiver<Arc<Zone>>,
        opener: Opener,
        prepared: Prepared,
    ) -> Self {
        Self {
            zone,
            known: RwLock::default(),
            opener,
            prepared: prepared.into(),
        }
    }

    pub(super) fn apply(
        &self,
        endpoints: Vec<(String, Option<Arc<Attachment>>)>,
        pools: Vec<IpNet>,
        held: BTreeMap<String, Duration>,
    ) {
        let (mut known, now) = (self.known.write(), Instant::now());
        // All of them first: one may have got the address or the namespace of another.
        for (id, _) in &endpoints {
            known.directory.remove(id);
        }
        for endpoint in endpoints.into_iter().filter_map(|(_, it)| it) {
            known.directory.insert(endpoint);
        }
        known.pools = pools;
        known.held = held.into_iter().map(|(id, it)| (id, now + it)).collect();
    }

    fn zone(&self) -> Arc<Zone> {
        Arc::clone(&self.zone.borrow())
    }

    /// A socket in a container, and the address to which it should connect; `None` if nothing listens there.
    fn open(&self, id: NamespaceId, purpose: Purpose) -> io::Result<Option<(Socket, SocketAddr)>> {
        let known = self.known.read();
        let endpoint = known.directory.all_of_namespace(id).next();
        let path = endpoint.ok_or(io::ErrorKind::NotFound)?.netns.clone();
        drop(known);
        self.opener.open(path, id, purpose)
    }
}

impl DnsClients for Containers {
    fn client_at(&self, source: Source) -> Option<DnsClient> {
        let (zone, known) = (self.zone(), self.known.read());
        match source {
            Source::Address(address) => behind(&known.directory, &zone, &known.pools, address),
            Source::Loopback(namespace) => Some(inside(&known.directory, &zone, namespace)),
        }
    }

    fn lacks_order(&self, client: &DnsClient) -> bool {
        let known = self.known.read();
        let endpoints = known.directory.all_of_namespace(client.namespace);
        let mut held = endpoints.filter_map(|it| known.held.get(&it.id));
        client.is_dockers && !known.held.is_empty() && held.any(|until| Instant::now() < *until)
    }

    fn retain_reachable(&self, client: &DnsClient, vni: Vni, addresses: &mut Vec<IpAddr>) {
        let (zone, known) = (self.zone(), self.known.read());
        if let Some(asker) = known.directory.of_namespace(client.namespace, vni) {
            reach::retain(&known.directory, &zone, asker, addresses);
        }
    }
}

impl EngineSockets for Containers {
    fn datagrams(&self, namespace: NamespaceId) -> io::Result<Option<UdpSocket>> {
        let mut opened = self.prepared.lock().remove(&namespace);
        if opened.is_none() {
            opened = self.open(namespace, Purpose::Datagrams)?;
        }
        let Some((socket, resolver)) = opened else {
            return Ok(None);
        };
        socket.connect(&resolver.into())?;
        Ok(Some(socket.into()))
    }

    fn stream(&self, namespace: NamespaceId) -> io::Result<TcpStream> {
        let opened = self.open(namespace, Purpose::Stream)?;
        let (socket, resolver) = opened.ok_or(io::ErrorKind::ConnectionRefused)?;
        socket.connect_timeout(&resolver.into(), CONNECT_TIMEOUT)?;
        Ok(socket.into())
    }

    fn way_out(&self, namespace: NamespaceId) -> io::Result<(TcpSocket, SocketAddr)> {
        let opened = self.open(namespace, Purpose::WayOut)?;
        let (socket, server) = opened.ok_or(io::ErrorKind::ConnectionRefused)?;
        socket.set_nonblocking(true)?;
        Ok((TcpSocket::from_std_stream(socket.into()), server))
    }
}
