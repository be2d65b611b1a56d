//! Sends any message under any name with any key, for tests of running agents.

use std::{
    collections::HashSet,
    io::{self, Read as _, Write as _},
    net::{Shutdown, TcpStream},
};

use overlay_model::{KeyRing, NodeId};
use zerocopy::IntoBytes as _;

pub use crate::core::forge::{Fields, Named};
use crate::{
    host,
    seal::{CHUNK, ChunkHead, Epoch, HELLO, Seal},
};

/// One run of a sender.
pub struct Forger {
    seal: Seal,
}

impl Forger {
    /// A run of `node` that starts now.
    pub fn new(cluster: &str, node: NodeId, keys: &KeyRing) -> Self {
        let epoch = Epoch::starting(host::unix_ms(), u128::from_be_bytes(host::random()));
        Self {
            seal: Seal::new(cluster, node, epoch, keys),
        }
    }

    /// Seals a message as a datagram.
    pub fn datagram(&mut self, to: NodeId, message: &[u8]) -> io::Result<Vec<u8>> {
        self.seal.seal(to, message).map_err(io::Error::other)
    }

    /// Sends frames over a new stream, and waits until the other side closes it. Returns the frames of the other side
    /// after the handshake; `None` if the handshake has failed.
    pub fn stream(
        &mut self,
        mut stream: TcpStream,
        to: NodeId,
        frames: &[Vec<u8>],
    ) -> io::Result<Option<Vec<Vec<u8>>>> {
        self.seal.set_members(&HashSet::from([to]));
        let hello = self
            .seal
            .hello(to, host::random())
            .map_err(io::Error::other)?;
        stream.write_all(hello.as_bytes())?;
        let mut answer = [0; HELLO];
        if !read_unless_closed(&mut stream, &mut answer)? {
            return Ok(None);
        }
        let Ok(mut keys) = self.seal.accept_answer(&hello, &answer) else {
            return Ok(None);
        };
        let introduction = self.seal.introduction(to).as_bytes().to_vec();
        let mut sealed = Vec::new();
        for frame in [introduction].iter().chain(frames) {
            sealed.extend(keys.sealer.seal(frame).map_err(io::Error::other)?);
        }
        stream.write_all(&sealed)?;
        // It fails if the other side has refused the stream already.
        drop(stream.shutdown(Shutdown::Write));
        let mut received = Vec::new();
        let mut head = [0; ChunkHead::BYTES];
        while read_unless_closed(&mut stream, &mut head)? {
            let head = ChunkHead::read(head, CHUNK).map_err(io::Error::other)?;
            let mut sealed = vec![0; head.sealed_bytes()];
            stream.read_exact(&mut sealed)?;
            let Ok(frame) = keys.opener.open(head, &mut sealed) else {
                return Ok(None);
            };
            received.push(frame.to_vec());
        }
        Ok(received.split_first().map(|(_, frames)| frames.to_vec()))
    }
}

/// Returns `false` if the other side has closed the stream.
fn read_unless_closed(stream: &mut TcpStream, buffer: &mut [u8]) -> io::Result<bool> {
    use io::ErrorKind::{ConnectionReset, UnexpectedEof};
    match stream.read_exact(buffer) {
        Err(error) if matches!(error.kind(), UnexpectedEof | ConnectionReset) => Ok(false),
        read => read.map(|()| true),
    }
}
