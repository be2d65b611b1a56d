//! Docker's containers on the networks of the cluster: their names, and the services of which they are tasks.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use overlay_api::ApiError;
use overlay_docker::{
    SOURCE_CHECK_LABEL,
    engine::{Container, Engine, EngineError, EngineEvent},
};
use overlay_model::{
    Attachment, ClusterView, SHORT_ID, ServiceId, chain,
    policy::{EndpointPolicy, Origin},
};
use tokio::{
    sync::mpsc,
    task::{self, AbortHandle, JoinSet},
    time::{sleep, timeout},
};
use tracing::{debug, warn};

use super::{
    container_labels::{self, Scope},
    driver::DockerDriver,
    labels::SERVICE,
    policies, service_id,
    services::is_ending,
    sync::ClusterChanges,
};
use crate::{
    agent::{
        docker::{
            attached::attach_again,
            problems::{Kind, Problem},
        },
        drain,
    },
    owner::Amendment,
};

/// How long other containers wait while Docker does not describe one.
const PATIENCE: Duration = Duration::from_secs(2);

/// Time until a container with a problem is looked at again.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The label that Docker's swarm gives the tasks of a service: its identifier.
pub(super) const SWARM_SERVICE: &str = "com.docker.swarm.service.id";

/// The same: the task's identifier.
const SWARM_TASK: &str = "com.docker.swarm.task.id";

/// SIGINT, SIGQUIT, SIGKILL and SIGTERM: the container is about to end.
const ENDING: [u8; 4] = [2, 3, 9, 15];

/// SIGCONT, which does nothing to a running container. As its stop signal, it lets its connections end first.
const CONTINUE: (u8, &str) = (18, "SIGCONT");

pub(super) struct Containers<'a> {
    driver: &'a Arc<DockerDriver>,
    engine: &'a Engine,
    /// Those that have endpoints here, by identifier.
    known: BTreeMap<String, Container>,
    /// What their own labels say about their policies, once that is known.
    policies: BTreeMap<String, EndpointPolicy>,
    /// Containers that end when their connections have.
    draining: JoinSet<()>,
    /// Inspections that nothing waits for, and the container of each.
    inspections: JoinSet<(String, Result<Container, EngineError>)>,
    /// The newest inspection of each container. An event makes it obsolete.
    inspecting: BTreeMap<String, AbortHandle>,
    problems: BTreeMap<String, Vec<Problem>>,
}

impl<'a> Containers<'a> {
    pub(super) fn new(driver: &'a Arc<DockerDriver>, engine: &'a Engine) -> Self {
        Self {
            driver,
            engine,
            known: BTreeMap::new(),
            policies: BTreeMap::new(),
            draining: JoinSet::new(),
            inspections: JoinSet::new(),
            inspecting: BTreeMap::new(),
            problems: BTreeMap::new(),
        }
    }

    /// Looks at all running containers, then at those that change.
    pub(super) async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<EngineEvent>,
    ) -> Infallible {
        let mut cluster = ClusterChanges::new(&self.driver.agent);
        for id in self.running().await {
            self.refresh(&id).await;
        }
        loop {
            tokio::select! {
                Some(event) = events.recv() => self.handle(event).await,
                Some(ended) = self.inspections.join_next_with_id() => {
                    // Otherwise it was aborted.
                    if let Ok((task, (id, found))) = ended {
                        self.finish_inspection(task, &id, found).await;
                    }
                }
                () = cluster.next() => self.assign_all().await,
            }
        }
    }

    async fn running(&self) -> Vec<String> {
        let problems = &self.driver.records.problems;
        loop {
            match self.engine.running().await {
                Ok(running) => {
                    problems.set(Kind::Container, Vec::new());
                    return running;
                }
                Err(error) => {
                    let error = ApiError::internal(&error);
                    let problem = Problem::failed("could not list Docker's containers", error);
                    problems.set(Kind::Container, vec![problem]);
                }
            }
            sleep(PATIENCE).await;
        }
    }

    async fn handle(&mut self, event: EngineEvent) {
        match event {
            EngineEvent::Container(id) => self.refresh(&id).await,
            EngineEvent::Signalled {
                container,
                signal,
                at_ns,
            } => self.signalled(&container, signal, at_ns).await,
            EngineEvent::Ended(id) => self.forget(&id),
            EngineEvent::Removed(id) => drop(self.driver.records.attached.take(&id)),
            EngineEvent::Networks | EngineEvent::Services | EngineEvent::Nodes => {}
        }
    }

    async fn refresh(&mut self, id: &str) {
        self.abort_inspection(id);
        match timeout(PATIENCE, self.engine.container(id)).await {
            Ok(found) => self.inspected(id, found).await,
            Err(_elapsed) => self.inspect_later(id, Duration::ZERO),
        }
    }

    fn inspect_later(&mut self, id: &str, delay: Duration) {
        let (engine, container) = (self.engine.clone(), id.to_owned());
        let inspection = self.inspections.spawn(async move {
            sleep(delay).await;
            let found = engine.container(&container).await;
            (container, found)
        });
        self.inspecting.insert(id.to_owned(), inspection);
    }

    fn abort_inspection(&mut self, id: &str) {
        if let Some(inspection) = self.inspecting.remove(id) {
            inspection.abort();
        }
    }

    async fn finish_inspection(
        &mut self,
        task: task::Id,
        id: &str,
        found: Result<Container, EngineError>,
    ) {
        if self.inspecting.get(id).is_some_and(|it| it.id() == task) {
            self.inspecting.remove(id);
            self.inspected(id, found).await;
        }
    }

    async fn inspected(&mut self, id: &str, found: Result<Container, EngineError>) {
        let short = id.get(..SHORT_ID).unwrap_or(id).to_owned();
        let (name, problems) = match found {
            Ok(container) => (container.name.clone(), self.take_over(container).await),
            Err(error) if error.is_not_found() => (short, Vec::new()),
            Err(error) => {
                let detail = format!("could not inspect it: {}", chain(&error));
                let remedy = "restart or remove the container; until then it may lack its names";
                (short, vec![Problem::new(detail, remedy)])
            }
        };
        if !problems.is_empty() {
            self.inspect_later(id, RETRY_INTERVAL);
        }
        let named = problems.into_iter().map(|problem| Problem {
            detail: format!("container {name}: {}", problem.detail),
            ..problem
        });
        self.set_problems(id, named.collect());
    }

    fn set_problems(&mut self, id: &str, problems: Vec<Problem>) {
        if self.problems.remove(id).is_none() && problems.is_empty() {
            return;
        }
        if !problems.is_empty() {
            self.problems.insert(id.to_owned(), problems);
        }
        let all = self.problems.values().flatten().cloned().collect();
        self.driver.records.problems.set(Kind::Container, all);
    }

    /// Takes over what Docker says of a container. Returns what its labels ask for in vain.
    async fn take_over(&mut self, mut container: Container) -> Vec<Problem> {
        self.driver.labelled.note(&container);
        attach_again(&self.driver.agent, &self.driver.records, &container).await;
        let records = &self.driver.records.endpoints;
        container
            .endpoints
            .retain(|endpoint| records.get(&endpoint.id).is_some());
        if container.endpoints.is_empty() {
            self.known.remove(&container.id);
            return Vec::new();
        }
        for endpoint in &container.endpoints {
            let moved = Amendment::Moved(container.namespace.clone());
            let names = Amendment::Names {
                name: container.name.clone(),
                aliases: endpoint.aliases.clone(),
            };
            for amendment in [moved, names] {
                let amended = self.driver.amend(endpoint.id.clone(), amendment).await;
                if let Err(error) = amended {
                    debug!(container = container.name, %error, "container exited before its endpoint was updated");
                }
            }
        }
        self.report(&container);
        // Once: otherwise containers with different labels would change their service in turn.
        let known = self.known.get(&container.id);
        let is_due = known.is_none() || self.problems.contains_key(&container.id);
        let needs_source_check = container.labels.contains_key(SOURCE_CHECK_LABEL)
            && known.is_some_and(|known| known.endpoints != container.endpoints);
        let mut problems = if is_due || needs_source_check {
            let endpoints = self.attachments(&container);
            let scope = if is_due && !container.labels.contains_key(SWARM_SERVICE) {
                Scope::All
            } else {
                Scope::SourceCheck
            };
            container_labels::apply(self.driver, self.engine, &container, scope, &endpoints).await
        } else {
            Vec::new()
        };
        if is_due {
            match policies::read(self.engine, &container).await {
                Ok((policy, ignored)) => {
                    self.policies.insert(container.id.clone(), policy);
                    problems.extend(ignored);
                }
                Err(problem) => problems.push(problem),
            }
        }
        self.assign(&container).await;
        self.known.insert(container.id.clone(), container);
        problems
    }

    fn forget(&mut self, id: &str) {
        self.known.remove(id);
        self.policies.remove(id);
        self.driver.labelled.forget(id);
        self.abort_inspection(id);
        self.set_problems(id, Vec::new());
    }

    /// The services of the cluster may have changed.
    async fn assign_all(&self) {
        for container in self.known.values() {
            self.assign(container).await;
        }
    }

    /// Has the endpoints of a container be tasks of its service, in the networks of that one, and gives them their rules.
    async fn assign(&self, container: &Container) {
        let access = self.driver.agent.access();
        let view = access.map_or_else(
            |_static| Arc::default(),
            |access| access.view.borrow().clone(),
        );
        let service = service(container, &view);
        let known = service.and_then(|id| view.services.get(&id));
        let task = container.labels.get(SWARM_TASK);
        if task.is_some_and(|task| known.is_some_and(|known| is_ending(known, task))) {
            let endpoints = container.endpoints.iter();
            self.drain(endpoints.map(|endpoint| endpoint.id.clone()).collect())
                .await;
        }
        for endpoint in self.attachments(container) {
            let is_there = |id: &ServiceId| {
                let service = view.services.get(id);
                service.is_some_and(|service| service.networks.contains_key(&endpoint.vni))
            };
            let wanted = service.filter(is_there);
            let task = (endpoint.service != wanted).then_some(Amendment::Task(wanted));
            let policy = self.policies.get(&container.id).map(|own| EndpointPolicy {
                service: known
                    .map(|known| (&**known).into())
                    .or_else(|| endpoint.policy.service.clone()),
                ..own.clone()
            });
            let is_known = endpoint.policy.origin != Origin::Pending
                || policies::is_service_known(container, &view, endpoint.vni);
            let policy = policy.filter(|policy| is_known && *policy != endpoint.policy);
            // The policy comes last: it tells other nodes that the names are complete.
            for amendment in task
                .into_iter()
                .chain(policy.map(Box::new).map(Amendment::Policy))
            {
                if let Err(error) = self.driver.amend(endpoint.id.clone(), amendment).await {
                    debug!(container = container.name, %error, "container exited before it got its service and rules");
                }
            }
        }
    }

    /// Tells the other nodes whether it takes connections.
    fn report(&self, container: &Container) {
        let Ok(plane) = self.driver.agent.plane() else {
            return;
        };
        let Some(swarm) = &plane.swarm else {
            return;
        };
        for endpoint in &container.endpoints {
            swarm.report(endpoint.id.clone(), container.health);
        }
    }

    fn attachments(&self, container: &Container) -> Vec<Arc<Attachment>> {
        let Ok(plane) = self.driver.agent.plane() else {
            return Vec::new();
        };
        let directory = plane.shared.directory();
        let endpoints = container.endpoints.iter();
        endpoints
            .filter_map(|endpoint| directory.get(&endpoint.id).cloned())
            .collect()
    }

    /// Announces that endpoints take no new connections.
    async fn drain(&self, endpoints: Vec<String>) {
        let Ok(plane) = self.driver.agent.plane() else {
            return;
        };
        if let Some(swarm) = &plane.swarm
            && !endpoints.is_empty()
            && let Err(error) = swarm.drain(endpoints).await
        {
            debug!(%error, "could not drain endpoints: the node is leaving the swarm");
        }
    }

    /// A container has got a signal. If it is about to end, it gets no new connections.
    async fn signalled(&mut self, id: &str, signal: u8, at_ns: i128) {
        while self.draining.try_join_next().is_some() {}
        // Events wait in a queue: this one may be about an earlier run.
        let Some(container) = self.known.get(id).filter(|known| known.started_ns <= at_ns) else {
            return;
        };
        let tasks: Vec<Arc<Attachment>> = self
            .attachments(container)
            .into_iter()
            .filter(|endpoint| endpoint.service.is_some())
            .collect();
        let (Ok(plane), Ok(access)) = (self.driver.agent.plane(), self.driver.agent.access())
        else {
            return;
        };
        if signal == CONTINUE.0 && container.stop_signal == CONTINUE.1 {
            let view = access.view.borrow().clone();
            let (engine, container) = (self.engine.clone(), container.clone());
            self.draining.spawn(async move {
                if let Err(error) = drain(&plane, &view, &tasks).await {
                    warn!(%error, "could not drain the container; stopping it with open connections");
                }
                if let Err(error) = engine.signal(&container, "SIGTERM").await {
                    debug!(%error, "container has already exited");
                }
            });
        } else if ENDING.contains(&signal) {
            self.drain(tasks.iter().map(|task| task.id.clone()).collect())
                .await;
        }
    }
}

/// The service of which a container is a task.
fn service(container: &Container, view: &ClusterView) -> Option<ServiceId> {
    let labels = &container.labels;
    let by_name = labels.get(SERVICE).and_then(|name| view.service(name));
    let by_id = || labels.get(SWARM_SERVICE).map(|id| service_id(id));
    by_name.map(|service| service.id).or_else(by_id)
}
