//! Migrations that have not finished, or that something has undone.

use std::time::Duration;

use overlay_api::types::Check;
use overlay_docker::{DOCKERS_DRIVER, engine::EngineNetwork};

use super::warn;
use crate::{
    agent::{Agent, temporary_network::stands_in_for},
    migration::record,
};

const NAME: &str = "migration";

const TIMEOUT: Duration = Duration::from_secs(5);

/// Only managers can tell.
pub(super) async fn checks(agent: &Agent) -> Vec<Check> {
    if !agent.serves_docker_swarm() || agent.manager().is_err() {
        return Vec::new();
    }
    let asking = agent.docker.client.ask(TIMEOUT, async |engine| {
        let networks = engine.networks().await?.objects;
        Ok(findings(&networks, &record::names(&engine).await?))
    });
    asking.await.unwrap_or_default()
}

fn findings(networks: &[EngineNetwork], migrated: &[String]) -> Vec<Check> {
    let begun: Vec<String> = networks
        .iter()
        .filter_map(|it| stands_in_for(&it.labels))
        .collect();
    let unfinished = begun.iter().map(|name| {
        warn(
            NAME,
            format!("the migration of network {name} has not finished"),
            format!("unless it is still running, run `overlay migrate {name}` to go on, with --back for Docker's driver"),
        )
    });
    let is_undone = |it: &&EngineNetwork| {
        it.driver == DOCKERS_DRIVER && migrated.contains(&it.name) && !begun.contains(&it.name)
    };
    let undone = networks.iter().filter(is_undone).map(|EngineNetwork { name, .. }| {
        warn(
            NAME,
            format!("network {name} was migrated, but has been created again with Docker's driver, which enforces no policy"),
            format!(
                "run `overlay migrate {name}`, and name the driver wherever the network is created; if it is to stay, run \
                 `overlay migrate --back {name}`"
            ),
        )
    });
    unfinished.chain(undone).collect()
}
