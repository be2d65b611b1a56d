//! The socket at which Docker finds the driver. systemd holds it if it can: then Docker may start first, and waits for
//! the agent.

use std::{
    fs, io,
    os::unix::net as unix,
    path::{Path, PathBuf},
    time::Duration,
};

use overlay_api::ApiError;
use overlay_config::DockerSettings;
use tokio::{net::UnixListener, time::sleep};

use crate::{
    host_network::descriptors,
    problems::{Kind, Problem, Problems},
};

/// Time between two attempts on a host without Docker.
const WITHOUT_DOCKER: Duration = Duration::from_secs(30);

/// Why Docker cannot find the driver.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SocketError {
    #[error("another agent is already listening for Docker on {}; stop it, or set `docker.driver`", .path.display())]
    InUse { path: PathBuf },
    #[error("could not listen for Docker on {}", .path.display())]
    Refused { path: PathBuf, source: io::Error },
    #[error("could not use the Docker socket passed by systemd")]
    Inherited { source: io::Error },
}

/// The same as [`listen`], but a failure becomes a problem.
pub(crate) fn try_listen(settings: &DockerSettings, problems: &Problems) -> Option<UnixListener> {
    let listened = listen(settings);
    // The package enables the driver even on hosts without Docker.
    let failure = listened.as_ref().err().filter(|_| settings.is_there());
    let problem = failure
        .map(|error| Problem::failed("Docker cannot use the networks", ApiError::internal(error)));
    problems.report(Kind::Driver, "", problem);
    listened.ok()?
}

pub(super) async fn keep_trying(
    mut listener: Option<UnixListener>,
    settings: &DockerSettings,
    problems: &Problems,
) -> UnixListener {
    loop {
        if let Some(listener) = listener {
            return listener;
        }
        sleep(problems.next_retry(Kind::Driver).unwrap_or(WITHOUT_DOCKER)).await;
        listener = try_listen(settings, problems);
    }
}

/// Listens for Docker: at systemd's socket, else at the configured one; `None` if neither is wanted.
pub(super) fn listen(settings: &DockerSettings) -> Result<Option<UnixListener>, SocketError> {
    let inherited = inherited().map_err(|source| SocketError::Inherited { source })?;
    if inherited.is_some() || !settings.is_enabled {
        return Ok(inherited);
    }
    let path = &settings.driver;
    if unix::UnixStream::connect(path).is_ok() {
        return Err(SocketError::InUse { path: path.clone() });
    }
    bind(path).map(Some).map_err(|source| SocketError::Refused {
        path: path.clone(),
        source,
    })
}

/// Replaces a socket that a dead agent left.
fn bind(path: &Path) -> io::Result<UnixListener> {
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    overlay_files::if_exists(fs::remove_file(path))?;
    UnixListener::bind(path)
}

/// The socket that systemd has passed, once.
pub(crate) fn inherited() -> io::Result<Option<UnixListener>> {
    let Some(listener) = descriptors::take_activation_socket().map(unix::UnixListener::from) else {
        return Ok(None);
    };
    // Fails for a socket of another family.
    listener.local_addr()?;
    listener.set_nonblocking(true)?;
    UnixListener::from_std(listener).map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_socket_that_a_dead_agent_left_is_replaced_and_a_live_one_is_not() {
        let directory = tempfile::tempdir().unwrap();
        let mut settings = DockerSettings {
            is_enabled: false,
            is_for_swarm: false,
            driver: directory.path().join("plugins/driver.sock"),
            engine: directory.path().join("docker.sock"),
            has_stateless_dns: true,
        };
        assert!(listen(&settings).unwrap().is_none());
        settings.is_enabled = true;
        drop(listen(&settings).unwrap().unwrap());

        let _live = listen(&settings).unwrap().unwrap();

        let refused = listen(&settings).unwrap_err().to_string();
        assert!(
            refused.contains("another agent is already listening for Docker"),
            "{refused}"
        );
    }
}
