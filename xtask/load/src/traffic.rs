//! One slice of each kind of traffic. The first byte of the last message tells the receiver that the slice ends.

use std::{
    hint,
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket},
    ops::Range,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use nix::sys::{
    socket::{AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt},
    time::TimeVal,
};

use crate::{Traffic, Way, ends::Ends, enter};

/// Bytes of a request, and of its response.
const MESSAGE: usize = 64;

const MORE: [u8; MESSAGE] = [0; MESSAGE];
const LAST: [u8; MESSAGE] = [1; MESSAGE];

/// The source ports of many flows. A socket for each would exceed the usual limit of open files, so a raw one writes them.
const FLOWS: Range<u16> = 20_000..30_000;

/// The connections of a pool.
const POOL: usize = 900;
const BUSY_POOL: usize = 1000;

/// Bytes of a large message, and of a response that ends just after its connection has got a lane.
const LARGE: usize = 64 << 10;
const FILE: usize = 640 << 10;

/// Bytes of one read from a stream, and of a page of memory.
const READ: usize = 128 << 10;
const PAGE: usize = 4096;

/// The part of a slice before it that does not count: one in this many.
const WARM_UP: u32 = 10;

/// Long enough for an emulated machine.
const TIMEOUT: Duration = Duration::from_secs(10);

/// A receiver of datagrams never sleeps. It lets some gather, or both processors would compete for its queue.
const GATHER: Duration = Duration::from_micros(50);

/// Datagrams that are sent at once, and how long a receiver on the same processor waits for one of them.
const BURST: usize = 16;
const LOST_AFTER: Duration = Duration::from_millis(50);

pub(super) enum Sockets {
    Packets(Datagrams),
    RoundTrip {
        client: UdpSocket,
        server: UdpSocket,
    },
    /// Each slice has a new connection: the window that one has happened to get would decide a whole run.
    Stream {
        way: Way,
        is_download: bool,
        data: Vec<u8>,
    },
    Connections {
        way: Way,
        listener: TcpListener,
        /// Bytes.
        response: usize,
    },
    /// Both ends of each connection, the next one first, and the bytes of a message.
    Pool(Vec<(TcpStream, TcpStream)>, usize),
}

impl Sockets {
    pub(super) fn open(traffic: Traffic, ways: &[Way]) -> Result<Self> {
        ensure!(
            ways.len() == 1 || traffic == Traffic::Packets,
            "only packets have several clients and servers"
        );
        let way = &ways[0];
        let stream = |kibibytes: usize| Self::Stream {
            way: way.clone(),
            is_download: traffic == Traffic::Download,
            data: vec![0; kibibytes << 10],
        };
        let pool = |count, message| {
            let listener = tcp_server(way)?;
            let pool = (0..count).map(|_| connect(way, &listener));
            anyhow::Ok(Self::Pool(pool.collect::<Result<_>>()?, message))
        };
        Ok(match traffic {
            Traffic::Packets | Traffic::Flows => {
                let mut datagrams = Datagrams {
                    senders: Vec::new(),
                    messages: vec![MORE.into()],
                    receivers: ways.iter().map(udp_server).collect::<Result<_>>()?,
                    sent: 0,
                };
                for (server, way) in pairs(ways) {
                    enter(&way.client)?;
                    let sender;
                    if traffic == Traffic::Flows {
                        (sender, datagrams.messages) = raw_client(&way)?;
                    } else {
                        sender = udp_client(&way)?;
                    }
                    datagrams.senders.push((sender, server));
                }
                // A slice is too short for all pairs to resolve their neighbours.
                for number in 0..datagrams.senders.len() {
                    is_received(datagrams.send(number)?)?;
                }
                Self::Packets(datagrams)
            }
            Traffic::RoundTrip => {
                let server = udp_server(way)?;
                enter(&way.client)?;
                let client = udp_client(way)?;
                client.send(&MORE)?;
                // Connected, so that no program at the cgroup's hooks runs.
                server.connect(server.recv_from(&mut [0; MESSAGE])?.1)?;
                Self::RoundTrip { client, server }
            }
            Traffic::Stream64k => stream(64),
            Traffic::Stream128k | Traffic::Download => stream(128),
            Traffic::Stream1m => stream(1024),
            Traffic::Connections | Traffic::Files => Self::Connections {
                way: way.clone(),
                listener: tcp_server(way)?,
                response: if traffic == Traffic::Files {
                    FILE
                } else {
                    MESSAGE
                },
            },
            Traffic::Requests => pool(1, MESSAGE)?,
            Traffic::Pool => pool(POOL, MESSAGE)?,
            Traffic::Requests64k => pool(1, LARGE)?,
            Traffic::BusyPool => pool(BUSY_POOL, LARGE)?,
        })
    }

    /// Returns the figure that [`Traffic`] describes.
    pub(super) fn measure(&mut self, ends: Ends, length: Duration) -> Result<f64> {
        match self {
            Self::Packets(datagrams) if ends.share_a_processor() => datagrams.in_turns(length),
            Self::Packets(datagrams) => datagrams.flood(ends, length),
            Self::RoundTrip { client, server } => round_trips(ends, client, server, length),
            Self::Stream {
                way,
                is_download,
                data,
            } => {
                let (client, server) = connection(way)?;
                let sockets = if *is_download {
                    (&server, &client)
                } else {
                    (&client, &server)
                };
                stream(ends, sockets, data, length / WARM_UP)?;
                stream(ends, sockets, data, length)
            }
            Self::Connections {
                way,
                listener,
                response,
            } => connections(ends, (way, listener), *response, length),
            Self::Pool(pool, message) => pooled(ends, pool, *message, length),
        }
    }
}

/// The way from each client to each server, with the number of the server. Each has another client and
/// another server than the one before it.
fn pairs(ways: &[Way]) -> impl Iterator<Item = (usize, Way)> {
    (0..ways.len().pow(2)).map(|number| {
        let client = number % ways.len();
        let server = (client + number / ways.len()) % ways.len();
        let way = Way {
            client: ways[client].client.clone(),
            ..ways[server].clone()
        };
        (server, way)
    })
}

pub(super) struct Datagrams {
    /// They take turns. Each has the number of its receiver.
    senders: Vec<(UdpSocket, usize)>,
    /// What they send in turn.
    messages: Vec<Vec<u8>>,
    receivers: Vec<UdpSocket>,
    /// In all slices.
    sent: usize,
}

impl Datagrams {
    /// Sends the datagram with this number, and returns its receiver.
    fn send(&self, number: usize) -> Result<&UdpSocket> {
        let (sender, receiver) = &self.senders[number % self.senders.len()];
        sender.send(&self.messages[number % self.messages.len()])?;
        Ok(&self.receivers[*receiver])
    }

    fn flood(&mut self, ends: Ends, length: Duration) -> Result<f64> {
        for receiver in &self.receivers {
            receiver.set_nonblocking(true)?;
        }
        let begin = Instant::now() + length / WARM_UP;
        let end = begin + length;
        let send = || {
            let mut sent = self.sent;
            while Instant::now() < end {
                (sent..sent + BURST).try_for_each(|number| self.send(number).map(drop))?;
                sent += BURST;
            }
            Ok(sent)
        };
        let receive = || {
            let (mut count, mut last) = (0_u32, Instant::now());
            // Until those that are still on their way have come.
            while last.max(end).elapsed() < length / WARM_UP {
                for receiver in &self.receivers {
                    while is_received(receiver)? {
                        last = Instant::now();
                        count += u32::from((begin..end).contains(&last));
                    }
                }
                spin(GATHER);
            }
            Ok(count)
        };
        let count;
        (self.sent, count) = ends.run(send, receive)?;
        Ok(f64::from(count) / length.as_secs_f64() / 1e3)
    }

    /// On one processor, senders and receivers take turns.
    fn in_turns(&mut self, length: Duration) -> Result<f64> {
        for receiver in &self.receivers {
            receiver.set_read_timeout(Some(LOST_AFTER))?;
        }
        let (begin, mut count) = (Instant::now(), 0_u32);
        while begin.elapsed() < length {
            let burst = (self.sent..self.sent + BURST).map(|number| self.send(number));
            for receiver in burst.collect::<Result<Vec<_>>>()? {
                count += u32::from(is_received(receiver)?);
            }
            self.sent += BURST;
        }
        Ok(f64::from(count) / begin.elapsed().as_secs_f64() / 1e3)
    }
}

fn is_received(receiver: &UdpSocket) -> Result<bool> {
    match receiver.recv(&mut [0; MESSAGE]) {
        Ok(_) => Ok(true),
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(false),
        Err(error) => Err(error.into()),
    }
}

fn round_trips(
    ends: Ends,
    client: &UdpSocket,
    server: &UdpSocket,
    length: Duration,
) -> Result<f64> {
    let ask = || {
        let mut latencies = Vec::new();
        let begin = Instant::now();
        loop {
            let sent = Instant::now();
            let message = if sent - begin < length { MORE } else { LAST };
            client.send(&message)?;
            client.recv(&mut [0; MESSAGE])?;
            latencies.push(sent.elapsed());
            if message == LAST {
                return Ok(latencies);
            }
        }
    };
    let answer = || {
        let mut message = MORE;
        while message != LAST {
            server.recv(&mut message)?;
            server.send(&message)?;
        }
        Ok(())
    };
    let (mut latencies, ()) = ends.run(ask, answer)?;
    latencies.sort_unstable();
    Ok(latencies[latencies.len() / 2].as_secs_f64() * 1e6)
}

fn stream(
    ends: Ends,
    (mut sender, mut receiver): (&TcpStream, &TcpStream),
    data: &[u8],
    length: Duration,
) -> Result<f64> {
    let send = || {
        let begin = Instant::now();
        while begin.elapsed() < length {
            sender.write_all(data)?;
        }
        sender.write_all(&LAST[..1])?;
        // Sends the rest at once.
        sender
            .set_nodelay(true)
            .and_then(|()| sender.set_nodelay(false))?;
        Ok(begin)
    };
    let mut room = vec![0; READ + PAGE];
    // As that of iperf3. Some processors copy to other addresses at half the speed.
    let start = room.as_ptr().align_offset(PAGE);
    let room = &mut room[start..start + READ];
    let receive = || {
        let mut bytes = 0.0;
        loop {
            let read = receiver.read(room)?;
            ensure!(read > 0, "the connection has ended");
            bytes += f64::from(u32::try_from(read)?);
            if room[read - 1] == LAST[0] {
                return Ok((bytes, Instant::now()));
            }
        }
    };
    let (begin, (bytes, end)) = ends.run(send, receive)?;
    Ok(bytes * 8e-9 / (end - begin).as_secs_f64())
}

/// The server closes first, so that the client's ports stay free.
fn connections(
    ends: Ends,
    (way, listener): (&Way, &TcpListener),
    response: usize,
    length: Duration,
) -> Result<f64> {
    enter(&way.client)?;
    let ask = || {
        let mut room = vec![0; response];
        let (begin, mut count) = (Instant::now(), 0.0);
        loop {
            let message = if begin.elapsed() < length { MORE } else { LAST };
            let mut stream = TcpStream::connect(way.to)?;
            stream.write_all(&message)?;
            stream.read_exact(&mut room)?;
            ensure!(
                stream.read(&mut [0])? == 0,
                "unexpected data after the response"
            );
            count += 1.0;
            if message == LAST {
                return Ok(count / begin.elapsed().as_secs_f64() / 1e3);
            }
        }
    };
    let answer = || {
        let (mut message, response) = (MORE, vec![0; response]);
        while message != LAST {
            let (mut stream, _) = listener.accept()?;
            stream.read_exact(&mut message)?;
            stream.write_all(&response)?;
        }
        Ok(())
    };
    Ok(ends.run(ask, answer)?.0)
}

fn pooled(
    ends: Ends,
    pool: &mut [(TcpStream, TcpStream)],
    bytes: usize,
    length: Duration,
) -> Result<f64> {
    let ask = || {
        let mut message = vec![0; bytes];
        let (begin, mut count) = (Instant::now(), 0_u32);
        for mut client in pool.iter().map(|(client, _)| client).cycle() {
            message[0] = if begin.elapsed() < length {
                MORE[0]
            } else {
                LAST[0]
            };
            client.write_all(&message)?;
            client.read_exact(&mut message)?;
            count += 1;
            if message[0] == LAST[0] {
                break;
            }
        }
        Ok((count, begin.elapsed()))
    };
    let answer = || {
        let mut message = vec![0; bytes];
        for mut server in pool.iter().map(|(_, server)| server).cycle() {
            server.read_exact(&mut message)?;
            server.write_all(&message)?;
            if message[0] == LAST[0] {
                break;
            }
        }
        Ok(())
    };
    let ((count, time), ()) = ends.run(ask, answer)?;
    pool.rotate_left(count as usize % pool.len());
    Ok(f64::from(count) / time.as_secs_f64() / 1e3)
}

fn spin(time: Duration) {
    let begin = Instant::now();
    while begin.elapsed() < time {
        hint::spin_loop();
    }
}

fn udp_server(way: &Way) -> Result<UdpSocket> {
    enter(&way.server)?;
    let socket =
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, way.to.port())).context("could not listen")?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// In the calling thread's namespace.
fn udp_client(way: &Way) -> Result<UdpSocket> {
    let socket =
        UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).context("could not open a UDP socket")?;
    socket.connect(way.to)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// In the calling thread's namespace; with a datagram for each of [`FLOWS`].
fn raw_client(way: &Way) -> Result<(UdpSocket, Vec<Vec<u8>>)> {
    let raw = socket(
        AddressFamily::Inet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::Udp,
    );
    let raw = UdpSocket::from(raw.context("could not open a raw socket")?);
    raw.connect(way.to)?;
    let length = u16::try_from(8 + MESSAGE)?;
    let datagram = |port| {
        [
            [port, way.to.port(), length, 0]
                .map(u16::to_be_bytes)
                .as_flattened(),
            &MORE,
        ]
        .concat()
    };
    Ok((raw, FLOWS.map(datagram).collect()))
}

/// Its connections inherit the timeout.
fn tcp_server(way: &Way) -> Result<TcpListener> {
    enter(&way.server)?;
    let listener =
        TcpListener::bind((Ipv4Addr::UNSPECIFIED, way.to.port())).context("could not listen")?;
    let timeout = TimeVal::new(TIMEOUT.as_secs().cast_signed(), 0);
    setsockopt(&listener, sockopt::ReceiveTimeout, &timeout)?;
    Ok(listener)
}

/// The client's end, and the server's.
fn connection(way: &Way) -> Result<(TcpStream, TcpStream)> {
    connect(way, &tcp_server(way)?)
}

fn connect(way: &Way, listener: &TcpListener) -> Result<(TcpStream, TcpStream)> {
    enter(&way.client)?;
    let client = TcpStream::connect_timeout(&way.to, TIMEOUT).context("could not connect")?;
    let (server, _) = listener.accept()?;
    for end in [&client, &server] {
        setsockopt(end, sockopt::TcpCongestion, &"cubic".into())?;
        end.set_read_timeout(Some(TIMEOUT))?;
        end.set_write_timeout(Some(TIMEOUT))?;
    }
    Ok((client, server))
}
