//! Moves the containers that are no tasks. Only their own dockerd can do that, so a manager asks each node's agent.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use overlay_api::ApiError;
use overlay_docker::{
    engine::{Engine, ListedContainer},
    files,
};
use overlay_model::{Member, chain, policy};
use tokio::time::timeout;

use super::{leg::is_traefik, survey::unavailable};
use crate::{
    agent::Agent,
    member::{
        deferred,
        migration::{Action, Leg, PlainContainer, Report},
        questions::{Question, Questions},
    },
};

/// Docker may take a second or more for each container.
const TIMEOUT: Duration = Duration::from_mins(5);

/// Answers the managers. Never ends.
pub(crate) async fn serve(agent: Arc<Agent>) {
    let (work, select) = (
        async |(action, leg): (Action, Leg)| act(&agent, action, &leg).await,
        |it: &Questions| Arc::clone(&it.migrations),
    );
    deferred::serve(agent.lifecycle().ok(), select, work).await;
}

/// Each node's report, with its name.
pub(super) async fn ask(
    agent: &Agent,
    nodes: &[Member],
    action: Action,
    leg: &Leg,
) -> Result<Vec<(String, Report)>, ApiError> {
    let asking = nodes.iter().map(|it| ask_one(agent, it, action, leg));
    join_all(asking).await.into_iter().collect()
}

async fn ask_one(
    agent: &Agent,
    node: &Member,
    action: Action,
    leg: &Leg,
) -> Result<(String, Report), ApiError> {
    let (access, name) = (agent.access()?, &node.hostname);
    let report = if node.id == access.local.node {
        act(agent, action, leg).await
    } else {
        let question = Question::Migration(rand::random(), action, leg.clone());
        let asking = access.questions.ask_until_done(node.id, question);
        let answer = timeout(TIMEOUT, asking).await.ok().flatten();
        answer.ok_or_else(|| {
            ApiError::unavailable(format!("the agent of node {name} does not answer"))
                .with_help("start it, or upgrade it to 0.8.0 or later")
        })?
    };
    match report {
        Ok(report) => Ok((name.clone(), report)),
        Err(failure) => Err(ApiError {
            error: format!("on node {name}: {}", failure.error),
            ..failure
        }),
    }
}

async fn act(agent: &Agent, action: Action, leg: &Leg) -> Result<Report, ApiError> {
    // Without Docker Swarm, a worker can create networks.
    if !leg.is_genuine() || !agent.serves_docker_swarm() {
        return Err(ApiError::forbidden(
            "containers only move to a network's temporary one, and back",
        ));
    }
    let engine = agent.docker.client.engine().await.map_err(unavailable)?;
    let (source, destination) = (&leg.source.name, &leg.destination.name);
    let mut report = Report::default();
    if action == Action::Look {
        let networks = engine.networks().await.map_err(unavailable)?.objects;
        report.has_source = networks.iter().any(|it| it.name == *source);
        return Ok(report);
    }
    let listed = engine.containers_on(&[source, destination]).await;
    for container in listed.map_err(unavailable)? {
        if container.swarm_service.is_none() {
            visit(&engine, &container, (action, leg), &mut report).await?;
        }
    }
    if action == Action::Examine {
        let plane = agent.plane()?;
        let directory = plane.shared.directory();
        let foreign = directory
            .iter()
            .filter(|it| it.network == *source && !it.is_dockers);
        report.obstacles.extend(foreign.map(|it| {
            format!(
                "Docker does not know the endpoint {0}; run `overlay detach {0}` there first",
                it.name
            )
        }));
    }
    Ok(report)
}

async fn visit(
    engine: &Engine,
    container: &ListedContainer,
    (action, leg): (Action, &Leg),
    report: &mut Report,
) -> Result<(), ApiError> {
    let ListedContainer {
        id, name, labels, ..
    } = container;
    let (source, destination) = (&leg.source.name, &leg.destination.name);
    let found = match engine.connections(id).await {
        Err(error) if error.is_not_found() => return Ok(()),
        found => found.map_err(unavailable)?,
    };
    let (on_source, has_joined) = (
        found.endpoints.get(source),
        found.endpoints.contains_key(destination),
    );
    let has_others = found
        .endpoints
        .keys()
        .any(|it| it != source && it != destination);
    report.containers.push(PlainContainer {
        name: name.clone(),
        is_traefik: is_traefik(&found.image),
        may_confuse_traefik: has_others && labels.keys().any(|it| it.starts_with("traefik.")),
        has_policy: policy::is_in_labels(labels),
    });
    let Some(endpoint) = on_source else {
        return Ok(());
    };
    let changed = match action {
        Action::Join if !has_joined => {
            let mut endpoint = endpoint.clone();
            endpoint.aliases = leg.aliases(name, &endpoint.aliases);
            engine.connect_container(id, destination, &endpoint).await
        }
        Action::Leave if has_joined => engine.disconnect_container(id, source).await,
        Action::Examine
            if found.first_network != *source
                && leg.source.id.starts_with(&found.first_network) =>
        {
            report.obstacles.push(format!(
                "container {name} names network {source} by its ID, which will change; create it again with `--network {source}`"
            ));
            return Ok(());
        }
        Action::Examine => {
            let root = engine.local_node().await.map_err(unavailable)?.root;
            let fixed = files::fixed_address(&root, id.as_str(), source).map_err(|error| {
                ApiError::unavailable(format!(
                    "could not read Docker's file of container {name}: {error}"
                ))
            })?;
            report.obstacles.extend(fixed.map(|address| format!(
                "container {name} has the fixed address {address}, which it would lose; disconnect it first, and connect it again \
                 afterwards"
            )));
            return Ok(());
        }
        Action::Look | Action::Join | Action::Leave => return Ok(()),
    };
    changed.map_err(|error| {
        ApiError::unavailable(format!(
            "could not move container {name}: {}",
            chain(&error)
        ))
    })?;
    report.changed.push(name.clone());
    Ok(())
}
