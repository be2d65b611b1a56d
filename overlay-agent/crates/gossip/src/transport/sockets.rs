//! One port for datagrams and streams.

use std::{
    io,
    net::{IpAddr, SocketAddr},
};

use nix::sys::socket::{setsockopt, sockopt};
use overlay_model::chain;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UdpSocket};
use tracing::debug;

/// Number of attempts to find a port that is free for both protocols, if port 0 was requested.
const ATTEMPTS: usize = 16;

/// The sockets on the gossip port of this node.
#[derive(Debug)]
pub(crate) struct Sockets {
    pub(super) datagrams: UdpSocket,
    pub(super) streams: TcpListener,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "could not listen for gossip on {address} (choose another port with --gossip-port; Docker's swarm uses 7946)"
)]
pub struct ListenError {
    pub address: SocketAddr,
    pub source: io::Error,
}

impl Sockets {
    /// Listens on an address with UDP and TCP. Port 0: any port that is free for both.
    pub(crate) async fn bind(
        address: SocketAddr,
        receive_buffer: usize,
    ) -> Result<Self, ListenError> {
        let mut attempts = if address.port() == 0 { ATTEMPTS } else { 1 };
        loop {
            attempts -= 1;
            match try_bind(address).await {
                Ok(sockets) => {
                    sockets.enlarge(receive_buffer);
                    return Ok(sockets);
                }
                Err(error) if attempts > 0 && error.kind() == io::ErrorKind::AddrInUse => {}
                Err(source) => return Err(ListenError { address, source }),
            }
        }
    }

    pub(crate) fn address(&self) -> io::Result<SocketAddr> {
        self.datagrams.local_addr()
    }

    /// A burst of datagrams, from members or garbage, must not push out members' datagrams.
    fn enlarge(&self, receive_buffer: usize) {
        let forced = setsockopt(&self.datagrams, sockopt::RcvBufForce, &receive_buffer);
        if forced.is_err()
            && let Err(error) = setsockopt(&self.datagrams, sockopt::RcvBuf, &receive_buffer)
        {
            debug!(
                error = chain(&error),
                "could not resize the gossip receive buffer"
            );
        }
    }
}

async fn try_bind(address: SocketAddr) -> io::Result<Sockets> {
    let streams = TcpListener::bind(address).await?;
    let datagrams = UdpSocket::bind(streams.local_addr()?).await?;
    Ok(Sockets { datagrams, streams })
}

/// Opens a stream from the address that this node listens on.
pub(super) async fn connect(from: SocketAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let to = reachable_from(from, to);
    let socket = if to.is_ipv4() {
        TcpSocket::new_v4()?
    } else {
        TcpSocket::new_v6()?
    };
    if !from.ip().is_unspecified() && from.is_ipv4() == to.is_ipv4() {
        socket.bind(SocketAddr::new(from.ip(), 0))?;
    }
    socket.connect(to).await
}

/// An IPv4 address in the form that an IPv6 socket needs.
pub(super) fn reachable_from(from: SocketAddr, to: SocketAddr) -> SocketAddr {
    match (from, to.ip()) {
        (SocketAddr::V6(_), IpAddr::V4(address)) => {
            SocketAddr::new(address.to_ipv6_mapped().into(), to.port())
        }
        _ => to,
    }
}
