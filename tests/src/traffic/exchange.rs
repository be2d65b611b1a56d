//! Messages to an echo server over TCP and UDP, compared at both ends.

use std::{
    io::{Read, Write},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, anyhow, ensure};
use nix::sys::{
    socket::{setsockopt, sockopt::ReceiveTimeout},
    time::TimeVal,
};

use crate::{Namespace, interrupt};

/// How long a step may take: longer than TCP's first two retransmissions.
const TIMEOUT: Duration = Duration::from_secs(4);

/// SCTP sends each write as one message, which must fit its buffer.
const PIECE: usize = 1 << 16;

/// Length of the repeated pattern in a message.
const PERIOD: usize = 251;

/// A client and an echo server.
#[derive(Clone, Copy, Debug)]
pub struct Exchange<'a> {
    pub client: &'a Namespace,
    pub server: &'a Namespace,
    pub address: IpAddr,
}

impl Exchange<'_> {
    /// Sends messages of `lengths` bytes over one TCP connection, each after the echo of the last one.
    pub fn tcp(&self, lengths: &[usize]) -> Result<()> {
        self.tcp_by(self.address, lengths).map(drop)
    }

    /// The same, with another destination than the server's own address. Returns the client's address as the server
    /// sees it.
    pub fn tcp_by(&self, asked: IpAddr, lengths: &[usize]) -> Result<IpAddr> {
        let what = || format!("{} by {asked} over TCP", self.names());
        let (client, server, seen) = self.connect(asked).with_context(what)?;
        echo_messages(&client, &server, lengths).with_context(what)?;
        Ok(seen)
    }

    /// Sends datagrams of `lengths` bytes, each after the echo of the last one. A lost one is an error.
    pub fn udp(&self, lengths: &[usize]) -> Result<()> {
        self.udp_by(self.address, lengths)
    }

    /// The same, with another destination than the server's own address, from which the reply must come.
    pub fn udp_by(&self, asked: IpAddr, lengths: &[usize]) -> Result<()> {
        self.exchange_datagrams(asked, lengths)
            .with_context(|| format!("{} by {asked} over UDP", self.names()))
    }

    fn connect(&self, asked: IpAddr) -> Result<(TcpStream, TcpStream, IpAddr)> {
        let listener = self
            .server
            .run(|| TcpListener::bind((self.address, 0)))?
            .context("listening")?;
        let own = listener.local_addr().context("asking for the port")?;
        let address = SocketAddr::new(asked, own.port());
        let client = self
            .client
            .run(|| TcpStream::connect_timeout(&address, TIMEOUT))?
            .context("connecting")?;
        // The standard library has no timeout for `accept`.
        let limit = TimeVal::new(TIMEOUT.as_secs().cast_signed(), 0);
        setsockopt(&listener, ReceiveTimeout, &limit).context("setting a time limit")?;
        let (server, seen) = listener.accept().context("accepting")?;
        for stream in [&client, &server] {
            stream.set_nodelay(true).context("setting no delay")?;
            stream
                .set_read_timeout(Some(TIMEOUT))
                .context("setting a time limit")?;
            stream
                .set_write_timeout(Some(TIMEOUT))
                .context("setting a time limit")?;
        }
        Ok((client, server, seen.ip()))
    }

    fn exchange_datagrams(&self, asked: IpAddr, lengths: &[usize]) -> Result<()> {
        let server = bind(self.server, self.address)?;
        let any: IpAddr = if self.address.is_ipv4() {
            [0; 4].into()
        } else {
            [0; 16].into()
        };
        let client = bind(self.client, any)?;
        let own = server.local_addr().context("asking for the port")?;
        let address = SocketAddr::new(asked, own.port());
        for &length in lengths {
            interrupt::check()?;
            let sent = pattern(length);
            client
                .send_to(&sent, address)
                .with_context(|| format!("sending {length} bytes"))?;
            let from =
                receive(&server, &sent).with_context(|| format!("{length} bytes to the server"))?;
            server
                .send_to(&sent, from)
                .with_context(|| format!("sending {length} bytes back"))?;
            let from =
                receive(&client, &sent).with_context(|| format!("{length} bytes to the client"))?;
            ensure!(from == address, "{from} answered instead of {address}");
        }
        Ok(())
    }

    fn names(&self) -> String {
        let (client, server) = (self.client.name(), self.server.name());
        format!("{client} to {} of {server}", self.address)
    }
}

fn bind(namespace: &Namespace, address: IpAddr) -> Result<UdpSocket> {
    let socket = namespace
        .run(|| UdpSocket::bind((address, 0)))?
        .with_context(|| format!("opening a socket in {}", namespace.name()))?;
    socket
        .set_read_timeout(Some(TIMEOUT))
        .context("setting a time limit")?;
    Ok(socket)
}

/// Sends messages of `lengths` bytes to a server, each after the echo of the last one.
pub(super) fn echo_messages(
    client: &TcpStream,
    server: &TcpStream,
    lengths: &[usize],
) -> Result<()> {
    thread::scope(|scope| {
        let serving = scope.spawn(|| serve(server, lengths));
        let asked = ask(client, lengths);
        let outcome = serving
            .join()
            .map_err(|_panic| anyhow!("BUG: a server panicked"))?;
        // The server's error explains why the client waited.
        outcome.context("the server")?;
        asked.context("the client")
    })
}

fn serve(mut stream: &TcpStream, lengths: &[usize]) -> Result<()> {
    for &length in lengths {
        let message = read(&mut stream, length)?;
        write(&mut stream, &message)?;
    }
    Ok(())
}

fn ask(mut stream: &TcpStream, lengths: &[usize]) -> Result<()> {
    for &length in lengths {
        interrupt::check()?;
        write(&mut stream, &pattern(length))?;
        read(&mut stream, length)?;
    }
    Ok(())
}

fn read(stream: &mut impl Read, length: usize) -> Result<Vec<u8>> {
    let mut got = vec![0; length];
    let what = || format!("a message of {length} bytes");
    stream.read_exact(&mut got).with_context(what)?;
    compare(&got, &pattern(length)).with_context(what)?;
    Ok(got)
}

fn write(stream: &mut impl Write, message: &[u8]) -> Result<()> {
    let mut pieces = message.chunks(PIECE);
    pieces
        .try_for_each(|piece| stream.write_all(piece))
        .with_context(|| format!("sending {} bytes", message.len()))
}

fn receive(socket: &UdpSocket, expected: &[u8]) -> Result<SocketAddr> {
    // One byte more than the longest datagram.
    let mut buffer = vec![0; usize::from(u16::MAX) + 1];
    let (length, from) = socket.recv_from(&mut buffer).context("receiving")?;
    compare(&buffer[..length], expected)?;
    Ok(from)
}

fn compare(got: &[u8], expected: &[u8]) -> Result<()> {
    ensure!(
        got.len() == expected.len(),
        "{} bytes arrived, not {}",
        got.len(),
        expected.len()
    );
    if got == expected {
        return Ok(());
    }
    let wrong = got.iter().zip(expected).position(|(got, sent)| got != sent);
    ensure!(wrong.is_none(), "byte {} is wrong", wrong.unwrap_or(0));
    Ok(())
}

/// Bytes with a period that is no power of two, and with another start for each length.
fn pattern(length: usize) -> Vec<u8> {
    let numbers = length..length + PERIOD;
    let period: Vec<u8> = numbers.map(|number| (number % PERIOD) as u8).collect();
    let mut pattern = period.repeat(length.div_ceil(PERIOD));
    pattern.truncate(length);
    pattern
}
