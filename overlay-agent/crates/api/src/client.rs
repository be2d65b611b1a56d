//! The API client.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{Stream, future::BoxFuture};
use overlay_model::root_cause;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::{Method, Response, StatusCode, header::CONTENT_TYPE, redirect::Policy};
use serde::Serialize;
use serde_json::{Map, Value};

use super::{
    ApiError, Call, ClientError, ErrorKind, error::ErrorBody, event_lines, socket_path, starting,
    types::Event,
};

/// Auditing a million entries on a busy machine takes seconds; any longer means that the agent hangs.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Maximum length of a name in a path or query, bytes. Several of them, escaped, still fit into a URI.
const LONGEST_NAME: usize = 4096;

/// A client for the agent of one run directory. Each request uses a new connection: if a restarting agent closed a pooled
/// one, nobody would know whether it had carried out the request.
#[derive(Clone, Debug)]
pub struct Client {
    run_dir: PathBuf,
    socket: PathBuf,
    timeout: Duration,
    waits_for_start: bool,
}

impl Client {
    pub fn new(run_dir: &Path) -> Self {
        Self {
            run_dir: run_dir.to_owned(),
            socket: socket_path(run_dir),
            timeout: TIMEOUT,
            waits_for_start: false,
        }
    }

    pub fn run_dir(&self) -> &Path {
        &self.run_dir
    }

    #[must_use]
    pub fn with_timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Lets requests wait some seconds for an agent that is still starting.
    #[must_use]
    pub fn waiting_for_start(mut self) -> Self {
        self.waits_for_start = true;
        self
    }

    pub async fn send<C: Call>(&self, mut call: C) -> Result<C::Reply, ClientError> {
        let body = match C::BODY {
            Some(_) => serde_json::to_vec(&call).map_err(|source| self.not_understood(source))?,
            None => Vec::new(),
        };
        check_lengths(&mut call, body.len())?;
        check_name(&mut call)?;
        let reply = self
            .round_trip(C::METHOD, target(&mut call), body.into())
            .await?;
        serde_json::from_slice(&reply).map_err(|source| self.not_understood(source))
    }

    /// The body of a successful answer. Boxed, so that it is compiled once, not for each type of request.
    fn round_trip(
        &self,
        method: Method,
        target: String,
        body: Bytes,
    ) -> BoxFuture<'_, Result<Bytes, ClientError>> {
        let whole = async move {
            let response = self.exchange(method, &target, body).await?;
            response.bytes().await.map_err(|error| self.failed(&error))
        };
        Box::pin(async {
            let answered = tokio::time::timeout(self.timeout, whole).await;
            answered.map_err(|_elapsed| self.timed_out())?
        })
    }

    /// Sampled drops from now on; ends when the agent does.
    pub async fn events(
        &self,
    ) -> Result<impl Stream<Item = Result<Event, ClientError>> + use<>, ClientError> {
        let started = self.exchange(Method::GET, "/monitor", Bytes::new());
        let started = tokio::time::timeout(self.timeout, started).await;
        let response = started.map_err(|_elapsed| self.timed_out())??;
        Ok(event_lines::read(response, self.socket.clone()))
    }

    /// A successful response whose body is still to be read.
    async fn exchange(
        &self,
        method: Method,
        target: &str,
        body: Bytes,
    ) -> Result<Response, ClientError> {
        let send = async || {
            let client = reqwest::Client::builder()
                .unix_socket(self.socket.as_path())
                .redirect(Policy::none());
            let request = client
                .build()?
                .request(method.clone(), format!("http://overlay{target}"))
                .header(CONTENT_TYPE, "application/json")
                .body(body.clone());
            request.send().await
        };
        let response = match send().await.map_err(|error| self.failed(&error)) {
            Err(ClientError::NotRunning { .. }) if self.waits_for_start => {
                starting::wait(&self.socket).await;
                send().await.map_err(|error| self.failed(&error))?
            }
            other => other?,
        };
        let status = response.status();
        if status == StatusCode::OK {
            return Ok(response);
        }
        let body = response
            .bytes()
            .await
            .map_err(|error| self.failed(&error))?;
        Err(error_response(status, &body).into())
    }

    fn failed(&self, error: &reqwest::Error) -> ClientError {
        let (socket, source) = (self.socket.clone(), root_cause(error));
        let kind = source.kind();
        if !error.is_connect() {
            ClientError::Broken { socket, source }
        } else if matches!(
            kind,
            io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused
        ) {
            ClientError::NotRunning {
                run_dir: self.run_dir.clone(),
                socket,
                source,
            }
        } else if kind == io::ErrorKind::PermissionDenied {
            ClientError::NotAllowed { socket, source }
        } else {
            ClientError::Connect { socket, source }
        }
    }

    fn timed_out(&self) -> ClientError {
        ClientError::TimedOut {
            socket: self.socket.clone(),
            timeout: self.timeout,
        }
    }

    fn not_understood(&self, source: serde_json::Error) -> ClientError {
        let socket = self.socket.clone();
        ClientError::NotUnderstood { socket, source }
    }
}

/// Rejects what HTTP cannot carry or the agent would not read.
fn check_lengths<C: Call>(call: &mut C, body: usize) -> Result<(), ClientError> {
    let check = |what, length, limit| {
        if length > limit {
            return Err(ClientError::TooLong {
                what,
                length,
                limit,
            });
        }
        Ok(())
    };
    check(
        "the name",
        call.name().map_or(0, |name| name.len()),
        LONGEST_NAME,
    )?;
    if C::BODY.is_some() {
        return check("the request", body, C::MAX_BODY);
    }
    let fields = serde_json::to_value(call).unwrap_or_default();
    let values = fields.as_object().into_iter().flat_map(Map::values);
    let mut texts = values.filter_map(Value::as_str);
    texts.try_for_each(|text| check("the name", text.len(), LONGEST_NAME))
}

/// A URL resolves the segments `.` and `..`, even if they are escaped. No object can have such a name.
fn check_name(call: &mut impl Call) -> Result<(), ApiError> {
    match call.name() {
        Some(name) if matches!(name.as_str(), "." | "..") => Err(ApiError::not_found(format!(
            "invalid name `{name}`: must start with a letter or digit"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Decodes an error response.
fn error_response(status: StatusCode, body: &[u8]) -> ApiError {
    let kind = ErrorKind::from_status(status.as_u16());
    match serde_json::from_slice(body) {
        Ok(ErrorBody { error, help }) => ApiError { kind, error, help },
        Err(_not_json) => ApiError {
            kind,
            error: format!("the agent responded with status {status}"),
            help: None,
        },
    }
}

/// The path and the query of a request.
pub(super) fn target<C: Call>(call: &mut C) -> String {
    let name = call.name().map(|name| segment(name)).unwrap_or_default();
    let path = C::PATH.replace("{name}", &name);
    match C::BODY {
        Some(_) => path,
        None => path + &query(call),
    }
}

/// `?key=value&…` of the fields that are neither absent nor false.
fn query(call: &impl Serialize) -> String {
    let fields = serde_json::to_value(call).unwrap_or_default();
    let fields = fields.as_object().into_iter().flatten();
    let given = fields.filter(|(_, value)| !value.is_null() && **value != false);
    let parts: Vec<String> = given
        .map(|(key, value)| {
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), str::to_owned);
            format!("{key}={}", escape(&text))
        })
        .collect();
    if parts.is_empty() {
        String::new()
    } else {
        format!("?{}", parts.join("&"))
    }
}

/// A name as a part of a path. `/endpoints/all` is a route of its own, and routes are chosen before decoding.
fn segment(name: &str) -> String {
    if name == "all" {
        "%61ll".to_owned()
    } else {
        escape(name)
    }
}

/// Percent-encodes everything but unreserved characters (RFC 3986, 2.3).
fn escape(text: &str) -> String {
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
        .remove(b'-')
        .remove(b'.')
        .remove(b'_')
        .remove(b'~');
    utf8_percent_encode(text, RESERVED).to_string()
}
