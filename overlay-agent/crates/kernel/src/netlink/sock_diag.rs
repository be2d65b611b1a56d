//! Lists the connected sockets of a namespace and closes them, whatever process owns them
//! (`include/uapi/linux/sock_diag.h`, `inet_diag.h`).

use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use netlink_packet_core::{DecodeError, NetlinkPayload, NetlinkSerializable, parse_u16_be};
use netlink_sys::protocols::NETLINK_SOCK_DIAG;
use nix::libc;

use super::{Error, Namespace, Socket, error::Failure};

/// `SOCK_DIAG_BY_FAMILY` and `SOCK_DESTROY`.
const LIST: u16 = 20;
const DESTROY: u16 = 21;

/// `AF_INET` and `AF_INET6`.
const INET: u8 = 2;
const INET6: u8 = 10;

/// Length of `struct inet_diag_req_v2`, and of `struct inet_diag_sockid` at its end.
const REQUEST_LENGTH: usize = 56;
const ID_LENGTH: usize = 48;
/// Offset of the cookie in it.
const COOKIE_AT: usize = 40;

/// What is listed, for error messages.
const LISTED: &str = "the namespace's sockets";

/// Offset of the socket's identity in `struct inet_diag_msg`.
const ID_AT: usize = 4;

/// All TCP states in which a peer may still wait; a connected UDP socket counts as established. Without `SYN_RECV`:
/// such a request is not yet a socket of a process.
const STATES: u32 = 1 << ESTABLISHED
    | 1 << SYN_SENT
    | 1 << FIN_WAIT1
    | 1 << FIN_WAIT2
    | 1 << CLOSE_WAIT
    | 1 << LAST_ACK
    | 1 << CLOSING;
const ESTABLISHED: u32 = 1;
const SYN_SENT: u32 = 2;
const FIN_WAIT1: u32 = 4;
const FIN_WAIT2: u32 = 5;
const CLOSE_WAIT: u32 = 8;
const LAST_ACK: u32 = 9;
const CLOSING: u32 = 11;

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

/// A socket with the identity by which the kernel finds it again.
struct Found {
    conversation: Conversation,
    family: u8,
    id: [u8; ID_LENGTH],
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
        for family in [INET, INET6] {
            let found = self
                .list(transport, family)
                .map_err(|failure| failure.during("list", LISTED))?;
            for found in found.iter().filter(|found| is_wanted(&found.conversation)) {
                count += usize::from(self.destroy(found)?);
            }
        }
        Ok(count)
    }

    /// Whether a TCP connection with these ends is open.
    pub fn is_open(&mut self, local: SocketAddr, peer: SocketAddr) -> Result<bool, Error> {
        let message = Message::find(Transport::Tcp, local, peer);
        // The kernel may answer with a listener.
        let is_open = |payload: &[u8]| {
            Ok(payload
                .get(1)
                .is_some_and(|state| STATES.wrapping_shr((*state).into()) & 1 != 0))
        };
        match self.socket.find(message, 0, is_open) {
            Err(failure) if is_missing(&failure) => Ok(false),
            found => Ok(found.map_err(|failure| failure.during("find", "a socket"))? == Some(true)),
        }
    }

    /// Whether a socket that is bound to exactly this address takes new clients. Unlike a list, this visits no other sockets.
    pub fn has_server(&mut self, transport: Transport, address: SocketAddr) -> Result<bool, Error> {
        let client = SocketAddr::new(address.ip(), 0);
        let message = match transport {
            Transport::Tcp => Message::find(transport, address, client),
            Transport::Udp => Message::find(transport, client, address),
        };
        let is_there = |payload: &[u8]| {
            Ok(decode(transport, payload)?.is_some_and(|it| it.conversation.local == address))
        };
        match self.socket.find(message, 0, is_there) {
            Err(failure) if is_missing(&failure) => Ok(false),
            found => Ok(found.map_err(|failure| failure.during("find", "a socket"))? == Some(true)),
        }
    }

    /// Whether the kernel can close sockets, tested with one that does not exist.
    pub fn can_end(&mut self) -> Result<bool, Error> {
        match self.ask(Transport::Tcp, INET) {
            Err(failure) if is_missing(&failure) => return Ok(false),
            Err(failure) => return Err(failure.during("list", LISTED)),
            Ok(_) => {}
        }
        let nobody = SocketAddr::from(([0, 0, 0, 0], 0));
        let found = Found {
            conversation: Conversation {
                transport: Transport::Tcp,
                cookie: 0,
                local: nobody,
                peer: nobody,
            },
            family: INET,
            id: [0; ID_LENGTH],
        };
        match self.destroy(&found) {
            Ok(_) => Ok(true),
            Err(error) if error.is_unsupported() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// If the kernel cannot list the sockets of a family or protocol, there are none to close.
    fn list(&mut self, transport: Transport, family: u8) -> Result<Vec<Found>, Failure> {
        match self.ask(transport, family) {
            Err(failure) if is_missing(&failure) => Ok(Vec::new()),
            listed => listed,
        }
    }

    fn ask(&mut self, transport: Transport, family: u8) -> Result<Vec<Found>, Failure> {
        let message = Message {
            kind: LIST,
            transport,
            family,
            id: [0; ID_LENGTH],
        };
        let decode = |payload: &[u8]| decode(transport, payload);
        self.socket.dump(&message, decode)
    }

    /// Closes one socket; returns false if it was closed already.
    fn destroy(&mut self, found: &Found) -> Result<bool, Error> {
        let message = Message {
            kind: DESTROY,
            transport: found.conversation.transport,
            family: found.family,
            id: found.id,
        };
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

/// `struct inet_diag_req_v2`.
#[derive(Clone)]
struct Message {
    kind: u16,
    transport: Transport,
    family: u8,
    id: [u8; ID_LENGTH],
}

impl Message {
    /// Asks for one socket. The source is its own end for TCP, but its peer for UDP (`udp_dump_one` in the kernel).
    fn find(transport: Transport, source: SocketAddr, destination: SocketAddr) -> Self {
        let mut id = [0; ID_LENGTH];
        for (end, port, address) in [(source, 0, 4), (destination, 2, 20)] {
            id[port..][..2].copy_from_slice(&end.port().to_be_bytes());
            match end.ip() {
                IpAddr::V4(ip) => id[address..][..4].copy_from_slice(&ip.octets()),
                IpAddr::V6(ip) => id[address..][..16].copy_from_slice(&ip.octets()),
            }
        }
        // `INET_DIAG_NOCOOKIE`.
        id[COOKIE_AT..].fill(0xff);
        Self {
            kind: LIST,
            transport,
            family: if source.is_ipv4() { INET } else { INET6 },
            id,
        }
    }
}

impl NetlinkSerializable for Message {
    fn message_type(&self) -> u16 {
        self.kind
    }

    fn buffer_len(&self) -> usize {
        REQUEST_LENGTH
    }

    fn serialize(&self, buffer: &mut [u8]) {
        let (head, id) = buffer.split_at_mut(REQUEST_LENGTH - ID_LENGTH);
        let [states_a, states_b, states_c, states_d] = STATES.to_ne_bytes();
        head.copy_from_slice(&[
            self.family,
            self.transport.number(),
            0,
            0,
            states_a,
            states_b,
            states_c,
            states_d,
        ]);
        id.copy_from_slice(&self.id);
    }
}

impl From<Message> for NetlinkPayload<Message> {
    fn from(message: Message) -> Self {
        Self::InnerMessage(message)
    }
}

impl Transport {
    fn number(self) -> u8 {
        match self {
            Self::Tcp => 6,
            Self::Udp => 17,
        }
    }
}

/// Reads a `struct inet_diag_msg`: family, state, timer and retransmissions, a byte each, then the identity:
/// ports, addresses in four words each, interface and cookie.
fn decode(transport: Transport, payload: &[u8]) -> Result<Option<Found>, DecodeError> {
    let family = *payload.first().ok_or("missing socket family")?;
    let id = payload
        .get(ID_AT..ID_AT + ID_LENGTH)
        .and_then(|id| <[u8; ID_LENGTH]>::try_from(id).ok())
        .ok_or("missing socket ID")?;
    let end = |port: usize, address: usize| -> Result<SocketAddr, DecodeError> {
        let port = parse_u16_be(&id[port..port + 2])?;
        let bytes = &id[address..address + 16];
        let address = if family == INET {
            <[u8; 4]>::try_from(&bytes[..4]).map(IpAddr::from)
        } else {
            <[u8; 16]>::try_from(bytes).map(|bytes| Ipv6Addr::from(bytes).to_canonical())
        };
        let address = address.map_err(|_never| DecodeError::from("truncated socket address"))?;
        Ok(SocketAddr::new(address, port))
    };
    let conversation = Conversation {
        transport,
        cookie: cookie(&id),
        local: end(0, 4)?,
        peer: end(2, 20)?,
    };
    Ok(Some(Found {
        conversation,
        family,
        id,
    }))
}

/// The cookie at the end of a `struct inet_diag_sockid`: two words, the lower one first.
fn cookie(id: &[u8; ID_LENGTH]) -> u64 {
    let (words, _) = id[COOKIE_AT..].as_chunks();
    let high_first = words.iter().rev();
    high_first.fold(0, |cookie, word| {
        cookie << 32 | u64::from(u32::from_ne_bytes(*word))
    })
}

#[cfg(test)]
mod tests {
    use std::{
        io::{ErrorKind, Read as _},
        net::{TcpListener, TcpStream, UdpSocket},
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
    fn a_server_is_found_by_its_protocol_and_exact_address() {
        let namespace = up();
        let [tcp, udp, any] = [1, 2, 3].map(|port| SocketAddr::from(([127, 0, 0, 11], port)));
        let bind = || {
            (
                TcpListener::bind(tcp).unwrap(),
                UdpSocket::bind(udp).unwrap(),
                UdpSocket::bind(("0.0.0.0", any.port())).unwrap(),
            )
        };
        let _sockets = namespace.run(bind).unwrap();
        let mut diagnosis = SocketDiagnosis::open_in(&namespace).unwrap();

        let mut found =
            |transport| [tcp, udp, any].map(|it| diagnosis.has_server(transport, it).unwrap());

        assert_eq!(found(Transport::Tcp), [true, false, false]);
        assert_eq!(found(Transport::Udp), [false, true, false]);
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
