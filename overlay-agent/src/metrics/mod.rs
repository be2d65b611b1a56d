//! Metrics for Prometheus: takes a snapshot of the agent for each page.

mod process;
mod snapshot;

use std::{
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_metrics::{Problem, ServiceTotals, page};
use overlay_model::chain;
use parking_lot::Mutex;
use tokio::{sync::watch, time::sleep};
use tracing::debug;

use crate::{agent::Agent, clock::unix_time, doctor, status::limits::DockerUse};

/// Audit intervals between two runs of the checks: three minutes by default.
const AUDITS_PER_CHECK: u32 = 6;

/// The longest such time, however rare audits are.
const MAX_CHECK_INTERVAL: Duration = Duration::from_mins(5);

/// What lasts from page to page.
#[derive(Debug)]
struct Collector {
    agent: Arc<Agent>,
    /// When the agent started, seconds since 1970.
    started_unix_s: u64,
    totals: Mutex<ServiceTotals>,
    /// With the time at which Docker was asked.
    docker: Mutex<Option<(Instant, DockerUse)>>,
}

/// Serves metrics at this address until the future is dropped.
pub(crate) async fn serve(place: SocketAddr, agent: Arc<Agent>, problem: watch::Sender<Problem>) {
    let started = unix_time();
    let collector = Arc::new(Collector {
        agent,
        started_unix_s: started.as_secs(),
        totals: Mutex::default(),
        docker: Mutex::default(),
    });
    let make = move || {
        let collector = Arc::clone(&collector);
        async move {
            let snapshot = collector.snapshot().await;
            let snapshot = snapshot.map_err(|error| chain(&error))?;
            page(&snapshot).map_err(|error| error.to_string())
        }
    };
    overlay_metrics::serve(place, problem, make).await;
}

/// Runs the local checks of `doctor` from time to time, while metrics are served. Never ends.
pub(crate) async fn refresh_checks(agent: Arc<Agent>) {
    let interval = agent
        .settings
        .audit_interval
        .saturating_mul(AUDITS_PER_CHECK)
        .min(MAX_CHECK_INTERVAL);
    // A start needs the CPU, and would cause findings that end by themselves.
    sleep(interval / AUDITS_PER_CHECK).await;
    loop {
        let is_served = agent.metrics_problem.borrow().is_none();
        if is_served && let Err(error) = doctor::diagnose_locally(&agent).await {
            debug!(%error, "could not run the checks for the metrics");
        }
        sleep(interval).await;
    }
}
