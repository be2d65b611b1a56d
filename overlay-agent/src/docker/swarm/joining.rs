//! Docker starts the tasks of the first deployment while the cluster forms, and those of a new node before that has joined.
//! They wait, because a rejected task pauses an update.

use std::{future::pending, time::Duration};

use overlay_api::ApiError;
use overlay_docker::engine::{Engine, EngineError, EngineNetwork};
use tokio::time::{Instant, timeout_at};

use super::membership::wait_until_member;
use crate::{agent::Agent, clock::unix_time, docker::driver::DockerDriver};

/// How long one call waits for a first join. Docker gives a plugin 30 s.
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
        const WHAT: &str = "this node has not joined the overlay swarm yet";
        if self == Self::Member {
            return Ok(());
        }
        if driver.agent.is_resuming() {
            driver.present_plane()?;
        }
        let failure = driver.join_failure.lock().clone();
        Err(match failure {
            Some(ApiError { error, help, .. }) => ApiError {
                help,
                ..ApiError::unavailable(format!("{WHAT}: {error}"))
            },
            None => ApiError::unavailable(WHAT).with_help("run `overlay doctor` on this node"),
        })
    }
}

/// Waits until this node is a member, for a task on the network with this identifier.
pub(in crate::docker) async fn wait(driver: &DockerDriver, network: &str) -> Waited {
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
    if !is_member && is_first && driver.join_failure.lock().is_none() {
        let end = *driver.awaited_since.lock().get_or_insert(began) + JOIN_TIMEOUT;
        let joined = timeout_at(end.min(began + CALL_TIMEOUT), wait_until_member(driver));
        is_member = joined.await.is_ok();
        if !is_member && Instant::now() < end {
            return Waited::Joining;
        }
    }
    if !is_member {
        return Waited::TimedOut;
    }
    *driver.awaited_since.lock() = None;
    Waited::Member
}

/// Whether a task has waited in vain for this node to join.
pub(super) fn is_rejecting(driver: &DockerDriver) -> bool {
    let since = *driver.awaited_since.lock();
    since.is_some_and(|since| since.elapsed() >= JOIN_TIMEOUT)
}

/// A manager with an older network is being restored, and `--force-new-cluster` does not wait long for its tasks.
async fn may_join(driver: &DockerDriver, network: &str) -> Result<bool, EngineError> {
    let engine = Engine::connect(&driver.agent.settings.docker.engine).await?;
    if !engine.local_node().await?.is_manager {
        return Ok(true);
    }
    let found = engine.network(network).await?;
    Ok(found.is_some_and(|found| is_younger_than_agent(&found, &driver.agent)))
}

pub(super) fn is_younger_than_agent(network: &EngineNetwork, agent: &Agent) -> bool {
    let started = unix_time().saturating_sub(agent.started.elapsed());
    network.created_ns >= started.as_nanos().cast_signed()
}
