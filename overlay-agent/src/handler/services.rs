//! Requests about services.

use std::{
    collections::{BTreeMap, BTreeSet},
    slice,
    sync::Arc,
};

use overlay_api::{
    ApiError, refusals,
    server::Routes,
    types::{
        AttachRequest, EndpointInfo, GetService, ListServices, ListTasks, ServiceCreate,
        ServiceCreated, ServiceInfo, ServicePort, ServiceRemove, ServiceStatus, ServiceTask,
        ServiceUpdate, TaskAttach, TaskError,
    },
};
use overlay_cluster::state::{Change, CreateService, HealthEdit, PortPattern, Reply, ServiceEdit};
use overlay_model::{
    Claim, ClusterService, ClusterView, EndpointMode, NetworkId, NodeId, PortSpec, PublishMode,
    Role, ServiceId, TaskState, Vni,
};

use super::{AgentHandler, known_service, roster};
use crate::{
    attach::dns_names,
    owner::{Command, Membership, ask},
    room::{self, Entries},
    swarm::{Access, refused, task_failures},
};

pub(super) fn routes(routes: Routes<AgentHandler>) -> Routes<AgentHandler> {
    routes
        .on(list)
        .on(get)
        .on(create)
        .on(update)
        .on(remove)
        .on(tasks)
        .on(attach_task)
}

impl AgentHandler {
    /// The service that a manager means by a name.
    fn find_service(access: &Access, name: &str) -> Result<ServiceId, ApiError> {
        let manager = access.manager();
        let manager = manager.ok_or_else(refusals::not_a_manager)?;
        manager.consensus().with_state(|state| {
            let found = state.find_service(name);
            found
                .map(|service| service.id)
                .map_err(|refusal| refused(&refusal))
        })
    }

    /// Fails if the eBPF maps have no room for a service's new ports and networks.
    fn has_room(
        &self,
        access: &Access,
        ports: &[PortSpec],
        networks: &[NetworkId],
    ) -> Result<(), ApiError> {
        let view = access.view.borrow().clone();
        let known = view.networks.values();
        let known = known.filter(|network| networks.contains(&network.id));
        let new = Entries::new(ports, known);
        let plane = self.plane()?;
        let shared = &plane.shared;
        let has_programs = shared.features.sockets.is_some() && shared.settings.services.socket_lb;
        room::check_ranges(ports, has_programs)?;
        room::check(&shared.settings.limits, &view, new)
    }

    /// Fails if a manager of an earlier release could not read these ports in the log, or such a worker would open them to
    /// all clients.
    async fn can_be_stored(
        &self,
        access: &Access,
        added: &[PortSpec],
        removed: &[PortSpec],
    ) -> Result<(), ApiError> {
        let is_new = |port: &PortSpec| port.following > 0 || !port.from.is_empty();
        let is_added = added.iter().any(is_new);
        if !is_added && !removed.iter().any(is_new) {
            return Ok(());
        }
        let older = self.older_nodes(access).await.into_iter();
        let older = older.filter(|(role, _)| is_added || *role == Role::Manager);
        let older: Vec<String> = older.map(|(_, name)| name).collect();
        if older.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "nodes of an earlier release know neither long ranges of ports nor `from`: {}",
            older.join(", ")
        );
        Err(ApiError::conflict(problem).with_help("upgrade them first"))
    }

    /// A service as the managers announced it last, without its tasks.
    fn service_info(access: &Access, id: ServiceId) -> Result<ServiceInfo, ApiError> {
        let view = access.view.borrow();
        let service = view.services.get(&id);
        let service = service.ok_or_else(|| refusals::no_service(&id.to_string()))?;
        Ok(ServiceInfo::new(service, &view, ServiceStatus::default()))
    }

    /// The tasks of one service, by name and node. Other nodes are asked why theirs are not ready.
    async fn tasks_of(
        &self,
        access: &Access,
        service: &Arc<ClusterService>,
    ) -> Result<Vec<ServiceTask>, ApiError> {
        let shared = Arc::clone(&self.plane()?.shared);
        let (mut tasks, claims) = self.tasks(access, slice::from_ref(service)).await?;
        let mut tasks = tasks.remove(&service.id).unwrap_or_default();
        let unexplained = tasks
            .iter()
            .filter(|task| is_unready(task) && task.node_answers && task.error.is_none());
        let owners = unexplained.filter_map(|task| {
            let mut own = claims.iter();
            own.find_map(|(node, claim)| (claim.endpoint == task.id).then_some(*node))
        });
        let nodes: BTreeSet<NodeId> = owners.filter(|node| *node != access.local.node).collect();
        let failures = task_failures::ask(&access.gossip, &shared.task_states, &nodes).await;
        explain(&mut tasks, &claims, &failures);
        Ok(tasks)
    }

    /// The tasks of services, by service, and each service's own by name and node; and what they were gathered from.
    async fn tasks(
        &self,
        access: &Access,
        services: &[Arc<ClusterService>],
    ) -> Result<(BTreeMap<ServiceId, Vec<ServiceTask>>, Vec<(NodeId, Claim)>), ApiError> {
        let plane = self.plane()?;
        let view = access.view.borrow().clone();
        // Also those that a service has left, which its tasks may not have yet.
        let networks: BTreeSet<Vni> = view.networks.keys().copied().collect();
        let claims = roster::claims_in(access, &plane.shared, &networks).await;
        let states = access.gossip.states().borrow().clone();
        let answers = |node: NodeId| {
            node == access.local.node || states.get(&node) == Some(&overlay_gossip::NodeState::Up)
        };
        let failures = plane.shared.task_states.failures();
        let all = services.iter().map(|service| {
            let mut tasks = gathered(service, &view, &claims, answers);
            explain(&mut tasks, &claims, &failures);
            (service.id, tasks)
        });
        let all = all.collect();
        Ok((all, claims))
    }
}

async fn list(agent: Arc<AgentHandler>, _: ListServices) -> Result<Vec<ServiceInfo>, ApiError> {
    agent.services().await
}

async fn get(agent: Arc<AgentHandler>, call: GetService) -> Result<ServiceInfo, ApiError> {
    let access = agent.manager()?;
    let id = AgentHandler::find_service(&access, &call.name)?;
    let view = access.view.borrow().clone();
    let service = view.services.get(&id);
    let service = service.ok_or_else(|| refusals::no_service(&call.name))?;
    let tasks = agent.tasks_of(&access, service).await?;
    Ok(with_tasks(service, &view, &tasks))
}

async fn create(agent: Arc<AgentHandler>, call: ServiceCreate) -> Result<ServiceCreated, ApiError> {
    let access = agent.manager()?;
    let networks = network_ids(&access, &call.networks)?;
    let with_vips = match call.mode {
        EndpointMode::Vip => networks.as_slice(),
        EndpointMode::Dnsrr => &[],
    };
    agent.has_room(&access, &call.ports, with_vips)?;
    agent.can_be_stored(&access, &call.ports, &[]).await?;
    let request = CreateService {
        id: ServiceId::from_random(rand::random()),
        networks,
        name: call.name,
        mode: call.mode,
        ports: call.ports,
        drain_s: call.drain_s,
        health: call.health,
        labels: call.labels,
        options: call.options,
    };
    match access
        .managers
        .change(Change::CreateService(Box::new(request)))
        .await?
    {
        Reply::Service { id } => Ok(ServiceCreated {
            id,
            warnings: Vec::new(),
        }),
        Reply::Done | Reply::Network { .. } | Reply::Leases(_) | Reply::Reaped(_) => Err(
            ApiError::unavailable("the managers answered without a service"),
        ),
    }
}

async fn update(agent: Arc<AgentHandler>, call: ServiceUpdate) -> Result<ServiceInfo, ApiError> {
    let access = agent.manager()?;
    let service = AgentHandler::find_service(&access, &call.name)?;
    let add_networks = network_ids(&access, &call.add_networks)?;
    agent.has_room(&access, &call.add_ports, &add_networks)?;
    agent
        .can_be_stored(&access, &call.add_ports, &call.remove_ports)
        .await?;
    let edit = ServiceEdit {
        add_networks,
        remove_networks: network_ids(&access, &call.remove_networks)?,
        add_ports: call.add_ports,
        remove_ports: call.remove_ports.iter().map(pattern).collect(),
        add_labels: call.add_labels,
        remove_labels: call.remove_labels,
        mode: call.mode,
        health: match (call.no_health, call.health) {
            (true, _) => HealthEdit::Remove,
            (false, Some(health)) => HealthEdit::Set(health),
            (false, None) => HealthEdit::Keep,
        },
        drain_s: call.drain_s,
        options: call.options,
    };
    let edit = Box::new(edit);
    access
        .managers
        .change(Change::UpdateService { service, edit })
        .await?;
    AgentHandler::service_info(&access, service)
}

async fn remove(agent: Arc<AgentHandler>, call: ServiceRemove) -> Result<ServiceInfo, ApiError> {
    let access = agent.manager()?;
    let service = AgentHandler::find_service(&access, &call.name)?;
    let info = AgentHandler::service_info(&access, service)?;
    access
        .managers
        .change(Change::RemoveService { service })
        .await?;
    Ok(info)
}

async fn tasks(agent: Arc<AgentHandler>, call: ListTasks) -> Result<Vec<ServiceTask>, ApiError> {
    let access = agent.manager()?;
    let id = AgentHandler::find_service(&access, &call.name)?;
    let service = access.view.borrow().services.get(&id).cloned();
    let service = service.ok_or_else(|| refusals::no_service(&call.name))?;
    agent.tasks_of(&access, &service).await
}

async fn attach_task(
    agent: Arc<AgentHandler>,
    call: TaskAttach,
) -> Result<Vec<EndpointInfo>, ApiError> {
    dns_names(call.aliases.iter().chain([&call.name]))?;
    let access = agent.access()?;
    let (view, found) = known_service(&access, &call.service).await?;
    let networks = found.networks.keys();
    let networks = networks.filter_map(|vni| view.networks.get(vni));
    let networks: Vec<String> = networks
        .map(|network| network.network.name.clone())
        .collect();
    let membership = Membership {
        service: found.id,
        follows: true,
        index: view.index,
    };
    let mut made: Vec<EndpointInfo> = Vec::with_capacity(networks.len());
    for network in networks {
        let request = AttachRequest {
            netns: call.netns.clone(),
            network,
            name: call.name.clone(),
            aliases: call.aliases.clone(),
            // Its node answers for it once, by its first endpoint.
            ports: if made.is_empty() {
                call.ports.clone()
            } else {
                Vec::new()
            },
            ..AttachRequest::default()
        };
        match agent.attach_as(request, Some(membership)).await {
            Ok(endpoint) => made.push(endpoint),
            Err(error) => {
                agent.take_back(&made).await;
                return Err(error);
            }
        }
    }
    Ok(made)
}

impl AgentHandler {
    /// Every service, sorted by name.
    pub(super) async fn services(&self) -> Result<Vec<ServiceInfo>, ApiError> {
        let access = self.manager()?;
        let view = access.view.borrow().clone();
        let mut services: Vec<Arc<ClusterService>> = view.services.values().cloned().collect();
        services.sort_by(|a, b| a.name.cmp(&b.name));
        let (tasks, _) = self.tasks(&access, &services).await?;
        let infos = services.iter().map(|service| {
            let tasks = tasks.get(&service.id).map(Vec::as_slice);
            with_tasks(service, &view, tasks.unwrap_or_default())
        });
        Ok(infos.collect())
    }

    /// Takes away what was made of something that failed.
    async fn take_back(&self, made: &[EndpointInfo]) {
        let Ok(plane) = self.plane() else {
            return;
        };
        for endpoint in made {
            let id = endpoint.id.clone();
            let command = |answer| Command::Detach(id, None, answer);
            match ask(&plane.commands, command).await {
                Ok(Ok(_)) => {}
                Ok(Err(error)) => {
                    tracing::warn!(%error, endpoint = endpoint.name, "half of a task is left");
                }
                Err(_stopping) => return,
            }
        }
    }
}

/// The networks of these names, identifiers or beginnings of them.
fn network_ids(access: &Access, names: &[String]) -> Result<Vec<NetworkId>, ApiError> {
    let found = names
        .iter()
        .map(|name| roster::find_network(access, name).map(|network| network.id));
    found.collect()
}

fn pattern(port: &PortSpec) -> PortPattern {
    PortPattern {
        target: port.target,
        following: port.following,
        protocol: port.protocol,
        mode: port.mode,
        published: port.published,
    }
}

/// The tasks of a service: what one node claims under one name is one. In networks that the service has left it counts
/// only as long as it is in none of the others.
fn gathered(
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
    let is_present = |node: NodeId, claim: &Claim| {
        let mut present = present.iter();
        present.any(|(other, one, _)| *other == node && one.name == claim.name)
    };
    let left_behind = former
        .iter()
        .filter(|(node, claim, _)| !is_present(*node, claim));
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
    for task in tasks {
        if !is_unready(task) || task.error.is_some() {
            continue;
        }
        let addresses = &task.addresses;
        let mut own = claims
            .iter()
            .filter(|(_, claim)| claim.name == task.name && addresses.contains(&claim.address));
        task.error = own.find_map(|(_, claim)| failures.get(&claim.endpoint).cloned());
    }
}

fn with_tasks(service: &ClusterService, view: &ClusterView, tasks: &[ServiceTask]) -> ServiceInfo {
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

fn counted(tasks: &[ServiceTask]) -> ServiceStatus {
    let takes_flows = |task: &&ServiceTask| task.state == TaskState::Running && task.node_answers;
    ServiceStatus {
        running_tasks: tasks.iter().filter(takes_flows).count() as u64,
        desired_tasks: tasks.len() as u64,
    }
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing;
    use overlay_model::TaskClaim;

    use super::*;

    fn claim(name: &str, address: &str, vni: u32, state: TaskState) -> Claim {
        Claim {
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

        let tasks = gathered(&web(), &ClusterView::default(), &claims, |node| {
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
        let mut tasks = gathered(&web(), &view, &claims, |_| true);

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

        let tasks = gathered(&service, &ClusterView::default(), &claims, |_| true);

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
