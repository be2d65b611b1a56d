//! Makes the endpoints of running containers what the inventory and the cluster say.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::ready,
    sync::{Arc, Weak},
    time::Duration,
};

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::engine::{Container, ContainerId, Engine, EngineError, Signal};
use overlay_model::{
    ClusterView, ServiceId, chain,
    policy::{EndpointPolicy, Origin},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    detours::Detours,
    images, interfaces,
    labelled::Labelled,
    labels,
    networks::Networks,
    policies::{self, service},
    task_states::{Stopping, report_health},
    traefik,
};
use crate::{
    agent::{
        Agent,
        docker::{
            attached::attach_again,
            inventory::{Change, Feed, Lists},
        },
    },
    docker::{
        changes::ClusterChanges,
        endpoints::{Endpoints, attached, is_ours, lacks_any},
        host_binding,
        networks::Links,
        translation::unreadable,
    },
    member::Plane,
    owner::Amendment,
    problems::{Kind, Problem},
};

/// The time from a change of the cluster or of the networks to the search for containers that lack an endpoint.
const REPAIR_DELAY: Duration = Duration::from_secs(2);

/// What was decided for a container that has endpoints here.
#[derive(Default)]
struct Decided {
    /// What its own labels say about its policy, once that is known.
    policy: Option<EndpointPolicy>,
    /// `None` unless it has networks of other drivers.
    detours: Option<Detours>,
}

/// It lives as long as one connection to Docker.
pub(in crate::docker) struct Comparison<'a> {
    agent: &'a Arc<Agent>,
    engine: &'a Engine,
    endpoints: &'a Endpoints,
    feed: Feed,
    labelled: Labelled,
    /// Requests for the labels of images. Docker may take half a minute for each.
    saving: JoinSet<()>,
    stopping: Stopping,
    /// The containers that were inspected since they were last compared. All other changes go first.
    due: BTreeSet<ContainerId>,
    decided: BTreeMap<ContainerId, Decided>,
    /// Signals that wait for the first comparison of their containers.
    early_signals: BTreeMap<ContainerId, Vec<Signal>>,
    /// The data plane that knows the containers' health.
    plane: Weak<Plane>,
    /// The view with which all containers were last compared.
    assigned: Arc<ClusterView>,
}

impl<'a> Comparison<'a> {
    pub(in crate::docker) fn new(
        agent: &'a Arc<Agent>,
        engine: &'a Engine,
        endpoints: &'a Endpoints,
        feed: Feed,
    ) -> Self {
        // Problems from an earlier connection may be about containers that have ended since.
        agent.problems.clear(&[Kind::Container, Kind::Policy]);
        Self {
            agent,
            engine,
            endpoints,
            feed,
            labelled: Labelled::new(&agent.settings.data_dir),
            saving: JoinSet::new(),
            stopping: Stopping::default(),
            due: BTreeSet::new(),
            decided: BTreeMap::new(),
            early_signals: BTreeMap::new(),
            plane: Weak::new(),
            assigned: Arc::default(),
        }
    }

    pub(in crate::docker) async fn run(mut self, links: &Links) -> Infallible {
        let mut cluster = ClusterChanges::new(self.agent);
        let mut conflicts = links.conflicts.subscribe();
        let mut repair_at = None;
        loop {
            let soon = repair_at.unwrap_or_else(|| Instant::now() + REPAIR_DELAY);
            tokio::select! {
                biased;
                Some(change) = self.feed.next() => self.handle(change).await,
                () = self.stopping.resume_survivor(self.agent) => {}
                Some(_) = self.saving.join_next() => {}
                () = sleep_until(soon), if repair_at.is_some() => {
                    repair_at = None;
                    self.inspect_incomplete();
                }
                // A network has found its counterpart, and may have containers that were not known to be ours.
                Ok(()) = conflicts.changed() => drop(repair_at.get_or_insert(Instant::now() + REPAIR_DELAY)),
                () = cluster.next() => {
                    self.assign_all().await;
                    repair_at.get_or_insert(Instant::now() + REPAIR_DELAY);
                }
                () = ready(()), if !self.due.is_empty() => self.compare_next().await,
            }
        }
    }

    async fn handle(&mut self, change: Change) {
        let inventory = &self.agent.docker.inventory;
        match change {
            Change::Created(container) => self.save_images(images::of([&*container])),
            Change::Inspected { container, .. } => drop(self.due.insert(container.id.clone())),
            Change::Unreadable(id, error) => {
                let detail = format!("could not inspect it: {}", chain(&*error));
                let remedy = "restart or remove the container; until then it may lack its names";
                self.report(&id, id.short(), vec![Problem::new(detail, remedy)]);
            }
            Change::Health(id) => {
                if let Some(container) = inventory.get(&id) {
                    report_health(self.agent, &container);
                }
            }
            Change::Signalled(id, signal) => match inventory.get(&id) {
                Some(container) if self.decided.contains_key(&id) => {
                    self.stopping
                        .signalled(self.agent, self.engine, &container, signal)
                        .await;
                }
                // It has no endpoints here.
                Some(_) if !self.due.contains(&id) => {}
                Some(_) | None => self.early_signals.entry(id).or_default().push(signal),
            },
            Change::Ended(id) => {
                self.forget(&id);
                self.early_signals.remove(&id);
                self.agent.problems.resolve(Kind::Container, id.as_str());
            }
            Change::Removed(id) => drop(self.agent.docker.records.attached.take(id.as_str())),
            Change::Listed(lists) => self.compare_lists(&lists).await,
        }
    }

    async fn compare_lists(&mut self, lists: &Result<Lists, EngineError>) {
        let lists = match lists {
            Ok(lists) => lists,
            Err(error) => {
                let error = ApiError::internal(error);
                let problem = Problem::failed("could not list Docker's containers", error);
                return self.agent.problems.set(Kind::Container, vec![problem]);
            }
        };
        if let Some(all) = &lists.all {
            if !lists.is_outdated {
                images::forget_unused(&self.agent.docker.records, all);
                self.labelled.note_all(all);
            }
            self.save_images(images::of(all));
        }
        let running = &lists.running;
        self.agent
            .problems
            .set(Kind::Container, unreadable("container", running));
        if running.unreadable.is_empty() {
            self.endpoints
                .remove_unlisted(&running.objects, lists.asked.into())
                .await;
        }
        self.inspect_incomplete();
    }

    fn save_images(&mut self, images: BTreeSet<String>) {
        let (agent, engine) = (Arc::clone(self.agent), self.engine.clone());
        self.saving
            .spawn(async move { images::save(&agent.docker.records, &engine, images).await });
    }

    fn inspect_incomplete(&self) {
        for container in self.agent.docker.inventory.running() {
            if lacks_any(self.agent, &container) {
                self.feed.inspect(&container.id, Duration::ZERO);
            }
        }
    }

    fn forget(&mut self, id: &ContainerId) {
        self.decided.remove(id);
        self.stopping.forget(id);
        self.agent.problems.resolve(Kind::Policy, id.as_str());
    }

    /// Replaces a container's problems. With any, it is inspected again.
    fn report(&self, id: &ContainerId, name: &str, problems: Vec<Problem>) {
        let named = problems.into_iter().map(|problem| Problem {
            detail: format!("container {name}: {}", problem.detail),
            ..problem
        });
        let all = &self.agent.problems;
        all.report(Kind::Container, id.as_str(), named);
        if let Some(delay) = all.retry_delay(Kind::Container, id.as_str()) {
            self.feed.inspect(id, delay);
        }
    }

    async fn compare_next(&mut self) {
        let (agent, due) = (self.agent, self.due.pop_first());
        let Some(container) = due.and_then(|id| agent.docker.inventory.get(&id)) else {
            return;
        };
        let (id, mut problems) = (&container.id, attach_again(agent, &container).await);
        let signals = self.early_signals.remove(id).unwrap_or_default();
        if container.endpoints.iter().any(|it| is_ours(agent, it)) {
            let (decided, found) = self.compare(&container).await;
            self.decided.insert(id.clone(), decided);
            problems.extend(found);
            for signal in signals {
                self.stopping
                    .signalled(agent, self.engine, &container, signal)
                    .await;
            }
        } else {
            self.forget(id);
        }
        self.report(id, &container.name, problems);
    }

    /// Makes the endpoints of a running container what Docker says. Also returns what could not be done.
    async fn compare(&mut self, container: &Container) -> (Decided, Vec<Problem>) {
        let (agent, engine) = (self.agent, self.engine);
        self.labelled.note(container);
        // Beside another driver, the ports may be that one's to ignore.
        let may_lack_ports =
            container.endpoints.iter().all(|it| is_ours(agent, it)) || lacks_any(agent, container);
        let networks = Networks::of(agent, engine, &container.endpoints).await;
        let before = self.decided.remove(&container.id);
        let has_problems = !agent
            .problems
            .of(Kind::Container, container.id.as_str())
            .is_empty();
        let are_labels_due = before.is_none() || has_problems;
        if before.is_none() {
            // Names must not lead to a task before its health is known. Failures recur below.
            report_health(agent, container);
            assign(agent, container, None).await;
        }
        let mut decided = before.unwrap_or_default();

        let mut problems = self.connect(container, networks.as_ref().ok()).await;
        let endpoints = attached(agent, container);
        if !endpoints.is_empty() {
            let ports = host_binding::apply(&agent.docker.records, container.ports.clone());
            // A container whose networks are all internal has no ports, as with Docker's drivers.
            if may_lack_ports
                && let Err(error) = labels::publish_missing(agent, ports, &endpoints).await
                && endpoints
                    .iter()
                    .any(|it| agent.network(&it.network).is_ok_and(|it| !it.internal))
            {
                problems.push(Problem::failed("could not publish its ports", error).outage());
            }
            let endpoints = attached(agent, container);
            problems
                .extend(labels::apply(agent, engine, container, are_labels_due, &endpoints).await);
            problems.extend(traefik::missing_port(container));
        }
        if are_labels_due {
            let (labels, is_task) = (&container.labels, container.swarm_service.is_some());
            match policies::read(agent, engine, labels, &container.image, is_task).await {
                Ok((policy, ignored)) => {
                    decided.policy = Some(policy);
                    problems.extend(ignored);
                }
                Err(problem) => problems.push(problem),
            }
        }
        problems.extend(assign(agent, container, decided.policy.as_ref()).await);
        let guarded = match networks {
            Ok(networks) => {
                decided.detours = Detours::of(networks);
                decided.guard(agent, container).await
            }
            Err(error) => Err(ApiError::internal(&error)),
        };
        problems.extend(problem_unless_gone(
            "could not apply its rules to Docker's own networks",
            guarded,
        ));
        (decided, problems)
    }

    /// Gives a container its interfaces and names, and brings its rules to Docker's gateway.
    async fn connect(&self, container: &Container, networks: Option<&Networks>) -> Vec<Problem> {
        let (agent, mut problems) = (self.agent, Vec::new());
        let ours = container.endpoints.iter().filter(|it| is_ours(agent, it));
        for endpoint in ours {
            if let Err(error) =
                interfaces::ensure(agent, self.engine, self.endpoints, container, endpoint).await
            {
                problems
                    .push(Problem::failed("could not connect it to its network", error).outage());
                continue;
            }
            let names = Amendment::Names {
                name: container.name.clone(),
                aliases: endpoint.aliases.clone(),
            };
            let amended = agent.amend(endpoint.id.clone(), names).await;
            problems.extend(problem_unless_gone("could not give it its names", amended));
            if let Some(networks) = networks {
                let order = Amendment::SearchOrder(networks.search_order(&endpoint.network));
                let amended = agent.amend(endpoint.id.clone(), order).await;
                problems.extend(problem_unless_gone("could not order its networks", amended));
            }
        }
        report_health(agent, container);
        if let Ok(plane) = agent.plane() {
            for endpoint in &container.endpoints {
                plane.shared.names.release_queries(&endpoint.id);
            }
        }
        let endpoints = attached(agent, container);
        if let Some(endpoint) = endpoints.iter().find(|it| it.has_docker_gateway()) {
            let amended = agent
                .amend(endpoint.id.clone(), Amendment::BridgePort)
                .await;
            problems.extend(problem_unless_gone(
                "could not apply its rules to Docker's gateway",
                amended,
            ));
        }
        problems
    }

    /// The services of the cluster may have changed.
    async fn assign_all(&mut self) {
        let agent = self.agent;
        let Some(view) = agent.view() else {
            // All are due once the node has rejoined its cluster.
            self.plane = Weak::new();
            return;
        };
        let plane = agent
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
        let is_due = |container: &Arc<Container>| {
            let [was, is] = [&before, &view].map(|view| {
                let of_swarm = container.swarm_service.as_deref();
                view.services
                    .get(&service(of_swarm, &container.labels, view)?)
            });
            is_all_due || was != is
        };
        for (id, decided) in &mut self.decided {
            let Some(container) = agent.docker.inventory.get(id).filter(is_due) else {
                continue;
            };
            if is_new {
                report_health(agent, &container);
            }
            let problems = assign(agent, &container, decided.policy.as_ref()).await;
            let guarded = decided.guard(agent, &container).await;
            if !problems.is_empty() || guarded.is_err() {
                // The comparison then tries again, and reports the cause.
                self.feed.inspect(id, Duration::ZERO);
            }
        }
    }
}

impl Decided {
    async fn guard(&mut self, agent: &Agent, container: &Container) -> Result<(), ApiError> {
        let Some(detours) = &mut self.detours else {
            agent.problems.resolve(Kind::Policy, container.id.as_str());
            return Ok(());
        };
        detours.guard(agent, container).await
    }
}

/// Makes a container's endpoints tasks of its service, on that service's networks, and gives them their rules.
/// `own` is what its labels say.
async fn assign(
    agent: &Agent,
    container: &Container,
    own: Option<&EndpointPolicy>,
) -> Vec<Problem> {
    let mut problems = Vec::new();
    // Without it, a container would seem to have no service, and so none of its rules.
    let Some(view) = agent.view() else {
        return problems;
    };
    let service = service(container.swarm_service.as_deref(), &container.labels, &view);
    let known = service.and_then(|id| view.services.get(&id));
    for endpoint in attached(agent, container) {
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
        let policy = own.map(|own| EndpointPolicy {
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
            let amended = agent.amend(endpoint.id.clone(), amendment).await;
            problems.extend(problem_unless_gone(
                "could not give it its service and rules",
                amended,
            ));
        }
    }
    problems
}

/// What is not found has gone with its container.
fn problem_unless_gone(what: &str, outcome: Result<(), ApiError>) -> Option<Problem> {
    let error = outcome
        .err()
        .filter(|error| error.kind != ErrorKind::NotFound)?;
    Some(Problem::failed(what, error).outage())
}
