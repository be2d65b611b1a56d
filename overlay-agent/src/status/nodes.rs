//! The nodes of the swarm.

use overlay_api::types::{ManagerStatus, NodeInfo, NodeState, Reachability};
use overlay_cluster::{manager::Manager, server::Managers as _};
use overlay_model::{Member, NodeId, Role};

use crate::member::Access;

/// Every node, sorted by host name. Of several with one name those come first that have not left. A manager
/// counts as reachable if its agent runs: [`observed_nodes`](super::managers::observed_nodes) knows better.
pub(crate) fn nodes(access: &Access) -> Vec<NodeInfo> {
    let leader = leader(access);
    let mut known_agents = access
        .manager()
        .map(|manager| manager.known_agents().latest())
        .unwrap_or_default();
    let info = |(member, is_present): &(Member, bool)| {
        let state = if *is_present {
            state(access, member.id)
        } else {
            NodeState::Down
        };
        let status = (member.role == Role::Manager).then(|| ManagerStatus {
            leader: leader == Some(member.id),
            reachability: reachability(state),
            addr: member.control,
            problem: None,
        });
        let mut node = NodeInfo::new(member, state, status);
        let agent = known_agents.remove(&member.id);
        node.description.engine_version = agent.and_then(|agent| agent.version);
        if member.id == access.local.node {
            node.is_self = true;
            node.description.engine_version = Some(env!("CARGO_PKG_VERSION").to_owned());
        }
        node
    };
    let mut members = members(access);
    members.sort_by(|(a, a_is_present), (b, b_is_present)| {
        (&a.hostname, !a_is_present, a.id).cmp(&(&b.hostname, !b_is_present, b.id))
    });
    members.iter().map(info).collect()
}

/// The nodes, and whether each takes part: managers remember those that left.
pub(crate) fn members(access: &Access) -> Vec<(Member, bool)> {
    let Some(manager) = access.manager().filter(Manager::has_vote) else {
        let view = access.view.borrow();
        let members = view.members.values().cloned();
        return members.map(|member| (member, true)).collect();
    };
    manager.consensus().with_state(|state| {
        let nodes = state.nodes();
        nodes
            .map(|record| (record.member.clone(), record.is_present()))
            .collect()
    })
}

pub(super) fn hostname(access: &Access, node: NodeId) -> String {
    let view = access.view.borrow();
    let member = view.members.get(&node);
    member.map_or_else(|| node.to_string(), |member| member.hostname.clone())
}

pub(crate) fn leader(access: &Access) -> Option<NodeId> {
    let manager = access.manager()?;
    let leader = *manager.consensus().leader().borrow();
    leader.map(|leader| leader.id)
}

pub(crate) fn state(access: &Access, node: NodeId) -> NodeState {
    if node == access.local.node {
        return NodeState::Ready;
    }
    match access.gossip.states().borrow().get(&node) {
        Some(overlay_gossip::NodeState::Up) => NodeState::Ready,
        Some(overlay_gossip::NodeState::Failed) => NodeState::Down,
        Some(overlay_gossip::NodeState::Left) => NodeState::Disconnected,
        None => NodeState::Unknown,
    }
}

fn reachability(state: NodeState) -> Reachability {
    match state {
        NodeState::Ready => Reachability::Reachable,
        NodeState::Down | NodeState::Disconnected => Reachability::Unreachable,
        NodeState::Unknown => Reachability::Unknown,
    }
}
