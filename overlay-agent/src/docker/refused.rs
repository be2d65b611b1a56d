//! Starts the containers that Docker could not restart because the agent had failed. Docker gives up after one such attempt,
//! whatever the restart policy.

use overlay_docker::engine::{Engine, EngineError};
use overlay_model::chain;
use tracing::{info, warn};

use super::driver::DockerDriver;

/// The beginning of the refusal, which Docker keeps as the container's error.
pub(crate) const CANNOT_START: &str = "overlay-agent cannot start";

pub(super) async fn restart(driver: &DockerDriver, engine: &Engine) {
    let mut planes = driver.agent.planes.clone();
    if planes.wait_for(Option::is_some).await.is_ok()
        && let Err(error) = try_restart(engine).await
    {
        warn!(
            error = chain(&error),
            "could not look for containers that wait for the agent"
        );
    }
}

async fn try_restart(engine: &Engine) -> Result<(), EngineError> {
    for listed in engine.exited().await? {
        let found = match engine.container(&listed.id).await {
            Err(error) if error.is_not_found() => continue,
            found => found?,
        };
        if found
            .restart_error
            .is_some_and(|error| error.contains(CANNOT_START))
        {
            let container = found.name;
            match engine.start(&found.id).await {
                Ok(()) => info!(
                    container,
                    "started a container that had failed without the agent"
                ),
                Err(error) => warn!(
                    container,
                    error = chain(&error),
                    "could not start a container that had failed without the agent"
                ),
            }
        }
    }
    Ok(())
}
