//! Sends one query to one resolver.

use std::{
    cell::RefCell,
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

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

/// Sends the query over UDP from its own port. Never ends if no answer comes.
pub(super) async fn over_udp(server: SocketAddr, question: &Question) -> io::Result<Vec<u8>> {
    let local: SocketAddr = match server {
        SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
        SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
    };
    let socket = UdpSocket::bind(local).await?;
    socket.connect(server).await?;
    by_datagram(&socket, question, rand::random()).await
}

/// Sends the query over a connected socket, under this identifier. Fails if nobody listens there, and never ends if no
/// answer comes.
pub(super) async fn by_datagram(
    socket: &UdpSocket,
    question: &Question,
    id: [u8; 2],
) -> io::Result<Vec<u8>> {
    let query = with_id(question, id);
    socket.send(&query).await?;
    loop {
        let ready = socket.ready(Interest::READABLE | Interest::ERROR).await?;
        if !ready.is_readable() {
            let error = socket.take_error()?;
            return Err(error.unwrap_or_else(|| io::ErrorKind::ConnectionRefused.into()));
        }
        let received = BUFFER.with_borrow_mut(|buffer| {
            let length = socket.try_recv(buffer)?;
            io::Result::Ok(buffer[..length].to_vec())
        });
        let reply = match received {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            received => received?,
        };
        if let Some(reply) = answer(reply, &query, question.end) {
            return Ok(with_original_id(reply, question));
        }
    }
}

/// Sends the query over TCP. Never ends if no answer comes.
pub(super) async fn over_tcp(server: SocketAddr, question: &Question) -> io::Result<Vec<u8>> {
    by_stream(TcpStream::connect(server).await?, question, rand::random()).await
}

/// Sends the query over a connection, under this identifier. Never ends if no answer comes.
pub(super) async fn by_stream(
    mut stream: TcpStream,
    question: &Question,
    id: [u8; 2],
) -> io::Result<Vec<u8>> {
    let query = with_id(question, id);
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    let framed = [&length.to_be_bytes()[..], &query].concat();
    stream.write_all(&framed).await?;
    let mut reply = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut reply).await?;
    if let Some(reply) = answer(reply, &query, question.end) {
        return Ok(with_original_id(reply, question));
    }
    Err(io::Error::new(
        io::ErrorKind::InvalidData,
        "response does not match the query",
    ))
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

fn with_id(question: &Question, id: [u8; 2]) -> Vec<u8> {
    let mut query = question.message.clone();
    header::set_id(&mut query, id);
    query
}

fn with_original_id(mut reply: Vec<u8>, question: &Question) -> Vec<u8> {
    if let Some(id) = header::id(&question.message) {
        header::set_id(&mut reply, id);
    }
    reply
}

/// The reply, if it answers the query. Some resolvers refuse with a header alone; they get the question back.
fn answer(reply: Vec<u8>, query: &[u8], end: usize) -> Option<Vec<u8>> {
    if !header::is_response(&reply) || header::id(&reply) != header::id(query) {
        return None;
    }
    if header::has_question(&reply, query, end) {
        return Some(reply);
    }
    let is_bare = reply.len() == header::LENGTH && !is_knowledge(&reply);
    is_bare.then(|| header::with_question(&reply, query, end))?
}
