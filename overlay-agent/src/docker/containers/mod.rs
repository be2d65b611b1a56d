//! Compares Docker's running containers with their endpoints: interfaces, names, services, ports and rules.

pub(super) mod detours;
pub(super) mod dns_rules;
mod images;
mod interfaces;
pub(super) mod labelled;
mod labels;
pub(super) mod moves;
pub(super) mod namespaces;
pub(super) mod networks;
pub(super) mod policies;
mod signals;
pub(super) mod starting;
mod traefik;

use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Weak},
    time::Duration,
};

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::engine::{
    Container, Engine, EngineError, EngineEvent, ListedContainer, Listing,
};
use overlay_model::{
    Attachment, ClusterView, SHORT_ID, ServiceId, chain,
    policy::{EndpointPolicy, Origin},
};
use tokio::{
    sync::mpsc,
    task::{self, AbortHandle, JoinSet},
    time::{Instant, sleep, sleep_until, timeout},
};
use tracing::{debug, info, warn};

use self::{detours::Detours, networks::Networks, signals::Meaning};
use super::{
    driver::DockerDriver, host_binding, labels::SERVICE, service_id, waiting::ClusterChanges,
};
use crate::{
    agent::{docker::attached::attach_again, drain},
    member::Plane,
    owner::Amendment,
    problems::{Kind, Problem},
};

/// Time between two comparisons of all containers.
const INTERVAL: Duration = Duration::from_secs(15);

/// How long other containers wait for the inspection of one.
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// How long Docker may take to kill a container whose time to stop is up.
const KILL_TIME: Duration = Duration::from_secs(2);

/// The containers that Docker lists.
struct Lists {
    /// When Docker was asked.
    asked: Instant,
    running: Listing<ListedContainer>,
    /// Also those that do not run, if some were removed since the last such list.
    all: Option<Vec<ListedContainer>>,
}

pub(super) struct Containers<'a> {
    driver: &'a Arc<DockerDriver>,
    engine: &'a Engine,
    /// The containers that have endpoints here, by identifier.
    known: BTreeMap<String, Container>,
    /// All running containers at the last comparison, by identifier.
    listed: BTreeMap<String, ListedContainer>,
    /// When containers that were told to end should have, by identifier.
    stopping: BTreeMap<String, Instant>,
    /// Whether containers were removed since their images were last compared.
    has_removed: bool,
    /// The list of containers that Docker was asked for. Events do not wait for it: on a busy host it can take half a minute,
    /// in which a new task becomes healthy and Docker ends its predecessor.
    listing: JoinSet<Result<Lists, EngineError>>,
    /// Whether containers were created since then. The list may lack them.
    has_created: bool,
    /// The data plane that knows their health.
    plane: Weak<Plane>,
    /// The view with which all of them were last compared.
    assigned: Arc<ClusterView>,
    /// What their own labels say about their policies, once that is known.
    policies: BTreeMap<String, EndpointPolicy>,
    /// Containers that end when their connections have.
    draining: JoinSet<()>,
    /// Requests for the labels of images. Docker may take half a minute for each.
    saving: JoinSet<()>,
    /// Inspections that nothing waits for, and the container of each.
    inspections: JoinSet<(String, Result<Container, EngineError>)>,
    /// The newest inspection of each container. An event makes it obsolete.
    inspecting: BTreeMap<String, AbortHandle>,
    detours: Detours,
}

impl<'a> Containers<'a> {
    pub(super) fn new(driver: &'a Arc<DockerDriver>, engine: &'a Engine) -> Self {
        // Problems from an earlier connection may be about containers that have ended since.
        driver
            .agent
            .problems
            .clear(&[Kind::Container, Kind::Policy]);
        Self {
            driver,
            engine,
            known: BTreeMap::new(),
            listed: BTreeMap::new(),
            stopping: BTreeMap::new(),
            has_removed: true,
            listing: JoinSet::new(),
            has_created: false,
            plane: Weak::new(),
            assigned: Arc::default(),
            policies: BTreeMap::new(),
            draining: JoinSet::new(),
            saving: JoinSet::new(),
            inspections: JoinSet::new(),
            inspecting: BTreeMap::new(),
            detours: Detours::default(),
        }
    }

    /// Compares all containers regularly, and one whenever an event names it.
    pub(super) async fn run(
        mut self,
        mut events: mpsc::UnboundedReceiver<EngineEvent>,
    ) -> Infallible {
        let mut cluster = ClusterChanges::new(&self.driver.agent);
        let mut conflicts = self.driver.records.conflicts.subscribe();
        let mut due = Instant::now();
        loop {
            let survivor = self.stopping.iter().min_by_key(|(_, end)| **end);
            let (survivor, end) =
                survivor.map_or((None, due), |(id, end)| (Some(id.clone()), *end));
            tokio::select! {
                biased;
                Some(event) = events.recv() => self.handle(event).await,
                () = sleep_until(due), if self.listing.is_empty() => {
                    due = Instant::now() + INTERVAL;
                    self.list();
                }
                Some(Ok(lists)) = self.listing.join_next() => match lists {
                    Ok(lists) => self.compare_all(lists).await,
                    Err(error) => {
                        self.report_unlisted(&error);
                        due = Instant::now() + INSPECTION_TIMEOUT;
                    }
                },
                () = sleep_until(end), if survivor.is_some() => self.resume(&survivor.unwrap_or_default()),
                Some(ended) = self.inspections.join_next_with_id() => {
                    // Otherwise it was aborted.
                    if let Ok((task, (id, found))) = ended {
                        self.finish_inspection(task, &id, found).await;
                    }
                }
                Some(_) = self.saving.join_next() => {}
                // A network has found its counterpart, and may have containers that were not known to be ours.
                Ok(()) = conflicts.changed() => due = due.min(Instant::now() + INSPECTION_TIMEOUT),
                () = cluster.next() => {
                    self.assign_all().await;
                    if self.known.values().any(|it| self.lacks_endpoint(it)) {
                        due = due.min(Instant::now() + INSPECTION_TIMEOUT);
                    }
                }
            }
        }
    }

    /// Asks Docker for its containers, without waiting for them.
    fn list(&mut self) {
        let (engine, wants_all) = (self.engine.clone(), std::mem::take(&mut self.has_removed));
        self.has_created = false;
        self.listing.spawn(async move {
            let asked = Instant::now();
            let running = engine.running().await?;
            let all = if wants_all {
                Some(engine.containers().await?)
            } else {
                None
            };
            Ok(Lists {
                asked,
                running,
                all,
            })
        });
    }

    fn report_unlisted(&mut self, error: &EngineError) {
        self.has_removed = true;
        let problem = Problem::failed(
            "could not list Docker's containers",
            ApiError::internal(error),
        );
        self.set_problems("", vec![problem]);
    }

    /// Inspects the containers that have changed or lack an endpoint.
    async fn compare_all(
        &mut self,
        Lists {
            asked,
            running,
            all,
        }: Lists,
    ) {
        if let Some(all) = all {
            if self.has_created {
                self.has_removed = true;
            } else {
                images::forget_unused(&self.driver.records, &all);
                self.driver.labelled.note_all(&all);
            }
            let (records, engine) = (Arc::clone(&self.driver.records), self.engine.clone());
            self.saving
                .spawn(async move { images::save_all(&records, &engine, &all).await });
        }
        self.set_problems("", super::unreadable("container", &running));
        if running.unreadable.is_empty() {
            interfaces::remove_others(self.driver, &running.objects, asked.into()).await;
        }
        let listed = running.objects.into_iter().map(|it| (it.id.clone(), it));
        let before = std::mem::replace(&mut self.listed, listed.collect());
        self.driver
            .namespaces
            .retain_running(|id| self.listed.contains_key(id));
        let differs = |now: &&ListedContainer| {
            let mut ours = now
                .endpoints
                .iter()
                .filter(|it| interfaces::is_ours(self.driver, it));
            before.get(&now.id) != Some(now)
                || ours.any(|it| interfaces::is_missing(self.driver, &it.id))
        };
        let changed = self.listed.values().filter(differs).map(|now| &now.id);
        let ended = self
            .known
            .keys()
            .filter(|id| !self.listed.contains_key(*id));
        let changed: Vec<String> = changed.chain(ended).cloned().collect();
        for id in changed {
            self.refresh(&id).await;
        }
    }

    fn lacks_endpoint(&self, container: &Container) -> bool {
        let mut endpoints = container.endpoints.iter();
        endpoints.any(|endpoint| interfaces::is_missing(self.driver, &endpoint.id))
    }

    async fn handle(&mut self, event: EngineEvent) {
        match event {
            EngineEvent::Created {
                container,
                attributes,
            } => {
                self.has_created = true;
                if images::need_image(&attributes) {
                    let (records, engine) = (Arc::clone(&self.driver.records), self.engine.clone());
                    self.saving.spawn(async move {
                        if let Ok(Some(listed)) = engine.listed(&container).await {
                            images::save(&records, &engine, &listed).await;
                        }
                    });
                }
            }
            // Docker ends the task's predecessor next, and an inspection can take long on a busy host.
            EngineEvent::Health { container, health } => {
                if let Some(known) = self.known.get_mut(&container) {
                    known.health = health;
                    self.report(&self.known[&container]);
                }
                // One that is under way may have the former health.
                self.abort_inspection(&container);
                self.inspect_later(&container, Duration::ZERO);
            }
            EngineEvent::Container(id) if self.known.contains_key(&id) => self.refresh(&id).await,
            // Docker holds the lock of a starting container, and the health of other tasks must not wait for that.
            EngineEvent::Container(id) => {
                self.abort_inspection(&id);
                self.inspect_later(&id, Duration::ZERO);
            }
            // One with a single endpoint is probably ending, and its lock may be held for long.
            EngineEvent::Disconnected(id) => {
                if self.known.get(&id).is_some_and(|it| it.endpoints.len() > 1) {
                    self.abort_inspection(&id);
                    self.inspect_later(&id, Duration::ZERO);
                }
            }
            EngineEvent::Signalled {
                container,
                signal,
                at_ns,
            } => self.signalled(&container, signal, at_ns).await,
            EngineEvent::Ended(id) => self.forget(&id),
            EngineEvent::Removed(id) => {
                self.has_removed = true;
                drop(self.driver.records.attached.take(&id));
            }
            EngineEvent::Networks
            | EngineEvent::Services
            | EngineEvent::Nodes
            | EngineEvent::Configs => {}
        }
    }

    async fn refresh(&mut self, id: &str) {
        self.abort_inspection(id);
        match timeout(INSPECTION_TIMEOUT, self.engine.container(id)).await {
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
            Ok(mut container) if container.is_running => {
                // A task stays one if it is renamed.
                if let Some(known) = self.known.get(id) {
                    container.swarm_service.clone_from(&known.swarm_service);
                }
                (container.name.clone(), self.compare(container).await)
            }
            Ok(_) => return self.forget(id),
            Err(error) if error.is_not_found() => return self.forget(id),
            Err(error) => {
                let detail = format!("could not inspect it: {}", chain(&error));
                let remedy = "restart or remove the container; until then it may lack its names";
                (short, vec![Problem::new(detail, remedy)])
            }
        };
        let named = problems.into_iter().map(|problem| Problem {
            detail: format!("container {name}: {}", problem.detail),
            ..problem
        });
        self.set_problems(id, named.collect());
        if let Some(delay) = self.driver.agent.problems.retry_delay(Kind::Container, id) {
            self.inspect_later(id, delay);
        }
    }

    fn set_problems(&self, id: &str, problems: Vec<Problem>) {
        self.driver
            .agent
            .problems
            .report(Kind::Container, id, problems);
    }

    fn has_problems(&self, id: &str) -> bool {
        !self
            .driver
            .agent
            .problems
            .of(Kind::Container, id)
            .is_empty()
    }

    /// Makes the endpoints of a running container what Docker says. Returns what could not be done.
    async fn compare(&mut self, mut container: Container) -> Vec<Problem> {
        let (driver, engine) = (self.driver, self.engine);
        driver
            .namespaces
            .note_running(container.id.clone(), container.namespace.clone());
        let mut problems = attach_again(&driver.agent, &driver.records, &container).await;
        let all = container.endpoints.clone();
        container
            .endpoints
            .retain(|endpoint| interfaces::is_ours(driver, endpoint));
        if container.endpoints.is_empty() {
            self.known.remove(&container.id);
            self.detours.forget(driver, &container.id);
            return problems;
        }
        driver.labelled.note(&container);
        // Beside another driver, the ports may be that one's to ignore.
        let may_lack_ports =
            container.endpoints.len() == all.len() || self.lacks_endpoint(&container);
        let networks = Networks::of(driver, engine, &all).await;
        if !self.known.contains_key(&container.id) {
            // Names must not lead to a task before its health is known. Failures recur below.
            self.report(&container);
            self.assign(&container).await;
        }
        for endpoint in &container.endpoints {
            let names = Amendment::Names {
                name: container.name.clone(),
                aliases: endpoint.aliases.clone(),
            };
            if let Err(error) = interfaces::ensure(driver, engine, &container, endpoint).await {
                problems
                    .push(Problem::failed("could not connect it to its network", error).outage());
            } else {
                let amended = driver.agent.amend(endpoint.id.clone(), names).await;
                problems.extend(problem_unless_gone("could not give it its names", amended));
                if let Ok(networks) = &networks {
                    let order = Amendment::SearchOrder(networks.search_order(&endpoint.network));
                    let amended = driver.agent.amend(endpoint.id.clone(), order).await;
                    problems.extend(problem_unless_gone("could not order its networks", amended));
                }
            }
        }
        self.report(&container);
        if let Ok(plane) = driver.agent.plane() {
            for endpoint in &container.endpoints {
                plane.shared.names.release_queries(&endpoint.id);
            }
        }
        let is_due = !self.known.contains_key(&container.id) || self.has_problems(&container.id);
        let endpoints = self.attachments(&container);
        if let Some(endpoint) = endpoints.iter().find(|it| it.has_docker_gateway()) {
            let amended = driver
                .agent
                .amend(endpoint.id.clone(), Amendment::BridgePort)
                .await;
            problems.extend(problem_unless_gone(
                "could not apply its rules to Docker's gateway",
                amended,
            ));
        }
        if !endpoints.is_empty() {
            let ports = host_binding::apply(&driver.records, container.ports.clone());
            // A container whose networks are all internal has no ports, as with Docker's drivers.
            if may_lack_ports
                && let Err(error) = labels::publish_missing(driver, ports, &endpoints).await
                && endpoints
                    .iter()
                    .any(|it| driver.network(&it.network).is_ok_and(|it| !it.internal))
            {
                problems.push(Problem::failed("could not publish its ports", error).outage());
            }
            let endpoints = self.attachments(&container);
            problems.extend(labels::apply(driver, engine, &container, is_due, &endpoints).await);
            problems.extend(traefik::missing_port(&container));
        }
        if is_due {
            let (labels, is_task) = (&container.labels, container.swarm_service.is_some());
            match policies::read(driver, engine, labels, &container.image, is_task).await {
                Ok((policy, ignored)) => {
                    self.policies.insert(container.id.clone(), policy);
                    problems.extend(ignored);
                }
                Err(problem) => problems.push(problem),
            }
        }
        problems.extend(self.assign(&container).await);
        let endpoints = self.attachments(&container);
        let guarded = match networks {
            Ok(networks) => {
                self.detours.note(driver, &container, networks);
                self.detours.guard(driver, &container, &endpoints).await
            }
            Err(error) => Err(ApiError::internal(&error)),
        };
        problems.extend(problem_unless_gone(
            "could not apply its rules to Docker's own networks",
            guarded,
        ));
        self.known.insert(container.id.clone(), container);
        problems
    }

    fn forget(&mut self, id: &str) {
        let namespace = self.known.remove(id).map(|it| it.namespace);
        self.driver.namespaces.forget(id, namespace.as_deref());
        self.policies.remove(id);
        self.detours.forget(self.driver, id);
        self.stopping.remove(id);
        self.listed.remove(id);
        self.abort_inspection(id);
        self.set_problems(id, Vec::new());
    }

    /// The services of the cluster may have changed.
    async fn assign_all(&mut self) {
        let Some(view) = self.driver.view() else {
            // All are due once the node has rejoined its cluster.
            self.plane = Weak::new();
            return;
        };
        let plane = self
            .driver
            .agent
            .plane()
            .as_ref()
            .map(Arc::downgrade)
            .unwrap_or_default();
        let is_new = !std::mem::replace(&mut self.plane, plane).ptr_eq(&self.plane);
        let before = std::mem::replace(&mut self.assigned, Arc::clone(&view));
        let is_all_due = is_new || before.networks != view.networks;
        if !is_all_due && before.services == view.services {
            return;
        }
        let is_due = |container: &&Container| {
            let [was, is] = [&before, &view].map(|view| {
                view.services.get(&service(
                    container.swarm_service.as_deref(),
                    &container.labels,
                    view,
                )?)
            });
            is_all_due || was != is
        };
        let mut failed = Vec::new();
        for container in self.known.values().filter(is_due) {
            if is_new {
                self.report(container);
            }
            let is_assigned = self.assign(container).await.is_empty();
            let endpoints = self.attachments(container);
            let guarded = self.detours.guard(self.driver, container, &endpoints).await;
            if !is_assigned || guarded.is_err() {
                failed.push(container.id.clone());
            }
        }
        // The inspection tries again, and reports the cause.
        failed.retain(|id| !self.inspecting.contains_key(id));
        for id in failed {
            self.inspect_later(&id, Duration::ZERO);
        }
    }

    /// Makes a container's endpoints tasks of its service, on that service's networks, and gives them their rules.
    async fn assign(&self, container: &Container) -> Vec<Problem> {
        let mut problems = Vec::new();
        // Without it, a container would seem to have no service, and so none of its rules.
        let Some(view) = self.driver.view() else {
            return problems;
        };
        let service = service(container.swarm_service.as_deref(), &container.labels, &view);
        let known = service.and_then(|id| view.services.get(&id));
        for endpoint in self.attachments(container) {
            let is_there = |id: &ServiceId| {
                let service = view.services.get(id);
                service.is_some_and(|service| service.networks.contains_key(&endpoint.vni))
            };
            // A task outlives its service by the time that it needs to stop.
            let is_removed = known.is_none() && container.swarm_service.is_some();
            let wanted = service
                .filter(is_there)
                .or(endpoint.service.filter(|_| is_removed));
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
                let amended = self.driver.amend(endpoint.id.clone(), amendment).await;
                problems.extend(problem_unless_gone(
                    "could not give it its service and rules",
                    amended,
                ));
            }
        }
        problems
    }

    /// Tells the other nodes whether the task takes connections.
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
            debug!(%error, "could not drain endpoints: the node is leaving the cluster");
        }
    }

    /// A container has survived its signal, so it gets connections again. Docker does not say who sent the signal, or why.
    fn resume(&mut self, id: &str) {
        self.stopping.remove(id);
        let (Some(container), Ok(plane)) = (self.known.get(id), self.driver.agent.plane()) else {
            return;
        };
        if let Some(swarm) = &plane.swarm {
            info!(
                container = container.name,
                "container was about to end, but is still running"
            );
            for endpoint in &container.endpoints {
                swarm.resume(endpoint.id.clone());
            }
        }
    }

    /// A container has got a signal. If it is about to end, it gets no new connections.
    async fn signalled(&mut self, id: &str, signal: u8, at_ns: i128) {
        while self.draining.try_join_next().is_some() {}
        if !self.known.contains_key(id) && self.inspecting.contains_key(id) {
            self.refresh(id).await;
        }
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
        let meaning = signals::meaning(signal, &container.stop_signal);
        if meaning == Meaning::DrainFirst {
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
        } else if meaning == Meaning::Ending {
            let end = Instant::now() + container.stop_timeout + KILL_TIME;
            self.stopping.insert(id.to_owned(), end);
            self.drain(tasks.iter().map(|task| task.id.clone()).collect())
                .await;
        }
    }
}

impl Drop for Containers<'_> {
    fn drop(&mut self) {
        let endpoints = self.known.values().flat_map(|it| &it.endpoints);
        self.driver
            .namespaces
            .note_interruption(endpoints.map(|it| it.id.clone()));
    }
}

/// What is not found has gone with its container.
fn problem_unless_gone(what: &str, outcome: Result<(), ApiError>) -> Option<Problem> {
    let error = outcome
        .err()
        .filter(|error| error.kind != ErrorKind::NotFound)?;
    Some(Problem::failed(what, error).outage())
}

/// The service of which a container is a task. No label takes a task of Docker Swarm from its service, and from its rules.
fn service(
    swarm_service: Option<&str>,
    labels: &BTreeMap<String, String>,
    view: &ClusterView,
) -> Option<ServiceId> {
    let by_name = || Some(view.service(labels.get(SERVICE)?)?.id);
    swarm_service.map(service_id).or_else(by_name)
}
