//! How Docker's calls and the comparisons wait for the cluster.

use std::{collections::BTreeMap, future::pending, pin::pin, sync::Arc, time::Duration};

use overlay_model::ClusterView;
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    agent::Agent,
    member::{Access, Plane},
};

/// How long after a missed deadline further calls fail at once.
const AFTERMATH: Duration = Duration::from_secs(3);

/// How long calls wait for the data plane on a manager of Docker's swarm. `docker swarm init --force-new-cluster` has 15 s
/// to end the tasks and then the manager, which alone may take 8 s
/// (<https://github.com/moby/moby/blob/v28.5.2/daemon/cluster/noderunner.go#L325>).
const MANAGER_TIMEOUT: Duration = Duration::from_secs(6);

/// How long the calls of the driver wait for the cluster.
#[derive(Debug)]
pub(super) struct Patience {
    plane: Deadlines,
    /// The same for [`MANAGER_TIMEOUT`].
    on_manager: Deadlines,
    /// By Docker's identifier.
    networks: Deadlines,
}

impl Patience {
    pub(super) fn new([for_plane, for_network]: [Duration; 2]) -> Self {
        Self {
            plane: Deadlines::new(for_plane),
            on_manager: Deadlines::new(MANAGER_TIMEOUT),
            networks: Deadlines::new(for_network),
        }
    }

    /// False if the deadline passes first. The role is only asked when the shorter one has passed: it may not be known before.
    pub(super) async fn for_plane(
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

    /// `None` if the deadline for the network with this identifier passes first.
    pub(super) async fn for_network<T>(
        &self,
        id: &str,
        done: impl Future<Output = T>,
    ) -> Option<T> {
        self.networks.wait(id, done).await
    }
}

/// Calls that wait for the same thing share a deadline. Docker makes them one after the other, and the sum of their
/// timeouts would exceed its own.
#[derive(Debug)]
struct Deadlines {
    timeout: Duration,
    by_subject: Mutex<BTreeMap<String, Instant>>,
}

impl Deadlines {
    fn new(timeout: Duration) -> Self {
        let by_subject = Mutex::default();
        Self {
            timeout,
            by_subject,
        }
    }

    /// `None` if the deadline passes first.
    async fn wait<T>(&self, subject: &str, done: impl Future<Output = T>) -> Option<T> {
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

/// Reports every new view, and when this node enters or leaves its cluster.
pub(super) struct ClusterChanges {
    planes: watch::Receiver<Option<Arc<Plane>>>,
    /// `None` in a static cluster.
    memberships: Option<watch::Receiver<Option<Arc<Access>>>>,
    view: Option<watch::Receiver<Arc<ClusterView>>>,
}

impl ClusterChanges {
    pub(super) fn new(agent: &Agent) -> Self {
        let mut changes = Self {
            planes: agent.planes.clone(),
            memberships: agent.lifecycle.as_ref().map(|it| it.subscribe()),
            view: None,
        };
        changes.watch_view();
        changes
    }

    pub(super) async fn next(&mut self) {
        let is_new_membership = tokio::select! {
            () = changed(Some(&mut self.planes)) => false,
            () = changed(self.view.as_mut()) => false,
            () = changed(self.memberships.as_mut()) => true,
        };
        if is_new_membership {
            self.watch_view();
        }
    }

    fn watch_view(&mut self) {
        let memberships = self.memberships.as_ref();
        let access = memberships.and_then(|memberships| memberships.borrow().clone());
        self.view = access.map(|access| access.view.clone());
    }
}

/// Waits for ever if there is no sender.
pub(super) async fn changed<T>(receiver: Option<&mut watch::Receiver<T>>) {
    if let Some(receiver) = receiver
        && receiver.changed().await.is_ok()
    {
        return;
    }
    pending::<()>().await;
}

#[cfg(test)]
mod tests {
    use std::future::ready;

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
