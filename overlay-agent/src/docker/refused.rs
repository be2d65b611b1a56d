//! Starts the containers that Docker could not restart because the agent had failed. Docker gives up after one such attempt,
//! whatever the restart policy.

use std::time::Duration;

use overlay_docker::engine::{Engine, EngineError};
use overlay_model::chain;
use tokio::time::sleep;
use tracing::{info, warn};

use super::driver::DockerDriver;

/// The beginning of the refusal, which Docker keeps as the container's error.
pub(crate) const CANNOT_START: &str = "overlay-agent cannot start";

/// How often Docker is asked about a container, or for its list, and the time between two attempts.
const ATTEMPTS: (usize, Duration) = (5, Duration::from_secs(5));

pub(super) async fn restart(driver: &DockerDriver, engine: &Engine) {
    let mut planes = driver.agent.planes.clone();
    if planes.wait_for(Option::is_some).await.is_ok() {
        restart_all(engine, ATTEMPTS).await;
    }
}

async fn restart_all(engine: &Engine, (attempts, interval): (usize, Duration)) {
    // `None` until Docker has listed them.
    let mut left: Option<Vec<String>> = None;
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
                        container = id,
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
async fn restart_if_refused(engine: &Engine, id: &str) -> Result<(), EngineError> {
    let found = match engine.container(id).await {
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
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::UnixListener,
    };

    use super::*;

    /// A Docker with the refused containers `first` and `second`, whose first inspection fails. Notes what is started.
    async fn docker(listener: UnixListener, started: &mut Vec<String>) {
        let mut has_failed = false;
        loop {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                stream.read_line(&mut head).await.unwrap();
            }
            let path: Vec<&str> = head.split([' ', '?']).nth(1).unwrap().split('/').collect();
            let (status, reply) = match path[..] {
                [.., "containers", "json"] => (200, json!([{"Id": "first"}, {"Id": "second"}])),
                [.., "json"] if !std::mem::replace(&mut has_failed, true) => (500, json!({})),
                [.., id, "json"] => {
                    let always = json!({"RestartPolicy": {"Name": "always"}});
                    (
                        200,
                        json!({"Id": id, "State": {"Error": CANNOT_START}, "HostConfig": always}),
                    )
                }
                [.., id, "start"] => {
                    started.push(id.to_owned());
                    (200, json!({}))
                }
                _ => (200, json!({})),
            };
            let response = format!("HTTP/1.0 {status} Status\r\n\r\n{reply}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_failed_inspection_leaves_no_container_stopped() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let (listener, mut started) = (UnixListener::bind(&socket).unwrap(), Vec::new());
        let restarting = async {
            let engine = Engine::connect(&socket).await.unwrap();
            restart_all(&engine, (2, Duration::ZERO)).await;
        };

        tokio::select! {
            () = restarting => {}
            () = docker(listener, &mut started) => {}
        }

        assert_eq!(started, ["second", "first"]);
    }
}
