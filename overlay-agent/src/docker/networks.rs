//! Docker's networks and the cluster's: which one stands for which, and what is missing on either side.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use ipnet::IpNet;
use overlay_api::{ApiError, ErrorKind};
use overlay_docker::{
    DRIVER,
    engine::{Engine, EngineError, EngineNetwork},
};
use overlay_model::{ClusterNetwork, subnet::overlap};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::{
    ORIGIN,
    adoption::{difference, request},
    driver::{DockerDriver, refusal},
    records::NetworkRecord,
};
use crate::handler::{create_network, remove_network};

/// Marks networks that the agent has made in Docker, and takes away again.
const MANAGED: &str = "overlay.managed";

/// Time until Docker is asked again for a network that it has just announced to the driver, and how long it may take until
/// Docker lists that one.
const SOON: Duration = Duration::from_millis(20);
const LISTED_WITHIN: Duration = Duration::from_secs(5);

/// Time until networks are tried again that could not be used.
const MISFIT_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which a network that Docker's swarm has no longer leaves the cluster, too. A manager of Docker's may hear of
/// a new one later than the cluster does.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// Keeps the networks of both sides in line.
pub(super) struct Networks<'a> {
    driver: &'a DockerDriver,
    engine: &'a Engine,
    /// The networks for which Docker was last brought in line.
    followed: Option<Vec<ClusterNetwork>>,
    /// Names that other networks of Docker have.
    taken: BTreeSet<String>,
    /// Networks of the cluster that Docker's swarm has no longer, and since when.
    gone: BTreeMap<String, Instant>,
    /// When to look again, though nothing has happened.
    next: Option<Instant>,
    /// Until when Docker may not list a network that it has announced.
    all_listed_at: Instant,
}

impl<'a> Networks<'a> {
    pub(super) fn new(driver: &'a DockerDriver, engine: &'a Engine) -> Self {
        Self {
            driver,
            engine,
            followed: None,
            taken: BTreeSet::new(),
            gone: BTreeMap::new(),
            next: None,
            all_listed_at: Instant::now(),
        }
    }

    /// Docker has announced a network to the driver.
    pub(super) fn expect_new(&mut self) {
        self.all_listed_at = Instant::now() + LISTED_WITHIN;
        self.followed = None;
    }

    /// Docker may have other networks than before.
    pub(super) fn look_again(&mut self) {
        self.followed = None;
    }

    /// Waits until it is time to look again.
    pub(super) fn next_look(&self) -> impl Future<Output = ()> + use<> {
        let next = self.next;
        async move {
            match next {
                Some(next) => tokio::time::sleep_until(next).await,
                None => pending().await,
            }
        }
    }

    /// Has Docker know the networks of the cluster, and the cluster those that were made with Docker.
    pub(super) async fn bring_in_line(&mut self) -> Result<(), EngineError> {
        if self.driver.agent.plane().is_err() && self.driver.agent.is_resuming() {
            return Ok(());
        }
        let networks = self.driver.networks();
        if self.followed.as_ref() == Some(&networks) {
            return Ok(());
        }
        self.next = None;
        let mut present = self.engine.networks().await?;
        let records = &self.driver.records.networks;
        present.retain(|found| is_ours(found) || records.get(&found.id).is_some());
        for network in &present {
            self.adopt(network).await;
        }
        let listed: BTreeSet<&String> = present.iter().map(|found| &found.id).collect();
        self.driver.records.misfits.send_if_modified(|misfits| {
            let count = misfits.len();
            misfits.retain(|id, _| listed.contains(id));
            misfits.len() < count
        });
        let now = Instant::now();
        for (id, record) in records.all() {
            if listed.contains(&id) {
                continue;
            }
            if now >= self.all_listed_at {
                debug!(id, "Docker has removed the network without a word");
                drop(records.take(&id));
            } else if record.network.is_none() {
                self.next = Some(now + SOON);
            }
        }
        if self.driver.is_for_swarm() {
            self.remove_gone(&present).await?;
        } else {
            self.change_docker(&present).await?;
        }
        if !self.driver.records.misfits.borrow().is_empty() {
            let again = Instant::now() + MISFIT_INTERVAL;
            self.next = Some(self.next.map_or(again, |next| next.min(again)));
        }
        self.followed = Some(self.driver.networks());
        Ok(())
    }

    /// Finds the network of the cluster for one that was made with Docker; makes it if there is none.
    async fn adopt(&self, found: &EngineNetwork) {
        let records = &self.driver.records.networks;
        let known = records.get(&found.id);
        if known
            .as_ref()
            .is_some_and(|record| record.network.is_some())
        {
            return;
        }
        let record = known.unwrap_or_else(|| record(found));
        let name = record.network.clone();
        let name = name.unwrap_or_else(|| found.name.clone());
        let outcome = match self.counterpart(&record, &name, found).await {
            Ok(is_origin) => {
                let adopted = NetworkRecord {
                    network: Some(name.clone()),
                    is_origin,
                    ..record
                };
                let kept = records.put(&found.id, adopted);
                kept.map_err(|error| ApiError::internal(&error).error)
            }
            Err(reason) => Err(reason),
        };
        self.driver
            .records
            .misfits
            .send_modify(|misfits| match outcome {
                Ok(()) => {
                    info!(
                        network = name,
                        "stands for the cluster's network of this name"
                    );
                    misfits.remove(&found.id);
                }
                Err(reason) => {
                    if misfits.get(&found.id) != Some(&reason) {
                        warn!(network = name, reason, "cannot be used");
                    }
                    misfits.insert(found.id.clone(), reason);
                }
            });
    }

    /// Makes sure that the cluster has this network; returns whether it had to be made.
    async fn counterpart(
        &self,
        record: &NetworkRecord,
        name: &str,
        found: &EngineNetwork,
    ) -> Result<bool, String> {
        if self.driver.network(name).is_err() {
            let is_for_swarm = self.driver.is_for_swarm();
            let mut request = request(record, name, is_for_swarm);
            request.labels.clone_from(&found.labels);
            if is_for_swarm {
                let origin = (ORIGIN.to_owned(), found.id.clone());
                request.labels.extend([origin]);
            }
            self.make_room(&found.id, &record.subnets).await;
            match create_network(&self.driver.agent, request).await {
                // Another host was faster.
                Err(error) if error.kind == ErrorKind::Conflict && self.comes(name).await => {}
                Err(error) => return Err(refusal(error).0),
                Ok(_) => return Ok(true),
            }
        }
        let known = self.driver.network(name).ok();
        let difference = known.and_then(|known| difference(record, &known));
        difference.map_or(Ok(false), |difference| {
            Err(format!(
                "network {name} of the cluster is another one: {difference}; remove Docker's with `docker network rm \
                 {name}`, or the cluster's with `overlay network rm {name}`"
            ))
        })
    }

    /// Docker's swarm uses a subnet again as soon as its network is removed. The cluster has that network a little longer.
    async fn make_room(&self, id: &str, subnets: &[IpNet]) {
        for known in self.driver.networks() {
            let origin = known.labels.get(ORIGIN);
            let mut taken = known.network.subnets.iter();
            if origin.is_some_and(|origin| origin != id)
                && taken.any(|taken| subnets.iter().any(|subnet| overlap(*subnet, *taken)))
                && let Err(error) = remove_network(&self.driver.agent, &known.network.name).await
            {
                debug!(network = known.network.name, %error, "stays for now");
            }
        }
    }

    /// Whether this node hears soon of a network that another one has made.
    async fn comes(&self, name: &str) -> bool {
        for _ in 0..50 {
            if self.driver.network(name).is_ok() {
                return true;
            }
            sleep(SOON).await;
        }
        false
    }

    /// Makes and removes networks in Docker.
    async fn change_docker(&mut self, present: &[EngineNetwork]) -> Result<(), EngineError> {
        let Plan { create, remove } = plan(&self.driver.networks(), present);
        for network in remove {
            match self.engine.remove_network(&network.id).await {
                Ok(()) => info!(network = network.name, "taken out of Docker"),
                Err(EngineError::Refused { message, .. }) => {
                    debug!(network = network.name, message, "stays in Docker");
                }
                Err(error) => return Err(error),
            }
        }
        for network in create {
            match self.engine.create_network(&network).await {
                Ok(()) => {
                    self.taken.remove(&network.name);
                    info!(network = network.name, "made in Docker");
                }
                Err(EngineError::Refused { message, .. }) => {
                    if self.taken.insert(network.name.clone()) {
                        warn!(
                            network = network.name,
                            message, "could not be made in Docker"
                        );
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Removes networks of the cluster that Docker's swarm has no longer, as soon as nobody uses them. Only managers of
    /// both swarms know and may do that.
    async fn remove_gone(&mut self, present: &[EngineNetwork]) -> Result<(), EngineError> {
        if self.engine.services().await?.is_none() {
            return Ok(());
        }
        let is_present = |origin: &String| present.iter().any(|found| found.id == *origin);
        let networks = self.driver.networks().into_iter();
        let gone = networks.filter(|known| {
            let origin = known.labels.get(ORIGIN);
            origin.is_some_and(|origin| !is_present(origin))
        });
        let names: BTreeSet<String> = gone.map(|known| known.network.name).collect();
        self.gone.retain(|name, _| names.contains(name));
        let now = Instant::now();
        for name in names {
            let since = *self.gone.entry(name.clone()).or_insert(now);
            self.next = Some(now + GONE_AFTER);
            if now.duration_since(since) < GONE_AFTER {
                continue;
            }
            match remove_network(&self.driver.agent, &name).await {
                Ok(_) => info!(network = name, "removed, as in Docker's swarm"),
                Err(error) => debug!(network = name, %error, "stays for now"),
            }
        }
        Ok(())
    }
}

fn is_ours(found: &EngineNetwork) -> bool {
    found.driver.split(':').next() == Some(DRIVER)
}

/// What Docker reports of a network that the agent has no record of, such as after a new installation.
fn record(found: &EngineNetwork) -> NetworkRecord {
    let subnets = found.subnets.iter();
    NetworkRecord {
        subnets: subnets.clone().map(|(subnet, _)| *subnet).collect(),
        gateways: subnets.filter_map(|(_, gateway)| *gateway).collect(),
        is_internal: found.is_internal,
        network: found.network.clone(),
        ..NetworkRecord::default()
    }
}

/// What to change in Docker.
#[derive(Debug, Default, Eq, PartialEq)]
struct Plan {
    create: Vec<EngineNetwork>,
    remove: Vec<EngineNetwork>,
}

/// Each attachable network of the cluster is in Docker once. One that the cluster has no longer, or has otherwise, goes,
/// if the agent made it.
fn plan(networks: &[ClusterNetwork], present: &[EngineNetwork]) -> Plan {
    let attachable = networks
        .iter()
        .filter(|known| known.attachable && !known.ingress);
    let wanted: Vec<EngineNetwork> = attachable.map(in_docker).collect();
    let is_same = |wanted: &EngineNetwork, found: &EngineNetwork| {
        wanted.name == found.name && wanted.subnets == found.subnets
    };
    let outdated = |found: &&EngineNetwork| {
        found.labels.contains_key(MANAGED) && !wanted.iter().any(|wanted| is_same(wanted, found))
    };
    let remove: Vec<EngineNetwork> = present.iter().filter(outdated).cloned().collect();
    let stays = |wanted: &EngineNetwork| {
        let mut present = present.iter().filter(|found| !remove.contains(found));
        present.any(|found| found.name == wanted.name || found.network == wanted.network)
    };
    Plan {
        create: wanted
            .iter()
            .filter(|wanted| !stays(wanted))
            .cloned()
            .collect(),
        remove,
    }
}

fn in_docker(known: &ClusterNetwork) -> EngineNetwork {
    let network = &known.network;
    let gateways = network.gateways.iter().copied().map(Some);
    let mut labels = known.labels.clone();
    labels.insert(MANAGED.to_owned(), "true".to_owned());
    EngineNetwork {
        id: String::new(),
        name: network.name.clone(),
        driver: DRIVER.to_owned(),
        network: Some(network.name.clone()),
        subnets: network.subnets.iter().copied().zip(gateways).collect(),
        is_internal: known.internal,
        labels,
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::{Network, Vni};

    use super::*;

    fn network(name: &str, third: u8) -> ClusterNetwork {
        let network = Network {
            name: name.to_owned(),
            vni: Vni::try_from(u32::from(third)).unwrap(),
            subnets: vec![format!("10.0.{third}.0/24").parse().unwrap()],
            gateways: vec![[10, 0, third, 1].into()],
            mtu: None,
        };
        ClusterNetwork::configured(network, false, false)
    }

    fn names(networks: &[EngineNetwork]) -> Vec<&str> {
        networks
            .iter()
            .map(|network| network.name.as_str())
            .collect()
    }

    #[test]
    fn docker_gets_every_attachable_network_once() {
        let for_services = ClusterNetwork {
            attachable: false,
            ..network("services", 3)
        };
        let networks = [network("blue", 1), network("red", 2), for_services];
        let red = in_docker(&networks[1]);

        let Plan { create, remove } = plan(&networks, std::slice::from_ref(&red));

        assert_eq!((names(&create), names(&remove)), (vec!["blue"], vec![]));
        assert_eq!(
            plan(&networks, &[red, in_docker(&networks[0])]),
            Plan::default()
        );
    }

    #[test]
    fn a_network_that_the_cluster_has_otherwise_is_replaced_if_the_agent_made_it() {
        let before = in_docker(&network("blue", 1));
        let gone = in_docker(&network("green", 9));
        let by_hand = EngineNetwork {
            labels: BTreeMap::new(),
            ..in_docker(&network("red", 8))
        };

        let Plan { create, remove } = plan(
            &[network("blue", 2), network("red", 3)],
            &[before, gone, by_hand],
        );

        assert_eq!(names(&create), ["blue"]);
        assert_eq!(names(&remove), ["blue", "green"]);
    }
}
