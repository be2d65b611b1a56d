//! Docker starts the tasks of the first deployment while the cluster forms, and those of a new node before that has joined.
//! They wait, because a rejected task pauses an update. But `docker swarm leave` and `init --force-new-cluster` fail if
//! one step of a task takes 15 s, so a step only waits longer than that while the join makes progress.

use std::{future::pending, sync::Arc, time::Duration};

use overlay_api::ApiError;
use overlay_docker::{
    engine::{EngineError, EngineNetwork},
    files,
};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::{
    agent::{Agent, docker::Standing},
    clock::unix_time,
    docker::waiting::{Patience, present_plane},
    member::Access,
};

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
    pub(in crate::docker) fn or_refuse(self, agent: &Agent) -> Result<(), ApiError> {
        const WHAT: &str = "this node has not joined the overlay cluster yet";
        if self == Self::Member {
            return Ok(());
        }
        if agent.is_resuming() {
            present_plane(agent)?;
        }
        Err(match agent.docker.progress.standing() {
            Standing::Failed(ApiError { error, help, .. }) => ApiError {
                help,
                ..ApiError::unavailable(format!("{WHAT}: {error}"))
            },
            Standing::Uninvited | Standing::Invited => {
                ApiError::unavailable(WHAT).with_help("run `overlay doctor` on this node")
            }
        })
    }
}

/// Waits until this node is a member, for a task on the network with this identifier.
pub(in crate::docker) async fn wait(
    agent: &Agent,
    patience: &Patience,
    network: &str,
    for_invitation: Duration,
) -> Waited {
    let (progress, began, mut is_first) = (&agent.docker.progress, Instant::now(), false);
    let asking = async {
        is_first = !agent.is_resuming() && may_join(agent, network).await.unwrap_or(false);
        pending().await
    };
    let mut is_member = tokio::select! {
        biased;
        is_member = patience.for_start(agent, wait_until_member(agent)) => is_member,
        never = asking => never,
    };
    let has_failed = matches!(progress.standing(), Standing::Failed(_));
    if !is_member && is_first && !has_failed {
        let since = progress.begin_waiting(began);
        let end = since + JOIN_TIMEOUT;
        let stalled = async {
            sleep_until(since + for_invitation).await;
            while progress.is_under_way() {
                sleep(INTERVAL).await;
            }
        };
        is_member = tokio::select! {
            joined = timeout_at(end.min(began + CALL_TIMEOUT), wait_until_member(agent)) => joined.is_ok(),
            () = stalled => false,
        };
        if !is_member && Instant::now() < end {
            return Waited::Joining;
        }
    }
    if !is_member {
        return Waited::TimedOut;
    }
    progress.end_waiting();
    Waited::Member
}

/// Returns once this host runs as a member, and not as that of a Docker swarm which it has just left.
async fn wait_until_member(agent: &Agent) {
    let Some(lifecycle) = &agent.lifecycle else {
        return;
    };
    let is_current = |access: &Arc<Access>| {
        let docker = access.node.local().docker;
        docker.is_none_or(|it| files::node_id(&it.root).is_none_or(|id| id == it.id))
    };
    let mut memberships = lifecycle.subscribe();
    while !memberships
        .borrow_and_update()
        .as_ref()
        .is_some_and(is_current)
    {
        agent.docker.comparisons.wanted.notify_one();
        // The lifecycle keeps the sender.
        drop(memberships.changed().await);
    }
}

/// Whether a task has waited in vain for this node to join.
pub(super) fn is_rejecting(agent: &Agent) -> bool {
    let limit = if agent.docker.progress.is_under_way() {
        JOIN_TIMEOUT
    } else {
        WHILE_STARTING
    };
    agent
        .docker
        .progress
        .awaited_for()
        .is_some_and(|it| it >= limit)
}

/// A manager with a network from before dockerd's start may have been restored, and `--force-new-cluster` does not wait long for its tasks.
async fn may_join(agent: &Agent, network: &str) -> Result<bool, EngineError> {
    let engine = agent.docker.client.engine().await?;
    if !engine.local_node().await?.is_manager {
        return Ok(true);
    }
    let found = engine.network(network).await?;
    let uptime = agent.docker.client.uptime();
    Ok(found.is_some_and(|found| is_younger_than(&found, uptime)))
}

pub(super) fn is_younger_than(network: &EngineNetwork, age: Duration) -> bool {
    network.created_ns >= unix_time().saturating_sub(age).as_nanos().cast_signed()
}
