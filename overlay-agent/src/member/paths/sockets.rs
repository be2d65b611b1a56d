//! The sockets of the probes. They are in a network namespace of their own, whose packets take the path of a container's.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::Arc,
    time::{Duration, Instant},
};

use nix::{
    libc,
    sys::socket::{setsockopt, sockopt},
};
use overlay_kernel::netlink::Namespace;
use tokio::{io::AsyncWriteExt as _, net::TcpSocket, task::JoinSet, time::timeout};

use crate::host_network::socket_lists;

const PORT: u16 = 7;

/// Bytes of an IPv4 header with a UDP header, and with a TCP header.
const UDP_HEADERS: u32 = 28;
const TCP_HEADERS: u32 = 40;

/// Bytes of a transfer: enough for a card to split it, and few enough for the receiver's buffer.
static TRANSFER: [u8; 32_768] = [0; _];

/// Bytes of datagrams that may wait to be read.
const BUFFER: usize = 4 << 20;

/// How long a transfer is tried, and how long an arrival is remembered.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(5);
const KEPT_FOR: Duration = Duration::from_secs(30);

/// The most datagrams that are read at a time, and the most transfers that are awaited.
const MAX_DATAGRAMS: usize = 4096;
const MAX_TRANSFERS: usize = 128;

/// Tells the number of a transfer from that of its SYN.
const COMPLETE: u64 = 1 << 48;

#[derive(Clone, Copy, Debug)]
struct NoChecksum;

nix::setsockopt_impl!(
    NoChecksum,
    libc::SOL_SOCKET,
    libc::SO_NO_CHECK,
    libc::c_int,
    sockopt::SetStruct<libc::c_int>
);

#[derive(Debug)]
pub(super) struct Sockets {
    namespace: Arc<Namespace>,
    datagrams: UdpSocket,
    listener: TcpListener,
    outgoing: JoinSet<()>,
    /// Incomplete transfers, by the numbers of their SYNs.
    incoming: BTreeMap<u64, (TcpStream, Instant)>,
    arrived: BTreeMap<u64, Instant>,
}

/// The numbers of a transfer's SYN, and of all its data.
pub(super) type Numbers = [u64; 2];

impl Sockets {
    pub(super) fn open(namespace: Arc<Namespace>) -> io::Result<Self> {
        let any = (Ipv4Addr::UNSPECIFIED, PORT);
        let bound = namespace.run(|| (UdpSocket::bind(any), TcpListener::bind(any)));
        let (datagrams, listener) = bound.map_err(io::Error::other)?;
        let (datagrams, listener) = (datagrams?, listener?);
        datagrams.set_nonblocking(true)?;
        listener.set_nonblocking(true)?;
        setsockopt(&datagrams, sockopt::RcvBufForce, &BUFFER)?;
        // So that they pass a card that spoils checksums, which is not taken for a firewall then.
        setsockopt(&datagrams, NoChecksum, &1)?;
        Ok(Self {
            namespace,
            datagrams,
            listener,
            outgoing: JoinSet::new(),
            incoming: BTreeMap::new(),
            arrived: BTreeMap::new(),
        })
    }

    /// `length` is that of the IP packet, bytes.
    pub(super) fn send_datagram(&self, to: Ipv4Addr, number: u64, length: u32) -> io::Result<()> {
        let mut payload = number.to_be_bytes().to_vec();
        payload.resize(length.saturating_sub(UDP_HEADERS) as usize, 0);
        self.datagrams.send_to(&payload, (to, PORT)).map(drop)
    }

    /// Begins a TCP transfer between two addresses, in IP packets of `length` bytes.
    pub(super) fn start_transfer(
        &mut self,
        [from, to]: [Ipv4Addr; 2],
        length: u32,
    ) -> io::Result<Numbers> {
        let socket = self.namespace.run(TcpSocket::new_v4);
        let socket = socket.map_err(io::Error::other)??;
        socket.bind((from, 0).into())?;
        let segment = length.saturating_sub(TCP_HEADERS).min(i16::MAX as u32);
        setsockopt(&socket, sockopt::TcpMaxSeg, &segment)?;
        let limit = TRANSFER_TIMEOUT.as_millis() as u32;
        setsockopt(&socket, sockopt::TcpUserTimeout, &limit)?;
        let syn = number_of(socket.local_addr()?);
        while self.outgoing.try_join_next().is_some() {}
        self.outgoing.spawn(async move {
            let transfer = async {
                let mut stream = socket.connect((to, PORT).into()).await?;
                stream.write_all(&TRANSFER).await
            };
            // The receiver says what has arrived.
            drop(timeout(TRANSFER_TIMEOUT, transfer).await);
        });
        Ok([syn, syn | COMPLETE])
    }

    /// Those of `numbers` that have arrived.
    pub(super) fn arrived(&mut self, numbers: &[u64]) -> Vec<u64> {
        self.receive();
        let is_missing = |number: &u64| !self.arrived.contains_key(number);
        if numbers.iter().any(|it| *it < COMPLETE && is_missing(it)) {
            self.note_unanswered();
        }
        let numbers = numbers.iter().copied();
        numbers.filter(|it| self.arrived.contains_key(it)).collect()
    }

    fn receive(&mut self) {
        let (now, mut number) = (Instant::now(), [0; 8]);
        self.arrived.retain(|_, at| now < *at + KEPT_FOR);
        for _ in 0..MAX_DATAGRAMS {
            if self.datagrams.recv(&mut number).is_err() {
                break;
            }
            self.arrived.insert(u64::from_be_bytes(number), now);
        }
        while self.incoming.len() < MAX_TRANSFERS
            && let Ok((stream, from)) = self.listener.accept()
        {
            self.arrived.insert(number_of(from), now);
            if stream.set_nonblocking(true).is_ok() {
                self.incoming.insert(number_of(from), (stream, now));
            }
        }
        let mut room = vec![0; TRANSFER.len()];
        self.incoming.retain(|syn, (stream, since)| {
            let is_complete = stream.peek(&mut room).is_ok_and(|it| it == TRANSFER.len());
            if is_complete {
                self.arrived.insert(syn | COMPLETE, now);
            }
            !is_complete && now < *since + TRANSFER_TIMEOUT
        });
    }

    /// Notes the SYNs whose handshakes are not complete. Their answers may be what is lost.
    fn note_unanswered(&mut self) {
        let list = self.namespace.run(|| socket_lists::read("tcp"));
        let (list, now) = (list.unwrap_or_default(), Instant::now());
        let called = socket_lists::sockets(&list).filter(|it| it.local.port() == PORT);
        self.arrived
            .extend(called.map(|socket| (number_of(socket.peer), now)));
    }
}

/// A new number for a datagram. No transfer has it.
pub(super) fn random_number() -> u64 {
    rand::random_range(2 * COMPLETE..4 * COMPLETE)
}

fn number_of(sender: SocketAddr) -> u64 {
    let address = match sender.ip() {
        IpAddr::V4(address) => address.to_bits(),
        IpAddr::V6(_) => 0,
    };
    u64::from(address) << 16 | u64::from(sender.port())
}
