//! `overlay explain`: predicts whether a packet would arrive. Looks up the maps as the eBPF programs do, and reports
//! each step up to the one that decides.

mod delivery;
mod egress;
mod host;
mod ingress;
mod ipsec;
mod listener;
mod outside;
mod policy;
mod port;
mod published;
mod query;
mod service;
mod steps;
mod switch;

use overlay_api::{
    ApiError,
    types::{Explain, Explanation},
};
use query::Query;
use steps::Steps;

use crate::{agent::Agent, problems::Kind, shared::Shared};

pub(crate) async fn explain(agent: &Agent, call: Explain) -> Result<Explanation, ApiError> {
    let follow = move |shared: &Shared| {
        walk(
            shared,
            &call.source,
            &call.destination,
            call.network.as_deref(),
        )
    };
    let (mut explanation, query) = agent.blocking(follow).await?;
    if let Some(query) = query {
        let mut steps = Steps::default();
        for endpoint in query
            .source
            .endpoint
            .iter()
            .chain(&query.destination.endpoint)
        {
            for listed in agent
                .problems
                .of(Kind::Policy, &endpoint.netns.to_string_lossy())
            {
                steps.note("policy", listed.problem.detail);
            }
        }
        explanation.arrives = explanation.arrives && policy::walk(agent, query, &mut steps).await?;
        explanation.steps.extend(steps.into_vec());
    }
    Ok(explanation)
}

/// Follows the packet through the maps. Also returns its query, unless it comes from a client of a published port.
fn walk(
    shared: &Shared,
    source: &str,
    destination: &str,
    network: Option<&str>,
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
            published::explain(shared, &inspector, client, port.at(address))?,
            None,
        ));
    }
    let mut steps = Steps::default();
    let query = Query::resolve(shared, (source, destination), port, network, &mut steps)?;
    let walked = match (&query.source.endpoint, &query.destination.endpoint) {
        (Some(_), _) => egress::walk(shared, &inspector, &query, &mut steps),
        (None, Some(_)) => ingress::walk(shared, &inspector, &query, &mut steps),
        (None, None) => return Err(query.not_on_this_node(shared)),
    };
    let arrives = walked.map_err(|error| ApiError::internal(&error))?
        && listener::walk(shared, &[query.target()], port, &mut steps);
    let explanation = Explanation {
        source: query.source.to_string(),
        destination: query.destination.to_string(),
        network: query.network.name.clone(),
        arrives,
        steps: steps.into_vec(),
    };
    Ok((explanation, Some(query)))
}
