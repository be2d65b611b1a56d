//! The sockets on which the DNS server listens.
//!
//! | task | takes | gives | ends |
//! |---|---|---|---|
//! | one for each address | datagrams and connections there | replies; its state | never; if it cannot listen, it tries again |
//!
//! Not here: the content of the answers.

mod backlog;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::{AsFd as _, BorrowedFd},
    sync::Arc,
    time::Duration,
};

use nix::sys::socket::{setsockopt, sockopt};
use overlay_model::{NamespaceId, chain};
use tokio::{
    net::{TcpListener, UdpSocket},
    sync::watch,
    task::JoinSet,
};
use tracing::{info, warn};

use super::Responder;

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Holds a burst of some ten thousand queries.
const RECEIVE_BUFFER: usize = 8 << 20;

/// The same in a container: what it may ask while the agent restarts.
const LOOPBACK_RECEIVE_BUFFER: usize = 1 << 20;

/// Holds replies on their way into containers.
const SEND_BUFFER: usize = 2 << 20;

/// For each address the error that keeps the server from listening there, or `None` if it listens.
pub type ListenerErrors = BTreeMap<IpAddr, Option<String>>;

/// Sockets of the standard library, bound to one address.
pub type Sockets = (std::net::UdpSocket, std::net::TcpListener);

/// Binds sockets to an address, perhaps in another network namespace.
pub type Bind = Arc<dyn Fn(SocketAddr) -> io::Result<Sockets> + Send + Sync>;

/// Binds sockets in the calling thread's network namespace.
pub fn bind(socket_address: SocketAddr) -> io::Result<Sockets> {
    let udp = std::net::UdpSocket::bind(socket_address)?;
    Ok((udp, std::net::TcpListener::bind(socket_address)?))
}

/// Serves every address, as soon as `bind` succeeds for it. Runs until it is dropped.
pub async fn serve(
    responder: Arc<Responder>,
    addresses: Vec<IpAddr>,
    port: u16,
    listeners: watch::Sender<ListenerErrors>,
    bind: Bind,
) {
    let listeners = Arc::new(listeners);
    let mut tasks = JoinSet::new();
    for address in addresses {
        let (responder, listeners) = (Arc::clone(&responder), Arc::clone(&listeners));
        let (socket_address, bind) = (SocketAddr::new(address, port), Arc::clone(&bind));
        tasks.spawn(async move { serve_at(responder, socket_address, &listeners, &bind).await });
    }
    while tasks.join_next().await.is_some() {}
    // Without addresses there is nothing to serve.
    std::future::pending::<()>().await;
}

async fn serve_at(
    responder: Arc<Responder>,
    socket_address: SocketAddr,
    listeners: &watch::Sender<ListenerErrors>,
    bind: &Bind,
) {
    let address = socket_address.ip();
    let mut reported: Option<String> = None;
    loop {
        match listen(socket_address, bind) {
            Ok(listening) => {
                reported = None;
                report(listeners, address, None);
                info!(address = %socket_address, "DNS server listening");
                let ended = listening.answer(&responder).await;
                warn!(error = chain(&ended), address = %socket_address, "DNS server stopped; retrying");
            }
            Err(error) => {
                let reason = reason(socket_address, &error);
                if reported.as_ref() != Some(&reason) {
                    warn!(reason, "could not start the DNS server; retrying");
                    report(listeners, address, Some(reason.clone()));
                    reported = Some(reason);
                }
            }
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// Sockets at which a server can answer.
#[derive(Debug)]
pub struct Listening {
    udp: Arc<UdpSocket>,
    tcp: TcpListener,
    /// The namespace on whose loopback device they are.
    container: Option<NamespaceId>,
}

impl Listening {
    fn new((udp, tcp): Sockets, container: Option<NamespaceId>) -> io::Result<Self> {
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        Ok(Self {
            udp: UdpSocket::from_std(udp)?.into(),
            tcp: TcpListener::from_std(tcp)?,
            container,
        })
    }

    pub fn on_loopback(sockets: Sockets, container: NamespaceId) -> io::Result<Self> {
        set_receive_buffer(&sockets.0, LOOPBACK_RECEIVE_BUFFER)?;
        Self::new(sockets, Some(container))
    }

    /// The UDP socket and the TCP socket.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.udp.as_fd(), self.tcp.as_fd()]
    }

    /// Runs until the sockets fail.
    pub async fn answer(&self, responder: &Arc<Responder>) -> io::Error {
        responder.until_ready().await;
        tokio::select! {
            ended = udp::serve(Arc::clone(responder), Arc::clone(&self.udp), self.container) => ended,
            ended = tcp::serve(Arc::clone(responder), &self.tcp, self.container) => ended,
        }
    }
}

fn report(listeners: &watch::Sender<ListenerErrors>, address: IpAddr, reason: Option<String>) {
    listeners.send_modify(|listeners| {
        listeners.insert(address, reason);
    });
}

fn listen(socket_address: SocketAddr, bind: &Bind) -> io::Result<Listening> {
    let (udp, tcp) = bind(socket_address)?;
    set_receive_buffer(&udp, RECEIVE_BUFFER)?;
    let forced = setsockopt(&udp, sockopt::SndBufForce, &SEND_BUFFER);
    forced.or_else(|_forbidden| setsockopt(&udp, sockopt::SndBuf, &SEND_BUFFER))?;
    Listening::new((udp, tcp), None)
}

pub(crate) fn set_receive_buffer(udp: &std::net::UdpSocket, bytes: usize) -> io::Result<()> {
    // More than net.core.rmem_max needs a privilege; with a smaller buffer, bursts are lost sooner.
    let forced = setsockopt(udp, sockopt::RcvBufForce, &bytes);
    Ok(forced.or_else(|_forbidden| setsockopt(udp, sockopt::RcvBuf, &bytes))?)
}

/// Why listening failed, and what to do about it.
fn reason(socket_address: SocketAddr, error: &io::Error) -> String {
    let (address, port) = (socket_address.ip(), socket_address.port());
    if error.kind() == io::ErrorKind::AddrNotAvailable {
        return format!(
            "{address} is not assigned to any interface; the default addresses are assigned to the gateway device"
        );
    }
    if error.kind() == io::ErrorKind::AddrInUse {
        return format!(
            "port {port} on {address} is in use by another program, which may be listening on all addresses; run `ss \
             -lntup sport = :{port}` to find it"
        );
    }
    format!("could not listen on {socket_address}: {}", chain(error))
}
