//! Which network of the cluster each of Docker's stands for. Both scopes build on this.

pub(super) mod adoption;
mod links;

use std::{cmp::Reverse, future::pending, time::Duration};

use overlay_api::{ApiError, ErrorKind, types::NetworkCreate};
use overlay_docker::{
    engine::{Engine, EngineError, EngineNetwork, Listing},
    is_our_driver,
};
use overlay_model::{ClusterNetwork, chain};
use tokio::time::{Instant, sleep};
use tracing::{debug, info, warn};

use self::adoption::conflict;
pub(super) use self::links::Links;
use super::translation::{driver_error, unreadable};
use crate::{
    agent::{Agent, docker::records::NetworkRecord},
    problems::{Kind, Problem},
};

/// Marks networks that the agent has created in Docker, and removes again.
pub(super) const MANAGED: &str = "overlay.managed";

/// Time until Docker is asked again for a network that it has just announced to the driver.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Time until networks are tried again that could not be used.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Time between two comparisons when nothing happens.
const INTERVAL: Duration = Duration::from_secs(30);

/// Sorts a container's networks as Docker does for its own driver. It also prefers networks with a gateway, which ours have and
/// its overlay networks lack.
pub(super) fn search_rank(
    is_of_swarm: bool,
    priority: i64,
    is_internal: bool,
    name: &str,
) -> (bool, Reverse<i64>, bool, &str) {
    (!is_of_swarm, Reverse(priority), is_internal, name)
}

/// The state of the comparison of networks.
pub(super) struct Networks<'a> {
    pub(super) agent: &'a Agent,
    pub(super) links: &'a Links,
    pub(super) engine: &'a Engine,
    /// The cluster's networks at the last comparison.
    compared: Option<Vec<ClusterNetwork>>,
    /// When the next one is due, though nothing has happened.
    next: Option<Instant>,
    /// The problems that the running comparison has found.
    pub(super) problems: Vec<Problem>,
}

/// Docker's networks.
pub(super) struct Listed {
    pub(super) all: Listing<EngineNetwork>,
    /// The networks of this driver.
    pub(super) ours: Vec<EngineNetwork>,
}

impl<'a> Networks<'a> {
    pub(super) fn new(agent: &'a Agent, engine: &'a Engine, links: &'a Links) -> Self {
        Self {
            agent,
            links,
            engine,
            compared: None,
            next: None,
            problems: Vec::new(),
        }
    }

    /// Docker may have other networks than before.
    pub(super) fn invalidate(&mut self) {
        self.compared = None;
    }

    /// Waits until Docker announces a network, or it is time to compare again.
    pub(super) async fn changed(&mut self) {
        let due = async {
            match self.next {
                Some(next) => tokio::time::sleep_until(next).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = self.links.announced.notified() => {}
            () = due => {}
        }
        self.next = None;
        self.invalidate();
    }

    pub(super) fn compare_again(&mut self, after: Duration) {
        let again = Instant::now() + after;
        self.next = Some(self.next.map_or(again, |next| next.min(again)));
    }

    /// The cluster's networks, if a comparison is due. They are read first, so that none is newer than Docker's list.
    pub(super) fn begin(&mut self) -> Option<Vec<ClusterNetwork>> {
        if self.agent.plane().is_err() && self.agent.is_resuming() {
            return None;
        }
        let networks = self.agent.networks();
        if self.compared.as_ref() == Some(&networks) {
            return None;
        }
        self.next = Some(Instant::now() + INTERVAL);
        Some(networks)
    }

    /// Ends what [`Self::begin`] has begun.
    pub(super) fn finish(
        &mut self,
        networks: Vec<ClusterNetwork>,
        outcome: Result<(), EngineError>,
    ) {
        if let Err(error) = outcome {
            let error = ApiError::internal(&error);
            self.retry(Problem::failed("could not sync Docker's networks", error));
        }
        if !self.links.conflicts.borrow().is_empty() {
            self.compare_again(RETRY_INTERVAL);
        }
        let problems = std::mem::take(&mut self.problems);
        self.agent.problems.set(Kind::Network, problems);
        self.compared = Some(networks);
    }

    pub(super) fn retry(&mut self, problem: Problem) {
        self.problems.push(problem);
        self.compare_again(RETRY_INTERVAL);
    }

    /// Lists Docker's networks, and forgets those that it no longer has.
    pub(super) async fn list(&mut self) -> Result<Listed, EngineError> {
        let asked = Instant::now();
        let all = self.engine.networks().await?;
        self.problems.extend(unreadable("network", &all));
        let records = &self.agent.docker.records;
        let mut ours = all.objects.clone();
        ours.retain(|found| {
            is_our_driver(&found.driver) || records.networks.get(&found.id).is_some()
        });
        let is_listed = |id: &String| ours.iter().any(|found| found.id == *id);
        self.links.conflicts.send_if_modified(|conflicts| {
            let count = conflicts.len();
            for (id, _) in conflicts.extract_if(.., |id, _| !is_listed(id)) {
                self.agent.problems.resolve(Kind::Network, &id);
            }
            conflicts.len() < count
        });
        for (id, record) in records.networks.all() {
            if is_listed(&id) || all.may_hide(&id) {
                continue;
            }
            if self.links.are_listed_at(asked) {
                debug!(id, "Docker removed a network without calling the driver");
                drop(records.networks.take(&id));
            } else if record.network.is_none() {
                self.compare_again(POLL_INTERVAL);
            }
        }
        Ok(Listed { all, ours })
    }

    /// Links one of Docker's networks to the cluster's of the same name, which `request` creates if it is missing.
    pub(super) async fn adopt(&mut self, id: &str, record: NetworkRecord, request: NetworkCreate) {
        let name = request.name.clone();
        // The request has the rules of its labels, too.
        let wanted = NetworkRecord {
            options: request.options.clone(),
            ..record.clone()
        };
        if self.agent.network(&name).is_err()
            && let Some(mistake) = adoption::mistake(request.clone())
        {
            return self.set_conflict(id, &name, Some(mistake));
        }
        let is_origin = match self.create_missing(request).await {
            Ok(is_origin) => is_origin,
            // It is no conflict, and its containers may wait.
            Err(error) if error.kind == ErrorKind::Unavailable => {
                return self.retry(
                    Problem::failed(&format!("could not create network {name}"), error).outage(),
                );
            }
            Err(error) => return self.set_conflict(id, &name, Some(error)),
        };
        let known = self.agent.network(&name).ok().filter(|_| !is_origin);
        let mut reason = known.and_then(|known| conflict(&wanted, &known));
        if reason.is_none() {
            // The driver may have saved a record meanwhile. Only that has this dockerd's defaults.
            let link = |record: &mut NetworkRecord| {
                (record.network, record.is_origin) = (Some(name.clone()), is_origin);
            };
            match self
                .agent
                .docker
                .records
                .networks
                .update_or(id, record, link)
            {
                Ok(()) => info!(
                    network = name,
                    "linked a Docker network to the cluster network of the same name"
                ),
                Err(error) => reason = Some(chain(&error)),
            }
        }
        let is_linked = reason.is_none();
        self.set_conflict(id, &name, reason.map(ApiError::conflict));
        self.links.conflicts.send_if_modified(|_| is_linked);
    }

    /// Returns whether the network had to be created.
    async fn create_missing(&self, mut request: NetworkCreate) -> Result<bool, ApiError> {
        let name = request.name.clone();
        if self.agent.network(&name).is_ok() {
            return Ok(false);
        }
        if self.agent.manager().is_err() {
            let is_allowed = |name: &str| name.starts_with(ClusterNetwork::COMPOSE_LABELS);
            request.labels.retain(|name, _| is_allowed(name));
        }
        match self.agent.create_network(request).await {
            // Another host was faster.
            Err(error)
                if error.kind == ErrorKind::Conflict && self.wait_for_network(&name).await =>
            {
                Ok(false)
            }
            created => created.map(|_| true),
        }
    }

    /// The cluster may have another network of this name by now than the one that was adopted.
    pub(super) fn check_again(&self, found: &EngineNetwork, record: &NetworkRecord, name: &str) {
        // The agent replaces the networks that it has created itself.
        if found.labels.contains_key(MANAGED) {
            return;
        }
        let id = &found.id;
        let known = self.agent.network(name).ok();
        let conflict = known.and_then(|known| conflict(record, &known));
        if record.is_origin && conflict.is_some() {
            // Otherwise `docker network rm` would remove that other network.
            let orphan = NetworkRecord {
                is_origin: false,
                ..record.clone()
            };
            if let Err(error) = self.agent.docker.records.networks.put(id, orphan) {
                warn!(
                    error = chain(&error),
                    network = name,
                    "could not save the record of a Docker network"
                );
            }
        }
        self.set_conflict(id, name, conflict.map(ApiError::conflict));
    }

    /// Tells the driver why a network of Docker cannot be used, or that it can.
    fn set_conflict(&self, id: &str, name: &str, refusal: Option<ApiError>) {
        let problem = refusal.as_ref().map(|ApiError { error, help, .. }| {
            let remedy = help.clone().unwrap_or_else(|| {
                format!("correct that; until then, containers cannot join Docker's network {name}")
            });
            Problem::new(error, remedy).outage()
        });
        let reason = refusal.map(|it| driver_error(it).0);
        self.agent.problems.report(Kind::Network, id, problem);
        self.links.conflicts.send_if_modified(|conflicts| {
            let Some(reason) = reason else {
                return conflicts.remove(id).is_some();
            };
            let is_new = conflicts.get(id) != Some(&reason);
            conflicts.insert(id.to_owned(), reason);
            is_new
        });
    }

    /// Whether this node hears soon of a network that another one has made.
    async fn wait_for_network(&self, name: &str) -> bool {
        for _ in 0..50 {
            if self.agent.network(name).is_ok() {
                return true;
            }
            sleep(POLL_INTERVAL).await;
        }
        false
    }
}
