//! The HTTP server: routes requests to the handler.

use std::{io, sync::Arc, time::Duration};

use axum::{
    Json, Router,
    body::{Body, Bytes},
    extract::{DefaultBodyLimit, Path, Query, State, rejection::QueryRejection},
    http::{Method, StatusCode, Uri, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::{delete, get, post},
};
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture};
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;

use super::{ApiError, Call, Handler, Listener, error::ErrorBody};

/// How long running requests may take after the agent was asked to stop.
const GRACE: Duration = Duration::from_secs(5);

pub(super) const NDJSON: &str = "application/x-ndjson";

/// Serves requests until `cancel`. Requests in progress then have five seconds to finish, and streams end immediately.
///
/// # Errors
/// The socket failed; requests are no longer answered.
pub async fn serve<H: Handler>(
    listener: Listener,
    handler: Arc<H>,
    cancel: CancellationToken,
) -> io::Result<()> {
    let routes = H::routes(Routes::new());
    serve_with(listener, handler, routes, cancel, GRACE).await
}

pub(super) async fn serve_with<H: Handler>(
    listener: Listener,
    handler: Arc<H>,
    routes: Routes<H>,
    cancel: CancellationToken,
    grace: Duration,
) -> io::Result<()> {
    let Listener { inner, claim } = listener;
    let app = routes.router(Server {
        handler,
        cancel: cancel.clone(),
    });
    let serving = axum::serve(inner, app).with_graceful_shutdown(cancel.clone().cancelled_owned());
    let grace_expired = async {
        cancel.cancelled().await;
        tokio::time::sleep(grace).await;
    };
    let served = tokio::select! {
        served = serving => served,
        () = grace_expired => Ok(()),
    };
    // Only now may another agent take over: running requests are done.
    drop(claim);
    served
}

struct Server<H> {
    handler: Arc<H>,
    cancel: CancellationToken,
}

impl<H> Clone for Server<H> {
    fn clone(&self) -> Self {
        Self {
            handler: Arc::clone(&self.handler),
            cancel: self.cancel.clone(),
        }
    }
}

/// Reads a request from the name in its path, its query and its body, and begins to answer it.
type Begin<H> = Arc<dyn Fn(Arc<H>, Option<Path<String>>, &Uri, &[u8]) -> Begun + Send + Sync>;
type Begun = Result<BoxFuture<'static, Response>, ApiError>;

/// The requests that a handler answers, and how.
pub struct Routes<H>(Router<Server<H>>);

impl<H: Handler> Routes<H> {
    pub(super) fn new() -> Self {
        Self(Router::new())
    }

    /// Adds one type of request and the function that answers it. Requests are answered concurrently.
    #[must_use]
    pub fn on<C, F, A>(self, answer: F) -> Self
    where
        C: Call,
        F: Fn(Arc<H>, C) -> A + Send + Sync + 'static,
        A: Future<Output = Result<C::Reply, ApiError>> + Send + 'static,
    {
        let begin: Begin<H> = Arc::new(move |handler, name, uri, body| {
            let mut call: C = match C::BODY {
                Some(purpose) => read(body, purpose)?,
                None => Query::try_from_uri(uri)?.0,
            };
            if let (Some(field), Some(Path(name))) = (call.name(), name) {
                *field = name;
            }
            let reply = answer(handler, call);
            Ok(reply.map(|reply| reply.map(Json).into_response()).boxed())
        });
        self.route(&C::METHOD, C::PATH, C::MAX_BODY, begin)
    }

    /// Does not depend on the request's type, so that axum's handler is compiled once.
    fn route(self, method: &Method, path: &str, max_body: usize, begin: Begin<H>) -> Self {
        let respond = |State(server): State<Server<H>>,
                       name: Option<Path<String>>,
                       uri: Uri,
                       body: Bytes| async move {
            Ok::<_, ApiError>(begin(server.handler, name, &uri, &body)?.await)
        };
        let route = match *method {
            Method::GET => get(respond),
            Method::DELETE => delete(respond),
            _ => post(respond),
        };
        let route = route.layer(DefaultBodyLimit::max(max_body));
        Self(self.0.route(path, route))
    }

    fn router(self, server: Server<H>) -> Router {
        self.0
            .route("/monitor", get(monitor::<H>))
            .fallback(no_such_path)
            .method_not_allowed_fallback(no_such_method)
            .with_state(server)
    }
}

fn read<T: DeserializeOwned>(body: &[u8], purpose: &str) -> Result<T, ApiError> {
    serde_json::from_slice(body).map_err(|error| {
        ApiError::bad_request(format!("invalid request {purpose}: {error}"))
            .with_help(crate::VERSION_HELP)
    })
}

/// One JSON document on a line for each event, until the client goes or the agent stops.
async fn monitor<H: Handler>(State(server): State<Server<H>>) -> Response {
    let lines = server.handler.events().map(|event| {
        let mut line = serde_json::to_vec(&event)?;
        line.push(b'\n');
        Ok::<_, serde_json::Error>(line)
    });
    let until_stopped = lines.take_until(server.cancel.cancelled_owned());
    let body = Body::from_stream(until_stopped);
    ([(CONTENT_TYPE, NDJSON)], body).into_response()
}

async fn no_such_path(uri: Uri) -> ApiError {
    ApiError::not_found(format!("API path {} not found", uri.path())).with_help(crate::VERSION_HELP)
}

async fn no_such_method(method: Method, uri: Uri) -> ApiError {
    ApiError::bad_request(format!("method {method} is not allowed for {}", uri.path()))
        .with_help(crate::VERSION_HELP)
}

impl From<QueryRejection> for ApiError {
    fn from(rejection: QueryRejection) -> Self {
        Self::bad_request(rejection.body_text())
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.kind.status());
        let body = Json(ErrorBody {
            error: self.error,
            help: self.help,
        });
        (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), body).into_response()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{fake::Asked, tests::reference::Reference};

    #[test]
    fn the_routes_that_are_no_calls_are_in_the_reference() {
        let router = Routes::<Asked>::new().router(Server {
            handler: Arc::default(),
            cancel: CancellationToken::new(),
        });
        // Only this output lists the paths of a router. Its fallback has `/` and a wildcard.
        let debug = format!("{router:?}");
        let is_ours = |text: &&str| text.starts_with('/') && *text != "/" && !text.contains('*');
        let mut paths: Vec<&str> = debug.split('"').filter(is_ours).collect();
        paths.sort_unstable();

        assert_eq!(paths, Reference::new().stream_paths());
    }
}
