//! Services of Docker's swarm on networks of the cluster: the cluster has each of them as well, and so their names,
//! virtual addresses and published ports lead to their tasks on every node.

mod activity;
mod fixed_vips;
mod moves;
mod network_rules;
mod plan;
mod rebuilding;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use overlay_api::{ApiError, ErrorKind};
use overlay_cluster::state::Change;
use overlay_docker::engine::{Engine, EngineError, EngineTask};
use overlay_model::{ClusterService, ClusterView, ServiceId, TaskState, chain};
use tokio::time::Instant;
use tracing::debug;

pub(super) use self::rebuilding::{DockersServices, is_all_dockers};
use self::{
    activity::Activity,
    plan::{Plan, Survey},
};
use super::networks::SwarmNetworks;
use crate::{
    agent::Agent,
    docker::{
        service_steps::Step,
        translation::{service_id, unreadable},
    },
    member::{Access, claims_in},
    problems::{Kind, Problem},
};

/// Time between two comparisons while a service is [active](Activity).
pub(super) const TASK_INTERVAL: Duration = Duration::from_millis(400);

/// The most services that a request for tasks names. Docker looks each one up.
const MAX_NAMED: usize = 16;

/// The most services that are changed at once, or whose tasks are listed.
const MAX_AT_ONCE: usize = 16;

/// Time between two comparisons otherwise.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);

/// How long a refused change is not asked for again, unless the cluster's services change. Each try is an entry of the
/// managers' log.
const REFUSAL_TIME: Duration = Duration::from_secs(30);

/// Gives the cluster the services of Docker's swarm. Only managers of both swarms can do that.
pub(super) struct Services<'a> {
    agent: &'a Agent,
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
    pub(super) fn new(agent: &'a Agent, engine: &'a Engine) -> Self {
        Self {
            agent,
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
        let Ok(access) = self.agent.manager() else {
            self.agent.problems.set(Kind::Service, Vec::new());
            self.agent.docker.findings.half_moved.lock().clear();
            self.activity.reset();
            // Once it is promoted, it may be the only one to hear of tasks that are about to end.
            return TASK_INTERVAL;
        };
        let view = access.view.borrow().clone();
        let (problems, interval) = match self.survey(&view, networks).await {
            Ok(Some(mut survey)) => {
                survey.unannounced = self.unannounced(&access, &survey.moved(&view)).await;
                let (mut problems, mut interval) = self
                    .apply(&access, &view, &survey, networks.may_change)
                    .await;
                if networks.may_change {
                    let followed = survey
                        .ingress
                        .follow((self.agent, &access), survey.needs_ingress());
                    match followed.await {
                        Ok(false) => {}
                        // The services get their ports back.
                        Ok(true) => interval = Duration::ZERO,
                        Err(error) => problems.push(Problem::failed(
                            "could not replace the cluster's ingress network by one like Docker's, and Docker's services have no ports in it until then",
                            error,
                        ).outage()),
                    }
                }
                (problems, interval)
            }
            Ok(None) => (Vec::new(), IDLE_INTERVAL),
            Err(error) => {
                self.is_listing = false;
                self.activity.reset();
                let detail = format!("could not list Docker's services: {}", chain(&error));
                let remedy = "run `docker node ls` to check Docker's managers; existing services keep working";
                (vec![Problem::new(detail, remedy)], IDLE_INTERVAL)
            }
        };
        self.agent.problems.set(Kind::Service, problems);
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
            ingress: networks.ingress.clone(),
            active: BTreeSet::new(),
            ending: Vec::new(),
            running: BTreeMap::new(),
            aliased: BTreeMap::new(),
            task_addresses: BTreeSet::new(),
            down: BTreeSet::new(),
            unannounced: BTreeSet::new(),
        };
        // Without a leader, Docker listed too few networks.
        if !self.is_listing || !survey.unknown_networks().is_empty() || survey.has_unknown_ingress()
        {
            networks.common.invalidate();
            networks.sync().await;
            for id in survey.unknown_networks() {
                if !networks.listed.contains_key(id) {
                    networks.look_up(id).await?;
                }
            }
            survey.networks.clone_from(&networks.counterparts);
            survey.listed.clone_from(&networks.listed);
            survey.ingress.clone_from(&networks.ingress);
        }
        self.is_listing = true;
        let excused = &self.agent.docker.findings.excused;
        excused
            .lock()
            .update(&survey.services.objects, Instant::now());
        // The cluster also has the services that are leaving for another driver.
        let is_known = |id| view.services.contains_key(&service_id(id));
        let services = survey.services.objects.iter();
        let ours = services.filter(|it| survey.is_ours(it) || is_known(&it.id));
        let active = self.activity.active(ours, Instant::now());
        self.is_active = !active.is_empty();
        survey.active = active.iter().map(|id| (*id).to_owned()).collect();
        // The tasks of a node that is down are ending until it returns.
        let has_ending = |id: &&str| {
            let known = view.services.get(&service_id(id));
            known.is_some_and(|known| known.ending_tasks().next().is_some())
        };
        let all = survey.services.objects.iter().map(|it| it.id.as_str());
        let mut named: Vec<&str> = all
            .filter(has_ending)
            .filter(|id| !survey.active.contains(*id))
            .collect();
        named.extend(active);
        if !named.is_empty() {
            if named.len() > MAX_NAMED {
                named.clear();
            }
            survey.ending = match self.engine.ending_tasks(&named).await {
                // One of them was removed just now.
                Err(error) if error.is_not_found() => self.engine.ending_tasks(&[]).await,
                listed => listed,
            }?;
        }
        // After the ending tasks, so that it has their successors.
        let engine = self.engine;
        let moving = survey.moving(view);
        let nodes = if moving.is_empty() {
            Vec::new()
        } else {
            engine.nodes().await?.objects
        };
        survey.down = nodes
            .into_iter()
            .filter(|it| it.is_down)
            .map(|it| it.id)
            .collect();
        survey.running = running_tasks(engine, moving).await?;
        survey.forget_lost_tasks();
        survey.aliased = running_tasks(engine, survey.renamed(view)).await?;
        if survey.has_endangered_vips(view) {
            let tasks = engine.wanted_tasks().await?.into_iter();
            survey.task_addresses = tasks.flat_map(|task| task.addresses).collect();
        }
        Ok(Some(survey))
    }

    /// Those of `services` of which no node announces a running task. A busy Docker can take half a minute to describe a new
    /// container to its node's agent.
    async fn unannounced(
        &self,
        access: &Access,
        services: &[&ClusterService],
    ) -> BTreeSet<ServiceId> {
        let mut unannounced: BTreeSet<ServiceId> = services.iter().map(|it| it.id).collect();
        if let Ok(plane) = self.agent.plane()
            && !services.is_empty()
        {
            let networks = services.iter().flat_map(|it| it.networks.keys().copied());
            let claims = claims_in(access, &plane.shared, &networks.collect()).await;
            for task in claims.into_iter().filter_map(|(_, claim)| claim.task) {
                if task.state == TaskState::Running {
                    unannounced.remove(&task.service);
                }
            }
        }
        unannounced
    }

    async fn apply(
        &mut self,
        access: &Access,
        view: &Arc<ClusterView>,
        survey: &Survey,
        may_change: bool,
    ) -> (Vec<Problem>, Duration) {
        let mut plan = survey.plan(view);
        network_rules::extend(&mut plan, survey, view);
        let Plan {
            steps,
            mut problems,
        } = plan;
        problems.extend(moves::problems(survey, view));
        *self.agent.docker.findings.half_moved.lock() = moves::half_moved(survey);
        problems.extend(unreadable("service", &survey.services));
        let earlier = std::mem::take(&mut self.refused);
        let before = |step: &Step| earlier.iter().find(|refusal| refusal.step == *step);
        let mut due = Vec::new();
        for step in steps {
            match before(&step) {
                Some(refusal) if refusal.holds(view) || !may_change => {
                    self.refused.push(refusal.clone());
                }
                Some(_) | None => due.extend(may_change.then_some(step)),
            }
        }
        let mut interval = if self.is_active {
            TASK_INTERVAL
        } else {
            IDLE_INTERVAL
        };
        for (step, outcome) in take_steps(access, due).await {
            match outcome {
                // A new service gets its ports next.
                Ok(()) if matches!(step.change, Change::CreateService(_)) => {
                    interval = Duration::ZERO;
                }
                Ok(()) => interval = interval.min(TASK_INTERVAL),
                Err(error) => self.refused.push(Refusal {
                    step,
                    error,
                    at: Instant::now(),
                    view: Arc::clone(view),
                }),
            }
        }
        // A first refusal may only mean that another manager was faster.
        let repeated = self.refused.iter().filter(|it| before(&it.step).is_some());
        problems.extend(repeated.map(|it| it.step.problem(it.error.clone())));
        (problems, interval)
    }
}

async fn running_tasks(
    engine: &Engine,
    services: Vec<String>,
) -> Result<BTreeMap<String, Vec<EngineTask>>, EngineError> {
    let listing = stream::iter(services).map(|service| async move {
        let mut tasks = engine.tasks_of(&service).await?;
        tasks.retain(|task| task.is_running);
        Ok((service, tasks))
    });
    listing.buffer_unordered(MAX_AT_ONCE).try_collect().await
}

/// Takes the steps of each service in their order, and those of different services at once: every new view costs each node
/// time for all services. Removals come first. It ends early without a leader.
async fn take_steps(access: &Access, steps: Vec<Step>) -> Vec<(Step, Result<(), ApiError>)> {
    let mut phases: [BTreeMap<String, Vec<Step>>; 2] = Default::default();
    for step in steps {
        let phase = usize::from(!matches!(step.change, Change::RemoveService { .. }));
        phases[phase]
            .entry(step.service.clone())
            .or_default()
            .push(step);
    }
    let has_no_leader = AtomicBool::new(false);
    let mut outcomes = Vec::new();
    for phase in phases {
        let services = stream::iter(phase.into_values());
        let taking = services.map(|steps| take_in_order(access, steps, &has_no_leader));
        outcomes.extend(taking.buffer_unordered(MAX_AT_ONCE).concat().await);
    }
    outcomes
}

async fn take_in_order(
    access: &Access,
    steps: Vec<Step>,
    has_no_leader: &AtomicBool,
) -> Vec<(Step, Result<(), ApiError>)> {
    let mut outcomes = Vec::new();
    for step in steps {
        if has_no_leader.load(Ordering::Relaxed) {
            break;
        }
        debug!(change = ?step.change, "syncing a Docker service");
        let outcome = access.change(step.change.clone()).await.map(drop);
        if outcome
            .as_ref()
            .is_err_and(|it| it.kind == ErrorKind::Unavailable)
        {
            has_no_leader.store(true, Ordering::Relaxed);
        }
        outcomes.push((step, outcome));
    }
    outcomes
}

impl Refusal {
    /// Whether the managers would refuse again.
    fn holds(&self, view: &ClusterView) -> bool {
        self.error.kind != ErrorKind::Unavailable
            && self.at.elapsed() < REFUSAL_TIME
            && self.view.services == view.services
    }
}
