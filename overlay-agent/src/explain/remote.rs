//! On a manager, `explain` works for the containers of every node: it asks the node that has the source.

use std::{net::IpAddr, sync::Arc, time::Duration};

use overlay_api::{
    ApiError,
    types::{Explain, Explanation, Step, StepVerdict},
};
use overlay_model::{Claim, ClusterView, NodeId};
use tokio::time::timeout;

use super::{explain_here, port, task_names::with_full_names};
use crate::{
    agent::Agent,
    member::{
        all_claims, deferred,
        questions::{Question, Questions},
    },
};

const TIMEOUT: Duration = Duration::from_secs(15);

/// Answers the managers. Never ends.
pub(crate) async fn serve(agent: Arc<Agent>) {
    let (work, select) = (
        |call| explain_here(&agent, call),
        |it: &Questions| Arc::clone(&it.explanations),
    );
    deferred::serve(agent.lifecycle().ok(), select, work).await;
}

/// For a question that this node could not answer. `None` if no other node can, or this one is no manager.
pub(super) async fn ask(agent: &Agent, call: Explain) -> Option<Result<Explanation, ApiError>> {
    let (access, plane) = (agent.manager().ok()?, agent.plane().ok()?);
    let claims = all_claims(&access, &plane.shared).await;
    let full = with_full_names(call.clone(), &claims);
    let view = access.view.borrow().clone();
    let node = node_for(&full, &view, &claims, access.local.node)?;
    if node == access.local.node {
        return if full == call {
            None
        } else {
            Some(explain_here(agent, full).await)
        };
    }
    let name = &view.members.get(&node)?.hostname;
    let asking = access
        .questions
        .ask_until_done(node, Question::Explanation(rand::random(), full));
    let answer: Option<Result<Explanation, ApiError>> =
        timeout(TIMEOUT, asking).await.ok().flatten();
    let silent = || {
        let error = format!(
            "node {name} has {}, but does not answer; it may be down",
            call.source
        );
        Err(ApiError::unavailable(error).with_help("run this command on that node"))
    };
    Some(answer.unwrap_or_else(silent).map(|mut explanation| {
        let step = Step {
            step: "node".to_owned(),
            verdict: StepVerdict::Ok,
            detail: format!("node {name} has answered, so \"this node\" is {name} below"),
        };
        explanation.steps.insert(0, step);
        explanation
    }))
}

/// A node with the source, at best `this`. For a client from outside, the node whose address it asks.
fn node_for(
    call: &Explain,
    view: &ClusterView,
    claims: &[(NodeId, Claim)],
    this: NodeId,
) -> Option<NodeId> {
    let (source, address) = (call.source.as_str(), call.source.parse::<IpAddr>().ok());
    let vni = call
        .network
        .as_ref()
        .and_then(|name| view.network(name))
        .map(|it| it.network.vni);
    let is_source = |claim: &Claim| {
        let service = claim.task.and_then(|task| view.services.get(&task.service));
        let is_task = service.is_some_and(|it| {
            it.name == source || it.docker().aliases(claim.vni).any(|alias| alias == source)
        });
        let is_named = claim.name == source || claim.aliases.iter().any(|alias| alias == source);
        vni.is_none_or(|vni| vni == claim.vni)
            && (is_task || is_named || Some(claim.address) == address)
    };
    let nodes = claims
        .iter()
        .filter(|(_, claim)| is_source(claim))
        .map(|(node, _)| *node);
    nodes.min_by_key(|node| *node != this).or_else(|| {
        let asked: IpAddr = port::split(&call.destination).ok()?.0.parse().ok()?;
        let mut members = view.members.values().filter(|_| address.is_some());
        Some(
            members
                .find(|it| [it.data_path, it.control.ip()].contains(&asked))?
                .id,
        )
    })
}
