//! Gives a running container the interfaces that Docker lists for it. They are lost with the agent's files, as at a purge,
//! and Docker does not call the driver again.

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::engine::{Container, ContainerEndpoint, Engine};
use overlay_model::{MacAddress, Occasion, policy::EndpointPolicy};
use tracing::info;

use super::detours::in_container;
use crate::{
    agent::{
        Agent,
        docker::{inventory::inspect, records::EndpointRecord},
    },
    docker::{
        endpoints::{Endpoints, is_missing, joining},
        networks::adoption::is_of_one_host,
    },
    host_network::routes,
    owner::Amendment,
};

/// Makes sure that an endpoint's interface is in its container.
pub(super) async fn ensure(
    agent: &Agent,
    engine: &Engine,
    endpoints: &Endpoints,
    container: &Container,
    endpoint: &ContainerEndpoint,
) -> Result<(), ApiError> {
    let (id, namespace) = (&endpoint.id, &container.namespace);
    if is_missing(agent, id) {
        agent.plane()?;
        // The container may have left the network since it was inspected. Docker then has called the driver already.
        if !is_listed(engine, container, id).await? {
            return Ok(());
        }
        let record = record(agent, endpoint)?;
        bar_subnets(agent, id).await?;
        endpoints.detach(id).await;
        let closed = EndpointPolicy::pending(true);
        let joining = joining(Occasion::Repair, &container.foreign_ports);
        endpoints
            .attach(id, &record, namespace.clone(), closed, joining)
            .await?;
    }
    let amend = |amendment| agent.amend(id.clone(), amendment);
    match amend(Amendment::Moved(namespace.clone())).await {
        Err(error) if error.kind == ErrorKind::Conflict => {}
        // The container has exited meanwhile.
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(()),
        moved => return moved,
    }
    let entered = amend(Amendment::Enter(namespace.clone())).await;
    if !is_listed(engine, container, id).await? {
        endpoints.remove(id).await;
        return Ok(());
    }
    entered?;
    info!(
        container = container.name,
        "gave the container its interface back"
    );
    Ok(())
}

/// Prepares for the time between an isolated endpoint and its successor.
async fn bar_subnets(agent: &Agent, id: &str) -> Result<(), ApiError> {
    let plane = agent.plane()?;
    let Some(isolated) = plane.shared.directory().get(id).cloned() else {
        return Ok(());
    };
    let desired = plane.shared.desired();
    let network = desired.network_by_vni(isolated.vni);
    let subnets = network.map_or_else(Vec::new, |it| it.network.subnets.clone());
    let barred = in_container(move || routes::bar_subnets(&isolated, &subnets));
    barred.await.map(drop)
}

async fn is_listed(engine: &Engine, container: &Container, id: &str) -> Result<bool, ApiError> {
    match inspect(engine, container.id.as_str()).await {
        Ok(now) => Ok(now.is_running() && now.endpoints.iter().any(|it| it.id == id)),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(ApiError::internal(&error)),
    }
}

/// An endpoint's record, which is written again if it was lost.
fn record(agent: &Agent, endpoint: &ContainerEndpoint) -> Result<EndpointRecord, ApiError> {
    if let Some(record) = agent.docker.records.endpoints.get(&endpoint.id) {
        return Ok(record);
    }
    let network = agent
        .docker
        .records
        .networks
        .get(&endpoint.network)
        .and_then(|it| it.network);
    let network = network
        .ok_or_else(|| ApiError::unavailable("the network is not set up in the cluster yet"))?;
    let known = agent.network(&network)?;
    let mut addresses = endpoint.addresses.clone();
    addresses.retain(|address| !is_of_one_host(*address, &known));
    let derived = addresses.first().copied().map(MacAddress::derived);
    let record = EndpointRecord {
        network,
        addresses,
        fixed: Vec::new(),
        mac: endpoint.mac.filter(|mac| Some(*mac) != derived),
        interface_name: None,
        is_detached: false,
    };
    let kept = agent
        .docker
        .records
        .endpoints
        .put(&endpoint.id, record.clone());
    kept.map_err(|error| ApiError::internal(&error))?;
    Ok(record)
}
