//! Services of Docker's swarm on networks of the cluster: the cluster has each of them as well, and so their names,
//! virtual addresses and published ports lead to their tasks on every node.

mod activity;
mod moves;
mod plan;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::engine::{Engine, EngineError};
use overlay_model::{ClusterView, chain};
use tokio::time::Instant;
use tracing::debug;

pub(in crate::docker) use self::plan::is_ending;
use self::{
    activity::Activity,
    plan::{Plan, Survey},
};
use super::networks::SwarmNetworks;
use crate::{
    docker::{driver::DockerDriver, service_id, service_steps::Step, unreadable},
    problems::{Kind, Problem},
    swarm::Access,
};

/// Time between two comparisons while a service is [active](Activity).
const TASK_INTERVAL: Duration = Duration::from_millis(400);

/// The most services that a request for tasks names. Docker looks each one up.
const MAX_NAMED: usize = 16;

/// Time between two comparisons otherwise.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a refused change is not asked for again, unless the cluster's services change. Each try is an entry of the
/// managers' log.
const REFUSAL_TIME: Duration = Duration::from_secs(30);

/// Gives the cluster the services of Docker's swarm. Only managers of both swarms can do that.
pub(super) struct Services<'a> {
    driver: &'a DockerDriver,
    engine: &'a Engine,
    /// Whether Docker listed its services when it was asked last.
    is_listing: bool,
    activity: Activity,
    /// Whether a service was active at the last comparison.
    is_active: bool,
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
            activity: Activity::default(),
            is_active: false,
            refused: Vec::new(),
        }
    }

    /// Any task may be about to end.
    pub(super) fn watch_all(&mut self) {
        self.activity.reset();
    }

    /// Returns how soon to compare again.
    pub(super) async fn sync(&mut self, networks: &mut SwarmNetworks<'_>) -> Duration {
        let Ok(access) = self.driver.agent.manager() else {
            self.driver.agent.problems.set(Kind::Service, Vec::new());
            self.driver.records.half_moved.lock().clear();
            self.activity.reset();
            // Once it is promoted, it may be the only one to hear of tasks that are about to end.
            return TASK_INTERVAL;
        };
        let view = access.view.borrow().clone();
        let (problems, interval) = match self.survey(&view, networks).await {
            Ok(Some(survey)) => self.apply(&access, &view, &survey).await,
            Ok(None) => (Vec::new(), IDLE_INTERVAL),
            Err(error) => {
                self.is_listing = false;
                self.activity.reset();
                let detail = format!("could not list Docker's services: {}", chain(&error));
                let remedy = "run `docker node ls` to check Docker's managers; existing services keep working";
                (vec![Problem::new(detail, remedy)], IDLE_INTERVAL)
            }
        };
        self.driver.agent.problems.set(Kind::Service, problems);
        interval
    }

    /// `None` on a host that is no manager of Docker's swarm.
    async fn survey(
        &mut self,
        view: &ClusterView,
        networks: &mut SwarmNetworks<'_>,
    ) -> Result<Option<Survey>, EngineError> {
        // Docker logs an error when a worker is asked for services.
        if !self.is_listing && !self.engine.local_node().await?.is_manager {
            return Ok(None);
        }
        let mut survey = Survey {
            services: self.engine.services().await?,
            networks: networks.counterparts.clone(),
            listed: Arc::clone(&networks.listed),
            active: BTreeSet::new(),
            ending: Vec::new(),
            running: BTreeMap::new(),
        };
        // Without a leader, Docker listed too few networks.
        if !self.is_listing || survey.lacks_networks() {
            networks.common.invalidate();
            networks.sync().await;
            survey.networks.clone_from(&networks.counterparts);
            survey.listed.clone_from(&networks.listed);
        }
        self.is_listing = true;
        let excused = survey
            .services
            .objects
            .iter()
            .filter(|it| it.is_at_rest || it.is_updating);
        *self.driver.records.excused.lock() = excused.map(|it| it.name.clone()).collect();
        // The cluster also has those that are leaving for another driver.
        let is_known = |id| view.services.contains_key(&service_id(id));
        let services = survey.services.objects.iter();
        let ours = services.filter(|it| survey.is_ours(it) || is_known(&it.id));
        let mut active = self.activity.active(ours, Instant::now());
        self.is_active = !active.is_empty();
        survey.active = active.iter().map(|id| (*id).to_owned()).collect();
        if active.len() > MAX_NAMED {
            active.clear();
        }
        if self.is_active {
            survey.ending = match self.engine.ending_tasks(&active).await {
                // One of them was removed just now.
                Err(error) if error.is_not_found() => self.engine.ending_tasks(&[]).await,
                listed => listed,
            }?;
        }
        // After the ending tasks, so that it has their successors.
        for service in survey.moving(view) {
            let mut tasks = self.engine.tasks_of(&service).await?;
            tasks.retain(|task| task.is_running);
            survey.running.insert(service, tasks);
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
        problems.extend(moves::problems(survey, view));
        *self.driver.records.half_moved.lock() = moves::half_moved(survey);
        problems.extend(unreadable("service", &survey.services));
        let mut interval = if self.is_active {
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
                        interval = interval.min(TASK_INTERVAL);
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
