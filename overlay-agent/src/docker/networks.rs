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
use overlay_model::{ClusterNetwork, chain, subnet::overlap};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::{
    ORIGIN,
    adoption::{conflict, record, request},
    driver::{DockerDriver, driver_error},
    plan::{MANAGED, Plan, plan},
};
use crate::agent::docker::records::NetworkRecord;

/// Time until Docker is asked again for a network that it has just announced to the driver.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time until networks are tried again that could not be used.
const CONFLICT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Time after which a network that Docker's swarm has no longer leaves the cluster, too. A manager of Docker's may hear of
/// a new one later than the cluster does.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// Keeps the networks of both sides in sync.
pub(super) struct Networks<'a> {
    driver: &'a DockerDriver,
    engine: &'a Engine,
    /// The networks for which Docker was last synced.
    synced: Option<Vec<ClusterNetwork>>,
    /// Names that other networks of Docker have.
    taken: BTreeSet<String>,
    /// Networks of the cluster that Docker's swarm has no longer, and since when.
    gone: BTreeMap<String, Instant>,
    /// When to look again, though nothing has happened.
    next: Option<Instant>,
}

impl<'a> Networks<'a> {
    pub(super) fn new(driver: &'a DockerDriver, engine: &'a Engine) -> Self {
        Self {
            driver,
            engine,
            synced: None,
            taken: BTreeSet::new(),
            gone: BTreeMap::new(),
            next: None,
        }
    }

    /// Docker may have other networks than before.
    pub(super) fn invalidate(&mut self) {
        self.synced = None;
    }

    /// Waits until it is time to look again.
    pub(super) fn next_sync(&self) -> impl Future<Output = ()> + use<> {
        let next = self.next;
        async move {
            match next {
                Some(next) => tokio::time::sleep_until(next).await,
                None => pending().await,
            }
        }
    }

    /// Has Docker know the networks of the cluster, and the cluster those that were made with Docker.
    pub(super) async fn sync(&mut self) -> Result<(), EngineError> {
        if self.driver.agent.plane().is_err() && self.driver.agent.is_resuming() {
            return Ok(());
        }
        let networks = self.driver.networks();
        if self.synced.as_ref() == Some(&networks) {
            return Ok(());
        }
        self.next = None;
        let asked = Instant::now();
        let mut present = self.engine.networks().await?;
        let records = &self.driver.records.networks;
        present.retain(|found| is_ours(found) || records.get(&found.id).is_some());
        for network in &present {
            self.adopt(network).await;
        }
        let listed: BTreeSet<&String> = present.iter().map(|found| &found.id).collect();
        self.driver.records.conflicts.send_if_modified(|conflicts| {
            let count = conflicts.len();
            conflicts.retain(|id, _| listed.contains(id));
            conflicts.len() < count
        });
        let now = Instant::now();
        for (id, record) in records.all() {
            if listed.contains(&id) {
                continue;
            }
            if asked >= self.driver.all_listed_at() {
                debug!(id, "Docker removed a network without calling the driver");
                drop(records.take(&id));
            } else if record.network.is_none() {
                self.next = Some(now + POLL_INTERVAL);
            }
        }
        if self.driver.is_for_swarm() {
            self.remove_gone(&present).await?;
        } else {
            self.change_docker(&present).await?;
        }
        if !self.driver.records.conflicts.borrow().is_empty() {
            let again = Instant::now() + CONFLICT_RETRY_INTERVAL;
            self.next = Some(self.next.map_or(again, |next| next.min(again)));
        }
        self.synced = Some(self.driver.networks());
        Ok(())
    }

    /// Finds the network of the cluster for one that was made with Docker; makes it if there is none.
    async fn adopt(&self, found: &EngineNetwork) {
        let records = &self.driver.records.networks;
        let known = records.get(&found.id);
        if let Some(record) = &known
            && let Some(name) = &record.network
        {
            // The agent replaces the networks that it has made itself.
            if !found.labels.contains_key(MANAGED) {
                self.check_again(&found.id, record, name);
            }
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
        if outcome.is_ok() {
            info!(
                network = name,
                "linked a Docker network to the cluster network of the same name"
            );
        }
        self.set_conflict(&found.id, &name, outcome.err());
    }

    /// The cluster may have another network of this name by now than the one that was adopted.
    fn check_again(&self, id: &str, record: &NetworkRecord, name: &str) {
        let known = self.driver.network(name).ok();
        let conflict = known.and_then(|known| conflict(record, &known));
        if record.is_origin && conflict.is_some() {
            // Otherwise `docker network rm` would remove that other network.
            let orphan = NetworkRecord {
                is_origin: false,
                ..record.clone()
            };
            if let Err(error) = self.driver.records.networks.put(id, orphan) {
                warn!(
                    error = chain(&error),
                    network = name,
                    "could not save the record of a Docker network"
                );
            }
        }
        self.set_conflict(id, name, conflict);
    }

    /// Tells the driver why a network of Docker cannot be used, or that it can.
    fn set_conflict(&self, id: &str, name: &str, reason: Option<String>) {
        self.driver.records.conflicts.send_modify(|conflicts| {
            let Some(reason) = reason else {
                conflicts.remove(id);
                return;
            };
            if conflicts.get(id) != Some(&reason) {
                warn!(network = name, reason, "Docker network cannot be used");
            }
            conflicts.insert(id.to_owned(), reason);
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
            self.remove_overlapping(&found.id, &record.subnets).await;
            match self.driver.agent.create_network(request).await {
                // Another host was faster.
                Err(error)
                    if error.kind == ErrorKind::Conflict && self.wait_for_network(name).await => {}
                Err(error) => return Err(driver_error(error).0),
                Ok(_) => return Ok(true),
            }
        }
        let known = self.driver.network(name).ok();
        let conflict = known.and_then(|known| conflict(record, &known));
        conflict.map_or(Ok(false), Err)
    }

    /// Docker's swarm uses a subnet again as soon as its network is removed. The cluster has that network a little longer.
    async fn remove_overlapping(&self, id: &str, subnets: &[IpNet]) {
        for known in self.driver.networks() {
            let origin = known.labels.get(ORIGIN);
            let mut taken = known.network.subnets.iter();
            if origin.is_some_and(|origin| origin != id)
                && taken.any(|taken| subnets.iter().any(|subnet| overlap(*subnet, *taken)))
                && let Err(error) = self.driver.agent.remove_network(&known.network.name).await
            {
                debug!(network = known.network.name, %error, "could not remove an overlapping network yet");
            }
        }
    }

    /// Whether this node hears soon of a network that another one has made.
    async fn wait_for_network(&self, name: &str) -> bool {
        for _ in 0..50 {
            if self.driver.network(name).is_ok() {
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }

    /// Makes and removes networks in Docker.
    async fn change_docker(&mut self, present: &[EngineNetwork]) -> Result<(), EngineError> {
        let Plan { create, remove } = plan(&self.driver.networks(), present);
        for network in remove {
            match self.engine.remove_network(&network.id).await {
                Ok(()) => info!(network = network.name, "removed the network from Docker"),
                Err(EngineError::Refused { message, .. }) => {
                    debug!(
                        network = network.name,
                        message, "Docker refused to remove the network"
                    );
                }
                Err(error) => return Err(error),
            }
        }
        for network in create {
            match self.engine.create_network(&network).await {
                Ok(()) => {
                    self.taken.remove(&network.name);
                    info!(network = network.name, "created the network in Docker");
                }
                Err(EngineError::Refused { message, .. }) => {
                    if self.taken.insert(network.name.clone()) {
                        warn!(
                            network = network.name,
                            message, "could not create the network in Docker"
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
            match self.driver.agent.remove_network(&name).await {
                Ok(_) => info!(
                    network = name,
                    "removed a network that no longer exists in Docker's swarm"
                ),
                Err(error) => debug!(network = name, %error, "could not remove the network yet"),
            }
        }
        Ok(())
    }
}

fn is_ours(found: &EngineNetwork) -> bool {
    found.driver.split(':').next() == Some(DRIVER)
}
