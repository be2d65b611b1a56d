//! Requests about services.

use std::{collections::BTreeSet, sync::Arc};

use overlay_api::{
    ApiError, refusals,
    server::Routes,
    types::{
        AttachRequest, EndpointInfo, GetService, ListServices, ListTasks, NodeState, ServiceCreate,
        ServiceCreated, ServiceInfo, ServiceRemove, ServiceStatus, ServiceTask, ServiceUpdate,
        TaskAttach,
    },
};
use overlay_cluster::{
    service::PORT_RANGES,
    state::{Change, CreateService, HealthEdit, PortPattern, Reply, ServiceEdit},
};
use overlay_model::{ClusterService, EndpointMode, NetworkId, NodeId, PortSpec, Role, ServiceId};

use super::{
    AgentHandler, known_service, roster,
    tasks::{explain, gathered, is_unready, with_tasks},
};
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
        let is_new_pattern = |port| is_new(port) || pattern(port).address.is_some();
        if !is_added && !removed.iter().any(is_new_pattern) {
            return Ok(());
        }
        let older = self.older_nodes(access, PORT_RANGES).await.into_iter();
        let older = older.filter(|node| is_added || node.role == Role::Manager);
        let older: Vec<String> = older.map(|node| node.hostname).collect();
        if older.is_empty() {
            return Ok(());
        }
        let problem = format!(
            "nodes of an earlier release know neither long ranges of ports, nor addresses in --publish-rm, nor `from`: {}",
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
        let all = roster::all_claims(access, &shared).await;
        let claims = roster::by_service(all)
            .remove(&service.id)
            .unwrap_or_default();
        let view = access.view.borrow().clone();
        let mut tasks = gathered(service, &view, &claims, |node| answers(access, node));
        explain(&mut tasks, &claims, &shared.task_states.failures());
        let unexplained = tasks
            .iter()
            .filter(|task| is_unready(task) && task.node_answers && task.error.is_none());
        let unexplained: BTreeSet<&String> = unexplained.map(|task| &task.id).collect();
        let owners = claims
            .iter()
            .filter_map(|(node, claim)| unexplained.contains(&claim.endpoint).then_some(*node));
        let nodes: BTreeSet<NodeId> = owners.filter(|node| *node != access.local.node).collect();
        let failures =
            task_failures::ask(&access.gossip, &shared.task_states, &nodes, &claims).await;
        explain(&mut tasks, &claims, &failures);
        Ok(tasks)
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
        let shared = &self.plane()?.shared;
        // Also in networks that a service has left, which its tasks may not have yet.
        let mut claims = roster::by_service(roster::all_claims(&access, shared).await);
        let failures = shared.task_states.failures();
        let infos = services.iter().map(|service| {
            let claims = claims.remove(&service.id).unwrap_or_default();
            let mut tasks = gathered(service, &view, &claims, |node| answers(&access, node));
            explain(&mut tasks, &claims, &failures);
            with_tasks(service, &view, &tasks)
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

fn answers(access: &Access, node: NodeId) -> bool {
    roster::state(access, node) == NodeState::Ready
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
        address: port.address.filter(|address| !address.is_unspecified()),
    }
}
