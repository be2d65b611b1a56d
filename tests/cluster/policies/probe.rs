//! Tries connections.

use std::{
    fmt,
    io::{self, ErrorKind, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use overlay_tests::{Namespace, traffic::UdpServer};
use socket2::{Domain, Protocol, Socket, Type};

use super::{TIMEOUT, eventually};

/// How long a probe waits for an answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The programs refuse a thousand packets per second with an answer, and further ones without.
const BETWEEN_REFUSALS: Duration = Duration::from_millis(1);

/// What [`Servers`] answer.
pub(super) const PORTS: [Port; 4] = [Port::Tcp(80), Port::Tcp(81), Port::Udp(80), Port::Icmp];

#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub(super) enum Port {
    Tcp(u16),
    Udp(u16),
    Icmp,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(port) => write!(f, "{port}"),
            Self::Udp(port) => write!(f, "{port}/udp"),
            Self::Icmp => f.write_str("icmp"),
        }
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Outcome {
    Open,
    Refused,
    Silent,
}

pub(super) struct Servers {
    listeners: [TcpListener; 2],
    _datagrams: Vec<UdpServer>,
}

impl Servers {
    pub(super) fn start(namespace: &Namespace, addresses: &[IpAddr]) -> Self {
        let listen = |port| {
            let listener = namespace.run(|| TcpListener::bind(("::", port)));
            let listener = listener.expect("the namespace").expect("a listener");
            listener.set_nonblocking(true).expect("an option");
            listener
        };
        Self {
            listeners: [80, 81].map(listen),
            _datagrams: addresses
                .iter()
                .map(|address| {
                    UdpServer::start_at(namespace, (*address, 80).into(), "here").expect("a server")
                })
                .collect(),
        }
    }

    /// Closes the connections that wait.
    pub(super) fn clear(&self) {
        for listener in &self.listeners {
            while listener.accept().is_ok() {}
        }
    }
}

/// The client's and the server's end of a new connection to port 80 of one of the `servers`.
pub(super) fn connect(from: &Namespace, to: (IpAddr, u16), servers: &[&Servers]) -> [TcpStream; 2] {
    // Probes may wait at the same listener.
    const GREETING: [u8; 5] = *b"hello";
    let mut client = from.connect(to, TIMEOUT).expect("a connection");
    client.write_all(&GREETING).expect("sent");
    let (mut waiting, mut place) = (Vec::new(), None);
    eventually("it is accepted", || {
        let accepted = servers
            .iter()
            .filter_map(|it| it.listeners[0].accept().ok());
        waiting.extend(accepted.map(|(stream, _)| stream));
        place = waiting.iter().position(|mut stream| {
            let mut said = [0; GREETING.len()];
            stream.set_nonblocking(true).expect("an option");
            stream.read(&mut said).is_ok() && said == GREETING
        });
        place.is_some()
    });
    let server = waiting.swap_remove(place.expect("its other end"));
    server.set_nonblocking(false).expect("an option");
    [client, server]
}

pub(super) fn all(from: &Namespace, targets: &[(IpAddr, Port)]) -> Vec<Outcome> {
    let outcome = |&(address, port): &(IpAddr, Port)| {
        let tried = match port {
            Port::Tcp(port) => {
                TcpStream::connect_timeout(&(address, port).into(), PATIENCE).map(drop)
            }
            Port::Udp(port) => datagram((address, port).into()),
            Port::Icmp => echo(address),
        };
        match tried.map_err(|error| error.kind()) {
            Ok(()) => Outcome::Open,
            Err(ErrorKind::ConnectionRefused) => Outcome::Refused,
            Err(ErrorKind::HostUnreachable | ErrorKind::PermissionDenied) if port == Port::Icmp => {
                Outcome::Refused
            }
            Err(_) => Outcome::Silent,
        }
    };
    let probe = || {
        std::fs::write("/proc/sys/net/ipv4/ping_group_range", "0 0").expect("ping sockets");
        let pace = |outcome: &Outcome| {
            if *outcome == Outcome::Refused {
                thread::sleep(BETWEEN_REFUSALS);
            }
        };
        targets.iter().map(outcome).inspect(pace).collect()
    };
    from.run(probe).expect("the namespace")
}

fn datagram(to: SocketAddr) -> io::Result<()> {
    let socket = UdpSocket::bind(("::", 0))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.connect(to)?;
    socket.send(b"")?;
    socket.recv(&mut [0; 64]).map(drop)
}

fn echo(to: IpAddr) -> io::Result<()> {
    let (domain, protocol, kind) = match to {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4, 8),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6, 128),
    };
    let mut socket = Socket::new(domain, Type::DGRAM, Some(protocol))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.connect(&SocketAddr::new(to, 0).into())?;
    socket.send(&[kind, 0, 0, 0, 0, 0, 0, 1])?;
    socket.read(&mut [0; 64]).map(drop)
}
