//! The HTTP routes of the API.

use std::sync::Arc;

use axum::{
    Extension, Json, Router,
    body::{Body, Bytes},
    extract::{Query, State, rejection::QueryRejection},
    http::{Method, StatusCode, Uri, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use overlay_model::{Role, chain};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::{
    Caller, Counter, ErrorBody, ErrorKind, Health, Host, JoinRequest, Joined, Joining, Managers,
    Numbered, Path, Peer, Privilege, RaftCall, ReleaseRequest, Released, Relocated, RenewRequest,
    Renewed, Route, Server, ServerError, TypedToken,
    authorisation::status_for,
    authorise, backup, effective_role,
    limits::longest_body,
    watch::{self, NDJSON},
};

pub(super) fn router<M: Managers>(server: Arc<Server<M>>, cancel: CancellationToken) -> Router {
    let handler = |path| match path {
        Path::Join => post(join::<M>),
        Path::Renew => post(renew::<M>),
        Path::Release => post(release::<M>),
        Path::Relocate => post(relocate::<M>),
        Path::Watch => get(watch::<M>),
        Path::Request => post(request::<M>),
        Path::Backup => post(backup::fetch::<M>),
        Path::ReturnBackup => post(backup::give_back::<M>),
        Path::Health => post(health::<M>),
        Path::Raft(call) => post(move |state, peer, body| raft::<M>(call, state, peer, body)),
    };
    let add = |router: Router<_>, path: Path| router.route(path.as_str(), handler(path));
    Path::ALL
        .into_iter()
        .fold(Router::new(), add)
        .fallback(no_such_path)
        .method_not_allowed_fallback(no_such_method)
        .layer(Extension(cancel))
        .with_state(server)
}

/// A JSON response, or a refusal.
type Answer<T> = Result<Json<T>, ServerError>;

/// A client without a valid token learns nothing here except the leader's address.
async fn join<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Answer<Joined> {
    server.allow(&peer, Route::Join)?;
    let body = server.receive(body, Route::Join, None).await?;
    let role = server.role_by_token(&body).await?;
    let JoinRequest {
        id,
        csr,
        host,
        commands,
        token: _,
    } = server.parse(&body)?;
    let joining = Joining {
        id,
        role,
        csr,
        host,
        from: peer.address,
        commands,
    };
    let joined = server.managers.join(joining).await?;
    server.counters.count(Counter::Joined);
    info!(node = %joined.node, %role, "node joined the cluster");
    Ok(Json(joined))
}

/// Any genuine certificate is accepted here; the leader knows which nodes are members.
async fn renew<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Answer<Renewed> {
    let caller = server.node(&peer, Route::Renew)?;
    let body = server.receive(body, Route::Renew, None).await?;
    let RenewRequest { csr } = server.parse(&body)?;
    let renewed = server
        .managers
        .renew(caller.node, csr)
        .await
        .inspect_err(|refusal| server.count_removed(refusal))?;
    server.counters.count(Counter::Renewed);
    Ok(Json(renewed))
}

async fn release<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Answer<Released> {
    let caller = server.node(&peer, Route::Release)?;
    let body = server.receive(body, Route::Release, None).await?;
    let ReleaseRequest { holds_log } = server.parse(&body)?;
    server
        .managers
        .release(caller.node, holds_log)
        .await
        .map(Json)
}

async fn relocate<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Answer<Relocated> {
    let caller = server.node(&peer, Route::Relocate)?;
    let body = server.receive(body, Route::Relocate, None).await?;
    let host: Host = server.parse(&body)?;
    server
        .managers
        .relocate(caller.node, host, peer.address)
        .await
        .map(Json)
}

#[derive(Deserialize)]
struct WatchQuery {
    index: Option<u64>,
}

async fn watch<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    Extension(cancel): Extension<CancellationToken>,
    query: Result<Query<WatchQuery>, QueryRejection>,
) -> Result<Response, ServerError> {
    let caller = server.node(&peer, Route::Watch)?;
    let Query(WatchQuery { index }) = query.map_err(|rejection| {
        server.counters.count(Counter::Malformed);
        ServerError::new(ErrorKind::Malformed, rejection.body_text())
    })?;
    let changes = server.managers.watch(caller.node, index).await?;
    let lines = watch::lines(Arc::clone(&server), peer, changes, cancel);
    Ok(([(CONTENT_TYPE, NDJSON)], Body::from_stream(lines)).into_response())
}

async fn request<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Answer<impl Serialize> {
    // The lowest privilege of any request, checked before the body is read.
    let route = Route::Request(Privilege::Node);
    server.node(&peer, route)?;
    let body = server.receive(body, route, None).await?;
    let Numbered { id, request } = server.parse::<Numbered<M::Request>>(&body)?;
    let caller = server.node(&peer, Route::Request(M::privilege(&request)))?;
    server.managers.request(caller, id, request).await.map(Json)
}

async fn health<M: Managers>(
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
) -> Answer<Health> {
    server.node(&peer, Route::Watch)?;
    server.managers.health().await.map(Json)
}

async fn raft<M: Managers>(
    call: RaftCall,
    State(server): State<Arc<Server<M>>>,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Result<Bytes, ServerError> {
    let caller = server.node(&peer, Route::Raft)?;
    let body = server.receive(body, Route::Raft, Some(call)).await?;
    server.managers.raft(caller.node, call, body).await
}

async fn no_such_path(uri: Uri) -> ServerError {
    ServerError::new(
        ErrorKind::NotFound,
        format!("this manager has no {}", uri.path()),
    )
    .with_help("use the same version of overlay on all nodes")
}

async fn no_such_method(method: Method, uri: Uri) -> ServerError {
    ServerError::new(
        ErrorKind::Malformed,
        format!("this manager does not support {method} for {}", uri.path()),
    )
    .with_help("use the same version of overlay on all nodes")
}

impl<M: Managers> Server<M> {
    /// The authenticated node, if it may call the route.
    pub(super) fn node(&self, peer: &Peer, route: Route) -> Result<Caller, ServerError> {
        let role = self.allow(peer, route)?;
        peer.identity
            .zip(role)
            .map(|(identity, role)| Caller {
                node: identity.node,
                role,
            })
            .ok_or_else(|| ServerError::new(ErrorKind::Unauthenticated, "authentication required"))
    }

    /// The role of the client, if it may call the route.
    fn allow(&self, peer: &Peer, route: Route) -> Result<Option<Role>, ServerError> {
        let role = match &peer.identity {
            None => None,
            Some(identity) => {
                if !route.ignores_validity_period() {
                    identity.check(self.clock.now()).map_err(|error| {
                        self.counters.count(Counter::IdentityRefused);
                        ServerError::new(ErrorKind::Unauthenticated, error.to_string())
                    })?;
                }
                let node = identity.node;
                let votes = || self.managers.votes(node);
                let status = status_for(route, self.managers.member_status(node), votes);
                let role = effective_role(identity.role, status);
                Some(role.inspect_err(|refusal| self.count_removed(refusal))?)
            }
        };
        authorise(route, role).inspect_err(|_refusal| {
            self.counters.count(match role {
                None => Counter::IdentityRefused,
                Some(_) => Counter::RoleRefused,
            });
        })?;
        Ok(role)
    }

    fn count_removed(&self, refusal: &ServerError) {
        if refusal.kind == ErrorKind::Forbidden {
            self.counters.count(Counter::RemovedNode);
        }
    }

    async fn role_by_token(&self, body: &[u8]) -> Result<Role, ServerError> {
        #[derive(Deserialize)]
        struct Presented {
            token: TypedToken,
        }
        let tokens = self.managers.tokens().await?;
        let Presented { token } = self.parse(body)?;
        let refused = |error: String| {
            self.counters.count(Counter::TokenRefused);
            ServerError::new(ErrorKind::Unauthenticated, error)
        };
        let token = token.parse().map_err(|error| refused(error.to_string()))?;
        tokens
            .role_of(&token)
            .map_err(|error| refused(error.to_string()))
    }

    pub(super) async fn receive(
        &self,
        body: Body,
        route: Route,
        call: Option<RaftCall>,
    ) -> Result<Bytes, ServerError> {
        let longest = longest_body(route, call);
        let receiving = timeout(self.limits.body, Limited::new(body, longest).collect());
        match receiving.await {
            Ok(Ok(received)) => Ok(received.to_bytes()),
            Ok(Err(error)) if error.is::<LengthLimitError>() => {
                self.counters.count(Counter::TooLarge);
                Err(ServerError::new(
                    ErrorKind::TooLarge,
                    format!("the request exceeds the limit of {longest} bytes"),
                ))
            }
            Ok(Err(error)) => {
                debug!(error = chain(&*error), "request aborted");
                Err(ServerError::new(
                    ErrorKind::Malformed,
                    "the request was aborted",
                ))
            }
            Err(_elapsed) => {
                self.counters.count(Counter::TooSlow);
                Err(ServerError::new(
                    ErrorKind::TooSlow,
                    "timed out receiving the request",
                ))
            }
        }
    }

    pub(super) fn parse<T: DeserializeOwned>(&self, body: &[u8]) -> Result<T, ServerError> {
        serde_json::from_slice(body).map_err(|error| {
            self.counters.count(Counter::Malformed);
            ServerError::new(ErrorKind::Malformed, format!("invalid request: {error}"))
                .with_help("use the same version of overlay on all nodes")
        })
    }
}

impl IntoResponse for ServerError {
    fn into_response(self) -> Response {
        let status = StatusCode::from_u16(self.kind.status());
        let body = Json(ErrorBody {
            error: self.error,
            help: self.help,
            leader: self.leader,
        });
        (status.unwrap_or(StatusCode::INTERNAL_SERVER_ERROR), body).into_response()
    }
}
