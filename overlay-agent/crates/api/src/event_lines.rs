//! Reads the body of `/monitor`: one JSON document per line.

use std::path::PathBuf;

use bytes::{Buf, Bytes, BytesMut};
use futures_util::{Stream, stream};
use overlay_model::root_cause;
use reqwest::Response;

use super::{ClientError, types::Event};

struct Lines {
    response: Response,
    socket: PathBuf,
    /// Received, but not yet a whole line.
    buffer: BytesMut,
}

/// Events as they arrive; ends with the first error.
pub(super) fn read(
    response: Response,
    socket: PathBuf,
) -> impl Stream<Item = Result<Event, ClientError>> + use<> {
    let lines = Lines {
        response,
        socket,
        buffer: BytesMut::new(),
    };
    stream::try_unfold(lines, async |mut lines| {
        let Some(line) = lines.next().await? else {
            return Ok(None);
        };
        match serde_json::from_slice(&line) {
            Ok(event) => Ok(Some((event, lines))),
            Err(source) => Err(ClientError::NotUnderstood {
                socket: lines.socket,
                source,
            }),
        }
    })
}

impl Lines {
    /// The next complete line, without its newline. A partial line at the end of the stream is discarded.
    async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        loop {
            if let Some(end) = self.buffer.iter().position(|byte| *byte == b'\n') {
                let line = self.buffer.split_to(end).freeze();
                self.buffer.advance(1);
                return Ok(Some(line));
            }
            let chunk = self.response.chunk().await;
            let chunk = chunk.map_err(|error| ClientError::Broken {
                socket: self.socket.clone(),
                source: root_cause(&error),
            })?;
            let Some(chunk) = chunk else {
                return Ok(None);
            };
            self.buffer.extend_from_slice(&chunk);
        }
    }
}
