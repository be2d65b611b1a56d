//! The deputy: a second process that does for Docker Swarm what an agent cannot do once it hangs or was killed.
//!
//! dockerd calls the driver when it starts and when it joins a swarm, and its own networks wait up to 30 s for each answer. So the deputy
//! answers while the agent's heartbeat is missing, and closes the containers that start meanwhile. When the agent has ended, the deputy
//! closes those that were starting.
//!
//! Its standard input has the heartbeat, and its standard output is the driver's socket. It writes to the agent's log.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::net,
    },
    path::PathBuf,
    process::Stdio,
    time::Duration,
};

use anyhow::{Context as _, Result, bail};
use futures_util::FutureExt as _;
use overlay_config::Settings;
use overlay_docker::plugin::{self, Scope};
use overlay_model::chain;
use tokio::{
    io::AsyncReadExt as _,
    net::{UnixListener, unix::pipe},
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{host_network::helper, log, owner::close_unguarded};

/// The subcommand that calls [`deputise`].
pub const DEPUTY: &str = "deputy";

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

/// After this time without a heartbeat, the agent counts as hanging.
const SILENCE: Duration = Duration::from_secs(3);

/// How long an agent that stops waits for its deputy. systemd logs a warning about a process that is left.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The agent's side.
pub(super) struct Deputy {
    stop: CancellationToken,
    task: JoinSet<()>,
}

impl Deputy {
    pub(super) fn start(listener: &UnixListener, settings: &Settings) -> Result<Self> {
        let socket = listener.as_fd().try_clone_to_owned();
        let socket = socket.context("could not duplicate the socket for Docker")?;
        let stop = CancellationToken::new();
        let stopping = stop.clone();
        let (settings, mut task) = (settings.clone(), JoinSet::new());
        task.spawn(async move {
            while let Err(error) = supervise(&socket, &settings, &stopping).await {
                if stopping
                    .run_until_cancelled(sleep(RETRY_INTERVAL))
                    .await
                    .is_none()
                {
                    return;
                }
                warn!(
                    error = chain(&*error),
                    "restarting the process that answers Docker if the agent hangs"
                );
            }
        });
        Ok(Self { stop, task })
    }

    pub(super) async fn stop(self) {
        self.stop.cancel();
        drop(timeout(STOP_TIMEOUT, self.task.join_all()).await);
    }
}

async fn supervise(socket: &OwnedFd, settings: &Settings, stop: &CancellationToken) -> Result<()> {
    let (heartbeat, receiver) = pipe::pipe()?;
    let mut command = helper::command(DEPUTY);
    log::share_with(&mut command);
    let mut deputy = command
        .arg("--data-dir")
        .arg(&settings.data_dir)
        .arg("--run-dir")
        .arg(&settings.run_dir)
        .stdin(Stdio::from(receiver.into_nonblocking_fd()?))
        .stdout(socket.try_clone()?)
        .spawn()?;
    loop {
        tokio::select! {
            // It only fails if the deputy has ended or hangs.
            () = sleep(HEARTBEAT_INTERVAL) => drop(heartbeat.try_write(&[0])),
            status = deputy.wait() => bail!("the process ended unexpectedly ({})", status?),
            () = stop.cancelled() => break,
        }
    }
    drop(heartbeat);
    Ok(deputy.wait().await.map(drop)?)
}

/// Runs until the agent has ended, and Docker has all its answers.
pub async fn deputise(data_dir: PathBuf, run_dir: PathBuf) -> Result<()> {
    let close = move |only: Option<&str>| close_unguarded(&data_dir, &run_dir, only);
    let mut heartbeat = pipe::Receiver::from_owned_fd(io::stdin().as_fd().try_clone_to_owned()?)?;
    let socket = net::UnixListener::from(io::stdout().as_fd().try_clone_to_owned()?);
    nix::unistd::dup2_stdout(File::create("/dev/null")?)?;
    let address = socket.local_addr()?;
    let path = address.as_pathname().context("the socket has no path")?;
    let mut answering = JoinSet::new();
    loop {
        let beat = if let Ok(beat) = timeout(SILENCE, heartbeat.read_u8()).await {
            beat
        } else {
            let (listener, returned) = (
                UnixListener::from_std(socket.try_clone()?)?,
                CancellationToken::new(),
            );
            // The agent may have taken their calls before it began to hang. If it returns just now, they must be opened again.
            for endpoint in close(None) {
                answering.spawn(plugin::describe_again(path.to_owned(), endpoint).map(Ok));
            }
            let close = close.clone();
            answering.spawn(plugin::postpone(
                listener,
                path.to_owned(),
                Scope::Swarm,
                move |id| drop(close(Some(id))),
                returned.clone(),
            ));
            let _returned = returned.drop_guard();
            heartbeat.read_u8().await
        };
        if beat.is_err() {
            break;
        }
        while let Some(answered) = answering.try_join_next() {
            answered??;
        }
    }
    // Without systemd, the next agent must find the socket closed.
    drop(socket);
    // Docker does not wait for the next agent for ever.
    spawn_blocking(move || close(None)).await?;
    Ok(answering
        .join_all()
        .await
        .into_iter()
        .collect::<io::Result<()>>()?)
}
