//! Sweeps the table of connections, every few seconds.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_datapath::bpf::{self, ContainerSocket, SocketOwner, Sweeper, TrackingChanges};
use overlay_kernel::netlink::{self, Namespace, SocketDiagnosis};
use overlay_model::{NamespaceId, chain};
use tokio::{
    task,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error};

use super::tracking;
use crate::{owner::DataPlaneError, shared::Shared, supervisor::TaskError};

/// Longest time between two sweeps. With very many connections a sweep takes a fraction of a second.
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// Shortest time between two sweeps.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Seconds after which the programs take a silent agent for dead.
const ATTENDED_S: u32 = 5;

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
        attend(&shared, ATTENDED_S);
        if cancel
            .run_until_cancelled(sleep(MIN_INTERVAL))
            .await
            .is_none()
        {
            let stopped = task::spawn_blocking(move || hand_over(&shared, &sweeper));
            return Ok(stopped.await.map_err(|_panicked| TaskError::Panicked)?);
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
            let changes = sweeper.take_changes();
            if state.settings.outside.enabled {
                tracking::follow(&state, &changes);
            }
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

fn attend(shared: &Shared, seconds: u32) {
    if let Err(error) = bpf::attend_outside(&shared.pins, seconds) {
        debug!(
            error = chain(&error),
            "could not tell the programs whether the agent runs"
        );
    }
}

/// Leaves new connections to the outside to the kernel, and has it keep the ports of open ones.
fn hand_over(shared: &Shared, sweeper: &Sweeper) {
    if !shared.settings.outside.enabled {
        return;
    }
    attend(shared, 0);
    match sweeper.unkept() {
        Ok(idle) => tracking::follow(
            shared,
            &TrackingChanges {
                idle,
                ended: Vec::new(),
            },
        ),
        Err(error) => debug!(error = chain(&error), "could not read the open connections"),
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
        let endpoint = match socket.owner {
            SocketOwner::HostEnd(ifindex) => self.shared.directory().by_ifindex(ifindex).cloned(),
            SocketOwner::Task(place) => self.shared.directory().at(place).cloned(),
        };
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
        let own = (endpoint.addresses()).find(|own| own.is_ipv4() == socket.peer.is_ipv4());
        match (&mut self.last, own) {
            (Some((_, Some(sockets))), Some(own)) => {
                sockets.is_open(SocketAddr::new(own, socket.port), socket.peer)
            }
            _ => Ok(false),
        }
    }
}
