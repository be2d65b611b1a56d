//! The plugin on a host that has another agent, usually the package's.
//!
//! If the plugin exited, Docker would only report a missing socket, and disable it. So it stays, and tells the reason.

use std::time::Duration;

use anyhow::{Context as _, Result};
use overlay_config::Settings;
use overlay_docker::plugin;
use tokio::{
    net::UnixStream,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tracing::{error, info};

use super::listen;

const REASON: &str = "the overlay plugin cannot start because another overlay agent is running on this host; stop it with \
                      `systemctl disable --now overlay-agent overlay-docker.socket`, and the plugin takes over";

/// The other agent may only be restarting for this long.
const RESTART_TIME: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Returns as soon as the plugin has the host for itself, or on `cancel`.
pub(crate) async fn wait_for_host(settings: &Settings, cancel: &CancellationToken) -> Result<()> {
    let socket = overlay_api::socket_path(&settings.run_dir);
    let has_agent = async || UnixStream::connect(&socket).await.is_ok();
    if !settings.docker.is_for_swarm || !has_agent().await {
        return Ok(());
    }
    let Some(listener) = listen(&settings.docker)? else {
        return Ok(());
    };
    error!("{REASON}");
    let done = cancel.child_token();
    let waiting = async {
        let mut seen = Instant::now();
        while seen.elapsed() < RESTART_TIME {
            sleep(POLL_INTERVAL).await;
            if has_agent().await {
                seen = Instant::now();
            }
        }
        info!("the other agent has stopped; the plugin takes over");
        done.cancel();
    };
    let refusing = plugin::refuse(listener, REASON.to_owned(), done.clone());
    let (served, _) = tokio::join!(refusing, done.run_until_cancelled(waiting));
    served.context("could not answer Docker")
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use serde_json::json;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::UnixListener,
    };

    use super::*;

    async fn call(socket: &Path, method: &str) -> String {
        while !socket.exists() {
            sleep(POLL_INTERVAL).await;
        }
        let mut stream = UnixStream::connect(socket).await.unwrap();
        let request = format!("POST /NetworkDriver.{method} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn the_plugin_tells_docker_of_another_agent_and_waits_until_that_stays_away() {
        let directory = tempfile::tempdir().unwrap();
        let [config, driver] =
            ["agent.yaml", "driver.sock"].map(|name| directory.path().join(name));
        let docker = json!({"enabled": true, "scope": "swarm", "driver": driver});
        fs::write(&config, format!("docker: {docker}")).unwrap();
        let run_dir = directory.path().to_owned();
        let other = UnixListener::bind(overlay_api::socket_path(&run_dir)).unwrap();
        let settings = Settings::load(Some(&config), run_dir.join("data"), run_dir).unwrap();
        let (cancel, began) = (CancellationToken::new(), Instant::now());

        let calling = async {
            assert!(call(&driver, "GetCapabilities").await.contains("global"));
            assert!(call(&driver, "CreateNetwork").await.contains(REASON));
            drop(other);
        };
        let (waited, ()) = tokio::join!(wait_for_host(&settings, &cancel), calling);

        waited.unwrap();
        assert!(began.elapsed() >= RESTART_TIME && !cancel.is_cancelled());
        assert!(listen(&settings.docker).unwrap().is_some());
    }
}
