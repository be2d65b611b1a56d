//! The plugin on a host that has another agent, usually the package's.
//!
//! If the plugin exited, Docker would only report a missing socket, and disable it. So it stays, and tells the reason. It
//! never takes the host over: the other agent may only be restarting.

use anyhow::{Context as _, Result};
use overlay_config::Settings;
use overlay_docker::plugin;
use tokio::net::UnixStream;
use tokio_util::sync::CancellationToken;
use tracing::error;

use crate::docker::socket::listen;

const REASON: &str = "this plugin cannot start its agent, because another agent is running on this host; run \
                      `overlay-agent enable-plugin` to use that one";

/// Returns at once if the plugin has the host for itself, otherwise on `cancel`.
pub(crate) async fn yield_to_other_agent(
    settings: &Settings,
    cancel: &CancellationToken,
) -> Result<()> {
    let socket = overlay_api::socket_path(&settings.run_dir);
    if !settings.docker.is_for_swarm || UnixStream::connect(&socket).await.is_err() {
        return Ok(());
    }
    let Some(listener) = listen(&settings.docker)? else {
        return Ok(());
    };
    error!("{REASON}");
    let refusing = plugin::refuse(
        listener,
        plugin::Scope::Swarm,
        || REASON.to_owned(),
        |_, _| {},
        cancel.clone(),
    );
    refusing.await.context("could not answer Docker")
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path, time::Duration};

    use serde_json::json;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::UnixListener,
        time::sleep,
    };

    use super::*;

    async fn call(socket: &Path, method: &str) -> String {
        while !socket.exists() {
            sleep(Duration::from_millis(10)).await;
        }
        let mut stream = UnixStream::connect(socket).await.unwrap();
        let request = format!("POST /NetworkDriver.{method} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test]
    async fn the_plugin_tells_docker_of_another_agent() {
        let directory = tempfile::tempdir().unwrap();
        let [config, driver] =
            ["agent.yaml", "driver.sock"].map(|name| directory.path().join(name));
        let docker = json!({"enabled": true, "scope": "swarm", "driver": driver});
        fs::write(&config, format!("docker: {docker}")).unwrap();
        let run_dir = directory.path().to_owned();
        let _other = UnixListener::bind(overlay_api::socket_path(&run_dir)).unwrap();
        let settings = Settings::load(Some(&config), run_dir.join("data"), run_dir).unwrap();
        let cancel = CancellationToken::new();

        let calling = async {
            assert!(call(&driver, "GetCapabilities").await.contains("global"));
            assert!(call(&driver, "CreateNetwork").await.contains(REASON));
            cancel.cancel();
        };
        let (waited, ()) = tokio::join!(yield_to_other_agent(&settings, &cancel), calling);

        waited.unwrap();
    }
}
