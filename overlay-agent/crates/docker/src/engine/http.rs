//! One HTTP exchange over Docker's socket.

use std::path::Path;

use bytes::Bytes;
use futures_util::{Stream, stream};
use http_body_util::{BodyExt as _, Full};
use hyper::{
    Method, Request,
    body::Incoming,
    client::conn::http1,
    header::{CONTENT_TYPE, HOST},
};
use hyper_util::rt::TokioIo;
use overlay_model::chain;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::{net::UnixStream, task::JoinSet};

use super::EngineError;

/// All characters that are not unreserved in a URI (RFC 3986).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Text as one segment of a path, or one value of a query.
pub(super) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// A successful response whose body is still to be read.
pub(super) struct Response {
    body: Incoming,
    /// Dropped, it closes the connection.
    _connection: JoinSet<()>,
}

/// Sends a request on a connection of its own, and waits for the head of the response.
pub(super) async fn send(
    socket: &Path,
    method: Method,
    target: &str,
    body: Option<Value>,
) -> Result<Response, EngineError> {
    let stream = UnixStream::connect(socket).await;
    let stream = stream.map_err(|source| EngineError::Unreachable {
        socket: socket.to_owned(),
        source,
    })?;
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let mut running = JoinSet::new();
    running.spawn(async move {
        if let Err(error) = connection.await {
            // The reader of the response gets an error as well.
            tracing::debug!(error = chain(&error), "lost the connection to Docker");
        }
    });
    let body = body.map(|body| body.to_string()).unwrap_or_default();
    let request = Request::builder()
        .method(method)
        .uri(target)
        .header(HOST, "docker")
        .header(CONTENT_TYPE, "application/json")
        .body(Full::new(Bytes::from(body)))?;
    let (head, body) = sender.send_request(request).await?.into_parts();
    let response = Response {
        body,
        _connection: running,
    };
    if head.status.is_success() {
        return Ok(response);
    }
    let body = response.bytes().await?;
    let json = serde_json::from_slice::<Value>(&body).unwrap_or_default();
    let message = match json["message"].as_str() {
        Some(message) => message.to_owned(),
        None => String::from_utf8_lossy(body.trim_ascii()).into_owned(),
    };
    let status = head.status.as_u16();
    Err(EngineError::Refused { status, message })
}

impl Response {
    pub(super) async fn bytes(self) -> Result<Bytes, EngineError> {
        Ok(self.body.collect().await?.to_bytes())
    }

    /// The lines of the body, as they arrive.
    pub(super) fn lines(self) -> impl Stream<Item = Result<Vec<u8>, EngineError>> {
        stream::try_unfold((self, Vec::new()), async |(mut response, mut rest)| {
            loop {
                if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                    let line: Vec<u8> = rest.drain(..=end).collect();
                    return Ok(Some((line, (response, rest))));
                }
                let Some(frame) = response.body.frame().await else {
                    return Ok(None);
                };
                rest.extend(frame?.data_ref().into_iter().flatten());
            }
        })
    }
}
