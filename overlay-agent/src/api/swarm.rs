//! Requests about the swarm itself: membership, tokens, certificates, keys and backups.

use std::sync::Arc;

use overlay_api::{
    ApiError, refusals,
    server::Routes,
    types::{
        BackupFile, BackupOptions, GetGossipKeys, GetJoinToken, GetRootCa, GossipKeys, JoinInfo,
        JoinToken, NodeInfo, NodeState, RootCa, RotateGossipKeys, RotateJoinToken, RotateRootCa,
        SwarmBackup, SwarmInit, SwarmInitialized, SwarmJoin, SwarmJoined, SwarmLeave, SwarmLeft,
        SwarmRelocate, SwarmRelocated, SwarmRestore, SwarmRestored, SwarmUpdate, parse_role,
    },
};
use overlay_cluster::{
    manager::rotated_token,
    state::{Change, Secret, Times},
};
use overlay_model::Role;

use super::{autolock, docker_owned};
use crate::{
    agent::Agent,
    member::{BY_HAND, content},
    status::nodes,
};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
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
}

/// Goes on with what was begun when the one who asked for it is gone: half of it would be worse than all or nothing.
pub(super) async fn detached<T: Send + 'static>(
    work: impl Future<Output = Result<T, ApiError>> + Send + 'static,
) -> Result<T, ApiError> {
    #[expect(
        clippy::disallowed_methods,
        reason = "it outlives the request, and ends by itself"
    )]
    let done = tokio::spawn(work).await;
    done.unwrap_or_else(|panic| Err(ApiError::internal(&panic)))
}

async fn init(agent: Arc<Agent>, call: SwarmInit) -> Result<SwarmInitialized, ApiError> {
    let lifecycle = Arc::clone(agent.lifecycle()?);
    let is_by_hand = agent.settings.docker.is_for_swarm && !call.force_new_cluster;
    let mut created = detached(async move { lifecycle.init(call, None).await }).await?;
    if is_by_hand {
        created.warnings.push(BY_HAND.to_owned());
    }
    Ok(created)
}

async fn join(agent: Arc<Agent>, call: SwarmJoin) -> Result<SwarmJoined, ApiError> {
    let lifecycle = Arc::clone(agent.lifecycle()?);
    detached(async move { lifecycle.join(call, None).await }).await
}

async fn backup(agent: Arc<Agent>, call: BackupOptions) -> Result<SwarmBackup, ApiError> {
    let backup = agent.manager()?.backup(call.force).await?;
    let file = backup.to_bytes();
    Ok(SwarmBackup {
        file: BackupFile::new(file.map_err(|error| ApiError::internal(&error))?),
        content: content(&backup),
    })
}

async fn restore(agent: Arc<Agent>, call: SwarmRestore) -> Result<SwarmRestored, ApiError> {
    let lifecycle = Arc::clone(agent.lifecycle()?);
    detached(async move { lifecycle.restore(call).await }).await
}

async fn relocate(agent: Arc<Agent>, call: SwarmRelocate) -> Result<SwarmRelocated, ApiError> {
    let lifecycle = Arc::clone(agent.lifecycle()?);
    detached(async move { lifecycle.relocate(call).await }).await
}

async fn leave(agent: Arc<Agent>, call: SwarmLeave) -> Result<Option<SwarmLeft>, ApiError> {
    let lifecycle = Arc::clone(agent.lifecycle()?);
    let returning = docker_owned::warning_about_leaving(&agent).await;
    let mut warnings = detached(async move { lifecycle.leave(call).await }).await?;
    warnings.extend(returning);
    Ok((!warnings.is_empty()).then_some(SwarmLeft { warnings }))
}

async fn join_token(agent: Arc<Agent>, call: GetJoinToken) -> Result<JoinInfo, ApiError> {
    let role = parse_role(&call.role)?;
    let access = agent.manager()?;
    let tokens = access.manager().and_then(|manager| manager.join_tokens());
    let tokens = tokens.ok_or_else(refusals::no_leader)?;
    let token = match role {
        Role::Worker => &tokens.worker,
        Role::Manager => &tokens.manager,
    };
    Ok(JoinInfo {
        role,
        token: JoinToken::new(token.reveal().to_string()),
        address: access.local.control,
        gossip_port: access.local.gossip.port(),
    })
}

async fn rotate_join_token(agent: Arc<Agent>, call: RotateJoinToken) -> Result<JoinInfo, ApiError> {
    let role = parse_role(&call.role)?;
    let access = agent.manager()?;
    let tokens = access.manager().and_then(|manager| manager.join_tokens());
    let tokens = tokens.ok_or_else(refusals::no_leader)?;
    let (change, token) = rotated_token(role, &tokens.worker);
    access.managers.change(change).await?;
    Ok(JoinInfo {
        role,
        token: JoinToken::new(token.reveal().to_string()),
        address: access.local.control,
        gossip_port: access.local.gossip.port(),
    })
}

async fn root_ca(agent: Arc<Agent>, _: GetRootCa) -> Result<RootCa, ApiError> {
    let access = agent.manager()?;
    let root = access.manager().and_then(|manager| manager.root());
    let (pem, expires, outdated) = root.ok_or_else(refusals::no_leader)?;
    let nodes = nodes::nodes(&access);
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

async fn rotate_root_ca(agent: Arc<Agent>, _: RotateRootCa) -> Result<RootCa, ApiError> {
    let access = agent.manager()?;
    let manager = access.manager().ok_or_else(refusals::not_a_manager)?;
    let next = manager.next_authority().ok_or_else(refusals::no_leader)?;
    let (change, name) = next.map_err(|error| ApiError::internal(&error))?;
    access.managers.change(change).await?;
    // Who joins with the new token by this manager finds it able to prove itself.
    access.wait_for_certificate(&manager, &name).await;
    root_ca(agent, GetRootCa {}).await
}

async fn gossip_keys(agent: Arc<Agent>, _: GetGossipKeys) -> Result<GossipKeys, ApiError> {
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
    agent: Arc<Agent>,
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

async fn update(agent: Arc<Agent>, call: SwarmUpdate) -> Result<(), ApiError> {
    let access = agent.manager()?;
    if call.autolock == Some(false) {
        docker_owned::check_autolock_off(&agent, &access).await?;
    }
    if call.follow_docker {
        agent.follow_docker().await?;
    }
    let times = Times {
        certificates: call.cert_expiry_s,
        keys: call.key_rotation_s,
    };
    access.managers.change(Change::SetTimes(times)).await?;
    if let Some(limit) = call.worker_networks {
        let change = Change::SetWorkerNetworks { limit };
        access.managers.change(change).await?;
    }
    if let Some(is_on) = call.autolock {
        autolock::enable(&access, is_on).await?;
    }
    agent.copy_to_docker().await;
    Ok(())
}
