//! Requests about networks.

use std::{iter, sync::Arc};

use overlay_api::{
    ApiError, ErrorKind,
    server::Routes,
    types::{
        GetNetwork, ListNetworks, NetworkCreate, NetworkCreated, NetworkInfo, NetworkPrune,
        NetworkRemove, NetworkUpdate,
    },
};
use overlay_model::{ClusterNetwork, is_name};

use super::docker_owned;
use crate::{
    agent::{Agent, check_dns_names, find_network},
    status::{audits, local, networks},
};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes
        .on(list)
        .on(inspect)
        .on(create)
        .on(update)
        .on(remove)
        .on(prune)
}

async fn list(agent: Arc<Agent>, _: ListNetworks) -> Result<Vec<NetworkInfo>, ApiError> {
    let plane = agent.plane()?;
    Ok(match agent.access() {
        Ok(access) => networks::list(&access, &plane.shared),
        Err(_static) => local::networks(&plane.shared),
    })
}

async fn inspect(agent: Arc<Agent>, call: GetNetwork) -> Result<NetworkInfo, ApiError> {
    let plane = agent.plane()?;
    if let Ok(access) = agent.access() {
        return networks::inspect(&access, &plane.shared, &call.name, call.verbose).await;
    }
    let found = local::network(&plane.shared, &call.name);
    found.ok_or_else(|| {
        ApiError::not_found(format!("network {} not found", call.name))
            .with_help("run `overlay network ls` to list the networks")
    })
}

async fn create(agent: Arc<Agent>, call: NetworkCreate) -> Result<NetworkCreated, ApiError> {
    agent.manager()?;
    // An invalid name gets the managers' answer.
    check_dns_names(iter::once(&call.name).filter(|name| is_name(name)))?;
    let created = agent.create_network(call).await?;
    agent.copy_to_docker().await;
    Ok(created)
}

async fn update(agent: Arc<Agent>, call: NetworkUpdate) -> Result<NetworkInfo, ApiError> {
    let network = agent.update_network(call).await?;
    agent.copy_to_docker().await;
    let (plane, view) = (agent.plane()?, agent.manager()?.view.borrow().clone());
    let lifted = audits::lifted(&network, &view, &plane.shared);
    Ok(NetworkInfo {
        warnings: Vec::from_iter(
            lifted.map(|detail| format!("{detail}; {}", audits::remedy(&network))),
        ),
        ..networks::summary_of(&plane.shared, &network)
    })
}

async fn remove(agent: Arc<Agent>, call: NetworkRemove) -> Result<NetworkInfo, ApiError> {
    let access = agent.manager()?;
    let network = find_network(&access, &call.name)?;
    docker_owned::check_network_removal(&agent, &access, &network).await?;
    agent.remove_unused(&network).await?;
    Ok(networks::summary_of(&agent.plane()?.shared, &network))
}

async fn prune(agent: Arc<Agent>, _: NetworkPrune) -> Result<Vec<NetworkInfo>, ApiError> {
    let (access, plane) = (agent.manager()?, agent.plane()?);
    let all: Vec<ClusterNetwork> = access.view.borrow().networks.values().cloned().collect();
    let mut gone = Vec::new();
    // As in Docker, the ingress network is never in the way.
    for network in all.into_iter().filter(|network| !network.ingress) {
        let removal = match docker_owned::check_network_removal(&agent, &access, &network).await {
            Ok(()) => agent.remove_unused(&network).await,
            refused => refused,
        };
        match removal {
            Ok(()) => gone.push(networks::summary_of(&plane.shared, &network)),
            // It is in use, Docker Swarm has it, or another request has removed it.
            Err(error) if matches!(error.kind, ErrorKind::Conflict | ErrorKind::NotFound) => {}
            Err(mut error) => {
                let (name, count) = (&network.network.name, gone.len());
                error.error = format!(
                    "pruning stopped at network {name} ({count} removed): {}",
                    error.error
                );
                return Err(error);
            }
        }
    }
    Ok(gone)
}
