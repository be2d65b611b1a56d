//! Lists the connected sockets of a namespace and closes them, whatever process owns them
//! (`include/uapi/linux/sock_diag.h`, `inet_diag.h`).

use std::net::SocketAddr;

use netlink_packet_core::Parseable as _;
use netlink_packet_sock_diag::{
    AF_INET, AF_INET6, IPPROTO_TCP, IPPROTO_UDP, SockDiagDestroy, SockDiagMessage,
    inet::{ExtensionFlags, InetRequest, InetResponseHeader, SocketId, StateFlags},
};
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use nix::libc;

use super::{Error, Namespace, Socket, error::Failure};

/// What is listed, for error messages.
const LISTED: &str = "the namespace's sockets";

/// All TCP states in which a peer may still wait; a connected UDP socket counts as established. Without `SYN_RECV`:
/// such a request is not yet a socket of a process.
const STATES: StateFlags = StateFlags::ESTABLISHED
    .union(StateFlags::SYN_SENT)
    .union(StateFlags::FIN_WAIT1)
    .union(StateFlags::FIN_WAIT2)
    .union(StateFlags::CLOSE_WAIT)
    .union(StateFlags::LAST_ACK)
    .union(StateFlags::CLOSING);

/// A protocol whose sockets can be closed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub enum Transport {
    /// Connections.
    Tcp,
    /// Connected sockets only: others have no fixed peer.
    Udp,
}

/// The two ends of a connection, as a socket of the namespace sees them. IPv4 is never written as IPv6.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub struct Conversation {
    pub transport: Transport,
    /// Identifies the socket in the whole kernel.
    pub cookie: u64,
    /// The socket's own address and port.
    pub local: SocketAddr,
    /// The peer's address and port.
    pub peer: SocketAddr,
}

/// Lists and closes the sockets of one namespace.
#[derive(Debug)]
pub struct SocketDiagnosis {
    socket: Socket,
}

impl SocketDiagnosis {
    /// Opens the calling thread's network namespace.
    pub fn open() -> Result<Self, Error> {
        let socket = Socket::open_for(NETLINK_SOCK_DIAG)
            .map_err(|failure| failure.during("open", "a sock_diag socket"))?;
        Ok(Self { socket })
    }

    /// Opens another network namespace.
    pub fn open_in(namespace: &Namespace) -> Result<Self, Error> {
        namespace.run(Self::open)?
    }

    /// Closes every socket for which `is_wanted` returns true: its owner gets `ECONNABORTED`, the peer of a TCP
    /// connection a reset. Returns how many were closed.
    ///
    /// Fails with an error that [`is_unsupported`](Error::is_unsupported) where the kernel was built without
    /// `CONFIG_INET_DIAG_DESTROY`.
    pub fn end(&mut self, is_wanted: impl Fn(&Conversation) -> bool) -> Result<usize, Error> {
        Ok(self.end_of(Transport::Tcp, &is_wanted)? + self.end_of(Transport::Udp, &is_wanted)?)
    }

    /// The same for the UDP sockets that are connected to a peer.
    pub fn end_udp_to(&mut self, peer: SocketAddr) -> Result<usize, Error> {
        self.end_of(Transport::Udp, |it| it.peer == peer)
    }

    fn end_of(
        &mut self,
        transport: Transport,
        is_wanted: impl Fn(&Conversation) -> bool,
    ) -> Result<usize, Error> {
        let mut count = 0;
        for family in [SocketId::new_v4(), SocketId::new_v6()] {
            let found = match self.list(transport, family) {
                // If the kernel cannot list the sockets of a family or protocol, there are none to close.
                Err(failure) if is_missing(&failure) => continue,
                found => found.map_err(|failure| failure.during("list", LISTED))?,
            };
            for id in found {
                if is_wanted(&conversation(transport, &id)) {
                    count += usize::from(self.destroy(transport, id)?);
                }
            }
        }
        Ok(count)
    }

    /// Whether a TCP connection with these ends is open.
    pub fn is_open(&mut self, local: SocketAddr, peer: SocketAddr) -> Result<bool, Error> {
        let found = self.find(Transport::Tcp, local, peer)?;
        // The kernel may answer with a listener.
        Ok(found.is_some_and(|it| STATES.bits().wrapping_shr(it.state.into()) & 1 != 0))
    }

    /// Whether the kernel can close sockets, tested with one that does not exist.
    pub fn can_end(&mut self) -> Result<bool, Error> {
        match self.list(Transport::Tcp, SocketId::new_v4()) {
            Err(failure) if is_missing(&failure) => return Ok(false),
            Err(failure) => return Err(failure.during("list", LISTED)),
            Ok(_) => {}
        }
        match self.destroy(Transport::Tcp, SocketId::new_v4()) {
            Ok(_) => Ok(true),
            Err(error) if error.is_unsupported() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The sockets of the family that the addresses in `like` have.
    fn list(&mut self, transport: Transport, like: SocketId) -> Result<Vec<SocketId>, Failure> {
        self.socket.dump(&request(transport, like), |payload| {
            Ok(Some(InetResponseHeader::parse(payload)?.socket_id))
        })
    }

    /// Asks for one socket. The source is its own end for TCP, but its peer for UDP (`udp_dump_one` in the kernel).
    fn find(
        &mut self,
        transport: Transport,
        source: SocketAddr,
        destination: SocketAddr,
    ) -> Result<Option<InetResponseHeader>, Error> {
        let id = SocketId {
            source_port: source.port(),
            destination_port: destination.port(),
            source_address: source.ip(),
            destination_address: destination.ip(),
            interface_id: 0,
            // `INET_DIAG_NOCOOKIE`.
            cookie: [0xff; 8],
        };
        let message = request(transport, id);
        match self.socket.find(message, 0, InetResponseHeader::parse) {
            Err(failure) if is_missing(&failure) => Ok(None),
            found => found.map_err(|failure| failure.during("find", "a socket")),
        }
    }

    /// Closes one socket; returns false if it was closed already.
    fn destroy(&mut self, transport: Transport, id: SocketId) -> Result<bool, Error> {
        let message = SockDiagDestroy::new(request(transport, id));
        let destroyed = self
            .socket
            .change(message, 0)
            .map_err(|failure| failure.during("close", "a socket"));
        match destroyed {
            // `ESTALE`: another socket has the same addresses and ports by now.
            Err(error) if error.is_not_found() || error.errno() == Some(libc::ESTALE) => Ok(false),
            destroyed => destroyed.map(|()| true),
        }
    }
}

/// Whether the kernel has no handler for the request.
fn is_missing(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused { source, .. } if source.raw_os_error() == Some(libc::ENOENT))
}

fn request(transport: Transport, socket_id: SocketId) -> SockDiagMessage {
    let is_ipv4 = socket_id.source_address.is_ipv4();
    SockDiagMessage::InetRequest(InetRequest {
        family: if is_ipv4 { AF_INET } else { AF_INET6 },
        protocol: match transport {
            Transport::Tcp => IPPROTO_TCP,
            Transport::Udp => IPPROTO_UDP,
        },
        extensions: ExtensionFlags::empty(),
        states: STATES,
        socket_id,
    })
}

fn conversation(transport: Transport, id: &SocketId) -> Conversation {
    Conversation {
        transport,
        cookie: cookie(id),
        local: SocketAddr::new(id.source_address.to_canonical(), id.source_port),
        peer: SocketAddr::new(id.destination_address.to_canonical(), id.destination_port),
    }
}

/// The cookie at the end of a `struct inet_diag_sockid`: two words, the lower one first.
fn cookie(id: &SocketId) -> u64 {
    let (words, _) = id.cookie.as_chunks();
    let high_first = words.iter().rev();
    high_first.fold(0, |cookie, word| {
        cookie << 32 | u64::from(u32::from_ne_bytes(*word))
    })
}

#[cfg(test)]
mod tests {
    use std::{
        io::{ErrorKind, Read as _},
        net::{IpAddr, TcpListener, TcpStream, UdpSocket},
    };

    use super::*;
    use crate::netlink::testing::namespace;

    fn up() -> Namespace {
        let (namespace, mut socket) = namespace();
        let loopback = socket.link_by_name("lo").unwrap();
        socket.set_up(loopback.ifindex).unwrap();
        namespace
    }

    /// A connection in the namespace, client first; an IPv6 client may connect to an IPv4-mapped address.
    fn connection(namespace: &Namespace, listen: &str, connect: &str) -> (TcpStream, TcpStream) {
        namespace
            .run(|| {
                let listener = TcpListener::bind(listen).unwrap();
                let port = listener.local_addr().unwrap().port();
                let address: IpAddr = connect.parse().unwrap();
                let client = TcpStream::connect((address, port)).unwrap();
                (client, listener.accept().unwrap().0)
            })
            .unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn a_connection_that_hangs_is_ended_at_once_and_others_are_not() {
        let namespace = up();
        let (hanging, server) = connection(&namespace, "127.0.0.1:0", "127.0.0.1");
        let (mapped, mapped_server) = connection(&namespace, "[::]:0", "::ffff:127.0.0.1");
        let (other, other_server) = connection(&namespace, "[::1]:0", "::1");
        let peers = [&server, &mapped_server].map(|server| server.local_addr().unwrap().port());
        let mut diagnosis = SocketDiagnosis::open_in(&namespace).unwrap();

        let is_wanted = |it: &Conversation| {
            it.peer.ip() == IpAddr::from([127, 0, 0, 1]) && peers.contains(&it.peer.port())
        };
        let ended = diagnosis.end(is_wanted).unwrap();

        assert_eq!(ended, 2);
        for mut client in [hanging, mapped] {
            client.set_nonblocking(true).unwrap();
            let error = client.read(&mut [0]).unwrap_err();
            assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
        }
        other.set_nonblocking(true).unwrap();
        let error = (&other).read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
        drop((server, mapped_server, other_server));
    }

    #[test]
    #[ignore = "needs root"]
    fn a_connected_udp_socket_is_ended_and_an_unconnected_one_is_not() {
        let namespace = up();
        let (connected, free) = namespace
            .run(|| {
                let connected = UdpSocket::bind("127.0.0.1:0").unwrap();
                connected.connect("127.0.0.1:9").unwrap();
                (connected, UdpSocket::bind("127.0.0.1:0").unwrap())
            })
            .unwrap();
        let mut diagnosis = SocketDiagnosis::open_in(&namespace).unwrap();

        let ended = diagnosis.end(|it| it.transport == Transport::Udp).unwrap();

        assert_eq!(ended, 1);
        let error = connected.recv(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionAborted);
        free.set_nonblocking(true).unwrap();
        let error = free.recv(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }

    #[test]
    #[ignore = "needs root"]
    fn this_kernel_can_end_sockets_or_says_that_it_cannot() {
        let namespace = up();
        let mut diagnosis = SocketDiagnosis::open_in(&namespace).unwrap();

        let can_end = diagnosis.can_end().unwrap();

        let (client, server) = connection(&namespace, "127.0.0.1:0", "127.0.0.1");
        let ended = diagnosis.end(|_| true);
        assert_eq!(ended.is_ok(), can_end, "{ended:?}");
        drop((client, server));
    }
}
