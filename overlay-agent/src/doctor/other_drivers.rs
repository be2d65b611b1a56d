//! Our labels and options on Docker's objects that are on no network of this driver, where nothing reads them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use overlay_api::types::Check;
use overlay_docker::{
    engine::{EngineError, EngineNetwork, EngineService, ListedContainer},
    is_our_driver,
};
use overlay_model::{
    ClusterNetwork,
    spelling::{likely_key, likely_label},
};
use tokio::time::timeout;

use super::{some_of, warn};
use crate::agent::Agent;

const NAME: &str = "labels";

const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Objects {
    networks: Vec<EngineNetwork>,
    /// Only managers know them.
    services: Vec<EngineService>,
    /// Those that run, and that the agent has not attached behind Docker's back.
    containers: Vec<ListedContainer>,
}

/// Another check reports a Docker that does not answer.
pub(super) async fn checks(agent: &Agent) -> Vec<Check> {
    let (docker, mut objects) = (&agent.settings.docker, Objects::default());
    if !docker.is_there() {
        return Vec::new();
    }
    let asking = async {
        let engine = agent.docker.client.engine().await?;
        let (local, containers) = tokio::try_join!(engine.local_node(), engine.running())?;
        let services = if local.swarm.is_some() && local.is_manager {
            engine.services().await?.objects
        } else {
            Vec::new()
        };
        // Last, so that it has the networks of all others.
        let networks = engine.networks().await?.objects;
        objects = Objects {
            networks,
            services,
            containers: containers.objects,
        };
        Ok::<_, EngineError>(())
    };
    drop(timeout(TIMEOUT, asking).await);
    if let Ok(plane) = agent.plane() {
        let attached: BTreeSet<String> = plane
            .shared
            .directory()
            .iter()
            .map(|it| it.name.clone())
            .collect();
        objects.containers.retain(|it| !attached.contains(&it.name));
    }
    objects.findings()
}

impl Objects {
    fn findings(&self) -> Vec<Check> {
        // Docker Swarm lists a network without its driver until it has allocated it.
        let foreign = self
            .networks
            .iter()
            .filter(|it| !it.driver.is_empty() && !is_our_driver(&it.driver));
        let ids: BTreeSet<&String> = foreign.clone().map(|it| &it.id).collect();
        let services = self
            .services
            .iter()
            .filter(|it| it.networks.keys().all(|id| ids.contains(id)));
        let services = services.filter_map(|it| describe("service", &it.name, &it.labels));
        let containers = self.containers.iter().filter(|it| {
            it.swarm_service.is_none()
                && it
                    .endpoints
                    .iter()
                    .all(|endpoint| ids.contains(&endpoint.network))
        });
        let containers =
            containers.filter_map(|it| describe("container", it.name.as_str(), &it.labels));
        let users: Vec<String> = services.chain(containers).collect();
        let networks = foreign.filter_map(|it| {
            let is_ours =
                |key: &&String| likely_key(key).is_some() || *key == ClusterNetwork::DIRECT_ROUTING;
            let key = it.options.keys().chain(it.labels.keys()).find(is_ours)?;
            Some(format!("network {} ({key})", it.name))
        });
        let networks: Vec<String> = networks.collect();

        let mut checks = Vec::new();
        if !users.is_empty() {
            checks.push(warn(
                NAME,
                format!("labels and network policies have no effect without a network of this driver: {}", some_of(&users)),
                "move their networks to this driver with `overlay migrate`, or remove the labels; changing `driver:` does not \
                 change a network that exists",
            ));
        }
        if !networks.is_empty() {
            checks.push(warn(
                NAME,
                format!(
                    "options of this driver have no effect on networks of other drivers: {}",
                    some_of(&networks)
                ),
                "move the networks to this driver with `overlay migrate`",
            ));
        }
        checks
    }
}

/// `None` if it has no label that is ours, or nearly ours.
fn describe(kind: &str, name: &str, labels: &BTreeMap<String, String>) -> Option<String> {
    let ours: Vec<&str> = labels
        .keys()
        .map(String::as_str)
        .filter(|key| likely_label(key).is_some())
        .collect();
    (!ours.is_empty()).then(|| format!("{kind} {name} ({})", ours.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_services_that_are_known_to_lack_our_networks_are_named() {
        let network = |id: &str, driver: &str| EngineNetwork {
            id: id.to_owned(),
            name: id.to_owned(),
            driver: driver.to_owned(),
            options: [("allow-from".to_owned(), "stack".to_owned())].into(),
            ..EngineNetwork::default()
        };
        let service = |name: &str, label: &str, networks: &[&str]| EngineService {
            name: name.to_owned(),
            labels: [(label.to_owned(), "none".to_owned())].into(),
            networks: networks
                .iter()
                .map(|id| ((*id).to_owned(), Vec::new()))
                .collect(),
            ..EngineService::default()
        };
        let objects = Objects {
            networks: vec![
                network("old", "overlay"),
                network("new", "overlay-ebpf:latest"),
                network("fresh", ""),
            ],
            services: vec![
                service("db", "overlay.allow-from", &["old"]),
                service("job", "overlay_allow_to", &[]),
                service("moving", "overlay.allow-from", &["old", "new"]),
                service("early", "overlay.allow-from", &["fresh"]),
                service("plain", "traefik.enable", &["old"]),
            ],
            containers: Vec::new(),
        };

        let findings = objects.findings();

        let named = findings
            .iter()
            .map(|it| it.detail.split_once(": ").unwrap().1);
        assert_eq!(
            named.collect::<Vec<_>>(),
            [
                "service db (overlay.allow-from), service job (overlay_allow_to)",
                "network old (allow-from)"
            ]
        );
    }
}
