//! Sends the messages of one case, echoes them, and says what has arrived.

use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use anyhow::Result;
use nix::{
    errno::Errno,
    sys::socket::{setsockopt, sockopt},
};
use socket2::{Domain, Protocol, Socket, Type};

use super::{
    case::{Case, Kind, Way},
    side::Side,
};
use crate::{Namespace, traffic::Ping};

pub(super) const PORT: u16 = 7000;

/// For experiments (RFC 3692). Without ports, answers of a task could not be told from those of its virtual IP.
const OTHER_PROTOCOL: i32 = 253;
const OTHER_PROTOCOL_TO_VIP: i32 = 254;

/// A short datagram that follows each message at once. No message has its byte.
const TAIL: &[u8] = &[0xff];

/// Each end may lose one message before it knows the path's MTU.
const ATTEMPTS: usize = 3;

/// How long a message may take.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Arrival {
    /// Not all of it has reached the server unchanged.
    Lost,
    /// Not all of it has come back unchanged.
    Received,
    Echoed,
    /// Before Linux 6.11, a socket refuses aggregates if its device has no checksum offload.
    NotSent,
    /// It has reached the server, whose socket refuses the answer for that reason.
    NotAnswered,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Outcome {
    /// That of the last attempt.
    pub(super) arrival: Arrival,
    /// Attempts in which packets were lost.
    pub(super) lost: usize,
    /// Whether a packet of the last attempt has overtaken another.
    pub(super) is_reordered: bool,
}

pub(super) fn run(side: &Side, case: &Case) -> Result<Outcome> {
    let (client, server, to) = side.ends(case);
    let mut outcome = Outcome {
        arrival: Arrival::Lost,
        lost: 0,
        is_reordered: false,
    };
    while outcome.lost < ATTEMPTS {
        let message: Vec<u8> = (0..case.size * case.segments())
            .map(|at| (at % 251 + outcome.lost) as u8)
            .collect();
        outcome.arrival = match case.kind {
            Kind::Tcp => {
                let before = early_segments([client, server])?;
                let arrival = stream(case, [client, server], to, &message)?;
                outcome.is_reordered = early_segments([client, server])? > before;
                arrival
            }
            Kind::Echo => echo(client, to, case.size)?,
            Kind::Udp | Kind::ConnectedUdp | Kind::UdpAggregate | Kind::OtherProtocol => {
                outcome.is_reordered = false;
                datagrams(
                    case,
                    [client, server],
                    to,
                    &message,
                    &mut outcome.is_reordered,
                )?
            }
        };
        if !matches!(outcome.arrival, Arrival::Lost | Arrival::Received) {
            break;
        }
        outcome.lost += 1;
    }
    Ok(outcome)
}

/// The TCP segments that have arrived before an earlier one.
fn early_segments(ends: [&Namespace; 2]) -> Result<u64> {
    let of = |end: &Namespace| Ok(end.tcp_counter("TCPOFOQueue")?);
    ends.into_iter().map(of).sum()
}

fn any(family_of: IpAddr, port: u16) -> SocketAddr {
    match family_of {
        IpAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, port).into(),
        IpAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, port).into(),
    }
}

fn stream(
    case: &Case,
    [client, server]: [&Namespace; 2],
    to: IpAddr,
    message: &[u8],
) -> Result<Arrival> {
    let listener = server.run(|| TcpListener::bind(any(to, PORT)))??;
    let Ok(near) = client.run(|| TcpStream::connect_timeout(&(to, PORT).into(), 3 * TIMEOUT))?
    else {
        return Ok(Arrival::Lost);
    };
    socket2::SockRef::from(&listener).set_read_timeout(Some(3 * TIMEOUT))?;
    let Ok((far, _)) = listener.accept() else {
        return Ok(Arrival::Lost);
    };
    let passes = |mut from: &TcpStream, mut to: &TcpStream| -> io::Result<bool> {
        from.set_write_timeout(Some(3 * TIMEOUT))?;
        to.set_read_timeout(Some(3 * TIMEOUT))?;
        let mut received = vec![0; message.len()];
        thread::scope(|scope| {
            scope.spawn(move || drop(from.write_all(message)));
            Ok(to.read_exact(&mut received).is_ok() && received == message)
        })
    };
    repeat(case, || {
        Ok(match (passes(&near, &far)?, passes(&far, &near)?) {
            (false, _) => Arrival::Lost,
            (true, false) => Arrival::Received,
            (true, true) => Arrival::Echoed,
        })
    })
}

/// Exchanges all messages of a case, up to the first one that is not echoed.
fn repeat(case: &Case, mut exchange: impl FnMut() -> Result<Arrival>) -> Result<Arrival> {
    let mut arrivals = (0..case.messages).map(|_| exchange());
    let failed = arrivals.find(|arrival| !matches!(arrival, Ok(Arrival::Echoed)));
    failed.unwrap_or(Ok(Arrival::Echoed))
}

fn echo(client: &Namespace, to: IpAddr, size: usize) -> Result<Arrival> {
    let ping = Ping {
        count: 1,
        payload: size as u32,
        ..Ping::new(client, to)
    };
    Ok(if ping.run()?.count.is_complete() {
        Arrival::Echoed
    } else {
        Arrival::Lost
    })
}

fn datagrams(
    case: &Case,
    [client, server]: [&Namespace; 2],
    to: IpAddr,
    message: &[u8],
    is_reordered: &mut bool,
) -> Result<Arrival> {
    let port = if case.kind == Kind::OtherProtocol {
        0
    } else {
        PORT
    };
    let near = client.run(|| open(case, any(to, 0)))??;
    let far = server.run(|| open(case, any(to, port)))??;
    let asked = SocketAddr::new(to, port);
    if case.kind == Kind::ConnectedUdp {
        near.connect(asked)?;
    }
    let is_refused = |from: &UdpSocket, at| {
        let sent = from
            .send_to(message, at)
            .and_then(|_| from.send_to(TAIL, at));
        sent.is_err_and(|error| error.raw_os_error() == Some(Errno::EIO as i32))
    };
    repeat(case, || {
        if is_refused(&near, asked) {
            return Ok(Arrival::NotSent);
        }
        let Some(sender) = receive(case, &far, message, is_reordered) else {
            return Ok(Arrival::Lost);
        };
        Ok(if is_refused(&far, sender) {
            Arrival::NotAnswered
        } else if receive(case, &near, message, is_reordered) == Some(asked) {
            Arrival::Echoed
        } else {
            Arrival::Received
        })
    })
}

/// Only the calls of a UDP socket are used, which work for raw ones, too.
fn open(case: &Case, at: SocketAddr) -> io::Result<UdpSocket> {
    let socket = if case.kind == Kind::OtherProtocol {
        Socket::new(
            Domain::for_address(at),
            Type::RAW,
            Some(Protocol::from(if case.way == Way::VirtualIp {
                OTHER_PROTOCOL_TO_VIP
            } else {
                OTHER_PROTOCOL
            })),
        )?
        .into()
    } else {
        UdpSocket::bind(at)?
    };
    if case.kind == Kind::UdpAggregate {
        setsockopt(
            &socket,
            sockopt::UdpGsoSegment,
            &i32::try_from(case.size).map_err(io::Error::other)?,
        )?;
    }
    socket.set_read_timeout(Some(TIMEOUT))?;
    Ok(socket)
}

/// The sender, if all datagrams of the message arrive, and its tail.
fn receive(
    case: &Case,
    socket: &UdpSocket,
    message: &[u8],
    is_reordered: &mut bool,
) -> Option<SocketAddr> {
    // Raw IPv4 sockets show the IP header.
    let header = if case.kind == Kind::OtherProtocol && case.is_v4 {
        20
    } else {
        0
    };
    let mut missing: Vec<&[u8]> = message.chunks(case.size).chain([TAIL]).collect();
    let mut room = vec![0; 1 << 16];
    loop {
        let (length, sender) = socket.recv_from(&mut room).ok()?;
        let received = room.get(header..length)?;
        let place = missing.iter().position(|it| *it == received)?;
        missing.remove(place);
        *is_reordered |= place != 0;
        if missing.is_empty() {
            return Some(sender);
        }
    }
}
