//! Removes expired flows from the tables, every few seconds.

use std::{sync::Arc, time::Duration};

use overlay_datapath::bpf::{self, Flows, Sessions, Sweep};
use overlay_model::chain;
use tokio::task;
use tracing::{error, warn};

use crate::{owner::DataPlaneError, shared::Shared, supervisor::TaskError};

/// Longest time between two sweeps. With very many flows a sweep takes a fraction of a second.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two sweeps.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Sweeps until it is cancelled.
pub(super) async fn sweep_periodically(shared: Arc<Shared>) -> Result<(), DataPlaneError> {
    let timeouts = shared.settings.services.timeouts;
    let interval = (timeouts.shortest() / 2).clamp(MIN_INTERVAL, MAX_INTERVAL);
    let mut flows = Flows::open(&shared.pins, shared.settings.limits.flows)?;
    let mut sessions = Sessions::open(&shared.pins)?;
    loop {
        tokio::time::sleep(interval).await;
        let swept = task::spawn_blocking(move || {
            let sweep = sessions.sweep(&timeouts).and(flows.sweep(&timeouts));
            ((flows, sessions), sweep)
        });
        let (returned, sweep) = swept.await.map_err(|_panicked| TaskError::Panicked)?;
        (flows, sessions) = returned;
        record(&shared, sweep);
    }
}

fn record(shared: &Shared, sweep: Result<Sweep, bpf::Error>) {
    match sweep {
        Ok(sweep) => {
            if sweep.evicted > 0 {
                warn!(
                    entries = sweep.evicted,
                    "the flow table was full; evicted the oldest flows"
                );
            }
            shared.flows.note(&sweep);
        }
        Err(error) => {
            error!(error = chain(&error), "could not remove expired flows");
        }
    }
}
