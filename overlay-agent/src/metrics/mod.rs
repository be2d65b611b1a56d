//! Metrics for Prometheus: takes a snapshot of the agent for each page.

mod process;
mod snapshot;

use std::{net::SocketAddr, sync::Arc, time::Instant};

use overlay_metrics::{Problem, ServiceTotals, page};
use overlay_model::chain;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::{agent::Agent, clock::unix_time, status::limits::DockerUse};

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
