//! What only Docker's managers know. Other nodes get empty answers, and another check reports a Docker that gives none.

use std::{collections::BTreeSet, time::Duration};

use overlay_docker::engine::Engine;
use overlay_model::{Member, NodeId};

use crate::{agent::Agent, member::Access, status::nodes::members};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Our nodes that Docker counts as ready, and so gives tasks.
pub(super) async fn ready_nodes(agent: &Agent, access: &Access) -> BTreeSet<NodeId> {
    if !agent.settings.docker.is_for_swarm || agent.manager().is_err() {
        return BTreeSet::new();
    }
    let asking = async |engine: Engine| Ok(engine.nodes().await?.objects);
    let nodes = agent.docker.client.ask(TIMEOUT, asking).await;
    let ready = nodes.iter().flatten().filter(|node| node.is_ready);
    let ready: BTreeSet<&str> = ready.map(|node| node.id.as_str()).collect();
    let is_ready = |member: &Member| member.docker_node().is_some_and(|id| ready.contains(id));
    let members = members(access).into_iter().map(|(member, _)| member);
    members.filter(is_ready).map(|member| member.id).collect()
}
