//! The kernel's connection tracking (`include/uapi/linux/netfilter/nfnetlink_conntrack.h`, `nf_conntrack_tcp.h`).

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use netlink_packet_core::{
    DecodeError, NLA_F_NESTED, NLM_F_CREATE, NLM_F_EXCL, parse_ip, parse_u8, parse_u16_be,
    parse_u32_be,
};
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::libc;
use overlay_model::Protocol;

use super::{
    Error, Socket, if_found,
    message::{Encoded, attribute, find, nested},
};

/// `IPCTNL_MSG_CT_NEW`, `_GET`, `_DELETE` and `_GET_STATS_CPU` of the subsystem `NFNL_SUBSYS_CTNETLINK`. Without `NLM_F_CREATE`, the
/// first changes an entry.
const CHANGE: u16 = 0x100;
const GET: u16 = 0x101;
const DELETE: u16 = 0x102;
const GET_STATISTICS: u16 = 0x104;

/// Length of `struct nfgenmsg`.
const HEADER: usize = 4;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_TUPLE_REPLY: u16 = 2;
const CTA_STATUS: u16 = 3;
const CTA_PROTOINFO: u16 = 4;
const CTA_NAT_SRC: u16 = 6;
const CTA_NAT_DST: u16 = 13;
/// Without a second address or port, a range of NAT has only this one.
const CTA_NAT_V4_MINIP: u16 = 1;
const CTA_NAT_V6_MINIP: u16 = 4;
const CTA_NAT_PROTO: u16 = 3;
const CTA_PROTONAT_PORT_MIN: u16 = 1;
const CTA_TIMEOUT: u16 = 7;
const CTA_MARK: u16 = 8;
const CTA_ID: u16 = 12;
const CTA_ZONE: u16 = 18;
const CTA_LABELS: u16 = 22;
/// Has the fields to compare for each tuple, under the tuple's own number.
const CTA_FILTER: u16 = 25;
/// `CTA_FILTER_F_CTA_IP_SRC`; `_PROTO_NUM` with `_PROTO_DST_PORT` (`net/netfilter/nf_internals.h`).
const BY_SOURCE: u32 = 1;
const BY_PORT: u32 = 1 << 3 | 1 << 5;
const CTA_TUPLE_IP: u16 = 1;
const CTA_TUPLE_PROTO: u16 = 2;
/// The destination's attribute is the next one.
const CTA_IP_V4_SRC: u16 = 1;
const CTA_IP_V6_SRC: u16 = 3;
const CTA_PROTO_NUM: u16 = 1;
const CTA_PROTO_SRC_PORT: u16 = 2;
const CTA_PROTO_DST_PORT: u16 = 3;
const CTA_PROTOINFO_TCP: u16 = 1;
const CTA_PROTOINFO_TCP_STATE: u16 = 1;
const CTA_PROTOINFO_TCP_FLAGS: [u16; 2] = [4, 5];
const CTA_STATS_DROP: u16 = 10;

const IP_CT_TCP_FLAG_BE_LIBERAL: u8 = 0x08;
const IP_CT_TCP_FLAG_DATA_UNACKNOWLEDGED: u8 = 0x10;
const IP_CT_TCP_FLAG_MAXACK_SET: u8 = 0x20;

const TCP_CONNTRACK_ESTABLISHED: u8 = 3;

/// `IPS_SEEN_REPLY`, `IPS_ASSURED` and `IPS_CONFIRMED`.
const ESTABLISHED: u32 = 2 | 4 | 8;

/// The one of a connection's 128 labels that is the agent's.
pub const LABEL: u32 = 117;

/// Where the host has translated a connection's server to.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Receiver {
    pub address: SocketAddr,
    /// Whether the connection has the [`LABEL`].
    pub is_labelled: bool,
}

/// A connection with the addresses of its first packet, before NAT.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Connection {
    /// The IP protocol. If it has no ports, they are 0.
    pub protocol: u8,
    pub client: SocketAddr,
    pub server: SocketAddr,
}

/// The entries that the kernel lists.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Selection {
    All,
    Client(Ipv4Addr),
    /// The server after NAT.
    Receiver(Ipv4Addr),
    /// The port of an IPv4 server before NAT.
    UdpPort(u16),
    /// Not by address: kernels compare those of IPv6 the wrong way round.
    Ipv6,
}

impl Selection {
    fn request(self) -> Encoded {
        let filter = |tuple, fields: u32, values| {
            let fields = nested(CTA_FILTER, &[attribute(tuple, &fields.to_ne_bytes())]);
            (libc::AF_INET, [nested(tuple, &[values]), fields].concat())
        };
        let source = |it: Ipv4Addr| nested(CTA_TUPLE_IP, &[attribute(CTA_IP_V4_SRC, &it.octets())]);
        let (family, attributes) = match self {
            Self::All => (libc::AF_UNSPEC, Vec::new()),
            Self::Ipv6 => (libc::AF_INET6, Vec::new()),
            Self::Client(address) => filter(CTA_TUPLE_ORIG, BY_SOURCE, source(address)),
            Self::Receiver(address) => filter(CTA_TUPLE_REPLY, BY_SOURCE, source(address)),
            Self::UdpPort(port) => {
                let protocol = attribute(CTA_PROTO_NUM, &[Protocol::Udp.number()]);
                let port = attribute(CTA_PROTO_DST_PORT, &port.to_be_bytes());
                filter(
                    CTA_TUPLE_ORIG,
                    BY_PORT,
                    nested(CTA_TUPLE_PROTO, &[protocol, port]),
                )
            }
        };
        Encoded {
            kind: GET,
            header: [family.to_le_bytes()[0], 0, 0, 0],
            attributes,
        }
    }
}

/// The connection tracking of one network namespace.
#[derive(Debug)]
pub struct Conntrack {
    socket: Socket,
}

impl Conntrack {
    /// Opens that of the calling thread's network namespace.
    pub fn open() -> Result<Self, Error> {
        let socket = Socket::open_for(NETLINK_NETFILTER)
            .map_err(|failure| failure.during("open", "a netfilter socket"))?;
        Ok(Self { socket })
    }

    /// Makes a connection established, whatever its sequence numbers, until the next packet sets its timeout anew. One
    /// that is not tracked gets an entry that translates its server to `receiver`, unless that clashes with another.
    pub fn establish(
        &mut self,
        connection: &Connection,
        receiver: Receiver,
        timeout: Duration,
    ) -> Result<(), Error> {
        let seconds = u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX);
        let mut state = attribute(CTA_TIMEOUT, &seconds.to_be_bytes());
        state.extend(attribute(CTA_STATUS, &ESTABLISHED.to_be_bytes()));
        if i32::from(connection.protocol) == libc::IPPROTO_TCP {
            state.extend(liberal(TCP_CONNTRACK_ESTABLISHED));
        }
        match self.change(connection, &state, 0) {
            Err(error) if error.is_not_found() => {}
            changed => return changed,
        }
        self.create(connection, receiver, state)
    }

    /// Does nothing if a packet has made an entry meanwhile.
    fn create(
        &mut self,
        connection: &Connection,
        receiver: Receiver,
        mut state: Vec<u8>,
    ) -> Result<(), Error> {
        state.extend(connection.tuple(CTA_TUPLE_REPLY, connection.server, connection.client));
        state.extend(nat(CTA_NAT_DST, receiver.address));
        if receiver.is_labelled {
            state.extend(attribute(CTA_LABELS, &(1_u128 << LABEL).to_le_bytes()));
        }
        match self.change(connection, &state, NLM_F_CREATE | NLM_F_EXCL) {
            Err(error) if error.is_exists() => Ok(()),
            created => created,
        }
    }

    /// Removes the selected connections for which `is_stale` holds.
    pub fn remove_if(
        &mut self,
        selection: Selection,
        is_stale: impl Fn(&Connection, Receiver) -> bool,
    ) -> Result<(), Error> {
        let deletions = self.list(selection, |entry, connection, receiver| {
            (is_stale(&connection, receiver).then(|| deletion(entry))).transpose()
        })?;
        deletions.into_iter().try_for_each(|it| self.remove(it))
    }

    /// Gives translated connections the receiver that `choose` returns for them. They keep their state, and the source that the
    /// host has given them. The kernel cannot change an entry's NAT, so each is removed and created again.
    pub fn move_receivers(
        &mut self,
        choose: impl Fn(Receiver) -> Option<Receiver>,
    ) -> Result<(), Error> {
        let moves = self.list(Selection::All, |entry, connection, receiver| {
            let chosen = choose(receiver).filter(|_| receiver.address != connection.server);
            let with = |chosen| Ok((deletion(entry)?, connection, chosen, state_of(entry)?));
            chosen.map(with).transpose()
        })?;
        for (deletion, connection, receiver, state) in moves {
            self.remove(deletion)?;
            self.create(&connection, receiver, state)?;
        }
        Ok(())
    }

    fn list<T>(
        &mut self,
        selection: Selection,
        read: impl Fn(&[u8], Connection, Receiver) -> Result<Option<T>, DecodeError>,
    ) -> Result<Vec<T>, Error> {
        let listed = self.socket.dump(&selection.request(), |entry: &[u8]| {
            let labels = find(entry, HEADER, CTA_LABELS)?.and_then(|it| it.try_into().ok());
            let receiver = Receiver {
                address: Connection::read(required(entry, HEADER, CTA_TUPLE_REPLY)?)?.client,
                is_labelled: labels.is_some_and(|it| u128::from_le_bytes(it) & 1 << LABEL != 0),
            };
            let original = required(entry, HEADER, CTA_TUPLE_ORIG)?;
            read(entry, Connection::read(original)?, receiver)
        });
        listed.map_err(|failure| failure.during("list", "the tracked connections"))
    }

    fn remove(&mut self, deletion: Encoded) -> Result<(), Error> {
        let removed = self.socket.change(deletion, 0);
        if_found(removed.map_err(|failure| failure.during("remove", "a tracked connection")))
            .map(drop)
    }

    /// Packets of new connections that were dropped because the table was full, or NAT found no free port.
    pub fn drops(&mut self) -> Result<u64, Error> {
        let request = Encoded {
            kind: GET_STATISTICS,
            header: [0; HEADER],
            attributes: Vec::new(),
        };
        let of_cpu = |answer: &[u8]| {
            find(answer, HEADER, CTA_STATS_DROP)?
                .map(parse_u32_be)
                .transpose()
        };
        let drops = self
            .socket
            .dump(&request, of_cpu)
            .map_err(|failure| failure.during("read", "the statistics of connection tracking"))?;
        Ok(drops.into_iter().map(u64::from).sum())
    }

    fn change(&mut self, connection: &Connection, more: &[u8], flags: u16) -> Result<(), Error> {
        let family = match connection.client {
            SocketAddr::V4(_) => libc::AF_INET,
            SocketAddr::V6(_) => libc::AF_INET6,
        };
        let tuple = connection.tuple(CTA_TUPLE_ORIG, connection.client, connection.server);
        let request = Encoded {
            kind: CHANGE,
            header: [family.to_le_bytes()[0], 0, 0, 0],
            attributes: [&tuple, more].concat(),
        };
        let sent = self.socket.change(request, flags);
        sent.map_err(|failure| failure.during("update", connection.to_string()))
    }
}

/// Those attributes of these kinds that an entry has.
fn copied(entry: &[u8], kinds: &[u16]) -> Result<Vec<u8>, DecodeError> {
    let mut attributes = Vec::new();
    for kind in kinds {
        if let Some(value) = find(entry, HEADER, *kind)? {
            attributes.extend(attribute(*kind, value));
        }
    }
    Ok(attributes)
}

fn deletion(entry: &[u8]) -> Result<Encoded, DecodeError> {
    let original = required(entry, HEADER, CTA_TUPLE_ORIG)?;
    let tuple = attribute(CTA_TUPLE_ORIG | NLA_F_NESTED, original);
    Ok(Encoded {
        kind: DELETE,
        header: [entry[0], 0, 0, 0],
        attributes: [tuple, copied(entry, &[CTA_ID, CTA_ZONE])?].concat(),
    })
}

/// What a successor of an entry takes over. The kernel does not list the windows of TCP.
fn state_of(entry: &[u8]) -> Result<Vec<u8>, DecodeError> {
    let mut state = copied(entry, &[CTA_TIMEOUT, CTA_MARK, CTA_ZONE])?;
    let status = parse_u32_be(required(entry, HEADER, CTA_STATUS)?)? & ESTABLISHED;
    state.extend(attribute(CTA_STATUS, &status.to_be_bytes()));
    let reply = Connection::read(required(entry, HEADER, CTA_TUPLE_REPLY)?)?;
    state.extend(nat(CTA_NAT_SRC, reply.server));
    if let Some(info) = find(entry, HEADER, CTA_PROTOINFO)? {
        state.extend(match find(info, 0, CTA_PROTOINFO_TCP)? {
            Some(tcp) => liberal(parse_u8(required(tcp, 0, CTA_PROTOINFO_TCP_STATE)?)?),
            None => attribute(CTA_PROTOINFO | NLA_F_NESTED, info),
        });
    }
    Ok(state)
}

/// Accepts segments and resets with any sequence number, and forgets which data awaits an acknowledgement.
fn liberal(state: u8) -> Vec<u8> {
    let changed =
        IP_CT_TCP_FLAG_BE_LIBERAL | IP_CT_TCP_FLAG_DATA_UNACKNOWLEDGED | IP_CT_TCP_FLAG_MAXACK_SET;
    let [forth, back] = CTA_PROTOINFO_TCP_FLAGS
        .map(|direction| attribute(direction, &[IP_CT_TCP_FLAG_BE_LIBERAL, changed]));
    let state = attribute(CTA_PROTOINFO_TCP_STATE, &[state]);
    nested(
        CTA_PROTOINFO,
        &[nested(CTA_PROTOINFO_TCP, &[state, forth, back])],
    )
}

/// `kinds` are those for IPv4 and for IPv6.
fn address(kinds: [u16; 2], of: SocketAddr) -> Vec<u8> {
    match of.ip() {
        IpAddr::V4(address) => attribute(kinds[0], &address.octets()),
        IpAddr::V6(address) => attribute(kinds[1], &address.octets()),
    }
}

fn nat(kind: u16, new: SocketAddr) -> Vec<u8> {
    let port = attribute(CTA_PROTONAT_PORT_MIN, &new.port().to_be_bytes());
    let address = address([CTA_NAT_V4_MINIP, CTA_NAT_V6_MINIP], new);
    nested(kind, &[address, nested(CTA_NAT_PROTO, &[port])])
}

fn required(message: &[u8], header: usize, kind: u16) -> Result<&[u8], DecodeError> {
    find(message, header, kind)?.ok_or_else(|| format!("attribute {kind} is missing").into())
}

impl Connection {
    fn read(tuple: &[u8]) -> Result<Self, DecodeError> {
        let addresses = required(tuple, 0, CTA_TUPLE_IP)?;
        let ports = required(tuple, 0, CTA_TUPLE_PROTO)?;
        let end = |side: u16| {
            let address = match find(addresses, 0, CTA_IP_V4_SRC + side)? {
                Some(address) => address,
                None => required(addresses, 0, CTA_IP_V6_SRC + side)?,
            };
            let port = find(ports, 0, CTA_PROTO_SRC_PORT + side)?.map_or(Ok(0), parse_u16_be)?;
            Ok::<_, DecodeError>(SocketAddr::new(parse_ip(address)?, port))
        };
        Ok(Self {
            protocol: parse_u8(required(ports, 0, CTA_PROTO_NUM)?)?,
            client: end(0)?,
            server: end(1)?,
        })
    }

    fn tuple(&self, kind: u16, source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
        let addresses = [
            address([CTA_IP_V4_SRC, CTA_IP_V6_SRC], source),
            address([CTA_IP_V4_SRC + 1, CTA_IP_V6_SRC + 1], destination),
        ];
        let ports = [
            attribute(CTA_PROTO_NUM, &[self.protocol]),
            attribute(CTA_PROTO_SRC_PORT, &source.port().to_be_bytes()),
            attribute(CTA_PROTO_DST_PORT, &destination.port().to_be_bytes()),
        ];
        let both = [
            nested(CTA_TUPLE_IP, &addresses),
            nested(CTA_TUPLE_PROTO, &ports),
        ];
        nested(kind, &both)
    }
}

impl fmt::Display for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the tracked connection from {} to {}",
            self.client, self.server
        )
    }
}
