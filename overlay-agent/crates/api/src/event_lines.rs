//! Reads the body of `/monitor`: one JSON document per line.

use std::path::PathBuf;

use bytes::BytesMut;
use futures_util::{Stream, stream};
use overlay_model::root_cause;
use reqwest::Response;

use super::{ClientError, types::Event};

/// Events as they arrive; ends with the first error. A partial line at the end of the stream is discarded.
pub(super) fn read(
    response: Response,
    socket: PathBuf,
) -> impl Stream<Item = Result<Event, ClientError>> + use<> {
    let start = (response, socket, BytesMut::new());
    stream::try_unfold(start, async |(mut response, socket, mut rest)| {
        loop {
            if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line = rest.split_to(end + 1);
                return match serde_json::from_slice(&line[..end]) {
                    Ok(event) => Ok(Some((event, (response, socket, rest)))),
                    Err(source) => Err(ClientError::NotUnderstood { socket, source }),
                };
            }
            match response.chunk().await.map_err(|error| root_cause(&error)) {
                Ok(Some(chunk)) => rest.extend_from_slice(&chunk),
                Ok(None) => return Ok(None),
                Err(source) => return Err(ClientError::Broken { socket, source }),
            }
        }
    })
}
