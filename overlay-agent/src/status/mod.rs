//! Describes this node and its cluster in the types of the API. Changes nothing.

pub(crate) mod audits;
mod control_counts;
pub(crate) mod endpoints;
pub(crate) mod lanes;
pub(crate) mod limits;
pub(crate) mod local;
pub(crate) mod managers;
pub(crate) mod networks;
pub(crate) mod nodes;
pub(crate) mod services;
mod swarm;
pub(crate) mod traffic;

use overlay_api::{
    ApiError,
    types::{Stats, Status},
};
use overlay_datapath::bpf::{Counters, map_uses};

use crate::agent::Agent;

pub(crate) async fn status(agent: &Agent, is_verbose: bool) -> Result<Status, ApiError> {
    if agent.plane().is_err() {
        let locked = agent
            .lifecycle()
            .is_ok_and(|lifecycle| lifecycle.disk().is_locked());
        return Ok(local::waiting(agent, locked));
    }
    let cluster = match agent.access() {
        Ok(access) => {
            let short = if is_verbose {
                services::count_degraded(agent, &access).await
            } else {
                None
            };
            Some(swarm::status(&access, short, is_verbose).await?)
        }
        Err(_not_in_one) => None,
    };
    agent
        .blocking(|shared| {
            let uses = map_uses(&shared.pins, &shared.settings.limits);
            let uses = uses.map_err(|error| ApiError::internal(&error))?;
            Ok(Status {
                cluster,
                ..local::status(shared, &uses)
            })
        })
        .await
}

pub(crate) async fn stats(agent: &Agent) -> Result<Stats, ApiError> {
    let control = agent.access().map(|access| control_counts::counts(&access));
    let control = control.unwrap_or_default();
    agent
        .blocking(|shared| {
            let counters = Counters::read(&shared.pins);
            let counters = counters.map_err(|error| ApiError::internal(&error))?;
            Ok(Stats {
                control,
                ..local::stats(shared, &counters)
            })
        })
        .await
}
