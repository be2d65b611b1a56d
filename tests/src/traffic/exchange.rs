//! Messages to an echo server over TCP and UDP, compared at both ends.

use std::{
    io::{Read, Write},
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    thread,
};

use anyhow::{Context, Result, anyhow, ensure};

use super::sockets::{Connection, TIMEOUT, any};
use crate::{Namespace, interrupt};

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

impl<'a> Exchange<'a> {
    pub fn new(client: &'a Namespace, server: &'a Namespace, address: IpAddr) -> Self {
        Self {
            client,
            server,
            address,
        }
    }

    /// Sends messages of `lengths` bytes over one TCP connection, each after the echo of the last one.
    pub fn tcp(&self, lengths: &[usize]) -> Result<()> {
        self.tcp_by(self.address, lengths).map(drop)
    }

    /// The same, with another destination than the server's own address. Returns the client's address as the server
    /// sees it.
    pub fn tcp_by(&self, asked: IpAddr, lengths: &[usize]) -> Result<IpAddr> {
        let what = || format!("{} by {asked} over TCP", self.names());
        let exchange = || -> Result<IpAddr> {
            let listener = self.server.listen((self.address, 0))?;
            let to = (asked, listener.local_addr()?.port());
            let Connection {
                client,
                server,
                source,
            } = Connection::open(self.client, to, &listener)?;
            client.set_write_timeout(Some(TIMEOUT))?;
            server.set_write_timeout(Some(TIMEOUT))?;
            echo_messages(&client, &server, lengths).map(|()| source.ip())
        };
        exchange().with_context(what)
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

    fn exchange_datagrams(&self, asked: IpAddr, lengths: &[usize]) -> Result<()> {
        let server = self.server.udp((self.address, 0), TIMEOUT)?;
        let client = self.client.udp(any(self.address, 0), TIMEOUT)?;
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

/// Sends messages of `lengths` bytes to a server, each after the echo of the last one.
pub fn echo_messages(client: &TcpStream, server: &TcpStream, lengths: &[usize]) -> Result<()> {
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
