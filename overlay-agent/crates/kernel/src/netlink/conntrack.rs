//! The kernel's connection tracking (`include/uapi/linux/netfilter/nfnetlink_conntrack.h`, `nf_conntrack_tcp.h`).

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use netlink_packet_core::{DecodeError, parse_u8, parse_u32_be};
use netlink_sys::protocols::NETLINK_NETFILTER;
use nix::libc;

use super::{
    Error, Socket,
    message::{Encoded, attribute, find, nested},
};

/// `IPCTNL_MSG_CT_NEW`, `_GET` and `_GET_STATS_CPU` of the subsystem `NFNL_SUBSYS_CTNETLINK`. Without `NLM_F_CREATE`, the
/// first changes an entry.
const CHANGE: u16 = 0x100;
const GET: u16 = 0x101;
const GET_STATISTICS: u16 = 0x104;

/// Length of `struct nfgenmsg`.
const HEADER: usize = 4;

const CTA_TUPLE_ORIG: u16 = 1;
const CTA_PROTOINFO: u16 = 4;
const CTA_TIMEOUT: u16 = 7;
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
const TCP_CONNTRACK_TIME_WAIT: u8 = 7;
const TCP_CONNTRACK_CLOSE: u8 = 8;

/// A connection with the addresses of its first packet, before NAT.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TcpConnection {
    pub client: SocketAddr,
    pub server: SocketAddr,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum TcpPhase {
    Established,
    /// Both ends have closed it, or one has reset it.
    Closed,
    /// It is being opened or closed.
    Other,
}

/// The entry of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Tracked {
    pub phase: TcpPhase,
    /// When it is forgotten if no packet comes.
    pub timeout: Duration,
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

    /// Fails with an error that [is not found](Error::is_not_found) if the connection is not tracked, as do the next two.
    pub fn get(&mut self, connection: &TcpConnection) -> Result<Tracked, Error> {
        let found = self.socket.find(connection.request(GET, &[]), 0, decode);
        found
            .and_then(|found| Ok(found.ok_or(DecodeError::from("empty response"))?))
            .map_err(|failure| failure.during("look up", connection.to_string()))
    }

    /// Accepts segments and resets with any sequence number, and forgets which data awaits an acknowledgement.
    pub fn make_liberal(&mut self, connection: &TcpConnection) -> Result<(), Error> {
        let changed = IP_CT_TCP_FLAG_BE_LIBERAL
            | IP_CT_TCP_FLAG_DATA_UNACKNOWLEDGED
            | IP_CT_TCP_FLAG_MAXACK_SET;
        let flags = CTA_PROTOINFO_TCP_FLAGS
            .map(|direction| attribute(direction, &[IP_CT_TCP_FLAG_BE_LIBERAL, changed]));
        let state = nested(CTA_PROTOINFO, &[nested(CTA_PROTOINFO_TCP, &flags)]);
        self.change(connection, &state)
    }

    /// Keeps the entry for so long; the next packet sets the timeout anew.
    pub fn set_timeout(
        &mut self,
        connection: &TcpConnection,
        timeout: Duration,
    ) -> Result<(), Error> {
        let seconds = u32::try_from(timeout.as_secs()).unwrap_or(u32::MAX);
        self.change(connection, &attribute(CTA_TIMEOUT, &seconds.to_be_bytes()))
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

    fn change(&mut self, connection: &TcpConnection, change: &[u8]) -> Result<(), Error> {
        self.socket
            .change(connection.request(CHANGE, change), 0)
            .map_err(|failure| failure.during("update", connection.to_string()))
    }
}

impl TcpConnection {
    fn request(&self, kind: u16, more: &[u8]) -> Encoded {
        let (family, source) = match self.client {
            SocketAddr::V4(_) => (libc::AF_INET, CTA_IP_V4_SRC),
            SocketAddr::V6(_) => (libc::AF_INET6, CTA_IP_V6_SRC),
        };
        let address = |kind, end: SocketAddr| match end.ip() {
            IpAddr::V4(address) => attribute(kind, &address.octets()),
            IpAddr::V6(address) => attribute(kind, &address.octets()),
        };
        let addresses = [
            address(source, self.client),
            address(source + 1, self.server),
        ];
        let ports = [
            attribute(CTA_PROTO_NUM, &libc::IPPROTO_TCP.to_le_bytes()[..1]),
            attribute(CTA_PROTO_SRC_PORT, &self.client.port().to_be_bytes()),
            attribute(CTA_PROTO_DST_PORT, &self.server.port().to_be_bytes()),
        ];
        let tuple = [
            nested(CTA_TUPLE_IP, &addresses),
            nested(CTA_TUPLE_PROTO, &ports),
        ];
        Encoded {
            kind,
            header: [family.to_le_bytes()[0], 0, 0, 0],
            attributes: [&nested(CTA_TUPLE_ORIG, &tuple), more].concat(),
        }
    }
}

impl fmt::Display for TcpConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the tracked connection from {} to {}",
            self.client, self.server
        )
    }
}

fn decode(answer: &[u8]) -> Result<Tracked, DecodeError> {
    let timeout = find(answer, HEADER, CTA_TIMEOUT)?.ok_or("missing timeout")?;
    let protocols = find(answer, HEADER, CTA_PROTOINFO)?.unwrap_or_default();
    let tcp = find(protocols, 0, CTA_PROTOINFO_TCP)?.unwrap_or_default();
    let state = find(tcp, 0, CTA_PROTOINFO_TCP_STATE)?.ok_or("missing TCP state")?;
    Ok(Tracked {
        phase: match parse_u8(state)? {
            TCP_CONNTRACK_ESTABLISHED => TcpPhase::Established,
            TCP_CONNTRACK_TIME_WAIT | TCP_CONNTRACK_CLOSE => TcpPhase::Closed,
            _ => TcpPhase::Other,
        },
        timeout: Duration::from_secs(parse_u32_be(timeout)?.into()),
    })
}
