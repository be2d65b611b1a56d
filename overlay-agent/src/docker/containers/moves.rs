//! Docker moves an interface into its container after the driver's last call, and soon starts the container. Up to 26 it
//! even makes the container's namespace only then. So this finishes the interface as soon as it has arrived.

use std::{path::PathBuf, sync::Arc, time::Duration};

use overlay_api::{ApiError, ErrorKind};
use overlay_model::SHORT_ID;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep},
};

use super::interfaces;
use crate::{
    docker::driver::DockerDriver,
    owner::Amendment,
    problems::{Kind, Problem},
};

/// Time between two checks while Docker is expected to move it, and afterwards.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(3), Duration::from_millis(100));

/// How long Docker is expected to take, and when it is a problem that it has not.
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

/// Ends with success, or with the endpoint.
async fn configure_one(driver: Arc<DockerDriver>, one: Move) {
    let (began, problems, id) = (Instant::now(), &driver.agent.problems, &one.endpoint);
    let (expected, longest) = TIMES;
    while !interfaces::is_missing(&driver, id) {
        let moved = if one.namespace.exists() {
            driver
                .amend(id.clone(), Amendment::Moved(one.namespace.clone()))
                .await
        } else {
            Err(ApiError::not_found(
                "its container has no network namespace",
            ))
        };
        let Err(error) = moved else { break };
        // The file is there before the namespace is, and that before the interface.
        let is_early = matches!(
            error.kind,
            ErrorKind::NotFound | ErrorKind::BadRequest | ErrorKind::Conflict
        );
        if !is_early || began.elapsed() > longest {
            let what = format!(
                "could not configure the interface of endpoint {}",
                id.get(..SHORT_ID).unwrap_or(id)
            );
            problems.report(Kind::Container, id, [Problem::failed(&what, error)]);
        }
        let is_soon = began.elapsed() < expected;
        let interval = if is_soon { INTERVALS.0 } else { INTERVALS.1 };
        sleep(
            problems
                .retry_delay(Kind::Container, id)
                .unwrap_or(interval),
        )
        .await;
    }
    problems.resolve(Kind::Container, id);
}
