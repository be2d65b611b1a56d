//! Sockets inside namespaces, and TCP connections of which a test holds both ends.

use std::{
    io::{self, Read as _, Write as _},
    net::{
        IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, ToSocketAddrs, UdpSocket,
    },
    time::Duration,
};

use socket2::{Domain, SockRef, Socket, Type};

use crate::Namespace;

/// How long a step may take: longer than TCP's first two retransmissions.
pub const TIMEOUT: Duration = Duration::from_secs(5);

/// The wildcard address of a family.
pub fn any(family_of: IpAddr, port: u16) -> SocketAddr {
    match family_of {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, port).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, port).into(),
    }
}

impl Namespace {
    /// A counter of `TcpExt` in `/proc/net/netstat`.
    pub fn tcp_counter(&self, name: &str) -> io::Result<u64> {
        let read = || std::fs::read_to_string("/proc/thread-self/net/netstat");
        let table = self.run(read).map_err(io::Error::other)??;
        let (names, values) = table.split_once('\n').unwrap_or_default();
        let found = names
            .split(' ')
            .zip(values.split_whitespace())
            .find(|it| it.0 == name);
        found
            .and_then(|it| it.1.parse().ok())
            .ok_or_else(|| io::Error::other(format!("no counter {name}")))
    }

    /// Fails if this namespace repeats a SYN during `connect`, which can therefore wait long without hiding a loss. The error is not a timeout,
    /// so that no test takes it for a ban.
    pub fn without_lost_syn<T, E: From<io::Error>>(
        &self,
        connect: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let repeated = || self.tcp_counter("TCPSynRetrans");
        let before = repeated()?;
        let connected = connect()?;
        if repeated()? != before {
            return Err(io::Error::other("a SYN was lost").into());
        }
        Ok(connected)
    }

    /// A UDP socket whose reads end after `timeout`.
    pub fn udp(&self, at: impl ToSocketAddrs + Send, timeout: Duration) -> io::Result<UdpSocket> {
        let socket = self.open(|| UdpSocket::bind(at))?;
        socket.set_read_timeout(Some(timeout)).map(|()| socket)
    }

    /// A listener whose `accept` ends after [`TIMEOUT`], as do reads of its connections.
    pub fn listen(&self, at: impl ToSocketAddrs + Send) -> io::Result<TcpListener> {
        let listener = self.open(|| TcpListener::bind(at))?;
        SockRef::from(&listener).set_read_timeout(Some(TIMEOUT))?;
        Ok(listener)
    }

    /// `timeout` limits the handshake, and each read.
    pub fn connect(&self, to: impl Into<SocketAddr>, timeout: Duration) -> io::Result<TcpStream> {
        self.connect_from(0, to.into(), timeout)
    }

    /// The same from `port`, which other connections may have, too. 0 lets the kernel choose.
    pub fn connect_from(
        &self,
        port: u16,
        to: SocketAddr,
        timeout: Duration,
    ) -> io::Result<TcpStream> {
        self.open(|| {
            let socket = Socket::new(Domain::for_address(to), Type::STREAM, None)?;
            if port != 0 {
                socket.set_reuse_address(true)?;
                socket.bind(&any(to.ip(), port).into())?;
            }
            socket.connect_timeout(&to.into(), timeout)?;
            socket.set_read_timeout(Some(timeout))?;
            Ok(socket.into())
        })
    }

    fn open<T: Send>(&self, open: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
        self.run(open).map_err(io::Error::other)?
    }
}

/// Sends a datagram to `to`, and the server's reply, which must come from there. Returns the client as the server sees it.
pub fn echo(client: &UdpSocket, to: SocketAddr, server: &UdpSocket) -> io::Result<SocketAddr> {
    client.send_to(b"?", to)?;
    let (_, source) = server.recv_from(&mut [0])?;
    server.send_to(b"!", source)?;
    match client.recv_from(&mut [0])? {
        (_, from) if from == to => Ok(canonical(source)),
        (_, from) => Err(io::Error::other(format!("{from} replied instead of {to}"))),
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

/// Both ends of a TCP connection.
#[derive(Debug)]
pub struct Connection {
    pub client: TcpStream,
    pub server: TcpStream,
    /// The client, as the server sees it.
    pub source: SocketAddr,
}

impl Connection {
    /// Connects to `to`, which must lead to the listener.
    pub fn open(
        from: &Namespace,
        to: impl Into<SocketAddr>,
        listener: &TcpListener,
    ) -> io::Result<Self> {
        Self::of(from.connect(to, TIMEOUT)?, listener.accept()?)
    }

    /// The server's end gets the client's time limit.
    pub fn of(client: TcpStream, (server, source): (TcpStream, SocketAddr)) -> io::Result<Self> {
        server.set_read_timeout(client.read_timeout()?)?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let source = canonical(source);
        Ok(Self {
            client,
            server,
            source,
        })
    }

    /// A few bytes each way. The server sends first, which works only while the connection is still tracked.
    pub fn exchange(&self) -> io::Result<()> {
        self.exchange_bytes(4)
    }

    /// The same with `length` bytes, which must fit the sockets' buffers.
    pub fn exchange_bytes(&self, length: usize) -> io::Result<()> {
        pass(&self.server, &self.client, length)?;
        pass(&self.client, &self.server, length)
    }
}

/// Sends `length` bytes from one end of a connection to the other.
pub fn pass(mut from: &TcpStream, mut to: &TcpStream, length: usize) -> io::Result<()> {
    let sent = vec![from.local_addr()?.port() as u8; length];
    let mut received = vec![0; length];
    from.write_all(&sent)?;
    to.read_exact(&mut received)?;
    let is_whole = (received == sent).then_some(());
    is_whole.ok_or_else(|| io::Error::other("other bytes arrived than were sent"))
}
