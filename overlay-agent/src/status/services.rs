//! The services of the swarm, with their tasks gathered from the claims of the endpoints.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_api::{
    ApiError,
    types::{NodeState, ServiceInfo, ServicePort, ServiceStatus, ServiceTask, TaskError},
};
use overlay_model::{
    Claim, ClusterService, ClusterView, NodeId, PublishMode, ServiceId, TaskState,
};

use super::nodes::state;
use crate::{
    agent::Agent,
    member::{Access, all_claims, task_failures},
};

/// Every service, sorted by name.
pub(crate) async fn list(agent: &Agent) -> Result<Vec<ServiceInfo>, ApiError> {
    let access = agent.manager()?;
    let view = access.view.borrow().clone();
    let mut services: Vec<Arc<ClusterService>> = view.services.values().cloned().collect();
    services.sort_by(|a, b| a.name.cmp(&b.name));
    let shared = &agent.plane()?.shared;
    // Also in networks that a service has left, which its tasks may not have yet.
    let mut claims = by_service(all_claims(&access, shared).await);
    let failures = shared.task_states.failures();
    let infos = services.iter().map(|service| {
        let claims = claims.remove(&service.id).unwrap_or_default();
        let mut tasks = from_claims(service, &view, &claims, |node| answers(&access, node));
        explain(&mut tasks, &claims, &failures);
        ServiceInfo {
            problems: agent.problems.of_service(&service.name),
            ..with_tasks(service, &view, &tasks)
        }
    });
    Ok(infos.collect())
}

/// The tasks of one service, by name and node. Other nodes are asked why theirs are not ready.
pub(crate) async fn tasks_of(
    agent: &Agent,
    access: &Access,
    service: &Arc<ClusterService>,
) -> Result<Vec<ServiceTask>, ApiError> {
    let mut explained = explained(agent, access, vec![Arc::clone(service)]).await?;
    Ok(explained.pop().map(|(_, tasks)| tasks).unwrap_or_default())
}

/// The same for every service, sorted by name.
pub(crate) async fn with_all_tasks(
    agent: &Agent,
    access: &Access,
) -> Result<Vec<WithTasks>, ApiError> {
    let mut services: Vec<_> = access.view.borrow().services.values().cloned().collect();
    services.sort_by(|a, b| a.name.cmp(&b.name));
    explained(agent, access, services).await
}

type WithTasks = (Arc<ClusterService>, Vec<ServiceTask>);

async fn explained(
    agent: &Agent,
    access: &Access,
    services: Vec<Arc<ClusterService>>,
) -> Result<Vec<WithTasks>, ApiError> {
    let shared = Arc::clone(&agent.plane()?.shared);
    let mut all = by_service(all_claims(access, &shared).await);
    let (view, own) = (access.view.borrow().clone(), shared.task_states.failures());
    let (mut found, mut unexplained) = (Vec::new(), Vec::new());
    for service in services {
        let claims = all.remove(&service.id).unwrap_or_default();
        let mut tasks = from_claims(&service, &view, &claims, |node| answers(access, node));
        explain(&mut tasks, &claims, &own);
        let open = tasks
            .iter()
            .filter(|task| is_unready(task) && task.node_answers && task.error.is_none());
        let open: BTreeSet<&String> = open.map(|task| &task.id).collect();
        let remote = claims
            .iter()
            .filter(|(node, claim)| *node != access.local.node && open.contains(&claim.endpoint));
        unexplained.extend(remote.cloned());
        found.push((service, tasks, claims));
    }
    let failures = task_failures::ask(&access.questions, &unexplained).await;
    let explained = found.into_iter().map(|(service, mut tasks, claims)| {
        explain(&mut tasks, &claims, &failures);
        (service, tasks)
    });
    Ok(explained.collect())
}

/// Services with too few tasks, if this node is a manager.
pub(crate) async fn count_degraded(agent: &Agent, access: &Access) -> Option<u64> {
    if access.view.borrow().services.is_empty() {
        return None;
    }
    let services = list(agent).await.ok()?;
    let is_excused = |name| agent.docker.findings.excused.lock().is_on_purpose(name);
    let short = services
        .iter()
        .filter(|service| service.service_status.is_short() && !is_excused(&service.spec.name));
    Some(short.count() as u64)
}

/// The claims of tasks, by service.
pub(crate) fn by_service(
    claims: Vec<(NodeId, Claim)>,
) -> BTreeMap<ServiceId, Vec<(NodeId, Claim)>> {
    let mut services: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (node, claim) in claims {
        if let Some(task) = claim.task {
            services
                .entry(task.service)
                .or_default()
                .push((node, claim));
        }
    }
    services
}

fn answers(access: &Access, node: NodeId) -> bool {
    state(access, node) == NodeState::Ready
}

/// The tasks of a service: what one node claims under one name is one. In networks that the service has left it counts
/// only as long as it is in none of the others.
fn from_claims(
    service: &ClusterService,
    view: &ClusterView,
    claims: &[(NodeId, Claim)],
    answers: impl Fn(NodeId) -> bool,
) -> Vec<ServiceTask> {
    let host_ports: Vec<ServicePort> = service
        .ports
        .iter()
        .filter(|port| port.mode == PublishMode::Host)
        .map(|port| ServicePort::from(port.clone()))
        .collect();
    let parts = claims.iter().filter_map(|(node, claim)| {
        let part = claim.task.filter(|part| part.service == service.id)?;
        Some((*node, claim, part))
    });
    let (present, former): (Vec<_>, Vec<_>) =
        parts.partition(|(_, claim, _)| service.networks.contains_key(&claim.vni));
    let names: BTreeSet<_> = present
        .iter()
        .map(|(node, claim, _)| (*node, &claim.name))
        .collect();
    let left_behind = former
        .iter()
        .filter(|(node, claim, _)| !names.contains(&(*node, &claim.name)));
    let mut found: BTreeMap<(String, NodeId), ServiceTask> = BTreeMap::new();
    for (node, claim, part) in present.iter().chain(left_behind) {
        let member = view.members.get(node);
        let key = (claim.name.clone(), *node);
        let task = found.entry(key).or_insert_with(|| ServiceTask {
            id: claim.endpoint.clone(),
            name: claim.name.clone(),
            service: service.name.clone(),
            node: member.map_or_else(|| node.to_string(), |member| member.hostname.clone()),
            node_answers: answers(*node),
            networks: Vec::new(),
            addresses: Vec::new(),
            state: part.state,
            error: None,
            ports: host_ports.clone(),
        });
        task.state = less_ready(task.state, part.state);
        let network = view.networks.get(&claim.vni);
        let network = network.map_or_else(
            || claim.vni.to_string(),
            |network| network.network.name.clone(),
        );
        if !task.networks.contains(&network) {
            task.networks.push(network);
        }
        task.addresses.push(claim.address);
    }
    found.into_values().collect()
}

/// Whether a health check keeps flows from a task.
fn is_unready(task: &ServiceTask) -> bool {
    matches!(task.state, TaskState::Starting | TaskState::Unhealthy)
}

/// Adds why tasks take no flows: the failed health check of any of their endpoints.
fn explain(
    tasks: &mut [ServiceTask],
    claims: &[(NodeId, Claim)],
    failures: &BTreeMap<String, String>,
) {
    let failed = claims.iter().filter_map(|(_, claim)| {
        Some((
            (claim.name.as_str(), claim.address),
            failures.get(&claim.endpoint)?,
        ))
    });
    let failed: BTreeMap<_, _> = failed.collect();
    for task in tasks {
        if !is_unready(task) || task.error.is_some() {
            continue;
        }
        let mut addresses = task.addresses.iter();
        task.error = addresses.find_map(|address| {
            failed
                .get(&(task.name.as_str(), *address))
                .copied()
                .cloned()
        });
    }
}

pub(crate) fn with_tasks(
    service: &ClusterService,
    view: &ClusterView,
    tasks: &[ServiceTask],
) -> ServiceInfo {
    let errors = tasks.iter().filter_map(|task| {
        Some(TaskError {
            task: task.name.clone(),
            node: task.node.clone(),
            state: task.state,
            error: task.error.clone()?,
        })
    });
    ServiceInfo {
        task_errors: errors.collect(),
        ..ServiceInfo::new(service, view, counted(tasks))
    }
}

/// A task is as ready as the least ready of its endpoints.
fn less_ready(one: TaskState, other: TaskState) -> TaskState {
    let rank = |state: TaskState| match state {
        TaskState::Running => 0,
        TaskState::Starting => 1,
        TaskState::Unhealthy => 2,
        TaskState::Draining => 3,
    };
    if rank(other) > rank(one) { other } else { one }
}

pub(crate) fn counted(tasks: &[ServiceTask]) -> ServiceStatus {
    let takes_flows = |task: &&ServiceTask| task.state == TaskState::Running && task.node_answers;
    ServiceStatus {
        running_tasks: tasks.iter().filter(takes_flows).count() as u64,
        desired_tasks: tasks.len() as u64,
    }
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing;
    use overlay_model::{ServiceId, TaskClaim};

    use super::*;

    fn claim(name: &str, address: &str, vni: u32, state: TaskState) -> Claim {
        Claim {
            origin: overlay_model::policy::Origin::Plain,
            vni: vni.try_into().unwrap(),
            address: address.parse().unwrap(),
            name: name.to_owned(),
            endpoint: format!("{name}-{vni}"),
            mac: None,
            aliases: Vec::new(),
            task: Some(TaskClaim {
                service: ServiceId::from_random(1),
                state,
            }),
            index: 0,
        }
    }

    fn web() -> ClusterService {
        ClusterService {
            networks: BTreeMap::new(),
            ..testing::service(1, 4097.try_into().unwrap(), "10.1.0.250")
        }
    }

    #[test]
    fn the_endpoints_of_one_container_are_one_task() {
        let (here, there) = (NodeId::from_random(1), NodeId::from_random(2));
        let running = TaskState::Running;
        let mut stranger = claim("other", "10.1.0.9", 4097, running);
        stranger.task = None;
        let claims = [
            (here, claim("web-1", "10.1.0.5", 4097, running)),
            (here, claim("web-1", "10.2.0.5", 4098, TaskState::Starting)),
            (there, claim("web-1", "10.1.0.6", 4097, running)),
            (there, claim("web-2", "10.1.0.7", 4097, running)),
            (here, stranger),
        ];

        let tasks = from_claims(&web(), &ClusterView::default(), &claims, |node| {
            node == there
        });

        assert_eq!(tasks.len(), 3);
        assert_eq!(tasks[0].networks, ["4097", "4098"]);
        assert_eq!(tasks[0].addresses.len(), 2);
        assert_eq!(tasks[0].state, TaskState::Starting);
        let ServiceStatus {
            running_tasks,
            desired_tasks,
        } = counted(&tasks);
        assert_eq!((running_tasks, desired_tasks), (2, 3));
    }

    #[test]
    fn a_task_that_is_not_ready_says_why() {
        let node = NodeId::from_random(1);
        let claims = [
            (node, claim("web-1", "10.1.0.5", 4097, TaskState::Starting)),
            (node, claim("web-2", "10.1.0.6", 4097, TaskState::Running)),
            (node, claim("web-3", "10.1.0.7", 4097, TaskState::Unhealthy)),
        ];
        let failures = ["web-1-4097", "web-2-4097"].map(|id| (id.to_owned(), id.to_owned()));
        let view = ClusterView::default();
        let mut tasks = from_claims(&web(), &view, &claims, |_| true);

        explain(&mut tasks, &claims, &failures.into());

        let errors: Vec<_> = tasks.iter().map(|task| task.error.as_deref()).collect();
        assert_eq!(errors, [Some("web-1-4097"), None, None]);
        let info = with_tasks(&web(), &view, &tasks);
        assert_eq!(info.task_errors.len(), 1);
        assert_eq!(info.task_errors[0].state, TaskState::Starting);
    }

    #[test]
    fn a_task_that_moves_is_as_its_new_networks_have_it() {
        let node = NodeId::from_random(1);
        let claims = [
            (node, claim("web-1", "10.1.0.5", 4097, TaskState::Draining)),
            (node, claim("web-1", "10.2.0.5", 4098, TaskState::Running)),
            (node, claim("web-2", "10.1.0.6", 4097, TaskState::Draining)),
        ];
        let service = ClusterService {
            networks: [(4098.try_into().unwrap(), Vec::new())].into(),
            ..web()
        };

        let tasks = from_claims(&service, &ClusterView::default(), &claims, |_| true);

        let states = tasks
            .iter()
            .map(|task| (task.networks.concat(), task.state));
        assert_eq!(
            states.collect::<Vec<_>>(),
            [
                ("4098".to_owned(), TaskState::Running),
                ("4097".to_owned(), TaskState::Draining)
            ]
        );
    }
}
