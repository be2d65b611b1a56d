//! How Docker's calls wait for the data plane. Docker waits for the driver while it starts, so each wait has a deadline.

use std::{collections::BTreeMap, pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use overlay_api::ApiError;
use parking_lot::Mutex;
use tokio::{
    task::coop::unconstrained,
    time::{Instant, timeout, timeout_at},
};
use tracing::debug;

use crate::{agent::Agent, member::Plane};

/// The beginning of the refusal, which Docker keeps as the container's error.
pub(crate) const CANNOT_START: &str = "overlay-agent cannot start";

/// How long a call that removes something waits. The next comparison removes what is left.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How long after a missed deadline further calls fail at once.
const AFTERMATH: Duration = Duration::from_secs(3);

/// How long calls wait for the data plane on a manager of Docker's swarm. `docker swarm init --force-new-cluster` has 15 s
/// to end the tasks and then the manager, which alone may take 8 s
/// (<https://github.com/moby/moby/blob/v28.5.2/daemon/cluster/noderunner.go#L325>).
const MANAGER_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug)]
pub(super) struct Patience {
    plane: Deadlines,
    /// The same for [`MANAGER_TIMEOUT`].
    on_manager: Deadlines,
}

impl Patience {
    pub(super) fn new(timeout: Duration) -> Self {
        Self {
            plane: Deadlines::new(timeout),
            on_manager: Deadlines::new(MANAGER_TIMEOUT),
        }
    }

    /// The data plane. Waits for it while the agent rejoins its swarm.
    pub(super) async fn plane(&self, agent: &Agent) -> Result<Arc<Plane>, ApiError> {
        let mut planes = agent.planes.clone();
        if agent.is_resuming() {
            let resumed = planes.wait_for(Option::is_some).map(drop);
            if !self.for_start(agent, resumed).await {
                debug!("Docker sent a request before this node rejoined its cluster");
            }
        }
        present_plane(agent)
    }

    pub(super) async fn plane_for_removal(&self, agent: &Agent) -> Result<Arc<Plane>, ApiError> {
        let waited = timeout(REMOVAL_TIMEOUT, self.plane(agent)).await;
        waited.unwrap_or_else(|_elapsed| agent.plane())
    }

    /// False if the deadline passes first. That is for the managers: a busy host may take longer to load the programs.
    pub(super) async fn for_start(&self, agent: &Agent, started: impl Future<Output = ()>) -> bool {
        if agent.lifecycle().is_ok_and(|it| it.is_stuck()) {
            return false;
        }
        let mut started = pin!(started);
        let is_manager = || agent.docker.progress.is_manager();
        if self.for_plane(&mut started, is_manager).await {
            return true;
        }
        if let Some(lifecycle) = &agent.lifecycle {
            lifecycle.wait_for_programs().await;
        }
        unconstrained(started).now_or_never().is_some()
    }

    /// False if the deadline passes first. The role is only asked when the shorter one has passed: it may not be known before.
    async fn for_plane(
        &self,
        started: impl Future<Output = ()>,
        is_manager: impl FnOnce() -> bool,
    ) -> bool {
        let mut waiting = pin!(self.plane.wait("", started));
        match self.on_manager.wait("", &mut waiting).await {
            Some(waited) => waited.is_some(),
            None => !is_manager() && waiting.await.is_some(),
        }
    }
}

/// The data plane, without waiting.
pub(super) fn present_plane(agent: &Agent) -> Result<Arc<Plane>, ApiError> {
    agent.plane().map_err(|mut refusal| {
        if agent.is_resuming() {
            refusal.error = format!("{CANNOT_START}: {}", refusal.error);
        }
        refusal
    })
}

/// Calls that wait for the same thing share a deadline. Docker makes them one after the other, and the sum of their
/// timeouts would exceed its own.
#[derive(Debug)]
pub(super) struct Deadlines {
    timeout: Duration,
    by_subject: Mutex<BTreeMap<String, Instant>>,
}

impl Deadlines {
    pub(super) fn new(timeout: Duration) -> Self {
        let by_subject = Mutex::default();
        Self {
            timeout,
            by_subject,
        }
    }

    /// `None` if the deadline passes first.
    pub(super) async fn wait<T>(&self, subject: &str, done: impl Future<Output = T>) -> Option<T> {
        let deadline = {
            let (mut deadlines, now) = (self.by_subject.lock(), Instant::now());
            deadlines.retain(|_, deadline| now < *deadline + AFTERMATH);
            *deadlines
                .entry(subject.to_owned())
                .or_insert(now + self.timeout)
        };
        let done = timeout_at(deadline, done).await.ok()?;
        self.by_subject.lock().remove(subject);
        Some(done)
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn calls_in_a_row_wait_no_longer_than_one() {
        let timeout = Duration::from_secs(10);
        let (deadlines, began) = (Deadlines::new(timeout), Instant::now());

        for _ in 0..5 {
            assert_eq!(deadlines.wait("blue", pending::<()>()).await, None);
        }

        assert_eq!(began.elapsed(), timeout);
        assert_eq!(deadlines.wait("red", sleep(AFTERMATH)).await, Some(()));
        assert_eq!(deadlines.wait("blue", sleep(AFTERMATH)).await, Some(()));
        assert_eq!(deadlines.wait("blue", ready(1)).await, Some(1));
    }
}
