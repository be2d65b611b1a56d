//! Tells the other nodes whether a container takes connections: by its health, and by the signals that it gets.

use std::{collections::BTreeMap, future::pending, time::Duration};

use overlay_docker::engine::{Container, ContainerId, Engine, EngineError, Signal};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tracing::{debug, info, warn};

use super::signals::{self, Meaning};
use crate::{
    agent::{Agent, docker::inventory::inspect, drain},
    docker::endpoints::{attached, is_ours},
};

/// How long Docker may take to kill a container whose time to stop is up.
const KILL_TIME: Duration = Duration::from_secs(2);

pub(super) fn report_health(agent: &Agent, container: &Container) {
    if let Ok(plane) = agent.plane()
        && let Some(swarm) = &plane.swarm
    {
        for endpoint in container.endpoints.iter().filter(|it| is_ours(agent, it)) {
            swarm.report(endpoint.id.clone(), container.health);
        }
    }
}

/// The containers that were told to end.
#[derive(Default)]
pub(super) struct Stopping {
    /// When each should have ended.
    ends: BTreeMap<ContainerId, Instant>,
    /// Those that end when their connections have.
    draining: JoinSet<()>,
}

impl Stopping {
    /// A container has got a signal. If it is about to end, it gets no new connections.
    pub(super) async fn signalled(
        &mut self,
        agent: &Agent,
        engine: &Engine,
        container: &Container,
        signal: Signal,
    ) {
        while self.draining.try_join_next().is_some() {}
        // Events wait in a queue: this one may be about an earlier run.
        if signal.at_ns < container.started_ns {
            return;
        }
        let (Ok(plane), Ok(access)) = (agent.plane(), agent.access()) else {
            return;
        };
        let mut tasks = attached(agent, container);
        tasks.retain(|endpoint| endpoint.service.is_some());
        match signals::meaning(signal.number, &container.stop_signal) {
            Meaning::DrainFirst => {
                let view = access.view.borrow().clone();
                let (engine, container) = (engine.clone(), container.clone());
                self.draining.spawn(async move {
                    if let Err(error) = drain(&plane, &view, &tasks).await {
                        warn!(%error, "could not drain the container; stopping it with open connections");
                    }
                    if let Err(error) = terminate(&engine, &container).await {
                        debug!(%error, "container has already exited");
                    }
                });
            }
            Meaning::Ending => {
                let end = Instant::now() + container.stop_timeout + KILL_TIME;
                self.ends.insert(container.id.clone(), end);
                let tasks: Vec<String> = tasks.iter().map(|task| task.id.clone()).collect();
                if let Some(swarm) = &plane.swarm
                    && !tasks.is_empty()
                    && let Err(error) = swarm.drain(tasks).await
                {
                    debug!(%error, "could not drain endpoints: the node is leaving the cluster");
                }
            }
            Meaning::Nothing => {}
        }
    }

    pub(super) fn forget(&mut self, id: &ContainerId) {
        self.ends.remove(id);
    }

    /// Returns once a container has survived its signal, and gets connections again. Docker does not say who sent the signal, or why.
    pub(super) async fn resume_survivor(&mut self, agent: &Agent) {
        let Some((id, end)) = self.ends.iter().min_by_key(|(_, end)| **end) else {
            return pending().await;
        };
        let id = id.clone();
        sleep_until(*end).await;
        self.forget(&id);
        if let Some(container) = agent.docker.inventory.get(&id)
            && let Ok(plane) = agent.plane()
            && let Some(swarm) = &plane.swarm
        {
            info!(
                container = container.name,
                "container was about to end, but is still running"
            );
            for endpoint in container.endpoints.iter().filter(|it| is_ours(agent, it)) {
                swarm.resume(endpoint.id.clone());
            }
        }
    }
}

/// Sends SIGTERM to a container, unless it has been started again since it was looked at.
async fn terminate(engine: &Engine, container: &Container) -> Result<(), EngineError> {
    // If Docker does not say, the signal is sent: otherwise the container would be killed at its timeout.
    let now = inspect(engine, container.id.as_str()).await;
    if now.is_ok_and(|now| now.started_ns != container.started_ns) {
        return Ok(());
    }
    engine.signal(&container.id, "SIGTERM").await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent::docker::fake::FakeDocker;

    #[tokio::test]
    async fn a_container_that_was_started_again_gets_no_signal_of_its_last_run() {
        let docker = FakeDocker::start().await;
        docker.put("web", "running");
        let running = inspect(&docker.engine, "web").await.unwrap();
        let earlier = Container {
            started_ns: running.started_ns - 1,
            ..running.clone()
        };
        let is_signalled = || docker.requests().contains(&"web/kill".to_owned());

        terminate(&docker.engine, &earlier).await.unwrap();
        assert!(!is_signalled());
        terminate(&docker.engine, &running).await.unwrap();
        assert!(is_signalled());
    }
}
