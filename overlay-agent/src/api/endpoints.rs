//! Requests that attach, list, drain and detach endpoints.

use std::sync::Arc;

use overlay_api::{
    ApiError,
    server::Routes,
    types::{
        AttachRequest, Detach, DockerAttach, Drain, EndpointInfo, EndpointState, EndpointUpdate,
        ListAllEndpoints, ListEndpoints, NetworkConnect, NodeEndpoint, TaskAttach,
    },
};
use overlay_model::{Attachment, policy::Direction};
use tracing::warn;

use crate::{
    agent::{self, Agent, Membership, check_dns_names, docker},
    owner::{self, Amendment, Owner},
    shared::Ambiguous,
    status::{self, local},
};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes
        .on(attach)
        .on(attach_docker)
        .on(attach_task)
        .on(connect)
        .on(list)
        .on(list_all)
        .on(update)
        .on(drain)
        .on(detach)
}

async fn attach(agent: Arc<Agent>, mut call: AttachRequest) -> Result<EndpointInfo, ApiError> {
    call.network = agent.network_name(call.network);
    check_dns_names(call.options.aliases.iter().chain([&call.name]))?;
    let membership = agent.membership(&call).await?;
    let shared = Arc::clone(&agent.plane()?.shared);
    let endpoint = agent.attach(call, membership).await?;
    Ok(status::endpoints::attached(&agent, &shared, &endpoint).await)
}

async fn attach_docker(agent: Arc<Agent>, call: DockerAttach) -> Result<EndpointInfo, ApiError> {
    let shared = Arc::clone(&agent.plane()?.shared);
    let endpoint = docker::attached::attach(&agent, call).await?;
    Ok(status::endpoints::attached(&agent, &shared, &endpoint).await)
}

async fn attach_task(
    agent: Arc<Agent>,
    mut call: TaskAttach,
) -> Result<Vec<EndpointInfo>, ApiError> {
    check_dns_names(call.options.aliases.iter().chain([&call.name]))?;
    let (view, found) = agent.wait_for_service(&call.service).await?;
    let networks = found.networks.keys();
    let networks = networks.filter_map(|vni| view.networks.get(vni));
    let networks: Vec<String> = networks
        .map(|network| network.network.name.clone())
        .collect();
    let membership = Membership {
        service: found.id,
        joins_all_networks: true,
        index: view.index,
    };
    let shared = Arc::clone(&agent.plane()?.shared);
    let _attaching = agent.attaching.begin(found.id, &call.name);
    let mut made: Vec<EndpointInfo> = Vec::with_capacity(networks.len());
    for network in networks {
        let request = AttachRequest {
            netns: call.netns.clone(),
            network,
            name: call.name.clone(),
            options: call.options.clone(),
            ..AttachRequest::default()
        };
        // The node serves the ports once, by the first endpoint.
        call.options.ports.clear();
        match agent.attach(request, Some(membership)).await {
            Ok(endpoint) => {
                made.push(status::endpoints::attached(&agent, &shared, &endpoint).await);
            }
            Err(error) => {
                roll_back(&agent, &made).await;
                return Err(error);
            }
        }
    }
    Ok(made)
}

/// Detaches the endpoints of a task that could not join all of its networks.
async fn roll_back(agent: &Agent, made: &[EndpointInfo]) {
    for endpoint in made {
        if let Err(error) = agent.detach(endpoint.id.clone(), None).await {
            warn!(%error, endpoint = endpoint.name, "could not remove an endpoint of a task that failed to attach");
        }
    }
}

async fn connect(agent: Arc<Agent>, call: NetworkConnect) -> Result<EndpointInfo, ApiError> {
    let known = find_one(&agent, &call.endpoint)?;
    let request = AttachRequest {
        netns: known.netns.clone(),
        network: agent.network_name(call.network),
        name: known.name.clone(),
        addresses: call.addresses,
        mac: call.mac,
        ..AttachRequest::default()
    };
    let shared = Arc::clone(&agent.plane()?.shared);
    let made = agent.attach_beside(&known, request, None).await?;
    Ok(status::endpoints::attached(&agent, &shared, &made).await)
}

/// The endpoint of this name or identifier; any one where a namespace has several of that name.
fn find_one(agent: &Agent, reference: &str) -> Result<Arc<Attachment>, ApiError> {
    let ambiguous = || {
        ApiError::bad_request(format!("more than one endpoint is named {reference}"))
            .with_help("use the endpoint ID, as shown by `overlay endpoint ls`")
    };
    let found = agent.plane()?.shared.directory().find(reference, None);
    let found = found.map_err(|Ambiguous| ambiguous())?;
    let Some(first) = found.first() else {
        return Err(
            ApiError::not_found(format!("endpoint {reference} not found on this node"))
                .with_help("run `overlay endpoint ls` to list the endpoints"),
        );
    };
    if found.iter().any(|other| other.namespace != first.namespace) {
        return Err(ambiguous());
    }
    Ok(Arc::clone(first))
}

async fn list(agent: Arc<Agent>, call: ListEndpoints) -> Result<Vec<EndpointInfo>, ApiError> {
    let namespace = call.namespace()?;
    let listed = agent.blocking(move |shared| local::endpoints(shared, namespace));
    let mut endpoints = listed.await?;
    let rules = agent.docker.findings.dns_rules.lock();
    for endpoint in &mut endpoints {
        let container = agent.docker.inventory.in_namespace(&endpoint.netns);
        endpoint.dns_rules = container.and_then(|it| rules.get(&it.id).cloned());
    }
    Ok(endpoints)
}

async fn list_all(agent: Arc<Agent>, _: ListAllEndpoints) -> Result<Vec<NodeEndpoint>, ApiError> {
    let (access, plane) = (agent.access()?, agent.plane()?);
    Ok(status::endpoints::all(&access, &plane.shared).await)
}

async fn update(agent: Arc<Agent>, call: EndpointUpdate) -> Result<Vec<EndpointInfo>, ApiError> {
    call.rules.check().map_err(ApiError::bad_request)?;
    let plane = agent.plane()?;
    let found = owner::find(&plane.shared.directory(), &call.name, None)?;
    if let Some(endpoint) = found.iter().find(|endpoint| endpoint.is_dockers) {
        return Err(ApiError::conflict(format!(
            "endpoint {} gets its rules from Docker's labels",
            endpoint.name
        ))
        .with_help("recreate the container with other labels, or update its service"));
    }
    let mut updated = Vec::new();
    for endpoint in found {
        let mut policy = endpoint.policy.clone();
        for (direction, is_removed) in Direction::BOTH
            .into_iter()
            .zip([call.remove_allow_from, call.remove_allow_to])
        {
            let list = call.rules.get(direction);
            if list.is_some() || is_removed {
                policy.rules.set(direction, list.map(str::to_owned));
            }
        }
        let amend =
            move |owner: &mut Owner| owner.amend(&endpoint.id, Amendment::Policy(policy.into()));
        let endpoint = owner::call(&plane.commands, amend).await??;
        docker::attached::keep_rules(&agent.docker.records, &endpoint)?;
        updated.push(EndpointInfo::new(
            &endpoint,
            EndpointState::Up,
            local::pools(&plane.shared),
        ));
    }
    Ok(updated)
}

async fn drain(agent: Arc<Agent>, call: Drain) -> Result<Vec<EndpointInfo>, ApiError> {
    let plane = agent.plane()?;
    let network = call.network.map(|network| agent.network_name(network));
    let mut found = owner::find(&plane.shared.directory(), &call.name, network.as_deref())?;
    found.retain(|one| call.inode.is_none_or(|inode| inode == one.namespace.inode));
    if let Ok(access) = agent.access() {
        let view = access.view.borrow().clone();
        agent::drain(&plane, &view, &found).await?;
    }
    let pools = local::pools(&plane.shared);
    let info = |attachment| EndpointInfo::new(attachment, EndpointState::Up, pools);
    Ok(found.iter().map(|attachment| info(attachment)).collect())
}

async fn detach(agent: Arc<Agent>, call: Detach) -> Result<Vec<EndpointInfo>, ApiError> {
    let pools = local::pools(&agent.plane()?.shared);
    let network = call.network.map(|network| agent.network_name(network));
    let detached = agent.detach(call.name, network).await?;
    let records = &agent.docker.records;
    for endpoint in &detached {
        docker::attached::forget(records, &endpoint.id);
        let noted = records
            .endpoints
            .update(&endpoint.id, |it| it.is_detached = true);
        noted.map_err(|error| ApiError::internal(&error))?;
    }
    let info = |attachment| EndpointInfo::new(attachment, EndpointState::Gone, pools);
    Ok(detached.iter().map(|attachment| info(attachment)).collect())
}
