//! Requests that create and remove networks, or connect a container to one more.

use std::{iter, sync::Arc};

use overlay_api::{
    ApiError, ErrorKind,
    server::Routes,
    types::{
        AttachRequest, EndpointInfo, NetworkConnect, NetworkCreate, NetworkCreated, NetworkInfo,
        NetworkPrune, NetworkRemove,
    },
};
use overlay_cluster::state::{Change, CreateNetwork, Family, Reply, without_effect};
use overlay_model::{Attachment, ClusterNetwork, NetworkId, SHORT_ID, is_name};

use super::{AgentHandler, roster};
use crate::{
    attach::dns_names,
    directory::Ambiguous,
    owner::{Command, ask},
    swarm::{Access, host_routes},
};

pub(super) fn routes(routes: Routes<AgentHandler>) -> Routes<AgentHandler> {
    routes
        .on(on_network_create)
        .on(on_network_remove)
        .on(prune_networks)
        .on(connect)
}

async fn on_network_create(
    agent: Arc<AgentHandler>,
    call: NetworkCreate,
) -> Result<NetworkCreated, ApiError> {
    agent.manager()?;
    // An invalid name gets the managers' answer.
    dns_names(iter::once(&call.name).filter(|name| is_name(name)))?;
    create_network(&agent, call).await
}

/// Has the managers create a network.
pub(crate) async fn create_network(
    agent: &AgentHandler,
    call: NetworkCreate,
) -> Result<NetworkCreated, ApiError> {
    let access = agent.access()?;
    let families = [(Family::Ipv4, call.ipv4), (Family::Ipv6, call.ipv6)];
    let families = families.into_iter().filter(|(_, is_wanted)| *is_wanted);
    let families = families.map(|(family, _)| family).collect();
    let warning = without_effect(&call.options);
    let request = CreateNetwork {
        id: NetworkId::from_random(rand::random()),
        name: call.name,
        subnets: call.subnets,
        ranges: call.ranges,
        gateways: call.gateways,
        kept: call.reserved.into_values().collect(),
        families,
        internal: call.internal,
        attachable: call.attachable,
        ingress: call.ingress,
        labels: call.labels,
        options: call.options,
        host_routes: host_routes()?,
        creator: None,
    };
    match access
        .managers
        .change(Change::CreateNetwork(Box::new(request)))
        .await?
    {
        Reply::Network { id, .. } => Ok(NetworkCreated {
            id,
            warnings: warning.into_iter().collect(),
        }),
        Reply::Done | Reply::Leases(_) | Reply::Reaped(_) | Reply::Service { .. } => Err(
            ApiError::unavailable("the managers answered without a network"),
        ),
    }
}

async fn on_network_remove(
    agent: Arc<AgentHandler>,
    call: NetworkRemove,
) -> Result<NetworkInfo, ApiError> {
    remove_network(&agent, &call.name).await
}

/// Has the managers remove a network, if nobody uses it. Only on a manager.
pub(crate) async fn remove_network(
    agent: &AgentHandler,
    name: &str,
) -> Result<NetworkInfo, ApiError> {
    let access = agent.manager()?;
    let network = roster::find_network(&access, name)?;
    agent.remove_network(&access, &network).await
}

async fn prune_networks(
    agent: Arc<AgentHandler>,
    _: NetworkPrune,
) -> Result<Vec<NetworkInfo>, ApiError> {
    let access = agent.manager()?;
    let all: Vec<ClusterNetwork> = access.view.borrow().networks.values().cloned().collect();
    let mut gone = Vec::new();
    // As in Docker, the ingress network is never in the way.
    for network in all.into_iter().filter(|network| !network.ingress) {
        match agent.remove_network(&access, &network).await {
            Ok(info) => gone.push(info),
            // It is in use, or another request has removed it.
            Err(error) if matches!(error.kind, ErrorKind::Conflict | ErrorKind::NotFound) => {}
            Err(mut error) => {
                let (name, count) = (&network.network.name, gone.len());
                error.error = format!(
                    "stopped at the network {name} ({count} removed): {}",
                    error.error
                );
                return Err(error);
            }
        }
    }
    Ok(gone)
}

async fn connect(agent: Arc<AgentHandler>, call: NetworkConnect) -> Result<EndpointInfo, ApiError> {
    let known = agent.one_of(&call.endpoint)?;
    let request = AttachRequest {
        netns: known.netns.clone(),
        network: agent.network_name(call.network),
        name: known.name.clone(),
        addresses: call.addresses,
        mac: call.mac,
        aliases: known.aliases.clone(),
        ..AttachRequest::default()
    };
    let made = agent.attach_as(request, None).await?;
    if made.namespace == known.namespace {
        return Ok(made);
    }
    // The path belongs to another namespace by now.
    let command = |answer| Command::Detach(made.id, None, answer);
    ask(&agent.plane()?.commands, command).await??;
    Err(gone(&known))
}

impl AgentHandler {
    /// The name of the network that a user gave by name or identifier. Other text stays as it is: the network of an
    /// endpoint may be gone.
    pub(super) fn network_name(&self, reference: String) -> String {
        // A mistyped name such as `db` must not lead into the network whose identifier begins so.
        if reference.len() < SHORT_ID {
            return reference;
        }
        let found = self
            .access()
            .and_then(|access| roster::find_network(&access, &reference));
        found.map_or(reference, |found| found.network.name)
    }

    async fn remove_network(
        &self,
        access: &Access,
        network: &ClusterNetwork,
    ) -> Result<NetworkInfo, ApiError> {
        let plane = self.plane()?;
        let endpoints = roster::users(access, &plane.shared, network.network.vni).await;
        let change = Change::RemoveNetwork {
            network: network.id,
            endpoints,
        };
        access.managers.change(change).await?;
        Ok(roster::outline(&plane.shared, network))
    }

    /// The endpoint of this name or identifier; any one where a namespace has several of that name.
    fn one_of(&self, reference: &str) -> Result<Arc<Attachment>, ApiError> {
        let ambiguous = || {
            ApiError::bad_request(format!("more than one endpoint is called {reference}"))
                .with_help("give its identifier, which `overlay endpoint ls` shows")
        };
        let found = self.plane()?.shared.directory().find(reference, None);
        let found = found.map_err(|Ambiguous| ambiguous())?;
        let Some(first) = found.first() else {
            return Err(ApiError::not_found(format!(
                "there is no endpoint {reference} on this node"
            ))
            .with_help("`overlay endpoint ls` lists them"));
        };
        if found.iter().any(|other| other.namespace != first.namespace) {
            return Err(ambiguous());
        }
        Ok(Arc::clone(first))
    }
}

fn gone(endpoint: &Attachment) -> ApiError {
    ApiError::conflict(format!(
        "the network namespace of endpoint {} is gone",
        endpoint.name
    ))
    .with_help("attach its new one with `overlay attach`")
}
