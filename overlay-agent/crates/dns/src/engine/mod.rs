//! Asks the resolver that a container engine such as Docker runs in a container's own namespace.
//!
//! The engine hands on what it does not know, and `docker run --dns` may lead it back to this server. A query that comes
//! back gets a failure, which the engine passes on. Then the first query goes to the host's resolvers. Not here: how a
//! namespace is entered.

#[cfg(test)]
mod tests;
mod under_way;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    io,
    net::{SocketAddr, TcpStream, UdpSocket},
    sync::Arc,
    time::Duration,
};

use overlay_model::{NamespaceId, chain};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    net,
    task::spawn_blocking,
    time::{Instant, timeout},
};
use tracing::debug;
use under_way::UnderWay;

use crate::{
    exchange::{self, Question},
    wire::header,
};

/// How long the engine may take; the host's resolvers have the rest of the time that a client waits.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How long a connection from a container to this server may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long it is remembered where the resolver of a namespace listens, or that there is none.
const MEMORY: Duration = Duration::from_secs(2);

/// Reaches the engines' resolvers in the namespaces of containers. All methods block.
pub trait EngineSockets: Debug + Send + Sync + 'static {
    /// The UDP port of the resolver in a namespace; `None` if there is none.
    fn find(&self, namespace: NamespaceId) -> Option<u16>;
    /// A socket in the namespace that is connected to this UDP port of the resolver.
    fn datagrams(&self, namespace: NamespaceId, port: u16) -> io::Result<UdpSocket>;
    /// A TCP connection to the resolver.
    fn stream(&self, namespace: NamespaceId) -> io::Result<TcpStream>;

    /// A socket in the namespace, and the address of this server outside of it.
    fn way_out(&self, namespace: NamespaceId) -> io::Result<(net::TcpSocket, SocketAddr)>;
}

/// The engines' resolvers.
#[derive(Debug)]
pub(super) struct Engines {
    sockets: Arc<dyn EngineSockets>,
    found: Mutex<BTreeMap<NamespaceId, Found>>,
    under_way: UnderWay,
}

/// What was found in a namespace.
#[derive(Clone, Copy, Debug)]
struct Found {
    port: Option<u16>,
    at: Instant,
}

impl Engines {
    pub(super) fn new(sockets: Arc<dyn EngineSockets>) -> Self {
        Self {
            sockets,
            found: Mutex::default(),
            under_way: UnderWay::default(),
        }
    }

    /// Whether a query is one that was handed to the engine, and comes back.
    pub(super) fn has_come_back(&self, namespace: NamespaceId, question: &Question) -> bool {
        self.under_way.contains(namespace, question)
    }

    /// The answer of the engine's resolver in a namespace. `None` if there is no such resolver, or it does not know the
    /// answer.
    pub(super) async fn ask(&self, namespace: NamespaceId, question: &Question) -> Option<Vec<u8>> {
        let port = self.port(namespace).await?;
        let entry = self.under_way.add(namespace, question);
        let asked = timeout(TIMEOUT, self.exchange(namespace, port, question, entry.id)).await;
        let reply = asked.ok()?.inspect_err(|error| {
            debug!(
                error = chain(error),
                "could not query the container engine's resolver"
            );
        });
        reply.ok().filter(|reply| exchange::is_knowledge(reply))
    }

    /// Whether the firewall and the routes of a namespace would let a query reach this server outside of it.
    pub(super) async fn can_leave(&self, namespace: NamespaceId) -> bool {
        let way_out = self.inside(move |sockets| sockets.way_out(namespace)).await;
        let Ok((socket, server)) = way_out else {
            return false;
        };
        matches!(
            timeout(CONNECT_TIMEOUT, socket.connect(server)).await,
            Ok(Ok(_))
        )
    }

    async fn exchange(
        &self,
        namespace: NamespaceId,
        port: u16,
        question: &Question,
        id: [u8; 2],
    ) -> io::Result<Vec<u8>> {
        let reply = match self.by_datagram(namespace, port, question, id).await {
            Ok(reply) => reply,
            // An engine that was restarted listens at another port.
            Err(error) => {
                let port = self.look(namespace).await?.ok_or(error)?;
                self.by_datagram(namespace, port, question, id).await?
            }
        };
        if !(question.is_tcp && header::is_truncated(&reply)) {
            return Ok(reply);
        }
        let stream = self.inside(move |sockets| sockets.stream(namespace));
        let stream = stream.await?;
        stream.set_nonblocking(true)?;
        exchange::by_stream(net::TcpStream::from_std(stream)?, question, id).await
    }

    async fn by_datagram(
        &self,
        namespace: NamespaceId,
        port: u16,
        question: &Question,
        id: [u8; 2],
    ) -> io::Result<Vec<u8>> {
        let socket = self.inside(move |sockets| sockets.datagrams(namespace, port));
        let socket = socket.await?;
        socket.set_nonblocking(true)?;
        let socket = net::UdpSocket::from_std(socket)?;
        exchange::by_datagram(&socket, question, id).await
    }

    /// The port of the resolver in a namespace, from memory if it is fresh.
    async fn port(&self, namespace: NamespaceId) -> Option<u16> {
        let known = self.found().get(&namespace).copied();
        if let Some(found) = known.filter(Found::is_fresh) {
            return found.port;
        }
        self.look(namespace).await.ok()?
    }

    async fn look(&self, namespace: NamespaceId) -> io::Result<Option<u16>> {
        let port = self.inside(move |sockets| Ok(sockets.find(namespace)));
        let port = port.await?;
        let at = Instant::now();
        let mut found = self.found();
        found.retain(|_, found| found.is_fresh());
        found.insert(namespace, Found { port, at });
        Ok(port)
    }

    fn found(&self) -> MutexGuard<'_, BTreeMap<NamespaceId, Found>> {
        self.found.lock()
    }

    /// Runs a task that blocks.
    async fn inside<T: Send + 'static>(
        &self,
        task: impl FnOnce(&dyn EngineSockets) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let sockets = Arc::clone(&self.sockets);
        spawn_blocking(move || task(&*sockets)).await?
    }
}

impl Found {
    fn is_fresh(&self) -> bool {
        self.at.elapsed() < MEMORY
    }
}
