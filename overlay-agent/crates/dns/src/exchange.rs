//! Sends one query to one resolver.

use std::{
    cell::RefCell,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    os::fd::AsRawFd as _,
};

use nix::sys::socket::{MsgFlags, recv};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, Interest},
    net::{TcpStream, UdpSocket},
};

use super::wire::header;

const MAX_LENGTH: usize = 65_535;

const NO_SUCH_NAME: u8 = 3;

thread_local! {
    /// For one datagram. musl's allocator would map and unmap this much memory for each.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; MAX_LENGTH]);
}

/// A query to hand on.
#[derive(Clone, Debug)]
pub(super) struct Question {
    /// The whole message as received.
    pub(super) message: Vec<u8>,
    /// Where its question section ends.
    pub(super) end: usize,
    /// Whether the client uses TCP, so that the answer may be longer than a datagram.
    pub(super) is_tcp: bool,
}

impl Question {
    /// A header alone, which a resolver refuses without asking anybody.
    pub(super) fn empty() -> Self {
        Self {
            message: vec![0; header::LENGTH],
            end: header::LENGTH,
            is_tcp: false,
        }
    }

    /// The same with an empty signature (RFC 8945). Docker's resolver ignores it, but lacks the key to forward the query.
    pub(super) fn signed(&self) -> Self {
        /// The root as the key's name, TSIG, class ANY, no TTL, and the length of the rest.
        const RECORD: &[u8] = b"\0\0\xfa\0\xff\0\0\0\0\0\x1d";
        /// Time, tolerance, length of the signature, identifier, error and length of other data follow, all zero.
        const ALGORITHM: &[u8] = b"\x0bhmac-sha256\0";
        let mut message = [&self.message, RECORD, ALGORITHM, &[0; 16]].concat();
        header::count_additional(&mut message);
        Self { message, ..*self }
    }

    pub(super) fn with_id(&self, id: [u8; 2]) -> Vec<u8> {
        let mut query = self.message.clone();
        header::set_id(&mut query, id);
        query
    }

    /// The reply for the client, if it answers this query as sent with `id`. Some resolvers refuse with a header alone; they
    /// get the question back.
    pub(super) fn accept(&self, mut reply: Vec<u8>, id: [u8; 2]) -> Option<Vec<u8>> {
        if !header::is_response(&reply) || header::id(&reply) != Some(id) {
            return None;
        }
        header::set_id(&mut reply, header::id(&self.message)?);
        if header::has_question(&reply, &self.message, self.end) {
            return Some(reply);
        }
        let is_bare = reply.len() == header::LENGTH && !is_knowledge(&reply);
        is_bare.then(|| header::with_question(&reply, &self.message, self.end))?
    }
}

/// Sends the query over UDP from its own port. Fails if nobody listens there, and never ends if no answer comes.
pub(super) async fn over_udp(server: SocketAddr, question: &Question) -> io::Result<Vec<u8>> {
    let local: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let (socket, id) = (UdpSocket::bind(local).await?, rand::random());
    socket.connect(server).await?;
    socket.send(&question.with_id(id)).await?;
    loop {
        if let Some(reply) = question.accept(receive(&socket).await?, id) {
            return Ok(reply);
        }
    }
}

/// The next datagram of a connected socket. Fails if nobody listens at the other end.
pub(super) async fn receive(socket: &UdpSocket) -> io::Result<Vec<u8>> {
    let read = || {
        BUFFER.with_borrow_mut(|buffer| {
            let length = recv(socket.as_raw_fd(), buffer, MsgFlags::empty())?;
            Ok(buffer[..length].to_vec())
        })
    };
    let interest = Interest::READABLE | Interest::ERROR;
    socket.async_io(interest, read).await
}

/// Sends the query over TCP. Never ends if no answer comes.
pub(super) async fn over_tcp(server: SocketAddr, question: &Question) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(server).await?;
    by_stream(&mut stream, question, rand::random()).await
}

/// Sends the query over a connection, under this identifier. Never ends if no answer comes.
pub(super) async fn by_stream(
    stream: &mut TcpStream,
    question: &Question,
    id: [u8; 2],
) -> io::Result<Vec<u8>> {
    let query = question.with_id(id);
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    let framed = [&length.to_be_bytes()[..], &query].concat();
    stream.write_all(&framed).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    let mismatch = "response does not match the query";
    let reply = question.accept(reply, id);
    reply.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, mismatch))
}

/// Whether a reply says that a name exists or does not. After any other, another resolver should be asked.
pub(super) fn is_knowledge(reply: &[u8]) -> bool {
    const NO_ERROR: u8 = 0;
    matches!(header::code(reply), Some(NO_ERROR | NO_SUCH_NAME))
}

/// Whether a reply says that a name does not exist.
pub(super) fn is_denial(reply: &[u8]) -> bool {
    header::code(reply) == Some(NO_SUCH_NAME)
}
