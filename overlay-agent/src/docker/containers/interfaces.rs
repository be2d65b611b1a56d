//! Gives a running container the interfaces that Docker lists for it. They are lost with the agent's files, as at a purge,
//! and Docker does not call the driver again.

use std::{collections::BTreeSet, time::Instant};

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::engine::{Container, ContainerEndpoint, Engine, ListedContainer};
use overlay_model::{MacAddress, Occasion, policy::EndpointPolicy};
use tracing::info;

use super::detours::in_container;
use crate::{
    agent::docker::records::EndpointRecord,
    docker::{
        driver::{DockerDriver, Scope, joining},
        networks::adoption::is_of_one_host,
    },
    host_network::routes,
    owner::Amendment,
};

/// Whether an endpoint is on a network of this driver, and was not detached by hand.
pub(super) fn is_ours(driver: &DockerDriver, endpoint: &ContainerEndpoint) -> bool {
    match driver.records.endpoints.get(&endpoint.id) {
        Some(record) => !record.is_detached,
        None => !endpoint.id.is_empty() && driver.records.networks.get(&endpoint.network).is_some(),
    }
}

/// Whether an endpoint must be attached, or attached anew.
pub(super) fn is_missing(driver: &DockerDriver, id: &str) -> bool {
    let plane = driver.agent.plane().ok();
    let present = plane.and_then(|plane| plane.shared.directory().get(id).cloned());
    // Only Docker's swarm is the judge of who has an address.
    present.is_none_or(|it| it.conflict.is_some() && matches!(driver.scope, Scope::Swarm(_)))
}

/// Makes sure that an endpoint's interface is in its container.
pub(super) async fn ensure(
    driver: &DockerDriver,
    engine: &Engine,
    container: &Container,
    endpoint: &ContainerEndpoint,
) -> Result<(), ApiError> {
    let (id, namespace) = (&endpoint.id, &container.namespace);
    if is_missing(driver, id) {
        driver.agent.plane()?;
        // The container may have left the network since it was inspected. Docker then has called the driver already.
        if !is_listed(engine, container, id).await? {
            return Ok(());
        }
        let record = record(driver, endpoint)?;
        bar_subnets(driver, id).await?;
        driver.disconnect(id.clone()).await;
        let closed = EndpointPolicy::pending(true);
        let joining = joining(Occasion::Repair, &container.foreign_ports);
        driver
            .attach(id, &record, namespace.clone(), closed, joining)
            .await?;
    }
    let amend = |amendment| driver.agent.amend(id.clone(), amendment);
    match amend(Amendment::Moved(namespace.clone())).await {
        Err(error) if error.kind == ErrorKind::Conflict => {}
        // The container has exited meanwhile.
        Err(error) if error.kind == ErrorKind::NotFound => return Ok(()),
        moved => return moved,
    }
    let entered = amend(Amendment::Enter(namespace.clone())).await;
    if !is_listed(engine, container, id).await? {
        driver.disconnect(id.clone()).await;
        drop(driver.records.endpoints.take(id));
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
async fn bar_subnets(driver: &DockerDriver, id: &str) -> Result<(), ApiError> {
    let plane = driver.agent.plane()?;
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
    match engine.container(&container.id).await {
        Ok(now) => Ok(now.is_running && now.endpoints.iter().any(|it| it.id == id)),
        Err(error) if error.is_not_found() => Ok(false),
        Err(error) => Err(ApiError::internal(&error)),
    }
}

/// An endpoint's record, which is written again if it was lost.
fn record(driver: &DockerDriver, endpoint: &ContainerEndpoint) -> Result<EndpointRecord, ApiError> {
    if let Some(record) = driver.records.endpoints.get(&endpoint.id) {
        return Ok(record);
    }
    let network = driver
        .records
        .networks
        .get(&endpoint.network)
        .and_then(|it| it.network);
    let network = network
        .ok_or_else(|| ApiError::unavailable("the network is not set up in the cluster yet"))?;
    let known = driver.network(&network)?;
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
    let kept = driver.records.endpoints.put(&endpoint.id, record.clone());
    kept.map_err(|error| ApiError::internal(&error))?;
    Ok(record)
}

/// Detaches Docker's endpoints that none of the running containers has. Docker gives up on a driver that does not answer, and
/// after a crash it ends its containers without a call.
/// `asked` is when Docker was asked for the list.
pub(super) async fn remove_others(
    driver: &DockerDriver,
    running: &[ListedContainer],
    asked: Instant,
) {
    let Ok(plane) = driver.agent.plane() else {
        return;
    };
    let listed: BTreeSet<&String> = running
        .iter()
        .flat_map(|it| &it.endpoints)
        .map(|it| &it.id)
        .collect();
    let ran_before = driver.namespaces.take_interrupted();
    let all = plane.shared.directory().all();
    for (id, endpoint) in all {
        if endpoint.is_dockers
            && !listed.contains(&id)
            && (ran_before.contains(&id)
                || !(driver.namespaces).may_be_starting(&endpoint, driver.agent.started, asked))
        {
            info!(
                endpoint = endpoint.name,
                "removing an endpoint that Docker no longer has"
            );
            drop(driver.records.endpoints.take(&id));
            driver.disconnect(id).await;
        }
    }
}
