//! Runs the health checks that services define for their tasks on this node.
//!
//! Input: the desired checks, which change with endpoints and services; time. Output: endpoint state changes and
//! failure reasons. Exits when the sender of the checks is dropped. Each check runs in its own Tokio task.

mod failure_log;
mod probe;
mod tracker;

use std::{collections::BTreeMap, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use failure_log::FailureLog;
use overlay_model::{HealthCheck, NamespaceId, TaskState};
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
    time::{MissedTickBehavior, interval},
};
use tracing::{info, warn};
use tracker::Tracker;

use super::SwarmEvent;
use crate::shared::TaskStates;

/// A check of one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Check {
    /// The container's name.
    pub(crate) name: String,
    /// Where its network namespace was found.
    pub(crate) netns: PathBuf,
    pub(crate) namespace: NamespaceId,
    /// The address to probe.
    pub(crate) address: IpAddr,
    pub(crate) health: HealthCheck,
    /// The state before the first result.
    pub(crate) initial: TaskState,
    /// Whether that state is a guess, because an earlier agent has checked the task.
    pub(crate) is_resumed: bool,
}

impl Check {
    /// Whether a running check can continue in place of `other`.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        let key = |check: &Self| (check.namespace, check.address);
        key(self) == key(other) && self.health == other.health
    }
}

/// The wanted checks, by endpoint.
pub(crate) type Checks = BTreeMap<String, Check>;

/// Runs the wanted checks until their sender is gone.
pub(crate) async fn run(
    mut wanted: watch::Receiver<Checks>,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    states: Arc<TaskStates>,
) {
    let mut running: BTreeMap<String, (Check, AbortHandle)> = BTreeMap::new();
    let mut tasks = JoinSet::new();
    loop {
        let missing = stop_unwanted(&mut running, &wanted.borrow_and_update(), &states);
        for (id, check) in missing {
            let states = Arc::clone(&states);
            let checking = check_one(id.clone(), check.clone(), swarm_events.clone(), states);
            let task = tasks.spawn(checking);
            running.insert(id, (check, task));
        }
        loop {
            tokio::select! {
                changed = wanted.changed() => match changed {
                    Ok(()) => break,
                    Err(_closed) => return,
                },
                Some(_ended) = tasks.join_next() => {}
            }
        }
    }
}

/// Stops the checks that are not wanted as they are; returns those to start.
fn stop_unwanted(
    running: &mut BTreeMap<String, (Check, AbortHandle)>,
    wanted: &Checks,
    states: &TaskStates,
) -> Checks {
    running.retain(|id, (check, task)| {
        let is_kept = wanted
            .get(id)
            .is_some_and(|wanted| wanted.is_same_as(check));
        if !is_kept {
            task.abort();
            states.explain(id, None);
        }
        is_kept
    });
    let missing = wanted.iter().filter(|(id, _)| !running.contains_key(*id));
    missing
        .map(|(id, check)| (id.clone(), check.clone()))
        .collect()
}

async fn check_one(
    endpoint: String,
    check: Check,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    states: Arc<TaskStates>,
) {
    let check = Arc::new(check);
    let every = Duration::from_millis(check.health.interval_ms.max(1).into());
    let mut tracker = Tracker::new(check.initial, check.health.retries);
    if check.is_resumed {
        tracker.assume_failing();
    }
    let mut failure_log = FailureLog::new(check.health.retries);
    let mut ticks = interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let outcome = probe::probe(&check).await;
        let failure = outcome.err();
        if let Some(reason) = failure_log.due(failure.as_deref()) {
            let (task, probe) = (&check.name, &check.health.probe);
            warn!(task, check = %probe, reason, "health check failed; the task receives no new connections");
        }
        let is_success = failure.is_none();
        let probe = &check.health.probe;
        let explanation = failure.map(|reason| format!("health check {probe}: {reason}"));
        states.explain(&endpoint, explanation);
        let Some(state) = tracker.observe(is_success) else {
            continue;
        };
        info!(task = check.name, %state, "task health changed");
        if swarm_events
            .send(SwarmEvent::Checked(endpoint.clone(), state))
            .is_err()
        {
            return;
        }
    }
}
