//! Containers of Docker on other networks than ours, attached by `overlay attach --docker`. Docker knows nothing of these
//! endpoints, so the agent makes them again whenever the container starts.

use std::{net::IpAddr, sync::Arc};

use overlay_api::{
    ApiError, advice,
    types::{AttachRequest, DockerAttach, EndpointOptions},
};
use overlay_docker::engine::{Container, EngineError};
use overlay_model::{Attachment, MacAddress};
use serde::{Deserialize, Serialize};
use tracing::{info, warn};

use super::{inventory, records::Records};
use crate::{
    agent::{Agent, check_dns_names},
    problems::Problem,
};

/// The endpoints that a container is to have.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(crate) struct AttachedRecord {
    endpoints: Vec<Wanted>,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
struct Wanted {
    /// Its identifier when it was made last.
    endpoint: String,
    network: String,
    addresses: Vec<IpAddr>,
    mac: Option<MacAddress>,
    service: Option<String>,
    #[serde(flatten)]
    options: EndpointOptions,
}

/// Attaches a running container, and remembers that.
pub(crate) async fn attach(agent: &Agent, call: DockerAttach) -> Result<Arc<Attachment>, ApiError> {
    check_dns_names(call.options.aliases.iter())?;
    if !agent.settings.docker.is_enabled {
        return Err(
            ApiError::conflict("Docker support is disabled in this agent").with_help(format!(
                "set `docker.enabled: true` in the configuration file and {}",
                advice::restart_agent()
            )),
        );
    }
    let (engine, records) = (agent.docker.client.engine().await, &agent.docker.records);
    let engine = engine.map_err(|error| refused(&error))?;
    let container = inventory::inspect(&engine, &call.container).await;
    let container = container.map_err(|error| refused(&error))?;
    if container.namespace.as_os_str().is_empty() {
        return Err(
            ApiError::conflict(format!("container {} is not running", container.name))
                .with_help("start it with `docker start`"),
        );
    }
    let mut wanted = Wanted {
        endpoint: String::new(),
        network: call.network,
        addresses: call.addresses,
        mac: call.mac,
        service: call.service,
        options: call.options,
    };
    let made = connect(agent, &container, &wanted).await?;
    wanted.endpoint.clone_from(&made.id);
    wanted.addresses = made.addresses().collect();
    let mut all = records
        .attached
        .get(container.id.as_str())
        .unwrap_or_default();
    all.endpoints.push(wanted);
    let kept = records.attached.put(container.id.as_str(), all);
    kept.map_err(|error| ApiError::internal(&error))?;
    Ok(made)
}

/// A container runs: it gets the endpoints that it does not have. Returns what could not be done.
pub(crate) async fn attach_again(agent: &Agent, container: &Container) -> Vec<Problem> {
    let records = &agent.docker.records;
    let Some(mut all) = records.attached.get(container.id.as_str()) else {
        return Vec::new();
    };
    let mut problems = Vec::new();
    let before = all.clone();
    for wanted in &mut all.endpoints {
        let Ok(plane) = agent.plane() else {
            break;
        };
        if plane.shared.directory().get(&wanted.endpoint).is_some() {
            continue;
        }
        let mut made = connect(agent, container, wanted).await;
        if made.is_err() {
            // Somebody else may have its address by now.
            let addresses = Vec::new();
            let other = Wanted {
                addresses,
                ..wanted.clone()
            };
            made = connect(agent, container, &other).await;
        }
        let network = &wanted.network;
        match made {
            Ok(made) => {
                info!(
                    container = container.name,
                    network, "reattached the container"
                );
                wanted.endpoint.clone_from(&made.id);
            }
            Err(error) => {
                problems.push(
                    Problem::failed(
                        &format!("could not attach it to network {network} again"),
                        error,
                    )
                    .outage(),
                );
            }
        }
    }
    if all != before
        && let Err(error) = records.attached.put(container.id.as_str(), all)
    {
        problems.push(Problem::failed(
            "could not save its record",
            ApiError::internal(&error),
        ));
    }
    problems
}

/// An endpoint was detached: its container does not get it again.
pub(crate) fn forget(records: &Records, endpoint: &str) {
    for (container, mut all) in records.attached.all() {
        let count = all.endpoints.len();
        all.endpoints.retain(|one| one.endpoint != endpoint);
        if all.endpoints.is_empty() {
            drop(records.attached.take(&container));
        } else if all.endpoints.len() < count
            && let Err(error) = records.attached.put(&container, all)
        {
            warn!(%error, container, "could not save the container's record; it will be reattached when it starts again");
        }
    }
}

/// Remembers the new rules of an endpoint, if it is one of these.
pub(crate) fn keep_rules(records: &Records, endpoint: &Attachment) -> Result<(), ApiError> {
    for (container, mut all) in records.attached.all() {
        if let Some(one) = all
            .endpoints
            .iter_mut()
            .find(|one| one.endpoint == endpoint.id)
        {
            one.options.rules = endpoint.policy.rules.clone();
            let kept = records.attached.put(&container, all);
            return kept.map_err(|error| ApiError::internal(&error));
        }
    }
    Ok(())
}

async fn connect(
    agent: &Agent,
    container: &Container,
    wanted: &Wanted,
) -> Result<Arc<Attachment>, ApiError> {
    let request = AttachRequest {
        netns: container.namespace.clone(),
        network: wanted.network.clone(),
        name: container.name.clone(),
        addresses: wanted.addresses.clone(),
        mac: wanted.mac,
        service: wanted.service.clone(),
        options: wanted.options.clone(),
        ..AttachRequest::default()
    };
    let membership = agent.membership(&request).await?;
    agent.attach(request, membership).await
}

pub(super) fn refused(error: &EngineError) -> ApiError {
    if let EngineError::Refused { message, .. } = error {
        let error = ApiError::not_found(format!("error response from Docker: {message}"));
        return error.with_help("run `docker ps` to list the running containers");
    }
    ApiError::unavailable(ApiError::internal(error).error)
        .with_help("start Docker, or correct `docker.engine` in the agent's configuration")
}
