//! The lines of a watch stream.

use std::net::SocketAddr;

use bytes::{Buf as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;

use super::{
    ClientError,
    connection::{Exchange, broken},
};

/// Maximum size of a line: the whole state of a large cluster is one line.
const MAX_SIZE: usize = 256 << 20;

/// The unread part of the stream.
pub(super) struct Lines {
    pub(super) manager: SocketAddr,
    exchange: Exchange,
    /// Received, but not a complete line yet.
    buffer: BytesMut,
    /// Number of bytes in the buffer that were already searched for the end of a line.
    searched: usize,
}

impl Lines {
    pub(super) fn new(manager: SocketAddr, exchange: Exchange) -> Self {
        Self {
            manager,
            exchange,
            buffer: BytesMut::new(),
            searched: 0,
        }
    }

    /// The next complete line without its end; an incomplete last line is dropped. Nothing is lost if the future is
    /// dropped.
    pub(super) async fn next(&mut self) -> Result<Bytes, ClientError> {
        let manager = self.manager;
        loop {
            let new = &self.buffer[self.searched..];
            if let Some(end) = new.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(self.searched + end).freeze();
                self.buffer.advance(1);
                self.searched = 0;
                return Ok(line);
            }
            self.searched = self.buffer.len();
            if self.searched > MAX_SIZE {
                return Err(ClientError::TooLong { manager });
            }
            let frame = self
                .exchange
                .response
                .body_mut()
                .frame()
                .await
                .ok_or(ClientError::Ended { manager })?
                .map_err(|source| broken(manager, source))?;
            if let Ok(data) = frame.into_data() {
                self.buffer.extend_from_slice(&data);
            }
        }
    }
}
