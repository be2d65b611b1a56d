//! One connection, from the handshake to its end.

use std::{
    convert::Infallible,
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{
    Router,
    http::{Method, Request},
    response::IntoResponse as _,
};
use hyper::{
    body::Incoming,
    server::conn::http1,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use overlay_model::chain;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, server::TlsStream};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::{
    Counter, Managers, Peer, Server,
    admission::Slot,
    agents::{AgentConnection, refuse_copy, refuse_outdated},
    deadline::{self, LastEvent},
    headers::{add_agent, add_original, is_outdated},
    limits::HEAD,
};
use crate::{
    pki::{peer_identity, tls::alert},
    underlay::BoxStream,
};

/// A new, unauthenticated connection.
pub(super) struct NewConnection {
    pub(super) stream: BoxStream,
    pub(super) address: SocketAddr,
    pub(super) slot: Slot,
}

/// Serves a connection until it ends.
pub(super) async fn serve<M: Managers>(
    server: Arc<Server<M>>,
    router: Router,
    connection: NewConnection,
    cancel: CancellationToken,
) {
    let NewConnection {
        stream,
        address,
        slot,
    } = connection;
    let counters = &server.counters;
    let last_event = &LastEvent::now();
    let Some(stream) = handshake(&server, stream, address, &cancel).await else {
        return;
    };
    let certificates = stream.get_ref().1.peer_certificates();
    let identity = certificates.and_then(|chain| peer_identity(chain).ok());
    let time_limit = identity
        .is_none()
        .then_some(server.limits.unauthenticated_timeout);
    let slot = match identity {
        Some(_) => slot.for_node(),
        None => Some(slot),
    };
    let Some(_slot) = slot else {
        counters.count(Counter::OverLimit);
        return;
    };
    let peer = Peer { address, identity };
    let router = TowerToHyperService::new(router);
    let agent = identity.map(|identity| {
        let known_agents = server.managers.known_agents();
        AgentConnection::new(known_agents, identity.node, address.ip())
    });
    let has_asked = AtomicBool::new(false);
    let answer = service_fn(|mut request: Request<Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(peer);
        let (managers, clock) = (&*server.managers, &server.clock);
        let agent = agent.as_ref();
        let original = agent.and_then(|agent| agent.ask(managers, request.headers(), clock.now()));
        let outdated = agent.filter(|_| is_outdated(request.headers()));
        // Both still get the cluster's state, so that their containers stay connected.
        let refusal = (original.map(refuse_copy))
            .or_else(|| outdated.map(|_| refuse_outdated()))
            .filter(|_| request.method() != Method::GET);
        let deadline = last_event.deadline(request.headers());
        let answering = deadline::until(deadline, router.call(request));
        async move {
            let mut response = match refusal {
                Some(refusal) => refusal.into_response(),
                None => answering
                    .await
                    .unwrap_or_else(|expired| Ok(expired.into_response()))?,
            };
            last_event.update();
            if agent.is_some() {
                add_agent(response.headers_mut(), clock.now());
            }
            if let Some(original) = original {
                add_original(response.headers_mut(), original);
            }
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(server.limits.head)
        .max_buf_size(HEAD)
        .serve_connection(TokioIo::new(stream), answer);
    let mut connection = pin!(connection);
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = elapsed(time_limit) => {
            counters.count(Counter::TooSlow);
            return;
        }
        () = cancel.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        // A node without further requests is not an error.
        if error.is_timeout() && has_asked.load(Ordering::Relaxed) {
            return;
        }
        debug!(error = chain(&error), %address, "lost a connection on the manager port");
        counters.count(counter_of(&error));
    }
}

async fn handshake<M: Managers>(
    server: &Server<M>,
    stream: BoxStream,
    address: SocketAddr,
    cancel: &CancellationToken,
) -> Option<TlsStream<BoxStream>> {
    let config = Arc::clone(server.tls.borrow().server());
    let accepting = timeout(
        server.limits.handshake,
        TlsAcceptor::from(config).accept(stream),
    );
    let accepted = tokio::select! {
        accepted = accepting => accepted,
        () = cancel.cancelled() => return None,
    };
    match accepted {
        Ok(Ok(stream)) => Some(stream),
        Ok(Err(error)) => {
            debug!(
                error = chain(&error),
                "TLS handshake failed on the manager port"
            );
            server.counters.count(Counter::HandshakeFailed);
            if alert(&error).is_some() {
                server.managers.rejected_by(address.ip().to_canonical());
            }
            None
        }
        Err(_elapsed) => {
            server.counters.count(Counter::TooSlow);
            None
        }
    }
}

async fn elapsed(time_limit: Option<Duration>) {
    match time_limit {
        Some(time_limit) => tokio::time::sleep(time_limit).await,
        None => std::future::pending().await,
    }
}

fn counter_of(error: &hyper::Error) -> Counter {
    if error.is_parse() {
        Counter::Malformed
    } else if error.is_timeout() {
        Counter::TooSlow
    } else {
        Counter::Broken
    }
}
