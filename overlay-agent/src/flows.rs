//! Removes expired flows from the tables, every few seconds.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use overlay_datapath::bpf::{self, Flows, Sweep};
use overlay_model::chain;
use tokio::task;
use tracing::{error, warn};

use super::{Error, shared::Shared};

/// Longest time between two sweeps. With very many flows a sweep takes a fraction of a second.
const MAX_INTERVAL: Duration = Duration::from_secs(10);
/// Shortest time between two sweeps.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Flows at the last sweep, and evictions of all sweeps.
#[derive(Debug, Default)]
pub(super) struct FlowCounts {
    answered: AtomicU64,
    unanswered: AtomicU64,
    evicted: AtomicU64,
}

impl FlowCounts {
    /// Entries of the table with this name, if it is one of flows.
    pub(super) fn entries(&self, map: &str) -> Option<u64> {
        let count = match map {
            "FLOW" => &self.answered,
            "FLOW_NEW" => &self.unanswered,
            _ => return None,
        };
        Some(count.load(Ordering::Relaxed))
    }

    /// Flows that were evicted from a full table.
    pub(super) fn evicted(&self) -> u64 {
        // An entry for each direction.
        self.evicted.load(Ordering::Relaxed).div_ceil(2)
    }

    fn note(&self, sweep: &Sweep) {
        self.answered.store(sweep.answered, Ordering::Relaxed);
        self.unanswered.store(sweep.unanswered, Ordering::Relaxed);
        self.evicted.fetch_add(sweep.evicted, Ordering::Relaxed);
    }
}

/// Sweeps until it is cancelled.
pub(super) async fn sweep_regularly(shared: Arc<Shared>) -> Result<(), Error> {
    let timeouts = shared.settings.services.timeouts;
    let interval = (timeouts.shortest() / 2).clamp(MIN_INTERVAL, MAX_INTERVAL);
    let mut flows = Flows::open(&shared.pins, shared.settings.limits.flows)?;
    loop {
        tokio::time::sleep(interval).await;
        let swept = task::spawn_blocking(move || {
            let sweep = flows.sweep(&timeouts);
            (flows, sweep)
        });
        let (returned, sweep) = swept.await.map_err(|_panicked| Error::TaskEnded {
            task: "sweep of flows",
        })?;
        flows = returned;
        record(&shared, sweep);
    }
}

fn record(shared: &Shared, sweep: Result<Sweep, bpf::Error>) {
    match sweep {
        Ok(sweep) => {
            if sweep.evicted > 0 {
                warn!(
                    entries = sweep.evicted,
                    "the table of flows was full; the oldest made room"
                );
            }
            shared.flows.note(&sweep);
        }
        Err(error) => {
            error!(error = chain(&error), "old flows could not be taken away");
        }
    }
}
