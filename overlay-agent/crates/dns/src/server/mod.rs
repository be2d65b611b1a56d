//! Answers at a pair of sockets. Not here: who binds them, and the content of the answers.

mod backlog;
mod tcp;
#[cfg(test)]
mod tests;
mod udp;

use std::{
    io,
    os::fd::{AsFd, BorrowedFd},
    sync::Arc,
};

use nix::sys::socket::{setsockopt, sockopt};
use overlay_model::NamespaceId;
use tokio::net::{TcpListener, UdpSocket};
use tokio_util::sync::CancellationToken;

use super::Responder;

/// Sockets of the standard library, bound to one address.
pub type Sockets = (std::net::UdpSocket, std::net::TcpListener);

/// Sockets at which a server can answer.
#[derive(Debug)]
pub struct Listening {
    udp: Arc<UdpSocket>,
    tcp: TcpListener,
    container: Option<NamespaceId>,
    /// The datagrams that were lost under earlier servers, which have counted them.
    dropped: u32,
}

impl Listening {
    /// `container` is the namespace on whose loopback device they are.
    pub fn new((udp, tcp): Sockets, container: Option<NamespaceId>) -> io::Result<Self> {
        udp.set_nonblocking(true)?;
        tcp.set_nonblocking(true)?;
        Ok(Self {
            dropped: backlog::dropped_so_far(&udp),
            udp: UdpSocket::from_std(udp)?.into(),
            tcp: TcpListener::from_std(tcp)?,
            container,
        })
    }

    /// The UDP socket and the TCP socket.
    pub fn descriptors(&self) -> [BorrowedFd<'_>; 2] {
        [self.udp.as_fd(), self.tcp.as_fd()]
    }

    /// After `retired`, it leaves new queries in the sockets, and ends when it has answered those that it has read.
    pub async fn answer(&self, responder: &Arc<Responder>, retired: &CancellationToken) {
        tokio::join!(
            udp::serve(responder, self, retired),
            tcp::serve(responder, &self.tcp, self.container, retired),
        );
    }
}

/// More than `net.core.rmem_max` needs a privilege; with a smaller buffer, bursts are lost sooner.
pub fn set_receive_buffer(udp: &impl AsFd, bytes: usize) -> io::Result<()> {
    let forced = setsockopt(udp, sockopt::RcvBufForce, &bytes);
    Ok(forced.or_else(|_forbidden| setsockopt(udp, sockopt::RcvBuf, &bytes))?)
}
