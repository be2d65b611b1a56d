//! What only Docker's managers know. Other nodes get empty answers, and another check reports a Docker that gives none.

use std::{collections::BTreeSet, time::Duration};

use overlay_docker::engine::{Engine, EngineError};
use overlay_model::{Member, NodeId};
use tokio::time::timeout;

use crate::{agent::Agent, member::Access, status::nodes::members};

const TIMEOUT: Duration = Duration::from_secs(5);

/// Our nodes that Docker counts as ready, and so gives tasks.
pub(super) async fn ready_nodes(agent: &Agent, access: &Access) -> BTreeSet<NodeId> {
    let nodes = ask(agent, async |engine: Engine| {
        Ok(engine.nodes().await?.objects)
    })
    .await;
    let ready = nodes.iter().filter(|node| node.is_ready);
    let ready: BTreeSet<&str> = ready.map(|node| node.id.as_str()).collect();
    let is_ready = |member: &Member| member.docker_node().is_some_and(|id| ready.contains(id));
    let members = members(access).into_iter().map(|(member, _)| member);
    members.filter(is_ready).map(|member| member.id).collect()
}

async fn ask<T: Default, F>(agent: &Agent, question: impl FnOnce(Engine) -> F) -> T
where
    F: Future<Output = Result<T, EngineError>>,
{
    let docker = &agent.settings.docker;
    if !docker.is_for_swarm || agent.manager().is_err() {
        return T::default();
    }
    let asking = async { question(Engine::connect(&docker.engine).await?).await };
    let answer = timeout(TIMEOUT, asking).await.ok();
    answer.and_then(Result::ok).unwrap_or_default()
}
