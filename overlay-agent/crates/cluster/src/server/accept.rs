//! The accept loop.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_model::chain;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, warn};

use super::{
    Counter, Managers, Server,
    admission::Admission,
    connection::{NewConnection, serve},
    routes::router,
};
use crate::underlay::Listener;

/// Pause after a failed accept: the system has no memory or file descriptors left, and the connection is still pending.
const PAUSE: Duration = Duration::from_millis(100);

impl<M: Managers> Server<M> {
    /// Serves connections until `cancel`. Then it accepts no more connections, ends watch streams at once, and gives
    /// running requests the grace period.
    pub async fn serve(self, mut listener: impl Listener, cancel: CancellationToken) {
        let server = Arc::new(self);
        let router = router(Arc::clone(&server), cancel.clone());
        let admission = Admission::new(server.limits);
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                () = cancel.cancelled() => break,
                Some(ended) = connections.join_next() => {
                    report(ended);
                    continue;
                }
                accepted = listener.accept() => accepted,
            };
            let (stream, address) = match accepted {
                Ok(accepted) => accepted,
                Err(error) => {
                    warn!(
                        error = chain(&error),
                        "could not accept a connection on the manager port"
                    );
                    tokio::time::sleep(PAUSE).await;
                    continue;
                }
            };
            server.counters.count(Counter::Accepted);
            let Some(slot) = admission.reserve(address.ip()) else {
                server.counters.count(Counter::OverLimit);
                continue;
            };
            if let Err(error) = stream.limit_silence(server.limits.unacknowledged) {
                debug!(
                    error = chain(&error),
                    "could not configure an accepted connection"
                );
                server.counters.count(Counter::Broken);
                continue;
            }
            let connection = NewConnection {
                stream,
                address: canonical(address),
                slot,
            };
            connections.spawn(serve(
                Arc::clone(&server),
                router.clone(),
                connection,
                cancel.clone(),
            ));
        }
        drop(listener);
        let ended = async { while connections.join_next().await.is_some() {} };
        if tokio::time::timeout(server.limits.grace, ended)
            .await
            .is_err()
        {
            debug!("aborted unfinished requests while shutting down the manager");
        }
    }
}

fn report(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended {
        error!(error = chain(&error), "BUG: a connection handler panicked");
    }
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}
