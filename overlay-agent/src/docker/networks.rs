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
    adoption::{misfit, record, request},
    driver::{DockerDriver, refusal},
    plan::{MANAGED, Plan, plan},
};
use crate::agent::docker::records::NetworkRecord;

/// Time until Docker is asked again for a network that it has just announced to the driver.
const SOON: Duration = Duration::from_millis(20);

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
        }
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
        let asked = Instant::now();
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
            if asked >= self.driver.all_listed_at() {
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
                "stands for the cluster's network of this name"
            );
        }
        self.note_misfit(&found.id, &name, outcome.err());
    }

    /// The cluster may have another network of this name by now than the one that was adopted.
    fn check_again(&self, id: &str, record: &NetworkRecord, name: &str) {
        let known = self.driver.network(name).ok();
        let misfit = known.and_then(|known| misfit(record, &known));
        if record.is_origin && misfit.is_some() {
            // Otherwise `docker network rm` would remove that other network.
            let orphan = NetworkRecord {
                is_origin: false,
                ..record.clone()
            };
            if let Err(error) = self.driver.records.networks.put(id, orphan) {
                warn!(
                    error = chain(&error),
                    network = name,
                    "could not note that it is gone"
                );
            }
        }
        self.note_misfit(id, name, misfit);
    }

    /// Tells the driver why a network of Docker cannot be used, or that it can.
    fn note_misfit(&self, id: &str, name: &str, reason: Option<String>) {
        self.driver.records.misfits.send_modify(|misfits| {
            let Some(reason) = reason else {
                misfits.remove(id);
                return;
            };
            if misfits.get(id) != Some(&reason) {
                warn!(network = name, reason, "cannot be used");
            }
            misfits.insert(id.to_owned(), reason);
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
            match self.driver.agent.create_network(request).await {
                // Another host was faster.
                Err(error) if error.kind == ErrorKind::Conflict && self.comes(name).await => {}
                Err(error) => return Err(refusal(error).0),
                Ok(_) => return Ok(true),
            }
        }
        let known = self.driver.network(name).ok();
        let misfit = known.and_then(|known| misfit(record, &known));
        misfit.map_or(Ok(false), Err)
    }

    /// Docker's swarm uses a subnet again as soon as its network is removed. The cluster has that network a little longer.
    async fn make_room(&self, id: &str, subnets: &[IpNet]) {
        for known in self.driver.networks() {
            let origin = known.labels.get(ORIGIN);
            let mut taken = known.network.subnets.iter();
            if origin.is_some_and(|origin| origin != id)
                && taken.any(|taken| subnets.iter().any(|subnet| overlap(*subnet, *taken)))
                && let Err(error) = self.driver.agent.remove_network(&known.network.name).await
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
            match self.driver.agent.remove_network(&name).await {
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
