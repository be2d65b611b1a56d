//! `overlay explain`: predicts whether a packet would arrive. Looks up the maps as the eBPF programs do, and reports
//! each step up to the one that decides.

mod delivery;
mod egress;
mod firewall;
mod host;
mod ingress;
mod ipsec;
mod listener;
mod outside;
mod path;
mod policy;
mod port;
mod published;
mod query;
pub(crate) mod remote;
mod service;
mod steps;
mod switch;
mod task_names;

use overlay_api::{
    ApiError,
    types::{Explain, Explanation},
};
use query::Query;
use steps::Steps;

use crate::{agent::Agent, member::known_claims, problems::Kind, shared::Shared};

pub(crate) async fn explain(agent: &Agent, mut call: Explain) -> Result<Explanation, ApiError> {
    port::split(&call.destination)?;
    if let (Ok(access), Ok(plane)) = (agent.access(), agent.plane()) {
        call = task_names::with_full_names(call, &known_claims(&access, &plane.shared).await);
    }
    match explain_here(agent, call.clone()).await {
        Ok(explanation) => Ok(explanation),
        Err(error) => remote::ask(agent, call).await.unwrap_or(Err(error)),
    }
}

async fn explain_here(agent: &Agent, call: Explain) -> Result<Explanation, ApiError> {
    let follow = move |shared: &Shared| {
        let mut steps = Steps::default();
        let walked = walk(
            shared,
            (&call.source, &call.destination),
            call.network.as_deref(),
            &mut steps,
        )?;
        Ok((walked, steps))
    };
    let ((mut explanation, query), mut steps) = agent.blocking(follow).await?;
    if let Some(query) = query {
        for endpoint in query
            .source
            .endpoint
            .iter()
            .chain(&query.destination.endpoint)
        {
            let Some(container) = agent.docker.inventory.in_namespace(&endpoint.netns) else {
                continue;
            };
            for listed in agent.problems.of(Kind::Policy, container.id.as_str()) {
                steps.note("policy", listed.problem.detail);
            }
        }
        explanation.arrives = explanation.arrives && policy::walk(agent, query, &mut steps).await?;
    }
    Ok(steps.finish(explanation))
}

/// Follows the packet through the maps. Also returns its query, unless it comes from a client of a published port.
fn walk(
    shared: &Shared,
    (source, destination): (&str, &str),
    network: Option<&str>,
    steps: &mut Steps,
) -> Result<(Explanation, Option<Query>), ApiError> {
    let (destination, port) = port::split(destination)?;
    let inspector = shared
        .inspect()
        .map_err(|error| ApiError::internal(&error))?;
    if let (Ok(client), Ok(address), Some(port)) = (source.parse(), destination.parse(), port)
        && network.is_none()
        && published::is_external(shared, client, address)
    {
        return Ok((
            published::explain(shared, &inspector, client, port.at(address), steps)?,
            None,
        ));
    }
    let query = Query::resolve(shared, (source, destination), port, network, steps)?;
    let walked = match (&query.source.endpoint, &query.destination.endpoint) {
        (Some(_), _) => egress::walk(shared, &inspector, &query, steps),
        (None, Some(_)) => ingress::walk(shared, &inspector, &query, steps),
        (None, None) => return Err(query.not_on_this_node(shared)),
    };
    let arrives = walked.map_err(|error| ApiError::internal(&error))?;
    if arrives {
        listener::check(shared, &[query.target()], port, steps);
    }
    let explanation = Explanation {
        source: query.source.to_string(),
        destination: query.destination.to_string(),
        network: query.network.name.clone(),
        arrives,
        steps: Vec::new(),
    };
    Ok((explanation, Some(query)))
}
