//! Services of Docker's swarm on networks of the cluster: the cluster has each of them as well, and so their names,
//! virtual addresses and published ports lead to their tasks on every node.

mod plan;
mod steps;
#[cfg(test)]
mod tests;

use std::{sync::Arc, time::Duration};

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::engine::{Engine, EngineError};
use overlay_model::{ClusterView, chain};
use tokio::time::Instant;
use tracing::debug;

use self::plan::{Plan, Survey};
pub(super) use self::{
    plan::is_ending,
    steps::{Step, Wanted, networks_of},
};
use super::{driver::DockerDriver, networks::Networks, unreadable};
use crate::{
    agent::docker::problems::{Kind, Problem},
    swarm::Access,
};

/// Time between two looks while there are services: Docker sends no events about tasks that are about to end.
const TASK_INTERVAL: Duration = Duration::from_millis(400);

/// Time between two looks otherwise: this node may be promoted, and Docker's swarm may get a leader again.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a refused change is not asked for again, unless the cluster's services change. Each try is an entry of the
/// managers' log.
const REFUSAL_TIME: Duration = Duration::from_secs(30);

/// Has the cluster know the services of Docker's swarm. Only managers of both swarms can do that.
pub(super) struct Services<'a> {
    driver: &'a DockerDriver,
    engine: &'a Engine,
    /// Whether Docker listed its services when it was asked last.
    is_listing: bool,
    refused: Vec<Refusal>,
}

#[derive(Clone)]
struct Refusal {
    step: Step,
    error: ApiError,
    at: Instant,
    view: Arc<ClusterView>,
}

impl<'a> Services<'a> {
    pub(super) fn new(driver: &'a DockerDriver, engine: &'a Engine) -> Self {
        Self {
            driver,
            engine,
            is_listing: false,
            refused: Vec::new(),
        }
    }

    /// Returns how soon to look again.
    pub(super) async fn sync(&mut self, networks: &mut Networks<'_>) -> Duration {
        if !self.driver.is_for_swarm() {
            return IDLE_INTERVAL;
        }
        let Ok(access) = self.driver.agent.manager() else {
            self.driver.records.problems.set(Kind::Service, Vec::new());
            // Once it is promoted, it may be the only one to hear of tasks that are about to end.
            return TASK_INTERVAL;
        };
        let view = access.view.borrow().clone();
        let (problems, interval) = match self.survey(&view, networks).await {
            Ok(Some(survey)) => self.apply(&access, &view, &survey).await,
            Ok(None) => (Vec::new(), IDLE_INTERVAL),
            Err(error) => {
                self.is_listing = false;
                let detail = format!("could not list Docker's services: {}", chain(&error));
                let remedy = "run `docker node ls` to check Docker's managers; existing services keep working";
                (vec![Problem::new(detail, remedy)], IDLE_INTERVAL)
            }
        };
        self.driver.records.problems.set(Kind::Service, problems);
        interval
    }

    /// `None` on a host that is no manager of Docker's swarm.
    async fn survey(
        &mut self,
        view: &ClusterView,
        networks: &mut Networks<'_>,
    ) -> Result<Option<Survey>, EngineError> {
        // Docker logs an error when a worker is asked for services.
        if !self.is_listing && !self.engine.local_node().await?.is_manager {
            return Ok(None);
        }
        let mut survey = Survey {
            services: self.engine.services().await?,
            networks: networks.counterparts().clone(),
            ending: Vec::new(),
            running: Vec::new(),
        };
        // Without a leader, Docker listed too few networks.
        if !self.is_listing || survey.lacks_networks() {
            networks.invalidate();
            networks.sync().await;
            survey.networks.clone_from(networks.counterparts());
        }
        self.is_listing = true;
        if view.services.values().any(|known| known.is_of_docker()) {
            survey.ending = self.engine.ending_tasks().await?;
        }
        for service in survey.leaving(view) {
            let tasks = self.engine.tasks_of(&service).await?.into_iter();
            survey.running.extend(tasks.filter(|task| task.is_running));
        }
        Ok(Some(survey))
    }

    async fn apply(
        &mut self,
        access: &Access,
        view: &Arc<ClusterView>,
        survey: &Survey,
    ) -> (Vec<Problem>, Duration) {
        let Plan {
            steps,
            mut problems,
        } = survey.plan(view);
        problems.extend(unreadable("service", &survey.services));
        let is_busy =
            !steps.is_empty() || survey.services.objects.iter().any(|it| survey.is_ours(it));
        let mut interval = if is_busy {
            TASK_INTERVAL
        } else {
            IDLE_INTERVAL
        };
        let earlier = std::mem::take(&mut self.refused);
        for step in steps {
            let before = earlier.iter().find(|refusal| refusal.step == step);
            let refusal = match before {
                Some(refusal) if refusal.holds(view) => refusal.clone(),
                Some(_) | None => {
                    debug!(change = ?step.change, "syncing a Docker service");
                    let Err(error) = access.change(step.change.clone()).await else {
                        // A new service gets its ports next.
                        if !view.services.values().any(|it| it.name == step.service) {
                            interval = Duration::ZERO;
                        }
                        continue;
                    };
                    let (at, view) = (Instant::now(), Arc::clone(view));
                    Refusal {
                        step,
                        error,
                        at,
                        view,
                    }
                }
            };
            // A first refusal may only mean that another manager was faster.
            if before.is_some() {
                problems.push(refusal.step.problem(refusal.error.clone()));
            }
            let has_no_leader = refusal.error.kind == ErrorKind::Unavailable;
            self.refused.push(refusal);
            if has_no_leader {
                break;
            }
        }
        (problems, interval)
    }
}

impl Refusal {
    /// Whether the managers would refuse again.
    fn holds(&self, view: &ClusterView) -> bool {
        self.error.kind != ErrorKind::Unavailable
            && self.at.elapsed() < REFUSAL_TIME
            && self.view.services == view.services
    }
}

impl Step {
    pub(super) fn problem(&self, error: ApiError) -> Problem {
        Problem::failed(&format!("could not {}", self.action), error).of_service(&self.service)
    }
}
