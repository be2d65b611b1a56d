//! Relays queries to the resolver that a container engine such as Docker runs in a container's own namespace.
//!
//! That resolver owns every name that is not ours. Not here: how a namespace is entered.

mod relay;
#[cfg(test)]
mod tests;
mod waiting;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    future::pending,
    io,
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use overlay_model::{ForeignNetwork, NamespaceId};
use parking_lot::Mutex;
use tokio::{
    net::TcpSocket,
    sync::OnceCell,
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};

use self::{relay::Relay, waiting::Waiting};
use crate::{
    DnsClient,
    exchange::{Question, is_knowledge},
    wire,
};

/// Longer than Docker takes to give up: 4 s in its queue and 4 s for the answer, for each of three servers.
const TIMEOUT: Duration = Duration::from_secs(30);

/// How long a connection from a container to this server may take.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a relay is used, or it is remembered that a namespace has no resolver. A relay keeps its namespace alive.
const LIFETIME: Duration = Duration::from_secs(2);

/// The endpoints of Docker's containers do not wait for the end of the namespace. So their relays stay until they have been idle
/// for this long.
const DOCKERS_LIFETIME: Duration = Duration::from_secs(10);

/// Far longer than a resolver takes to answer from its memory, and the same on an overloaded host.
const MOMENT: Duration = Duration::from_millis(100);
const SILENCE: Duration = Duration::from_secs(1);

/// The TTL of the names that Docker's resolver has itself, in seconds.
const DOCKERS_TTL: u32 = 600;

/// Reaches the engines' resolvers in the namespaces of containers. All methods block.
pub trait EngineSockets: Debug + Send + Sync + 'static {
    /// A socket in the namespace that is connected to the resolver, with room for the replies to a burst of queries; `None` if
    /// there is no resolver.
    fn datagrams(&self, namespace: NamespaceId) -> io::Result<Option<UdpSocket>>;

    /// A TCP connection to the resolver.
    fn stream(&self, namespace: NamespaceId) -> io::Result<TcpStream>;

    /// A socket in the namespace, and the address of this server outside of it.
    fn way_out(&self, namespace: NamespaceId) -> io::Result<(TcpSocket, SocketAddr)>;
}

#[derive(Debug, Default)]
struct Slot {
    /// `None` if the namespace has no resolver.
    relay: OnceCell<Option<Relay>>,
    /// Since the last look at its lifetime.
    is_used: AtomicBool,
}

type Slots = Mutex<BTreeMap<NamespaceId, Arc<Slot>>>;

/// The engines' resolvers.
#[derive(Debug)]
pub(super) struct Engines {
    sockets: Arc<dyn EngineSockets>,
    slots: Arc<Slots>,
    /// The tasks that end their lifetimes.
    timers: Mutex<JoinSet<()>>,
    waiting: Arc<Waiting>,
    /// Whether the engine has ever said that it could not forward a query.
    reports_failures: AtomicBool,
}

impl Engines {
    pub(super) fn new(sockets: Arc<dyn EngineSockets>) -> Self {
        Self {
            sockets,
            slots: Arc::default(),
            timers: Mutex::default(),
            waiting: Arc::default(),
            reports_failures: AtomicBool::new(false),
        }
    }

    /// Whether the engine hands back a query that it got from here, as with `docker run --dns 169.254.53.53`.
    pub(super) fn has_come_back(&self, namespace: NamespaceId, question: &Question) -> bool {
        self.waiting.contains(namespace, question)
    }

    /// The reply of the resolver in a client's namespace, whatever it says; `None` if there is no such resolver.
    pub(super) async fn ask(
        &self,
        client: &DnsClient,
        question: &Question,
    ) -> io::Result<Option<Vec<u8>>> {
        let asking = async {
            match self.ask_once(client, question).await {
                // An engine that was restarted listens at another port.
                Err(_) => self.ask_once(client, question).await,
                reply => reply,
            }
        };
        timeout(TIMEOUT, asking).await?
    }

    async fn ask_once(
        &self,
        client: &DnsClient,
        question: &Question,
    ) -> io::Result<Option<Vec<u8>>> {
        let slot = self.slot(client);
        let Some(relay) = slot.relay.get_or_try_init(|| self.open(client)).await? else {
            return Ok(None);
        };
        let namespace = client.namespace;
        let reply = if question.is_tcp {
            let connect = || self.inside(move |sockets| sockets.stream(namespace));
            relay.ask_over_tcp(question, connect).await
        } else {
            relay.ask(question).await
        };
        reply
            .map(Some)
            .inspect_err(|_| forget(&self.slots, namespace, &slot))
    }

    /// The addresses that a name has on a network of another driver.
    ///
    /// Docker forwards a name that the network lacks, and its upstream resolvers may be slow or dead. So after a moment it is
    /// also asked in a way that it cannot forward. That is not done at once, because Docker logs its failure.
    pub(super) async fn find_on(
        &self,
        client: &DnsClient,
        network: &ForeignNetwork,
        name: &str,
    ) -> io::Result<Vec<IpAddr>> {
        let Some(question) = wire::ask_for_addresses(&format!("{name}.{}", network.name)) else {
            return Ok(Vec::new());
        };
        let from_memory = async {
            sleep(MOMENT).await;
            self.ask_memory(client, &question).await
        };
        let reply = tokio::select! {
            biased;
            reply = self.ask(client, &question) => reply,
            reply = from_memory => reply,
        };
        let mut addresses = reply?.as_deref().map(wire::addresses).unwrap_or_default();
        // Some upstream resolvers have an address for every name.
        addresses.retain(|address| network.subnets.iter().any(|it| it.contains(address)));
        Ok(addresses)
    }

    /// Whether the engine has a name itself, and did not get this reply from an upstream resolver.
    pub(super) async fn is_own(
        &self,
        client: &DnsClient,
        name: &str,
        reply: &[u8],
    ) -> io::Result<bool> {
        let question = wire::ask_for_addresses(name);
        let Some(question) = question.filter(|_| wire::ttl(reply) == Some(DOCKERS_TTL)) else {
            return Ok(false);
        };
        let known = self.ask_memory(client, &question).await?;
        Ok(known.is_some_and(|it| wire::header::has_answers(&it)))
    }

    /// The reply to a query that Docker cannot forward. Old releases give none for a name that they lack. With those, the
    /// wait ends some time after they have answered another message.
    async fn ask_memory(
        &self,
        client: &DnsClient,
        question: &Question,
    ) -> io::Result<Option<Vec<u8>>> {
        let silence = async {
            self.ask(client, &Question::empty()).await?;
            sleep(SILENCE).await;
            if self.reports_failures.load(Ordering::Relaxed) {
                pending::<()>().await;
            }
            Ok(None)
        };
        let signed = question.signed();
        let reply = tokio::select! {
            biased;
            reply = self.ask(client, &signed) => reply,
            nothing = silence => nothing,
        }?;
        if reply.as_deref().is_some_and(|it| !is_knowledge(it)) {
            self.reports_failures.store(true, Ordering::Relaxed);
        }
        Ok(reply)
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

    fn slot(&self, client: &DnsClient) -> Arc<Slot> {
        let (namespace, mut slots) = (client.namespace, self.slots.lock());
        if let Some(slot) = slots.get(&namespace) {
            slot.is_used.store(client.is_dockers, Ordering::Relaxed);
            return Arc::clone(slot);
        }
        let lifetime = if client.is_dockers {
            DOCKERS_LIFETIME
        } else {
            LIFETIME
        };
        let slot = Arc::<Slot>::default();
        slots.insert(namespace, Arc::clone(&slot));
        let (slots, expiring) = (Arc::clone(&self.slots), Arc::downgrade(&slot));
        let mut timers = self.timers.lock();
        while timers.try_join_next().is_some() {}
        timers.spawn(async move {
            loop {
                sleep(lifetime).await;
                let Some(slot) = expiring.upgrade() else {
                    return;
                };
                if !slot.is_used.swap(false, Ordering::Relaxed) {
                    return forget(&slots, namespace, &slot);
                }
            }
        });
        slot
    }

    async fn open(&self, client: &DnsClient) -> io::Result<Option<Relay>> {
        let namespace = client.namespace;
        let socket = self.inside(move |sockets| sockets.datagrams(namespace));
        match socket.await? {
            Some(socket) => Relay::new(socket, namespace, Arc::clone(&self.waiting)).map(Some),
            // dockerd is down. The host's resolvers must not hear names that are meant for those of `--dns`.
            None if client.is_dockers => Err(io::ErrorKind::ConnectionRefused.into()),
            None => Ok(None),
        }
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

/// Later queries get a new relay. This one ends with its last query.
fn forget(slots: &Slots, namespace: NamespaceId, slot: &Arc<Slot>) {
    let mut slots = slots.lock();
    let present = slots.get(&namespace);
    if present.is_some_and(|present| Arc::ptr_eq(present, slot)) {
        slots.remove(&namespace);
    }
}
