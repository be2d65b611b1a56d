//! Sweeps the table of connections, every few seconds.

use std::{sync::Arc, time::Duration};

use overlay_datapath::bpf::Sweeper;
use overlay_model::chain;
use tokio::{
    task,
    time::{Instant, sleep},
};
use tracing::error;

use super::tracking;
use crate::{owner::DataPlaneError, shared::Shared, supervisor::TaskError};

/// Longest time between two sweeps. With very many connections a sweep takes a fraction of a second.
const MAX_INTERVAL: Duration = Duration::from_secs(10);

/// Shortest time between two sweeps.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Sweeps until it is cancelled.
pub(super) async fn sweep_periodically(shared: Arc<Shared>) -> Result<(), DataPlaneError> {
    let timeouts = shared.settings.services.timeouts;
    let interval = (timeouts.shortest() / 2).clamp(MIN_INTERVAL, MAX_INTERVAL);
    let mut sweeper = Sweeper::open(&shared.pins, shared.settings.limits.flows)?;
    let mut next = Instant::now();
    loop {
        sleep(MIN_INTERVAL).await;
        // A sweep reports what is wrong with the maps.
        if Instant::now() < next && !sweeper.is_due().unwrap_or(false) {
            continue;
        }
        next = Instant::now() + interval;
        let state = Arc::clone(&shared);
        let swept = task::spawn_blocking(move || {
            let sweep = sweeper.sweep(&timeouts);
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
