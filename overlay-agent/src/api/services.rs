//! Requests about services.

use std::sync::Arc;

use overlay_api::{
    ApiError, refusals,
    server::Routes,
    types::{
        GetService, ListServices, ListTasks, ServiceCreate, ServiceCreated, ServiceInfo,
        ServiceRemove, ServiceStatus, ServiceTask, ServiceUpdate,
    },
};
use overlay_cluster::state::{
    Change, CreateService, HealthEdit, PortPattern, Reply, ServiceEdit, normalise,
};
use overlay_model::{
    ClusterService, EndpointMode, NetworkId, PortSpec, ServiceId,
    policy::{Direction, Rules},
};

use super::{
    capacity::{self, Entries},
    docker_owned,
};
use crate::{
    agent::{Agent, find_network, is_dockers_id},
    member::{Access, refused},
    status::services::{self, tasks_of, with_tasks},
};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes
        .on(list)
        .on(get)
        .on(create)
        .on(update)
        .on(remove)
        .on(tasks)
}

/// The service that a manager means by a name.
fn find_service(access: &Access, name: &str) -> Result<ServiceId, ApiError> {
    let manager = access.manager();
    let manager = manager.ok_or_else(refusals::not_a_manager)?;
    let found = manager
        .consensus()
        .with_state(|state| state.find_service(name).map(|service| service.id));
    found.or_else(|error| {
        let view = access.view.borrow();
        let mut services = view.services.values();
        let found = services.find(|it| {
            is_dockers_id(
                name,
                it.labels.get(ClusterService::OF_DOCKER).map(String::as_str),
            )
        });
        found.map(|it| it.id).ok_or_else(|| refused(&error))
    })
}

/// Fails if the eBPF maps cannot hold a service's new ports and networks.
fn check_capacity(
    agent: &Agent,
    access: &Access,
    ports: &[PortSpec],
    networks: &[NetworkId],
) -> Result<(), ApiError> {
    let view = access.view.borrow().clone();
    let known = view.networks.values();
    let known = known.filter(|network| networks.contains(&network.id));
    let new = Entries::new(ports, known);
    let plane = agent.plane()?;
    let shared = &plane.shared;
    let has_programs = shared.features.sockets.is_some() && shared.settings.services.socket_lb;
    capacity::check_ranges(ports, has_programs)?;
    capacity::check(&shared.settings.limits, &view, new)
}

/// A service as the managers announced it last, without its tasks.
fn service_info(access: &Access, id: ServiceId) -> Result<ServiceInfo, ApiError> {
    let view = access.view.borrow();
    let service = view.services.get(&id);
    let service = service.ok_or_else(|| refusals::no_service(&id.to_string()))?;
    Ok(ServiceInfo::new(service, &view, ServiceStatus::default()))
}

async fn list(agent: Arc<Agent>, _: ListServices) -> Result<Vec<ServiceInfo>, ApiError> {
    services::list(&agent).await
}

async fn get(agent: Arc<Agent>, call: GetService) -> Result<ServiceInfo, ApiError> {
    let access = agent.manager()?;
    let id = find_service(&access, &call.name)?;
    let view = access.view.borrow().clone();
    let service = view.services.get(&id);
    let service = service.ok_or_else(|| refusals::no_service(&call.name))?;
    let tasks = tasks_of(&agent, &access, service).await?;
    Ok(with_tasks(service, &view, &tasks))
}

async fn create(agent: Arc<Agent>, mut call: ServiceCreate) -> Result<ServiceCreated, ApiError> {
    let access = agent.manager()?;
    for (option, value) in &mut call.options {
        normalise(option, value);
    }
    docker_owned::check_fixed_vips(&agent, &access, &call.options, None).await?;
    let networks = network_ids(&access, &call.networks)?;
    let with_vips = match call.mode {
        EndpointMode::Vip => networks.as_slice(),
        EndpointMode::Dnsrr => &[],
    };
    check_capacity(&agent, &access, &call.ports, with_vips)?;
    Rules::of_labels(&call.labels)
        .check()
        .map_err(ApiError::bad_request)?;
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
    let reply = access
        .change(Change::CreateService(Box::new(request)))
        .await?;
    agent.copy_to_docker().await;
    match reply {
        Reply::Service { id } => Ok(ServiceCreated {
            id,
            warnings: Vec::new(),
        }),
        Reply::Done | Reply::Network { .. } | Reply::Leases(_) | Reply::Reaped(_) => Err(
            ApiError::unavailable("unexpected response from the managers: no service ID"),
        ),
    }
}

async fn update(agent: Arc<Agent>, mut call: ServiceUpdate) -> Result<ServiceInfo, ApiError> {
    let access = agent.manager()?;
    let service = find_service(&access, &call.name)?;
    for (option, value) in &mut call.options {
        normalise(option, value);
    }
    let present = access.view.borrow().services.get(&service).cloned();
    if let Some(present) = &present {
        docker_owned::check_service_update(&agent, &access, present, &call).await?;
    }
    docker_owned::check_fixed_vips(&agent, &access, &call.options, present.as_deref()).await?;
    let add_networks = network_ids(&access, &call.add_networks)?;
    check_capacity(&agent, &access, &call.add_ports, &add_networks)?;
    Rules::of_labels(&call.add_labels)
        .check()
        .map_err(ApiError::bad_request)?;
    // As for networks and endpoints, removing rules that do not exist is no error.
    for label in Direction::BOTH.map(Direction::label) {
        if present
            .as_ref()
            .is_some_and(|it| !it.labels.contains_key(label))
        {
            call.remove_labels.remove(label);
        }
    }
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
        .change(Change::UpdateService { service, edit })
        .await?;
    agent.copy_to_docker().await;
    service_info(&access, service)
}

async fn remove(agent: Arc<Agent>, call: ServiceRemove) -> Result<ServiceInfo, ApiError> {
    let access = agent.manager()?;
    let service = find_service(&access, &call.name)?;
    let info = service_info(&access, service)?;
    let present = access.view.borrow().services.get(&service).cloned();
    if let Some(present) = &present {
        docker_owned::check_service_removal(&agent, &access, present).await?;
    }
    access.change(Change::RemoveService { service }).await?;
    Ok(info)
}

async fn tasks(agent: Arc<Agent>, call: ListTasks) -> Result<Vec<ServiceTask>, ApiError> {
    let access = agent.manager()?;
    let id = find_service(&access, &call.name)?;
    let service = access.view.borrow().services.get(&id).cloned();
    let service = service.ok_or_else(|| refusals::no_service(&call.name))?;
    tasks_of(&agent, &access, &service).await
}

/// The networks of these names, identifiers or beginnings of them.
fn network_ids(access: &Access, names: &[String]) -> Result<Vec<NetworkId>, ApiError> {
    let found = names
        .iter()
        .map(|name| find_network(access, name).map(|network| network.id));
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
