//! Tells systemd how the agent is, as `sd_notify(3)` describes it. Without systemd nothing happens.

use std::{env, future::pending, sync::Arc};

use anyhow::{Result, ensure};
use nix::sys::statfs::{BPF_FS_MAGIC, statfs};
use overlay_model::chain;
use sd_notify::NotifyState;
use tokio::time::interval;
use tracing::warn;

use crate::{agent::Agent, owner};

/// Fails if the unit names a BPF file system that is not mounted. `ExecStartPre` would make systemd read all containers' mounts once more.
pub(super) fn check_bpf_mount() -> Result<()> {
    let is_bpffs = |path: &_| statfs(path).is_ok_and(|it| it.filesystem_type() == BPF_FS_MAGIC);
    ensure!(
        env::var_os("OVERLAY_BPF_MOUNT")
            .as_deref()
            .is_none_or(is_bpffs),
        "run-overlay-bpf.mount could not mount a BPF file system"
    );
    Ok(())
}

/// Commands are answered from now on.
pub(crate) fn ready() {
    notify(&[NotifyState::Ready]);
}

/// Gives the signs of life that systemd's watchdog waits for, as long as the owner of the data plane answers, and
/// says when the agent stops. Ends with the agent.
pub(super) async fn report(agent: Arc<Agent>) {
    agent
        .cancel
        .run_until_cancelled(feed_watchdog(&agent))
        .await;
    notify(&[NotifyState::Stopping]);
}

async fn feed_watchdog(agent: &Agent) {
    let Some(timeout) = sd_notify::watchdog_enabled() else {
        return pending().await;
    };
    let mut interval = interval(timeout / 3);
    loop {
        interval.tick().await;
        let answered = match agent.plane() {
            Ok(plane) => owner::call(&plane.commands, |_| ()).await.is_ok(),
            Err(_no_plane) => true,
        };
        // Without an answer the data plane is just being replaced.
        if answered {
            notify(&[NotifyState::Watchdog]);
        }
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(error = chain(&error), "could not notify systemd");
    }
}
