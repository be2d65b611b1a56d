//! Keeps Docker 28 from losing a task that it starts for the second time.
//!
//! Docker's swarm removes a network from a node with the last task there. The first start of each successor fails; it then
//! creates the network, and starts again. If another task has created the network meanwhile, the second start follows at
//! once, and may take the container's lock before Docker has handled the exit of the first. Docker then takes that exit
//! for the end of the second start, and leaves the container running without any network.
//!
//! A task that finds the network being created waits for it, which lets the exit go first. So the creation lasts until
//! the failed starts of other tasks have ended.

use std::time::Duration;

use futures_util::future::join_all;
use overlay_docker::engine::{Engine, EngineError};
use overlay_model::chain;
use tokio::time::timeout;
use tracing::debug;

use crate::agent::docker::inventory::inspect;

/// A failed start takes a tenth of a second, and some seconds on a busy host.
const LIMIT: Duration = Duration::from_secs(5);

/// Waits for the starts on one of Docker's networks, which fail because it does not exist yet.
pub(super) async fn wait(engine: &Engine, network: &str) {
    match timeout(LIMIT, inspect_tasks(engine, network)).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => debug!(
            network,
            error = chain(&error),
            "could not list the tasks that are starting"
        ),
        Err(_elapsed) => debug!(network, "tasks are still starting; creating their network"),
    }
}

/// An inspection takes the container's lock. So the first one returns after a start, and the second after its exit has
/// been handled.
async fn inspect_tasks(engine: &Engine, network: &str) -> Result<(), EngineError> {
    let tasks = engine.unstarted(network).await?;
    // One of them is the task that creates the network.
    if tasks.len() > 1 {
        for _ in 0..2 {
            // A container that is gone needs no waiting either.
            join_all(tasks.iter().map(|task| inspect(engine, task.id.as_str()))).await;
        }
    }
    Ok(())
}
