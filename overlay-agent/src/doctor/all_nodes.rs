//! `overlay doctor --all-nodes`: a manager collects the findings of every node.

use std::{future::pending, sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream};
use overlay_api::{
    ApiError,
    types::{Check, CheckVerdict, NodeState},
};
use overlay_model::Member;
use tokio::time::{Instant, sleep, timeout_at};

use super::{diagnose, docker_swarm::ready_nodes, fail, failure, finding, ok, warn};
use crate::{
    agent::Agent,
    status::{
        managers::observed_nodes,
        nodes::{members, state},
    },
    swarm::{Access, questions::Question},
};

const NAME: &str = "node";

/// Less than the command waits.
const TIMEOUT: Duration = Duration::from_secs(50);

/// Time between two questions to a node that is at work.
const INTERVAL: Duration = Duration::from_millis(200);

const NODES_AT_ONCE: usize = 32;

pub(crate) async fn collect(agent: &Agent) -> Result<Vec<Check>, ApiError> {
    let (access, deadline) = (agent.manager()?, Instant::now() + TIMEOUT);
    let present = members(&access)
        .into_iter()
        .filter(|(_, is_present)| *is_present);
    let (access, ready) = (&access, &ready_nodes(agent, &access).await);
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
            timeout_at(deadline, ask(access, &node, ready.contains(&node.id)))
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
    let Ok(mut memberships) = agent.lifecycle().map(|it| it.subscribe()) else {
        return pending().await;
    };
    loop {
        let questions = memberships
            .borrow_and_update()
            .as_ref()
            .map(|it| Arc::clone(&it.questions));
        let serving = async {
            while let Some(questions) = &questions {
                let requests = questions.diagnoses.next().await;
                questions
                    .diagnoses
                    .finish(&requests, &findings(&agent).await);
            }
            pending::<()>().await;
        };
        tokio::select! {
            () = serving => {}
            // The lifecycle keeps the sender.
            _ = memberships.changed() => {}
        }
    }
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

async fn ask(access: &Access, node: &Member, is_ready_in_docker: bool) -> Vec<Check> {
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
    while let Some(answer) = access
        .questions
        .ask::<Option<_>>(node.id, question.clone())
        .await
    {
        match answer {
            Some(findings) => return findings,
            None => sleep(INTERVAL).await,
        }
    }
    let observed = observed_nodes(access)
        .await
        .into_iter()
        .find(|it| it.id == node.id);
    let version = observed.and_then(|it| it.description.engine_version);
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
