//! `overlay doctor --all-nodes`: a manager collects the findings of every node.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use overlay_api::{
    ApiError,
    types::{Check, CheckVerdict, NodeInfo, NodeState},
};
use overlay_model::Member;
use tokio::{
    sync::OnceCell,
    time::{Instant, timeout_at},
};

use super::{diagnose, docker_swarm::ready_nodes, fail, failure, finding, ok, warn};
use crate::{
    agent::Agent,
    member::{
        Access, deferred,
        questions::{Question, Questions},
    },
    status::{
        managers::observed_nodes,
        nodes::{members, state},
    },
};

const NAME: &str = "node";

/// Less than the command waits.
const TIMEOUT: Duration = Duration::from_secs(50);

const NODES_AT_ONCE: usize = 32;

pub(crate) async fn collect(agent: &Agent) -> Result<Vec<Check>, ApiError> {
    if agent.settings.docker.is_for_swarm && agent.plane().is_err() && !agent.is_resuming() {
        let mut checks = diagnose(agent).await?;
        checks.push(warn(
            NAME,
            "the other nodes were not checked, because the cluster only forms with the first network of this driver",
            "run `docker network create --driver overlay-ebpf:latest check` on a manager, then repeat this command there",
        ));
        return Ok(checks);
    }
    let (access, deadline) = (agent.manager()?, Instant::now() + TIMEOUT);
    let present = members(&access)
        .into_iter()
        .filter(|(_, is_present)| *is_present);
    let (access, ready) = (&access, &ready_nodes(agent, &access).await);
    let observed = &OnceCell::new();
    let asking = stream::iter(present).map(|(node, _)| async move {
        let findings = if node.id == access.local.node {
            findings(agent).await
        } else {
            let late = |_elapsed| {
                vec![fail(
                    NAME,
                    "its checks took too long",
                    "run `overlay doctor` there",
                )]
            };
            timeout_at(
                deadline,
                ask(access, &node, ready.contains(&node.id), observed),
            )
            .await
            .unwrap_or_else(late)
        };
        let named = |check| Check {
            node: Some(node.hostname.clone()),
            ..check
        };
        findings.into_iter().map(named).collect::<Vec<_>>()
    });
    let mut all = asking.buffer_unordered(NODES_AT_ONCE).concat().await;
    all.sort_by(|one, other| one.node.cmp(&other.node));
    Ok(all)
}

/// Runs the checks that managers ask for. Never ends.
pub(crate) async fn serve(agent: Arc<Agent>) {
    let (work, select) = (
        |()| findings(&agent),
        |it: &Questions| Arc::clone(&it.diagnoses),
    );
    deferred::serve(agent.lifecycle().ok(), select, work).await;
}

/// This node's checks that have not passed, or one line that says so.
async fn findings(agent: &Agent) -> Vec<Check> {
    let mut checks = diagnose(agent)
        .await
        .unwrap_or_else(|error| vec![failure(NAME, error)]);
    let passed = ok(NAME, format!("all {} checks passed", checks.len()));
    checks.retain(|check| check.verdict != CheckVerdict::Ok);
    if checks.is_empty() {
        vec![passed]
    } else {
        checks
    }
}

/// `observed` is shared by all nodes that do not answer, because filling it takes a request to each manager.
async fn ask(
    access: &Access,
    node: &Member,
    is_ready_in_docker: bool,
    observed: &OnceCell<Vec<NodeInfo>>,
) -> Vec<Check> {
    let port = node.gossip.port();
    let remedy = format!(
        "run `overlay doctor` there, and check that port {port} is open for UDP and TCP in both directions"
    );
    if state(access, node.id) != NodeState::Ready {
        return vec![finding(
            is_ready_in_docker,
            NAME,
            "not checked: it is down",
            remedy,
        )];
    }
    let question = Question::Findings(rand::random());
    if let Some(findings) = access.questions.ask_until_done(node.id, question).await {
        return findings;
    }
    let nodes = observed.get_or_init(|| observed_nodes(access)).await;
    let described = nodes.iter().find(|it| it.id == node.id);
    let version = described.and_then(|it| it.description.engine_version.as_deref());
    // 0.1.0 names no version, and is never linked to Docker's nodes.
    vec![
        if version.map_or(is_ready_in_docker, |it| it == env!("CARGO_PKG_VERSION")) {
            fail(NAME, "not checked: it does not answer this manager", remedy)
        } else {
            warn(
                NAME,
                format!("not checked: it runs an earlier release, or port {port}/udp is closed"),
                "run `overlay doctor` there, or upgrade it",
            )
        },
    ]
}
