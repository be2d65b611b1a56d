//! Tells systemd how the agent is, as `sd_notify(3)` describes it. Without systemd nothing happens.

use std::{future::pending, sync::Arc};

use sd_notify::NotifyState;
use tokio::{sync::watch, time::interval};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::{
    owner::{Command, ask},
    plane::Plane,
};

/// Commands are answered from now on.
pub(super) fn ready() {
    notify(&[NotifyState::Ready]);
}

/// Gives the signs of life that systemd's watchdog waits for, as long as the owner of the data plane answers, and
/// says when the agent stops. Ends with `cancel`.
pub(super) async fn report(planes: watch::Receiver<Option<Arc<Plane>>>, cancel: CancellationToken) {
    tokio::select! {
        () = stay_alive(planes) => {}
        () = cancel.cancelled() => notify(&[NotifyState::Stopping]),
    }
}

async fn stay_alive(planes: watch::Receiver<Option<Arc<Plane>>>) {
    let Some(timeout) = sd_notify::watchdog_enabled() else {
        return pending().await;
    };
    let mut interval = interval(timeout / 3);
    loop {
        interval.tick().await;
        let plane = planes.borrow().clone();
        let answered = match plane {
            Some(plane) => ask(&plane.commands, Command::Expect).await.is_ok(),
            None => true,
        };
        // Without an answer the data plane is just being replaced.
        if answered {
            notify(&[NotifyState::Watchdog]);
        }
    }
}

fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        warn!(%error, "systemd does not hear from the agent");
    }
}
