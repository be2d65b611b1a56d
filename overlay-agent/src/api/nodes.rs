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
use overlay_cluster::state::{Change, ChangeRefusal, Secret};
use overlay_model::NodeId;

use super::docker_owned;
use crate::{
    agent::{Agent, is_dockers_id},
    member::{Access, refused},
    status,
    status::managers::observed_nodes,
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
    if call.role.is_some() || call.availability.is_some() {
        docker_owned::check_node_update(&agent, &access, node, &call).await?;
    }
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
    let node = node_info(observed_nodes(&access).await, node)?;
    let changed = node.spec != before.spec;
    Ok(NodeUpdated { node, changed })
}

async fn remove_node(agent: Arc<Agent>, call: NodeRemove) -> Result<NodeInfo, ApiError> {
    let access = agent.manager()?;
    let node = find_node(&access, &call.name)?;
    let info = node_info(status::nodes::nodes(&access), node)?;
    docker_owned::check_node_removal(&agent, &access, node).await?;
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
    let found = manager
        .consensus()
        .with_state(|state| state.find_node(name).map(|record| record.member.id));
    found.or_else(|error| {
        let view = access.view.borrow();
        let linked = view
            .members
            .values()
            .filter(|it| is_dockers_id(name, it.docker_node()));
        // A host that has joined again has two.
        let newest = linked.max_by_key(|it| it.joined);
        newest.map(|it| it.id).ok_or_else(|| refused(&error))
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
