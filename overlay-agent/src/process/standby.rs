//! `overlay-agent standby`: answers Docker while the agent cannot start.
//!
//! Docker waits for a silent driver, even to list volumes, and disables a plugin whose socket is missing. This runs in a unit of
//! its own, so that it also works if the agent crashes, or its sandbox cannot be set up.

use std::{
    error::Error,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context as _, Result};
use overlay_api::{Client, ClientError, types::GetStatus};
use overlay_config::Settings;
use overlay_datapath::control::planner::port_keys;
use overlay_docker::plugin::{self, Scope, Unserved};
use overlay_model::chain;
use tokio::{runtime, time::sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use crate::{
    docker::{self, CANNOT_START},
    host_network::{boot, descriptors, release_ports},
    owner::{Store, close_unguarded},
};

/// Time between two looks for the agent.
const INTERVAL: Duration = Duration::from_millis(100);

/// Leaves the reason for Docker's users, and nothing for which DNS queries would wait.
pub fn note_failed_start(run_dir: &Path, error: &(dyn Error + 'static)) {
    drop(descriptors::take_stored());
    if descriptors::exists()
        && let Err(error) = boot::START_ERROR.set(run_dir, &format!("{}\n", chain(error)))
    {
        debug!(
            error = chain(&error),
            "could not save why the agent cannot start"
        );
    }
}

/// Runs until an agent answers.
pub fn stand_by(config: Option<&Path>, data_dir: PathBuf, run_dir: PathBuf) -> Result<()> {
    // Docker keeps the scope until it restarts. Its plugin hears `global` whatever these files say.
    let is_for_swarm = super::plugin::is_enabled(&data_dir)
        || Settings::load(config, data_dir.clone(), run_dir.clone())
            .is_ok_and(|it| it.docker.is_for_swarm);
    let scope = if is_for_swarm {
        Scope::Swarm
    } else {
        Scope::Local
    };
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    runtime
        .context("could not start the async runtime")?
        .block_on(async {
            let listener = docker::inherited_socket()?.context("systemd has passed no socket")?;
            boot::remove_saved_tables(&run_dir);
            let (agent, cancel) = (Client::new(&run_dir), CancellationToken::new());
            let copies = run_dir.clone();
            let observe = move |event, id: &str| {
                // What cannot wait for the agent.
                match event {
                    Unserved::Described => drop(close_unguarded(&data_dir, &copies, Some(id))),
                    Unserved::Unpublished => {
                        if let Err(error) = unpublish(&data_dir, &copies, id) {
                            warn!(
                                error = chain(&*error),
                                endpoint = id,
                                "could not release a container's ports"
                            );
                        }
                    }
                }
            };
            let refusing = plugin::refuse(
                listener,
                scope,
                move || reason(&run_dir),
                observe,
                cancel.clone(),
            );
            let waiting = async {
                while !matches!(
                    agent.send(GetStatus { verbose: false }).await,
                    Ok(_) | Err(ClientError::Refused(_) | ClientError::NotUnderstood { .. })
                ) {
                    sleep(INTERVAL).await;
                }
                cancel.cancel();
                Ok(())
            };
            tokio::try_join!(refusing, waiting)
                .map(drop)
                .context("could not answer Docker")
        })
}

/// A removed container must not keep its ports from others.
fn unpublish(data_dir: &Path, run_dir: &Path, id: &str) -> Result<()> {
    let all = Store::peek(data_dir, run_dir);
    let Some(endpoint) = all.iter().find(|it| it.id == id && !it.ports.is_empty()) else {
        return Ok(());
    };
    let ports = endpoint.ports.iter();
    release_ports(ports.flat_map(|port| port_keys(port, endpoint.addresses())))?;
    info!(
        endpoint = endpoint.name,
        "released the published ports of a container"
    );
    Ok(())
}

fn reason(run_dir: &Path) -> String {
    let error = fs::read_to_string(boot::START_ERROR.path(run_dir)).unwrap_or_default();
    let cause = error.lines().next().map(|line| format!(": {line}"));
    format!(
        "{CANNOT_START}{}; see `journalctl -u overlay-agent` on that host",
        cause.unwrap_or_default()
    )
}
