//! `overlay explain`: predicts whether a packet would arrive. Looks up the maps as the eBPF programs do, and reports
//! each step up to the one that decides.

mod delivery;
mod egress;
mod host;
mod ingress;
mod ipsec;
mod outside;
mod port;
mod published;
mod query;
mod service;
mod steps;
mod switch;

use overlay_api::{ApiError, types::Explanation};
use query::Query;
use steps::Steps;

use crate::shared::Shared;

pub(crate) fn explain(
    shared: &Shared,
    source: &str,
    destination: &str,
    network: Option<&str>,
) -> Result<Explanation, ApiError> {
    let (destination, port) = port::split(destination)?;
    let inspector = shared
        .inspect()
        .map_err(|error| ApiError::internal(&error))?;
    if let (Ok(client), Ok(address), Some(port)) = (source.parse(), destination.parse(), port)
        && network.is_none()
        && published::is_external(shared, client, address)
    {
        return published::explain(shared, &inspector, client, port.at(address));
    }
    let mut steps = Steps::default();
    let query = Query::resolve(shared, (source, destination), port, network, &mut steps)?;
    let walked = match (&query.source.endpoint, &query.destination.endpoint) {
        (Some(_), _) => egress::walk(shared, &inspector, &query, &mut steps),
        (None, Some(_)) => ingress::walk(shared, &inspector, &query, &mut steps),
        (None, None) => return Err(query.not_on_this_node()),
    };
    let arrives = walked.map_err(|error| ApiError::internal(&error))?;
    Ok(Explanation {
        source: query.source.to_string(),
        destination: query.destination.to_string(),
        network: query.network.name.clone(),
        arrives,
        steps: steps.into_vec(),
    })
}
