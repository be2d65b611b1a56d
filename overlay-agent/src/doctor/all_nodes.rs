//! `overlay doctor --all-nodes`: a manager collects the findings of every node. A node that cannot be checked fails.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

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

use super::{
    diagnose,
    earlier::Received,
    fail, failure,
    joining::{self, NAME},
    ok, some_of,
};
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

/// Less than the command waits.
const TIMEOUT: Duration = Duration::from_secs(50);

const NODES_AT_ONCE: usize = 32;

pub(crate) async fn collect(agent: &Agent) -> Result<Vec<Check>, ApiError> {
    let deadline = Instant::now() + TIMEOUT;
    let dockers = joining::await_nodes(agent).await;
    if agent.settings.docker.is_for_swarm && agent.plane().is_err() && !agent.is_resuming() {
        let mut checks = diagnose(agent).await?;
        let names: Vec<String> = dockers.into_iter().map(|it| it.0.hostname).collect();
        let unchecked = match names.len() {
            // Only a manager can list them.
            0 => "the other nodes".to_owned(),
            1 => return Ok(checks),
            _ => format!("the paths between {}", some_of(&names)),
        };
        checks.push(fail(
            NAME,
            format!("not checked: {unchecked}, because there is no cluster yet"),
            "run `overlay setup` on every node; on a manager, it forms the cluster and checks all nodes",
        ));
        return Ok(checks);
    }
    let access = agent.manager()?;
    let present = members(&access)
        .into_iter()
        .filter(|(_, is_present)| *is_present);
    let access = &access;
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
            timeout_at(deadline, ask(access, &node, observed))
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
    let checked: BTreeSet<_> = all.iter().filter_map(|it| it.node.clone()).collect();
    for (node, stage) in dockers {
        if stage.verdict != CheckVerdict::Ok && !checked.contains(&node.hostname) {
            all.push(Check {
                verdict: CheckVerdict::Fail,
                detail: format!("not checked: it {}", stage.detail),
                ..stage
            });
        }
    }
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
    // The listed problems may be from before the last node joined.
    agent.compare_swarm().await;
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
async fn ask(access: &Access, node: &Member, observed: &OnceCell<Vec<NodeInfo>>) -> Vec<Check> {
    let port = node.gossip.port();
    let remedy = format!(
        "run `overlay doctor` there, and check that port {port} is open for UDP and TCP in both directions"
    );
    if state(access, node.id) != NodeState::Ready {
        return vec![fail(NAME, "not checked: it is down", remedy)];
    }
    let question = Question::Findings(rand::random());
    let asking = access
        .questions
        .ask_until_done::<Vec<Received>>(node.id, question);
    if let Some(findings) = asking.await {
        return findings.into_iter().map(Check::from).collect();
    }
    let nodes = observed.get_or_init(|| observed_nodes(access)).await;
    let described = nodes.iter().find(|it| it.id == node.id);
    let version = described.and_then(|it| it.description.engine_version.as_deref());
    vec![if version == Some(env!("CARGO_PKG_VERSION")) {
        fail(NAME, "not checked: it does not answer this manager", remedy)
    } else {
        fail(
            NAME,
            "not checked: it does not answer this manager",
            format!("{remedy}, or upgrade it"),
        )
    }]
}
