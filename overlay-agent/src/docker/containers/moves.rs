//! Docker moves an interface into its container after the driver's last call, and soon starts the container. Up to 26 it
//! even makes the container's namespace only then. So this finishes the interface as soon as it has arrived.

use std::{path::PathBuf, sync::Arc, time::Duration};

use overlay_api::ErrorKind;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};
use tracing::{debug, warn};

use crate::{docker::driver::DockerDriver, owner::Amendment};

/// Time between two checks while Docker is expected to move it, and afterwards.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(3), Duration::from_millis(100));

/// How long Docker is expected to take, and how long the namespace is waited for.
const TIMES: (Duration, Duration) = (Duration::from_secs(2), Duration::from_mins(1));

/// An interface that Docker moves.
#[derive(Clone, Debug)]
pub(in crate::docker) struct Move {
    pub(in crate::docker) endpoint: String,
    /// Where the container's namespace will be.
    pub(in crate::docker) namespace: PathBuf,
}

/// Finishes every interface that Docker moves. Ends when no more can come.
pub(in crate::docker) async fn configure(
    driver: Arc<DockerDriver>,
    mut moves: mpsc::UnboundedReceiver<Move>,
) {
    let mut waiting = JoinSet::new();
    loop {
        tokio::select! {
            one = moves.recv() => match one {
                Some(one) => drop(waiting.spawn(configure_one(Arc::clone(&driver), one))),
                None => return,
            },
            Some(_) = waiting.join_next() => {}
        }
    }
}

async fn configure_one(driver: Arc<DockerDriver>, one: Move) {
    let began = Instant::now();
    let (expected, longest) = TIMES;
    while began.elapsed() < longest {
        if one.namespace.exists() {
            let moved = Amendment::Moved(one.namespace.clone());
            match driver.amend(one.endpoint.clone(), moved).await {
                Ok(()) => return,
                // The file is there before the namespace is, and that before the interface.
                Err(error) if matches!(error.kind, ErrorKind::Conflict | ErrorKind::BadRequest) => {
                }
                Err(error) => {
                    debug!(%error, "container exited before its interface was configured");
                    return;
                }
            }
        }
        let is_soon = began.elapsed() < expected;
        sleep(if is_soon { INTERVALS.0 } else { INTERVALS.1 }).await;
    }
    warn!(
        endpoint = one.endpoint,
        namespace = %one.namespace.display(),
        "timed out waiting for Docker to move the interface into the container"
    );
}
