//! One connection to one manager.

use std::{error::Error, io, net::SocketAddr, sync::Arc};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{
    Request, Response,
    body::Incoming,
    client::conn::http1::{self, SendRequest},
};
use hyper_util::rt::TokioIo;
use overlay_model::{NodeId, chain};
use rustls::{ClientConfig, pki_types::ServerName};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};
use tokio_rustls::TlsConnector;

use super::{ClientError, ClientOptions};
use crate::pki::{
    peer_identity,
    tls::{alert, peer_error},
};

/// An idle connection.
pub(super) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    /// The authenticated manager on the other side.
    pub(super) node: NodeId,
    /// The TLS configuration that it was made with; another one means other credentials.
    pub(super) config: Arc<ClientConfig>,
    /// When the handshake ended, or the last response arrived.
    pub(super) last_event: Instant,
    /// Closes the connection when dropped.
    _running: JoinSet<()>,
}

/// A response, and the connection from which its body is still being read.
pub(super) struct Exchange {
    pub(super) response: Response<Incoming>,
    pub(super) connection: Connection,
}

/// Connects and verifies the manager. Nothing is sent to an untrusted one.
pub(super) async fn connect(
    options: &ClientOptions,
    manager: SocketAddr,
    config: Arc<ClientConfig>,
) -> Result<Connection, ClientError> {
    let connecting = async {
        let stream = options.underlay.connect(manager).await?;
        let connector = TlsConnector::from(Arc::clone(&config));
        connector
            .connect(ServerName::from(manager.ip()), stream)
            .await
    };
    let connected = timeout(options.timing.connect, connecting)
        .await
        .map_err(|_elapsed| ClientError::TimedOut { manager })?;
    let stream = connected.map_err(|source| not_connected(manager, source))?;
    let certificates = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let identity = peer_identity(certificates).map_err(|error| ClientError::Untrusted {
        manager,
        source: error.into(),
    })?;
    let (sender, connection) = http1::handshake(TokioIo::new(stream))
        .await
        .map_err(|source| broken(manager, source))?;
    let mut running = JoinSet::new();
    running.spawn(async move {
        if let Err(error) = connection.await {
            // A request that waits for a response gets the error as well.
            tracing::debug!(error = chain(&error), "lost a connection to a manager");
        }
    });
    Ok(Connection {
        sender,
        node: identity.node,
        config,
        last_event: Instant::now(),
        _running: running,
    })
}

impl Connection {
    /// Sends a request and waits for the response header.
    pub(super) async fn send(
        mut self,
        manager: SocketAddr,
        request: Request<Full<Bytes>>,
    ) -> Result<Exchange, ClientError> {
        let response = self
            .sender
            .send_request(request)
            .await
            .map_err(|source| broken(manager, source))?;
        self.last_event = Instant::now();
        Ok(Exchange {
            response,
            connection: self,
        })
    }

    /// Whether it can take another request, after the body of the last response was read.
    pub(super) async fn is_usable(&mut self) -> bool {
        self.sender.ready().await.is_ok()
    }

    pub(super) fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}

/// In TLS 1.3 a server rejects our certificate only after our side of the handshake is complete.
pub(super) fn broken(manager: SocketAddr, source: hyper::Error) -> ClientError {
    let cause: Option<&(dyn Error + 'static)> = source.source();
    match cause.and_then(|cause| cause.downcast_ref()).and_then(alert) {
        Some(source) => ClientError::CertificateRejected { manager, source },
        None => ClientError::Broken { manager, source },
    }
}

fn not_connected(manager: SocketAddr, source: io::Error) -> ClientError {
    if let Some(source) = peer_error(&source) {
        return ClientError::Untrusted { manager, source };
    }
    match alert(&source) {
        Some(source) => ClientError::CertificateRejected { manager, source },
        None => ClientError::Connect { manager, source },
    }
}
