//! Docker's networks and the cluster's: which one stands for which, and what is missing on either side.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    time::Duration,
};

use overlay_api::{ApiError, ErrorKind};
use overlay_docker::{
    engine::{Engine, EngineError, EngineNetwork},
    is_our_driver,
};
use overlay_model::{ClusterNetwork, chain};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use super::{
    ORIGIN,
    adoption::{conflict, of_all_hosts, record, request},
    driver::{DockerDriver, driver_error},
    membership::INVITATIONS,
    plan::{MANAGED, Plan, is_replaced, plan, predecessors},
    unreadable,
};
use crate::agent::docker::{
    problems::{Kind, Problem},
    records::NetworkRecord,
};

/// Time until Docker is asked again for a network that it has just announced to the driver.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time until networks are tried again that could not be used.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Time after which a network that Docker's swarm has no longer leaves the cluster, too, unless it is in the way. Docker's
/// list may have been incomplete.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// What the cluster has for a network that Docker lists.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Counterpart {
    Named(String),
    /// Nothing that can be used yet.
    Missing,
    /// The network belongs to another driver.
    Foreign,
}

/// Keeps the networks of both sides in sync.
pub(super) struct Networks<'a> {
    driver: &'a DockerDriver,
    engine: &'a Engine,
    /// The networks for which Docker was last synced.
    synced: Option<Vec<ClusterNetwork>>,
    /// By Docker's identifiers.
    counterparts: BTreeMap<String, Counterpart>,
    /// Networks of the cluster that Docker's swarm has no longer, and since when.
    gone: BTreeMap<String, Instant>,
    /// When to look again, though nothing has happened.
    next: Option<Instant>,
    /// Those of the sync that is under way.
    problems: Vec<Problem>,
}

impl<'a> Networks<'a> {
    pub(super) fn new(driver: &'a DockerDriver, engine: &'a Engine) -> Self {
        Self {
            driver,
            engine,
            synced: None,
            counterparts: BTreeMap::new(),
            gone: BTreeMap::new(),
            next: None,
            problems: Vec::new(),
        }
    }

    pub(super) fn counterparts(&self) -> &BTreeMap<String, Counterpart> {
        &self.counterparts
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

    fn look_again(&mut self, after: Duration) {
        let again = Instant::now() + after;
        self.next = Some(self.next.map_or(again, |next| next.min(again)));
    }

    /// Has Docker know the networks of the cluster, and the cluster those that were made with Docker.
    pub(super) async fn sync(&mut self) {
        if self.driver.agent.plane().is_err() && self.driver.agent.is_resuming() {
            return;
        }
        let networks = self.driver.networks();
        if self.synced.as_ref() == Some(&networks) {
            return;
        }
        self.next = None;
        if let Err(error) = self.compare(&networks).await {
            let error = ApiError::internal(&error);
            let problem = Problem::failed("could not sync Docker's networks", error);
            self.problems.push(problem);
            self.look_again(RETRY_INTERVAL);
        }
        if !self.driver.records.conflicts.borrow().is_empty() {
            self.look_again(RETRY_INTERVAL);
        }
        let problems = std::mem::take(&mut self.problems);
        self.driver.records.problems.set(Kind::Network, problems);
        self.synced = Some(networks);
    }

    /// `networks` are the cluster's. They are read first, so that none is newer than Docker's list.
    async fn compare(&mut self, networks: &[ClusterNetwork]) -> Result<(), EngineError> {
        let asked = Instant::now();
        let listing = self.engine.networks().await?;
        self.problems.extend(unreadable("network", &listing));
        let records = &self.driver.records.networks;
        let is_for_swarm = self.driver.is_for_swarm();
        let is_ours = |found: &EngineNetwork| {
            found.name != INVITATIONS && is_our_driver(&found.driver)
                || records.get(&found.id).is_some()
        };
        let (ours, others): (Vec<_>, Vec<_>) = listing.objects.iter().cloned().partition(is_ours);
        let mut present = ours.clone();
        present.retain(|found| !is_for_swarm || !is_replaced(found, &ours));
        // Docker's swarm lists a network without its driver until it has allocated it.
        let others = others.into_iter().filter(|found| !found.driver.is_empty());
        self.counterparts = others
            .map(|found| (found.id, Counterpart::Foreign))
            .collect();
        for found in &present {
            if self.make_room(found, &present, networks).await {
                self.adopt(found).await;
            }
            self.counterparts
                .insert(found.id.clone(), self.counterpart_of(&found.id));
        }
        let listed: BTreeSet<&String> = present.iter().map(|found| &found.id).collect();
        self.driver.records.conflicts.send_if_modified(|conflicts| {
            let count = conflicts.len();
            conflicts.retain(|id, _| listed.contains(id));
            conflicts.len() < count
        });
        for (id, record) in records.all() {
            if ours.iter().any(|found| found.id == id) || listing.may_hide(&id) {
                continue;
            }
            if asked >= self.driver.all_listed_at() {
                debug!(id, "Docker removed a network without calling the driver");
                drop(records.take(&id));
            } else if record.network.is_none() {
                self.look_again(POLL_INTERVAL);
            }
        }
        if !listing.unreadable.is_empty() {
            Ok(())
        } else if is_for_swarm {
            self.remove_gone(networks).await
        } else {
            self.change_docker(&present).await
        }
    }

    fn counterpart_of(&self, id: &str) -> Counterpart {
        let has_conflict = self.driver.records.conflicts.borrow().contains_key(id);
        let name = self
            .driver
            .records
            .networks
            .get(id)
            .and_then(|it| it.network);
        let name = name.filter(|name| !has_conflict && self.driver.network(name).is_ok());
        name.map_or(Counterpart::Missing, Counterpart::Named)
    }

    /// Removes what is in the way of a new network of Docker's swarm. Returns whether that can be adopted now; on a worker,
    /// only when a manager has created it. Its containers wait meanwhile.
    async fn make_room(
        &mut self,
        found: &EngineNetwork,
        present: &[EngineNetwork],
        networks: &[ClusterNetwork],
    ) -> bool {
        if !self.driver.is_for_swarm() {
            return true;
        }
        let record = self.driver.records.networks.get(&found.id);
        let record = record.unwrap_or_else(|| super::adoption::record(found));
        let in_the_way = match record.network {
            Some(_) => Vec::new(),
            None => predecessors((found, &of_all_hosts(&record, found)), present, networks),
        };
        if self.driver.agent.manager().is_err() {
            let name = record.network.as_ref().unwrap_or(&found.name);
            return in_the_way.is_empty() && networks.iter().any(|it| it.network.name == *name);
        }
        for old in in_the_way {
            if let Err(error) = self.driver.agent.remove_unused(old).await
                && error.kind != ErrorKind::NotFound
            {
                let (new, old) = (&found.name, &old.network.name);
                self.problems.push(Problem::new(
                    format!(
                        "network {new} cannot be created until the previous network {old} is removed: {}",
                        error.error
                    ),
                    "wait for its containers to stop, or stop them",
                ));
                self.look_again(RETRY_INTERVAL);
                return false;
            }
        }
        true
    }

    /// Finds the network of the cluster for one that was made with Docker; makes it if there is none.
    async fn adopt(&self, found: &EngineNetwork) {
        let records = &self.driver.records.networks;
        let known = records.get(&found.id);
        if let Some(record) = &known
            && let Some(name) = &record.network
            // The cluster gets a network of Docker's swarm again if it has lost it.
            && (!self.driver.is_for_swarm() || self.driver.network(name).is_ok())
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
            let mut request = if is_for_swarm {
                request(&of_all_hosts(record, found), name, true)
            } else {
                request(record, name, false)
            };
            request.labels.clone_from(&found.labels);
            if is_for_swarm {
                let origin = (ORIGIN.to_owned(), found.id.clone());
                request.labels.extend([origin]);
            }
            if self.driver.agent.manager().is_err() {
                let is_allowed = |name: &str| name.starts_with(ClusterNetwork::COMPOSE_LABELS);
                request.labels.retain(|name, _| is_allowed(name));
            }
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
                Ok(()) => info!(network = network.name, "created the network in Docker"),
                Err(EngineError::Refused { message, .. }) => self.problems.push(Problem::new(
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

    /// Whether Docker has a network of this name again. Other nodes may already take the old one for it.
    async fn has_successor(&self, name: &str) -> Result<bool, EngineError> {
        let mut listed = self.engine.networks().await?.objects.into_iter();
        Ok(listed.any(|found| {
            found.name == name && (found.driver.is_empty() || is_our_driver(&found.driver))
        }))
    }

    /// Removes networks of the cluster that Docker's swarm has no longer, as soon as nobody uses them. Only managers of
    /// both swarms know and may do that.
    async fn remove_gone(&mut self, networks: &[ClusterNetwork]) -> Result<(), EngineError> {
        let is_gone = |known: &&ClusterNetwork| {
            let named = Counterpart::Named(known.network.name.clone());
            let origin = known.labels.get(ORIGIN);
            origin.is_some_and(|origin| !self.counterparts.contains_key(origin))
                && !self.counterparts.values().any(|it| *it == named)
        };
        let mut gone: Vec<&ClusterNetwork> = networks.iter().filter(is_gone).collect();
        // Docker lists services only if it also lists all networks.
        if !gone.is_empty()
            && (self.driver.agent.manager().is_err()
                || !self.engine.local_node().await?.is_manager
                || self.engine.services().await.is_err())
        {
            gone.clear();
        }
        self.gone
            .retain(|name, _| gone.iter().any(|it| it.network.name == *name));
        for known in gone {
            let name = &known.network.name;
            let since = *self.gone.entry(name.clone()).or_insert_with(Instant::now);
            self.look_again(GONE_AFTER);
            if since.elapsed() < GONE_AFTER || self.has_successor(name).await? {
                continue;
            }
            match self.driver.agent.remove_unused(known).await {
                Ok(()) => info!(
                    network = name,
                    "removed a network that no longer exists in Docker's swarm"
                ),
                Err(error) => debug!(network = name, %error, "could not remove the network yet"),
            }
        }
        Ok(())
    }
}
