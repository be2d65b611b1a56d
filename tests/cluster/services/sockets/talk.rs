//! A task whose sockets belong to the test, and the addresses that both ends see.

use std::net::{IpAddr, SocketAddr, TcpListener, UdpSocket};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Container, Namespace, Swarm,
    container::Attached,
    service::PORT,
    traffic::{Connection, any, sockets::TIMEOUT},
};

use crate::services::scene::BLUE;

/// The kind of UDP socket that a client uses.
#[derive(Clone, Copy, Debug)]
pub(super) enum UdpSocketKind {
    Connected,
    Free,
}

/// A task whose sockets belong to the test.
pub(super) struct Task {
    pub(super) container: Container,
    eth0: Attached,
    listener: TcpListener,
    datagrams: UdpSocket,
}

impl Task {
    pub(super) fn start(swarm: &Swarm, place: usize, service: &str, name: &str) -> Result<Self> {
        let (container, eth0) = swarm.guest_with(place, BLUE, name, &["--service", service])?;
        let listener = container.namespace().listen(("::", PORT))?;
        let datagrams = container.namespace().udp(("::", PORT), TIMEOUT)?;
        Ok(Self {
            container,
            eth0,
            listener,
            datagrams,
        })
    }

    /// A connection over which one request was answered. The client must see `to` as its peer.
    pub(super) fn connect(&self, from: &Namespace, to: SocketAddr) -> Result<Connection> {
        let connection = Connection::open(from, to, &self.listener)
            .with_context(|| format!("connecting to {to}"))?;
        let peer = connection.client.peer_addr()?;
        ensure!(peer == to, "{to}: {peer}");
        connection.exchange()?;
        Ok(connection)
    }

    /// A connection to the task's own address.
    pub(super) fn connect_directly(&self, from: &Namespace) -> Result<Connection> {
        self.connect(from, (self.eth0.need_v4()?, PORT).into())
    }

    /// Receives one datagram and answers it; returns its sender.
    pub(super) fn answer_datagram(&self, to: SocketAddr) -> Result<IpAddr> {
        let mut query = [0; 16];
        let received = self.datagrams.recv_from(&mut query);
        let (length, from) = received.with_context(|| format!("the question to {to}"))?;
        self.datagrams.send_to(&query[..length], from)?;
        Ok(from.ip().to_canonical())
    }
}

/// Sends two requests from one socket; the replies must come from `to`. Returns the client's address as the task sees
/// it.
pub(super) fn exchange_datagrams(
    from: &Namespace,
    task: &Task,
    to: SocketAddr,
    kind: UdpSocketKind,
) -> Result<IpAddr> {
    let socket = match kind {
        UdpSocketKind::Connected => connected_socket(from, to)?,
        UdpSocketKind::Free => free_socket(from, to)?,
    };
    let mut seen = None;
    for _twice in 0..2 {
        match kind {
            UdpSocketKind::Connected => socket.send(b"ping"),
            UdpSocketKind::Free => socket.send_to(b"ping", to),
        }
        .with_context(|| format!("sending to {to}"))?;
        seen = Some(task.answer_datagram(to)?);
        let (_, from) = socket.recv_from(&mut [0; 16]).context("the answer")?;
        ensure!(from == to, "{from} answered instead of {to}");
    }
    seen.context("BUG: nobody asked")
}

/// A connected socket; its peer must be `to`.
pub(super) fn connected_socket(from: &Namespace, to: SocketAddr) -> Result<UdpSocket> {
    let socket = free_socket(from, to)?;
    socket
        .connect(to)
        .with_context(|| format!("aiming at {to}"))?;
    ensure!(socket.peer_addr()? == to, "{to}: {:?}", socket.peer_addr());
    Ok(socket)
}

/// An unconnected socket of the family of `to`.
pub(super) fn free_socket(from: &Namespace, to: SocketAddr) -> Result<UdpSocket> {
    Ok(from.udp(any(to.ip(), 0), TIMEOUT)?)
}

/// An IPv4 address as an IPv4-mapped IPv6 address.
pub(super) fn mapped(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(v4) => v4.to_ipv6_mapped().into(),
        IpAddr::V6(_) => address,
    }
}
