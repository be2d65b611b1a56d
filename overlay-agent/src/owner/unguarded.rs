//! Cuts off containers that Docker starts although the agent has not applied their policies: it is down, hangs, or waits for something.
//!
//! Docker goes on without an answer to its last call, and ignores an error. This only needs the endpoints' files, so it also works in
//! another process. Those do not show the policy of a network, so every such container is closed. The agent opens it again.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use overlay_kernel::netlink::{self, Namespace};
use overlay_model::{Attachment, chain};
use tracing::warn;

use super::{Store, bridge_port};
use crate::host_network::{docker_gateway, foreign};

/// Closes the container of this endpoint, or else all that need it. Returns an endpoint of each that it has closed.
pub(crate) fn close_unguarded(data_dir: &Path, only: Option<&str>) -> Vec<String> {
    let endpoints = Store::peek(data_dir).unwrap_or_else(|error| {
        warn!(
            error = chain(&error),
            "could not read the endpoints; containers may start without their network policies"
        );
        Vec::new()
    });
    let mut containers: BTreeMap<_, Vec<Arc<Attachment>>> = BTreeMap::new();
    for endpoint in endpoints.into_iter().filter(|it| it.is_dockers) {
        let all = containers.entry(endpoint.netns.clone()).or_default();
        all.push(endpoint.into());
    }
    containers.retain(|_, all| only.is_none_or(|id| all.iter().any(|it| it.id == id)));
    let closed = containers.into_iter().filter_map(|(namespace, all)| {
        let first = Arc::clone(all.first()?);
        match close(&namespace, all) {
            Ok(false) => return None,
            Err(error) if error.is_not_found() => return None,
            Ok(true) => warn!(endpoint = first.name, "the container has no outside access until the agent has applied its network policy"),
            Err(error) => warn!(error = chain(&error), endpoint = first.name, "could not close the container's other interfaces; its network policy does not apply there yet"),
        }
        Some(first.id.clone())
    });
    closed.collect()
}

/// Returns whether the container has such interfaces.
fn close(namespace: &Path, mut endpoints: Vec<Arc<Attachment>>) -> Result<bool, netlink::Error> {
    let mut is_closed = false;
    if let Some(at) = endpoints.iter().position(|it| it.has_docker_gateway())
        && bridge_port::known(&endpoints)?.is_none()
        && let Some(port) = docker_gateway::find_port(&Namespace::open(namespace)?)?
    {
        docker_gateway::set_port_closed(&port, true)?;
        Arc::make_mut(&mut endpoints[at]).bridge_port = Some(port);
        is_closed = true;
    }
    // Such a task is also on Docker's ingress network. It gets its aliases when the agent has seen it run.
    let is_starting_task =
        |it: &Arc<Attachment>| it.service.is_some() && it.has_clients() && it.aliases.is_empty();
    if endpoints.iter().any(is_starting_task)
        && endpoints
            .iter()
            .all(|it| it.search_order.foreign.is_empty())
    {
        is_closed |= foreign::set_closed(namespace, &endpoints, true)?;
    }
    Ok(is_closed)
}
