//! Starts the containers that Docker could not restart because the agent had failed. Docker gives up after one such attempt,
//! whatever the restart policy.

use std::time::Duration;

use overlay_docker::engine::{ContainerId, Engine, EngineError};
use overlay_model::chain;
use tokio::time::sleep;
use tracing::{info, warn};

use super::waiting::CANNOT_START;
use crate::agent::{Agent, docker::inventory::inspect};

/// How often Docker is asked about a container, or for its list, and the time between two attempts.
const ATTEMPTS: (usize, Duration) = (5, Duration::from_secs(5));

pub(super) async fn restart(agent: &Agent, engine: &Engine) {
    let mut planes = agent.planes.clone();
    if planes.wait_for(Option::is_some).await.is_ok() {
        restart_all(engine, ATTEMPTS).await;
    }
}

async fn restart_all(engine: &Engine, (attempts, interval): (usize, Duration)) {
    // `None` until Docker has listed them.
    let mut left: Option<Vec<ContainerId>> = None;
    for _ in 0..attempts {
        if left.is_none() {
            match engine.exited().await {
                Ok(listed) => left = Some(listed.into_iter().map(|it| it.id).collect()),
                Err(error) => warn!(
                    error = chain(&error),
                    "could not look for containers that wait for the agent"
                ),
            }
        }
        if let Some(left) = &mut left {
            for id in std::mem::take(left) {
                if let Err(error) = restart_if_refused(engine, &id).await {
                    warn!(
                        container = %id,
                        error = chain(&error),
                        "could not find out whether a container waits for the agent"
                    );
                    left.push(id);
                }
            }
            if left.is_empty() {
                return;
            }
        }
        sleep(interval).await;
    }
}

/// Only fails if the container cannot be inspected.
async fn restart_if_refused(engine: &Engine, id: &ContainerId) -> Result<(), EngineError> {
    let found = match inspect(engine, id.as_str()).await {
        Err(error) if error.is_not_found() => return Ok(()),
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
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::agent::docker::fake::FakeDocker;

    #[tokio::test]
    async fn a_failed_inspection_leaves_no_container_stopped() {
        let docker = FakeDocker::start().await;
        for id in ["first", "second"] {
            docker.put(id, "exited");
            docker.change(id, |it| {
                it["State"]["Error"] = json!(CANNOT_START);
                it["HostConfig"] = json!({"RestartPolicy": {"Name": "always"}});
            });
        }
        docker.state.lock().failing.insert("first".to_owned());

        restart_all(&docker.engine, (2, Duration::ZERO)).await;

        let mut started = docker.requests();
        started.retain(|it| it.ends_with("/start"));
        assert_eq!(started, ["second/start", "first/start"]);
    }
}
