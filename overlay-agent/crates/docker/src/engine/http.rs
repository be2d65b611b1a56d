//! One HTTP exchange over Docker's socket.

use std::path::Path;

use futures_util::{Stream, stream};
use overlay_model::root_cause;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Client, Method, Response, header::CONTENT_TYPE, redirect::Policy};
use serde_json::Value;

use super::EngineError;

/// All characters that are not unreserved in a URI (RFC 3986).
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// Text as one segment of a path, or one value of a query.
pub(super) fn escaped(text: &str) -> String {
    utf8_percent_encode(text, RESERVED).to_string()
}

/// Sends a request, and returns a successful response whose body is still to be read.
///
/// Each request has a client, and so a connection, of its own. If dockerd closed a pooled one, nobody would know whether it
/// had carried out the request.
pub(super) async fn send(
    socket: &Path,
    method: Method,
    target: &str,
    body: Option<Value>,
) -> Result<Response, EngineError> {
    // A URL resolves these segments, even if they are escaped.
    if target
        .split(['/', '?'])
        .any(|part| matches!(part, "." | ".."))
    {
        return Err(EngineError::DotsAsName);
    }
    let client = Client::builder()
        .unix_socket(socket)
        .redirect(Policy::none());
    let request = client
        .build()?
        .request(method, format!("http://docker{target}"))
        .header(CONTENT_TYPE, "application/json")
        .body(body.map(|body| body.to_string()).unwrap_or_default());
    let response = match request.send().await {
        Err(error) if error.is_connect() => {
            let (socket, source) = (socket.to_owned(), root_cause(&error));
            return Err(EngineError::Unreachable { socket, source });
        }
        sent => sent?,
    };
    if response.status().is_success() {
        return Ok(response);
    }
    let status = response.status().as_u16();
    let body = response.bytes().await?;
    let json = serde_json::from_slice::<Value>(&body).unwrap_or_default();
    let message = match json["message"].as_str() {
        Some(message) => message.to_owned(),
        None => String::from_utf8_lossy(body.trim_ascii()).into_owned(),
    };
    Err(EngineError::Refused { status, message })
}

/// The lines of the body, as they arrive.
pub(super) fn lines(response: Response) -> impl Stream<Item = Result<Vec<u8>, EngineError>> {
    stream::try_unfold((response, Vec::new()), async |(mut response, mut rest)| {
        loop {
            if let Some(end) = rest.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = rest.drain(..=end).collect();
                return Ok(Some((line, (response, rest))));
            }
            let Some(chunk) = response.chunk().await? else {
                return Ok(None);
            };
            rest.extend_from_slice(&chunk);
        }
    })
}

impl From<reqwest::Error> for EngineError {
    fn from(error: reqwest::Error) -> Self {
        Self::Failed(root_cause(&error))
    }
}
