//! Sweeps the table of connections, every few seconds.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_datapath::bpf::{ContainerSocket, Sweeper};
use overlay_kernel::netlink::{self, Namespace, SocketDiagnosis};
use overlay_model::{NamespaceId, chain};
use tokio::{
    task,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use crate::{owner::DataPlaneError, shared::Shared, supervisor::TaskError};

/// Longest time between two sweeps. With very many connections a sweep takes a fraction of a second.
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// Shortest time between two sweeps.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Sweeps until it is cancelled.
pub(super) async fn sweep_periodically(
    shared: Arc<Shared>,
    cancel: CancellationToken,
) -> Result<(), DataPlaneError> {
    let timeouts = shared.settings.services.timeouts;
    let interval = (timeouts.shortest() / 2).clamp(MIN_INTERVAL, MAX_INTERVAL);
    let mut sweeper = Sweeper::open(&shared.pins, shared.settings.limits.flows)?;
    let mut next = Instant::now();
    loop {
        if cancel
            .run_until_cancelled(sleep(MIN_INTERVAL))
            .await
            .is_none()
        {
            return Ok(());
        }
        // A sweep reports what is wrong with the maps.
        if Instant::now() < next && !sweeper.is_due().unwrap_or(false) {
            continue;
        }
        next = Instant::now() + interval;
        let state = Arc::clone(&shared);
        let swept = task::spawn_blocking(move || {
            let mut sockets = Sockets {
                shared: &state,
                last: None,
            };
            let sweep = sweeper.sweep(&timeouts, |socket| sockets.is_open(socket));
            if state.settings.outside.enabled {
                state.drops.tracking();
            }
            state.drops.spoofed(&state.pins);
            (sweep, sweeper)
        });
        let sweep;
        (sweep, sweeper) = swept.await.map_err(|_panicked| TaskError::Panicked)?;
        match sweep {
            Ok(sweep) => shared.flows.note(sweep),
            Err(error) => error!(
                error = chain(&error),
                "could not remove expired connections"
            ),
        }
    }
}

/// The containers' sockets.
struct Sockets<'a> {
    shared: &'a Shared,
    last: Option<(NamespaceId, Option<SocketDiagnosis>)>,
}

impl Sockets<'_> {
    fn is_open(&mut self, socket: &ContainerSocket) -> bool {
        self.ask(socket).unwrap_or_else(|error| {
            debug!(
                error = chain(&error),
                "could not look for a container's socket"
            );
            false
        })
    }

    fn ask(&mut self, socket: &ContainerSocket) -> Result<bool, netlink::Error> {
        let endpoint = self.shared.directory().at(socket.owner).cloned();
        let Some(endpoint) = endpoint else {
            return Ok(false);
        };
        if self
            .last
            .as_ref()
            .is_none_or(|(id, _)| *id != endpoint.namespace)
        {
            let namespace = Namespace::find(&endpoint.netns, endpoint.namespace)?;
            let sockets = namespace.as_ref().map(SocketDiagnosis::open_in);
            self.last = Some((endpoint.namespace, sockets.transpose()?));
        }
        match &mut self.last {
            Some((_, Some(sockets))) => sockets.is_open(
                SocketAddr::new(socket.owner.address, socket.port),
                socket.peer,
            ),
            _ => Ok(false),
        }
    }
}
