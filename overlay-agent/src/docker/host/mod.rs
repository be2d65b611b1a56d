//! The scope `host`: Docker has a local network for each attachable one of the cluster, and the reverse.

mod plan;

use std::{convert::Infallible, time::Duration};

use overlay_api::ApiError;
use overlay_docker::{
    PLUGIN,
    engine::{Engine, EngineError, EngineNetwork},
    link,
    message::CreateNetwork,
    plugin::ADDRESS_SPACE,
};
use overlay_model::{ClusterNetwork, chain};
use tracing::{info, warn};

use self::plan::{Plan, plan};
use super::{
    changes::ClusterChanges,
    networks::{Links, Networks, adoption},
};
use crate::{
    agent::{
        Agent,
        docker::records::{NetworkRecord, write_plugin_marker},
    },
    problems::Problem,
};

/// How long a call waits for an agent that has just started, and for a network. Docker itself waits longer.
pub(super) const TIMEOUTS: [Duration; 2] = [Duration::from_mins(1), Duration::from_secs(25)];

/// This file is in the run directory while the package is being removed. Its script takes the networks out of Docker.
const REMOVING: &str = "removing";

/// Fails if Docker may not create a network.
pub(super) fn admit(call: &CreateNetwork) -> Result<(), ApiError> {
    if call
        .ranges()
        .any(|range| range.address_space != ADDRESS_SPACE)
    {
        return Err(ApiError::bad_request(
            "Docker's address management would assign the same addresses on several hosts",
        )
        .with_help("add `--ipam-driver overlay-ebpf`"));
    }
    Ok(())
}

/// Removes a network from the cluster if it was created for this one of Docker's.
pub(super) async fn delete_network(agent: &Agent, record: NetworkRecord) {
    let Some(name) = record.network.filter(|_| record.is_origin) else {
        return;
    };
    // It comes back in Docker if the cluster keeps it.
    let removed = async { agent.remove_unused(&agent.network(&name)?).await };
    match removed.await {
        Ok(()) => info!(
            network = name,
            "removed the network from the cluster as well"
        ),
        Err(error) => info!(network = name, %error, "keeping the network in the cluster"),
    }
}

/// Keeps the networks of both sides in sync.
pub(super) async fn compare(agent: &Agent, engine: &Engine, links: &Links) -> Infallible {
    restart_for_plugin(agent, engine).await;
    let mut networks = Networks::new(agent, engine, links);
    let mut cluster = ClusterChanges::new(agent);
    loop {
        if let Some(known) = networks.begin() {
            let outcome = compare_once(&mut networks).await;
            networks.finish(known, outcome);
        }
        tokio::select! {
            () = cluster.next() => {}
            () = networks.changed() => {}
        }
    }
}

/// Docker still has the plugin if the data directory was lost, and has been told the scope of its swarm. The agent then ends, and
/// systemd starts it in that scope.
async fn restart_for_plugin(agent: &Agent, engine: &Engine) {
    let settings = &agent.settings;
    // The next agent finds the link, too, so this works on a full disk.
    if !link::leads_to(&settings.docker.driver).unwrap_or(false) {
        if !matches!(engine.has_plugin(PLUGIN).await, Ok(true)) {
            return;
        }
        if let Err(error) = write_plugin_marker(&settings.data_dir) {
            return warn!(
                error = chain(&error),
                "could not note that Docker has the plugin"
            );
        }
    }
    info!("Docker has the plugin for its swarm; restarting as its driver");
    agent.cancel.cancel();
}

async fn compare_once(networks: &mut Networks<'_>) -> Result<(), EngineError> {
    let listed = networks.list().await?;
    for found in &listed.ours {
        let record = networks.agent.docker.records.networks.get(&found.id);
        if let Some(record) = &record
            && let Some(name) = &record.network
        {
            networks.check_again(found, record, name);
        } else {
            let record = record.unwrap_or_else(|| adoption::record(found));
            let request = adoption::request(&record, found);
            networks.adopt(&found.id, record, request).await;
        }
    }
    if listed.all.unreadable.is_empty() {
        change_docker(networks, &listed.ours).await?;
    }
    Ok(())
}

/// Creates and removes networks in Docker.
async fn change_docker(
    networks: &mut Networks<'_>,
    present: &[EngineNetwork],
) -> Result<(), EngineError> {
    let mut known = networks.agent.networks();
    let is_of_docker = |known: &ClusterNetwork| known.docker_network().is_some();
    // In Docker Swarm, a local copy would take the name of the original.
    if known.iter().any(is_of_docker) && !networks.engine.local_node().await?.is_inactive {
        known.retain(|known| !is_of_docker(known));
    }
    let Plan { mut create, remove } = plan(&known, present);
    let removing = networks.agent.settings.run_dir.join(REMOVING);
    if !create.is_empty() && removing.exists() {
        create.clear();
        networks.retry(Problem::new(
            "networks are not created in Docker, because the package is being removed",
            format!(
                "if its removal was interrupted, repeat it or delete {}",
                removing.display()
            ),
        ));
    }
    for network in remove {
        match networks.engine.remove_network(&network.id).await {
            Ok(()) => info!(network = network.name, "removed the network from Docker"),
            Err(EngineError::Refused { message, .. }) => networks.retry(Problem::new(
                format!("network {} is gone from the cluster, but Docker refuses to remove it: {message}", network.name),
                "stop or disconnect its containers",
            )),
            Err(error) => return Err(error),
        }
    }
    for network in create {
        match networks.engine.create_network(&network).await {
            Ok(()) => info!(network = network.name, "created the network in Docker"),
            Err(EngineError::Refused { message, .. }) => networks.problems.push(Problem::new(
                format!(
                    "could not create network {} in Docker: {message}",
                    network.name
                ),
                "remove the conflicting network from Docker, or this one from the cluster",
            )),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}
