//! Requests about the nodes of a swarm.

use std::{collections::BTreeSet, sync::Arc};

use overlay_api::{
    ApiError, refusals,
    server::Routes,
    types::{
        GetNode, ListNodeEndpoints, ListNodes, NodeEndpoint, NodeInfo, NodeRemove, NodeUpdate,
        NodeUpdated,
    },
};
use overlay_cluster::{
    server::AUTOLOCK,
    state::{Change, ChangeRefusal, Secret},
};
use overlay_model::{NodeId, Role};

use super::autolock;
use crate::{
    agent::Agent,
    status,
    status::managers::observed_nodes,
    swarm::{Access, greeting::older_nodes, refused},
};

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes
        .on(nodes)
        .on(node)
        .on(node_endpoints)
        .on(update_node)
        .on(remove_node)
}

async fn nodes(agent: Arc<Agent>, _: ListNodes) -> Result<Vec<NodeInfo>, ApiError> {
    Ok(observed_nodes(&*agent.manager()?).await)
}

async fn node(agent: Arc<Agent>, call: GetNode) -> Result<NodeInfo, ApiError> {
    let access = agent.manager()?;
    let node = find_node(&access, &call.name)?;
    node_info(observed_nodes(&access).await, node)
}

async fn node_endpoints(
    agent: Arc<Agent>,
    call: ListNodeEndpoints,
) -> Result<Vec<NodeEndpoint>, ApiError> {
    let access = agent.access()?;
    let node = find_node(&access, &call.name)?;
    let plane = agent.plane()?;
    Ok(status::endpoints::of_node(&access, &plane.shared, node).await)
}

async fn update_node(agent: Arc<Agent>, call: NodeUpdate) -> Result<NodeUpdated, ApiError> {
    let access = agent.manager()?;
    let node = find_node(&access, &call.name)?;
    let before = node_info(status::nodes::nodes(&access), node)?;
    let NodeUpdate {
        availability,
        role,
        add_labels: add,
        remove_labels: remove,
        name: _,
    } = call;
    if role == Some(Role::Manager) && autolock::key(&access)?.is_some() {
        let older = older_nodes(&access, AUTOLOCK).await;
        if older.iter().any(|older| older.id == node) {
            let error = "autolock is enabled, but the node runs a version of overlay that does not support it";
            return Err(ApiError::conflict(error).with_help("upgrade the node first"));
        }
    }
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
    let node = node_info(observed_nodes(&access).await, node)?;
    let changed = node.spec != before.spec;
    Ok(NodeUpdated { node, changed })
}

async fn remove_node(agent: Arc<Agent>, call: NodeRemove) -> Result<NodeInfo, ApiError> {
    let access = agent.manager()?;
    let node = find_node(&access, &call.name)?;
    let info = node_info(status::nodes::nodes(&access), node)?;
    let change = Change::RemoveNode {
        node,
        force: call.force,
        is_down: false,
        secret: Secret::new(rand::random()),
    };
    access.managers.change(change).await?;
    Ok(info)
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
            .map_err(|error| refused(&error))
    })
}

fn node_info(all: Vec<NodeInfo>, node: NodeId) -> Result<NodeInfo, ApiError> {
    let found = all.into_iter().find(|info| info.id == node);
    found.ok_or_else(|| {
        refused(&ChangeRefusal::NoNode {
            node: node.to_string(),
        })
    })
}
