//! A simulated network in memory, with routing by address, delays and link failures. Works in virtual time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, ReadHalf, WriteHalf, duplex, split},
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::{BoxStream, Listener, Stream, Underlay};

/// Maximum number of bytes in flight on a connection.
const WINDOW: usize = 4 << 20;

/// Interval between checks whether a broken path works again.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Clone, Default)]
pub(crate) struct Lab {
    inner: Arc<Mutex<Inner>>,
}

#[derive(Default)]
struct Inner {
    /// The host that has an address.
    addresses: BTreeMap<IpAddr, u64>,
    ports: BTreeMap<(u64, u16), mpsc::UnboundedSender<(BoxStream, SocketAddr)>>,
    /// Hosts whose link is down.
    cut: BTreeSet<u64>,
    delay: Duration,
    tasks: JoinSet<()>,
    next_port: u16,
}

/// The network interface of one host.
pub(crate) struct Host {
    lab: Lab,
    number: u64,
}

impl Lab {
    /// The network interface of a host. It uses the addresses that the host has at the time.
    pub(crate) fn host(&self, number: u64) -> Arc<dyn Underlay> {
        let lab = self.clone();
        Arc::new(Host { lab, number })
    }

    /// Assigns an address to a host; any other host loses it.
    pub(crate) fn assign(&self, address: IpAddr, host: u64) {
        self.inner().addresses.insert(address, host);
    }

    /// Removes an address from its host.
    pub(crate) fn vacate(&self, address: IpAddr) {
        self.inner().addresses.remove(&address);
    }

    /// Unplugs a host's cable, or plugs it in again. Data in flight waits, as with TCP.
    pub(crate) fn cable(&self, host: u64, is_plugged: bool) {
        if is_plugged {
            self.inner().cut.remove(&host);
        } else {
            self.inner().cut.insert(host);
        }
    }

    /// Sets the one-way delay.
    pub(crate) fn delay(&self, delay: Duration) {
        self.inner().delay = delay;
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }

    fn is_open(&self, one: u64, other: u64) -> bool {
        let inner = self.inner();
        one == other || !(inner.cut.contains(&one) || inner.cut.contains(&other))
    }

    async fn wait_for_way(&self, one: u64, other: u64) {
        while !self.is_open(one, other) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn connect(self, from: u64, to: SocketAddr) -> io::Result<BoxStream> {
        let delay = self.inner().delay;
        // One round trip.
        sleep(2 * delay).await;
        let host = loop {
            let host = self.inner().addresses.get(&to.ip()).copied();
            if let Some(host) = host.filter(|host| self.is_open(from, *host)) {
                break host;
            }
            sleep(CHECK_INTERVAL).await;
        };
        let mut inner = self.inner();
        let own = inner.addresses.iter().find(|(_, host)| **host == from);
        let source = own.map_or(to.ip(), |(address, _)| *address);
        inner.next_port = inner.next_port.wrapping_add(1).max(1024);
        let source = SocketAddr::new(source, inner.next_port);
        let Some(port) = inner.ports.get(&(host, to.port())).cloned() else {
            return Err(io::ErrorKind::ConnectionRefused.into());
        };
        let (near, near_end) = duplex(WINDOW);
        let (far, far_end) = duplex(WINDOW);
        if port.send((Box::new(far), source)).is_err() {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        let (near_in, near_out) = split(near_end);
        let (far_in, far_out) = split(far_end);
        inner
            .tasks
            .spawn(carry(self.clone(), (from, host), near_in, far_out));
        inner
            .tasks
            .spawn(carry(self.clone(), (host, from), far_in, near_out));
        while inner.tasks.try_join_next().is_some() {}
        Ok(Box::new(near))
    }
}

/// Forwards one direction of a connection until either end is gone.
async fn carry(
    lab: Lab,
    (from, to): (u64, u64),
    mut input: ReadHalf<DuplexStream>,
    mut output: WriteHalf<DuplexStream>,
) {
    let (send, mut under_way) = mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    let taking = async move {
        let mut buffer = vec![0; 64 << 10];
        while let Ok(length @ 1..) = input.read(&mut buffer).await {
            lab.wait_for_way(from, to).await;
            let delay = lab.inner().delay;
            if send
                .send((Instant::now() + delay, buffer[..length].to_vec()))
                .is_err()
            {
                return;
            }
        }
    };
    let giving = async move {
        while let Some((due, bytes)) = under_way.recv().await {
            sleep_until(due).await;
            if output.write_all(&bytes).await.is_err() {
                return;
            }
        }
        drop(output.shutdown().await);
    };
    tokio::join!(taking, giving);
}

impl Underlay for Host {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<BoxStream>> {
        self.lab.clone().connect(self.number, to).boxed()
    }

    fn listen(&self, at: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        let (lab, key) = (self.lab.clone(), (self.number, at.port()));
        async move {
            let mut inner = lab.inner();
            if inner.ports.get(&key).is_some_and(|port| !port.is_closed()) {
                return Err(io::ErrorKind::AddrInUse.into());
            }
            let (send, arrivals) = mpsc::unbounded_channel();
            inner.ports.insert(key, send);
            drop(inner);
            Ok(Box::new(Port { arrivals }) as Box<dyn Listener>)
        }
        .boxed()
    }
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "host {}", self.number)
    }
}

struct Port {
    arrivals: mpsc::UnboundedReceiver<(BoxStream, SocketAddr)>,
}

impl Listener for Port {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<(BoxStream, SocketAddr)>> {
        async move {
            let arrival = self.arrivals.recv().await;
            arrival.ok_or_else(|| io::ErrorKind::NotConnected.into())
        }
        .boxed()
    }
}

impl Stream for DuplexStream {
    fn limit_silence(&self, _unacknowledged: Duration) -> io::Result<()> {
        Ok(())
    }
}
