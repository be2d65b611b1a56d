//! Requests about the cluster.

use std::{collections::BTreeSet, iter, sync::Arc};

use overlay_api::{
    ApiError, ErrorKind, refusals,
    server::Routes,
    types::{
        AttachRequest, BackupFile, BackupOptions, EndpointInfo, GetGossipKeys, GetJoinToken,
        GetNode, GetRootCa, GossipKeys, JoinToken, JoinWay, ListNodeEndpoints, ListNodes,
        NetworkConnect, NetworkCreate, NetworkCreated, NetworkInfo, NetworkPrune, NetworkRemove,
        NodeEndpoint, NodeInfo, NodeRemove, NodeState, NodeUpdate, NodeUpdated, RootCa,
        RotateGossipKeys, RotateJoinToken, RotateRootCa, SwarmBackup, SwarmInit, SwarmInitialized,
        SwarmJoin, SwarmJoined, SwarmLeave, SwarmRelocate, SwarmRelocated, SwarmRestore,
        SwarmRestored, SwarmUpdate, parse_role,
    },
};
use overlay_cluster::{
    manager::rotated_token,
    state::{Change, CreateNetwork, Family, Refusal, Reply, Secret, Times, without_effect},
};
use overlay_model::{Attachment, ClusterNetwork, NetworkId, NodeId, Role, is_name};

use super::{AgentHandler, roster};
use crate::{
    attach::dns_names,
    directory::Ambiguous,
    owner::{Command, ask},
    swarm::{Access, Lifecycle, content, host_routes, refused},
};

pub(super) fn routes(routes: Routes<AgentHandler>) -> Routes<AgentHandler> {
    routes
        .on(init)
        .on(join)
        .on(backup)
        .on(restore)
        .on(relocate)
        .on(leave)
        .on(join_token)
        .on(rotate_join_token)
        .on(root_ca)
        .on(rotate_root_ca)
        .on(gossip_keys)
        .on(rotate_gossip_keys)
        .on(update)
        .on(nodes)
        .on(node)
        .on(node_endpoints)
        .on(update_node)
        .on(remove_node)
        .on(on_network_create)
        .on(on_network_remove)
        .on(prune_networks)
        .on(connect)
}

impl AgentHandler {
    fn life(&self) -> Result<&Arc<Lifecycle>, ApiError> {
        self.life.as_ref().ok_or_else(refusals::is_static)
    }

    /// What the swarm is asked through, if this node is part of one.
    pub(crate) fn access(&self) -> Result<Arc<Access>, ApiError> {
        self.life()?.access()
    }

    /// The same, if this node is a manager.
    pub(crate) fn manager(&self) -> Result<Arc<Access>, ApiError> {
        self.life()?.manager_access()
    }

    /// The node that a manager means by a name, which may have left.
    fn find_node(access: &Access, name: &str) -> Result<NodeId, ApiError> {
        if name == "self" {
            return Ok(access.local.node);
        }
        let manager = access.manager();
        let manager = manager.ok_or_else(refusals::not_a_manager)?;
        manager.consensus().with_state(|state| {
            let found = state.find_node(name);
            found
                .map(|record| record.member.id)
                .map_err(|refusal| refused(&refusal))
        })
    }

    fn node_info(access: &Access, node: NodeId) -> Result<NodeInfo, ApiError> {
        let all = roster::nodes(access);
        let found = all.into_iter().find(|info| info.id == node);
        found.ok_or_else(|| {
            refused(&Refusal::NoNode {
                node: node.to_string(),
            })
        })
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
}

/// Goes on with what was begun when the one who asked for it is gone: half of it would be worse than all or nothing.
async fn to_its_end<T: Send + 'static>(
    work: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "it outlives the request, and ends by itself"
    )]
    let done = tokio::spawn(work).await;
    done.unwrap_or_else(|panic| Err(ApiError::internal(&panic)))
}

async fn init(agent: Arc<AgentHandler>, call: SwarmInit) -> Result<SwarmInitialized, ApiError> {
    let life = Arc::clone(agent.life()?);
    to_its_end(async move { life.init(call).await }).await
}

async fn join(agent: Arc<AgentHandler>, call: SwarmJoin) -> Result<SwarmJoined, ApiError> {
    let life = Arc::clone(agent.life()?);
    to_its_end(async move { life.join(call).await }).await
}

async fn backup(agent: Arc<AgentHandler>, call: BackupOptions) -> Result<SwarmBackup, ApiError> {
    let backup = agent.manager()?.backup(call.force).await?;
    let file = backup.to_bytes();
    Ok(SwarmBackup {
        file: BackupFile::new(file.map_err(|error| ApiError::internal(&error))?),
        content: content(&backup),
    })
}

async fn restore(agent: Arc<AgentHandler>, call: SwarmRestore) -> Result<SwarmRestored, ApiError> {
    let life = Arc::clone(agent.life()?);
    to_its_end(async move { life.restore(call).await }).await
}

async fn relocate(
    agent: Arc<AgentHandler>,
    call: SwarmRelocate,
) -> Result<SwarmRelocated, ApiError> {
    let life = Arc::clone(agent.life()?);
    to_its_end(async move { life.relocate(call).await }).await
}

async fn leave(agent: Arc<AgentHandler>, call: SwarmLeave) -> Result<(), ApiError> {
    let life = Arc::clone(agent.life()?);
    to_its_end(async move { life.leave(call).await }).await
}

async fn join_token(agent: Arc<AgentHandler>, call: GetJoinToken) -> Result<JoinWay, ApiError> {
    let role = parse_role(&call.role)?;
    let access = agent.manager()?;
    let tokens = access.manager().and_then(|manager| manager.join_tokens());
    let tokens = tokens.ok_or_else(refusals::no_leader)?;
    let token = match role {
        Role::Worker => &tokens.worker,
        Role::Manager => &tokens.manager,
    };
    Ok(JoinWay {
        role,
        token: JoinToken::new(token.reveal().to_string()),
        address: access.local.control,
        gossip_port: access.local.gossip.port(),
    })
}

async fn rotate_join_token(
    agent: Arc<AgentHandler>,
    call: RotateJoinToken,
) -> Result<JoinWay, ApiError> {
    let role = parse_role(&call.role)?;
    let access = agent.manager()?;
    let tokens = access.manager().and_then(|manager| manager.join_tokens());
    let tokens = tokens.ok_or_else(refusals::no_leader)?;
    let (change, token) = rotated_token(role, &tokens.worker);
    access.managers.change(change).await?;
    Ok(JoinWay {
        role,
        token: JoinToken::new(token.reveal().to_string()),
        address: access.local.control,
        gossip_port: access.local.gossip.port(),
    })
}

async fn root_ca(agent: Arc<AgentHandler>, _: GetRootCa) -> Result<RootCa, ApiError> {
    let access = agent.manager()?;
    let root = access.manager().and_then(|manager| manager.root());
    let (pem, expires, outdated) = root.ok_or_else(refusals::no_leader)?;
    let nodes = roster::nodes(&access);
    let is_absent =
        |node: &&NodeInfo| outdated.contains(&node.id) && node.status.state != NodeState::Ready;
    let absent = nodes.iter().filter(is_absent);
    Ok(RootCa {
        pem,
        expires,
        outdated_nodes: outdated.len() as u64,
        absent: absent
            .map(|node| node.description.hostname.clone())
            .collect(),
    })
}

async fn rotate_root_ca(agent: Arc<AgentHandler>, _: RotateRootCa) -> Result<RootCa, ApiError> {
    let access = agent.manager()?;
    let manager = access.manager().ok_or_else(refusals::not_a_manager)?;
    let next = manager.next_authority().ok_or_else(refusals::no_leader)?;
    let (change, name) = next.map_err(|error| ApiError::internal(&error))?;
    access.managers.change(change).await?;
    // Who joins with the new token by this manager finds it able to prove itself.
    access.has_authority(&manager, &name).await;
    root_ca(agent, GetRootCa {}).await
}

async fn gossip_keys(agent: Arc<AgentHandler>, _: GetGossipKeys) -> Result<GossipKeys, ApiError> {
    let access = agent.manager()?;
    let manager = access.manager().ok_or_else(refusals::not_a_manager)?;
    let rotated = manager
        .consensus()
        .with_state(|state| state.keys_rotated().unwrap_or_default());
    let view = access.view.borrow();
    Ok(GossipKeys {
        primary: view.keys.primary,
        accepted: view.keys.keys.iter().map(|key| key.number).collect(),
        rotated,
        period_s: manager.key_rotation(),
    })
}

async fn rotate_gossip_keys(
    agent: Arc<AgentHandler>,
    _: RotateGossipKeys,
) -> Result<GossipKeys, ApiError> {
    let secret = Secret::new(rand::random());
    let access = agent.manager()?;
    access
        .managers
        .change(Change::RotateKeys { secret })
        .await?;
    gossip_keys(agent, GetGossipKeys {}).await
}

async fn update(agent: Arc<AgentHandler>, call: SwarmUpdate) -> Result<(), ApiError> {
    let access = agent.manager()?;
    let times = Times {
        certificates: call.cert_expiry_s,
        keys: call.key_rotation_s,
    };
    access.managers.change(Change::SetTimes(times)).await?;
    Ok(())
}

async fn nodes(agent: Arc<AgentHandler>, _: ListNodes) -> Result<Vec<NodeInfo>, ApiError> {
    Ok(roster::nodes(&*agent.manager()?))
}

async fn node(agent: Arc<AgentHandler>, call: GetNode) -> Result<NodeInfo, ApiError> {
    let access = agent.manager()?;
    AgentHandler::node_info(&access, AgentHandler::find_node(&access, &call.name)?)
}

async fn node_endpoints(
    agent: Arc<AgentHandler>,
    call: ListNodeEndpoints,
) -> Result<Vec<NodeEndpoint>, ApiError> {
    let access = agent.access()?;
    let node = AgentHandler::find_node(&access, &call.name)?;
    let plane = agent.plane()?;
    Ok(roster::endpoints(&access, &plane.shared, node).await)
}

async fn update_node(agent: Arc<AgentHandler>, call: NodeUpdate) -> Result<NodeUpdated, ApiError> {
    let access = agent.manager()?;
    let node = AgentHandler::find_node(&access, &call.name)?;
    let before = AgentHandler::node_info(&access, node)?;
    let NodeUpdate {
        availability,
        role,
        add_labels: add,
        remove_labels: remove,
        name: _,
    } = call;
    if !add.is_empty() || !remove.is_empty() {
        let change = Change::SetLabels { node, add, remove };
        access.managers.change(change).await?;
    }
    if let Some(availability) = availability {
        let change = Change::SetAvailability { node, availability };
        access.managers.change(change).await?;
    }
    if let Some(role) = role {
        let down = BTreeSet::new();
        let change = Change::SetRole { node, role, down };
        access.managers.change(change).await?;
    }
    let node = AgentHandler::node_info(&access, node)?;
    let changed = node.spec != before.spec;
    Ok(NodeUpdated { node, changed })
}

async fn remove_node(agent: Arc<AgentHandler>, call: NodeRemove) -> Result<NodeInfo, ApiError> {
    let access = agent.manager()?;
    let node = AgentHandler::find_node(&access, &call.name)?;
    let info = AgentHandler::node_info(&access, node)?;
    let change = Change::RemoveNode {
        node,
        force: call.force,
        is_down: false,
        secret: Secret::new(rand::random()),
    };
    access.managers.change(change).await?;
    Ok(info)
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
        network: call.network,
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
