//! Docker starts the tasks of the first deployment while the cluster forms, and those of a new node before that has joined.
//! They wait, because a rejected task pauses an update. But `docker swarm leave` and `init --force-new-cluster` fail if
//! one step of a task takes 15 s, so a step only waits longer than that while the join makes progress.

use std::{future::pending, time::Duration};

use overlay_api::ApiError;
use overlay_docker::engine::{EngineError, EngineNetwork};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::membership::wait_until_member;
use crate::{clock::unix_time, docker::driver::DockerDriver};

/// For how long, from the first call on, tasks wait for an invitation in each of their steps: while Docker prepares them, and while it starts them.
pub(in crate::docker) const WHILE_PREPARING: Duration = Duration::from_secs(12);
pub(in crate::docker) const WHILE_STARTING: Duration = Duration::from_secs(25);

/// Time between two checks whether a join has failed.
const INTERVAL: Duration = Duration::from_millis(250);

/// How long one call waits for a join that is under way. Docker gives a plugin 30 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(25);

/// After this time a join is stuck. Calls then wait briefly again, so that `docker swarm leave` works.
const JOIN_TIMEOUT: Duration = Duration::from_secs(50);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(in crate::docker) enum Waited {
    Member,
    /// It is still likely to join.
    Joining,
    TimedOut,
}

impl Waited {
    pub(in crate::docker) fn or_refuse(self, driver: &DockerDriver) -> Result<(), ApiError> {
        const WHAT: &str = "this node has not joined the overlay cluster yet";
        if self == Self::Member {
            return Ok(());
        }
        if driver.agent.is_resuming() {
            driver.present_plane()?;
        }
        Err(match driver.standing.failure() {
            Some(ApiError { error, help, .. }) => ApiError {
                help,
                ..ApiError::unavailable(format!("{WHAT}: {error}"))
            },
            None => ApiError::unavailable(WHAT).with_help("run `overlay doctor` on this node"),
        })
    }
}

/// Waits until this node is a member, for a task on the network with this identifier.
pub(in crate::docker) async fn wait(
    driver: &DockerDriver,
    network: &str,
    patience: Duration,
) -> Waited {
    let (began, mut is_first) = (Instant::now(), false);
    let asking = async {
        is_first = !driver.agent.is_resuming() && may_join(driver, network).await.unwrap_or(false);
        pending().await
    };
    let mut is_member = tokio::select! {
        biased;
        is_member = driver.wait_for_start(wait_until_member(driver)) => is_member,
        never = asking => never,
    };
    if !is_member && is_first && driver.standing.failure().is_none() {
        let since = driver.standing.begin_waiting(began);
        let end = since + JOIN_TIMEOUT;
        let stalled = async {
            sleep_until(since + patience).await;
            while driver.standing.is_under_way() {
                sleep(INTERVAL).await;
            }
        };
        is_member = tokio::select! {
            joined = timeout_at(end.min(began + CALL_TIMEOUT), wait_until_member(driver)) => joined.is_ok(),
            () = stalled => false,
        };
        if !is_member && Instant::now() < end {
            return Waited::Joining;
        }
    }
    if !is_member {
        return Waited::TimedOut;
    }
    driver.standing.end_waiting();
    Waited::Member
}

/// Whether a task has waited in vain for this node to join.
pub(super) fn is_rejecting(driver: &DockerDriver) -> bool {
    let limit = if driver.standing.is_under_way() {
        JOIN_TIMEOUT
    } else {
        WHILE_STARTING
    };
    driver.standing.awaited_for().is_some_and(|it| it >= limit)
}

/// A manager with a network from before dockerd's start may have been restored, and `--force-new-cluster` does not wait long for its tasks.
async fn may_join(driver: &DockerDriver, network: &str) -> Result<bool, EngineError> {
    let engine = driver.engine().await?;
    if !engine.local_node().await?.is_manager {
        return Ok(true);
    }
    let found = engine.network(network).await?;
    let uptime = driver.connection.uptime();
    Ok(found.is_some_and(|found| is_younger_than(&found, uptime)))
}

pub(super) fn is_younger_than(network: &EngineNetwork, age: Duration) -> bool {
    network.created_ns >= unix_time().saturating_sub(age).as_nanos().cast_signed()
}
