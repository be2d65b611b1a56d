//! The summary of the swarm in `overlay status`.

use overlay_api::{
    ApiError,
    types::{ClusterStatus, ClusterSummary, ManagerInfo, NodeState},
};
use overlay_model::{Availability, Role};

use super::{
    control_counts,
    managers::observed_nodes,
    nodes::{leader, members, nodes, state},
};
use crate::{clock::unix_time, member::Access};

/// `short_services`: how many have too few tasks, if that was found out.
pub(super) async fn status(
    access: &Access,
    short_services: Option<u64>,
    is_verbose: bool,
) -> Result<ClusterStatus, ApiError> {
    let view = access.view.borrow().clone();
    let leader = leader(access);
    // Every worker is scraped, and none should ask every manager for that.
    let managers = if is_verbose || access.role() == Role::Manager {
        observed_nodes(access).await
    } else {
        nodes(access)
    };
    let managers = managers.into_iter().filter_map(|node| {
        let status = node.manager_status?;
        Some(ManagerInfo {
            node_id: node.id,
            hostname: node.description.hostname,
            addr: status.addr,
            leader: leader == Some(node.id),
            reachability: status.reachability,
            problem: status.problem,
        })
    });
    let own = view.members.get(&access.local.node);
    Ok(ClusterStatus {
        node_id: access.local.node,
        follows_docker: access.node.local().docker.is_some(),
        role: access.role(),
        availability: own.map_or(Availability::Active, |member| member.availability),
        state: NodeState::Ready,
        managers: managers.collect(),
        index: view.index,
        heard_unix_s: access.last_manager_contact(),
        gossip: control_counts::gossip(access).await,
        summary: ClusterSummary {
            short_services,
            ..summary(access)
        },
    })
}

/// What this node can count by itself.
fn summary(access: &Access) -> ClusterSummary {
    let view = access.view.borrow().clone();
    let members = members(access).into_iter();
    let members = members.filter(|(_, is_present)| *is_present);
    let states: Vec<NodeState> = members.map(|(node, _)| state(access, node.id)).collect();
    let down = states.iter().filter(|state| state.is_away());
    let unknown = states.iter().filter(|state| **state == NodeState::Unknown);
    let now = unix_time().as_secs();
    ClusterSummary {
        nodes: states.len() as u64,
        down: down.count() as u64,
        unknown: unknown.count() as u64,
        networks: view.networks.len() as u64,
        services: view.services.len() as u64,
        short_services: None,
        silence_s: access
            .last_manager_contact()
            .map(|heard| now.saturating_sub(heard)),
    }
}
