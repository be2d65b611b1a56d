//! Decides in which containers Docker's rules for DNS are [replaced](resolver_rules): wherever no process can read them.
//!
//! Docker calls no driver for a container that joins another's network namespace, a *sidecar*. So its event `create` is the only
//! notice, about 0.1 s before it runs. That is why this has a queue of events of its own, and waits for nothing slow.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use overlay_api::types::DnsRules;
use overlay_docker::engine::{Container, Engine, EngineEvent, ListedContainer};
use overlay_model::chain;
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};
use tracing::debug;

use super::interfaces;
use crate::{clock::unix_time, docker::driver::DockerDriver, host_network::resolver_rules};

/// How long after its start a container is looked at. So no start waits, and a short job costs nothing.
const DELAY: Duration = Duration::from_secs(1);

/// A failed attempt is repeated after as much time as the container has been known, within these limits.
const RETRY: (Duration, Duration) = (Duration::from_secs(2), Duration::from_hours(1));

/// Why a container keeps Docker's rules, whatever its firewall looks like.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
enum Kept {
    #[error("docker.stateless_dns is false")]
    Configured,
    #[error("the container has left the networks of this driver")]
    Disconnected,
    #[error("the container has CAP_NET_ADMIN")]
    NetAdmin,
    #[error("container {0} shares its network namespace, and may have CAP_NET_ADMIN")]
    Sidecar(String),
}

#[derive(Debug)]
struct Sidecar {
    name: String,
    /// The name or identifier of the container that it joins.
    joins: String,
    /// True until it has been inspected.
    is_net_admin: bool,
}

/// All sidecars by identifier, whether they run or not.
#[derive(Debug, Default)]
struct Sidecars(BTreeMap<String, Sidecar>);

impl Sidecars {
    /// The name or identifier of the container that owns a sidecar's namespace. A sidecar may join another one.
    fn owner<'a>(&'a self, sidecar: &'a Sidecar) -> &'a str {
        let next = |it: &&'a Sidecar| {
            let mut all = self.0.iter();
            let found = all.find(|(id, other)| is_meant(&it.joins, id, &other.name));
            found.map(|(_, other)| other)
        };
        let chain = std::iter::successors(Some(sidecar), next).take(self.0.len() + 1);
        &chain.last().unwrap_or(sidecar).joins
    }

    fn net_admin_in(&self, container: &Container) -> Option<&Sidecar> {
        let mut admins = self.0.values().filter(|it| it.is_net_admin);
        admins.find(|it| is_meant(self.owner(it), &container.id, &container.name))
    }
}

fn is_meant(reference: &str, id: &str, name: &str) -> bool {
    reference == name || !reference.is_empty() && id.starts_with(reference)
}

/// What Docker has answered.
enum Answer {
    Listed(Vec<ListedContainer>),
    Inspected(Box<Container>),
    /// The container with this identifier could not be inspected.
    Failed(String),
    Gone,
}

/// `Ok(None)` if Docker's rules are replaced.
type Outcome = Result<Option<Kept>, resolver_rules::Error>;

struct Keeper<'a> {
    driver: &'a DockerDriver,
    engine: &'a Engine,
    sidecars: Sidecars,
    /// The running containers with endpoints of this driver, by identifier.
    known: BTreeMap<String, Container>,
    /// When each container is inspected next.
    due: BTreeMap<String, Instant>,
    asking: FuturesUnordered<BoxFuture<'a, Answer>>,
    /// At most one change, besides those for new sidecars. Each ends with its container and the result.
    changing: JoinSet<(String, Outcome)>,
    /// The containers of these changes.
    busy: BTreeSet<String>,
}

/// Runs as long as the connection to Docker. Each connection begins anew, because a restarted dockerd adds its rules again.
pub(in crate::docker) async fn keep(
    driver: &DockerDriver,
    engine: &Engine,
    mut events: mpsc::UnboundedReceiver<EngineEvent>,
) -> Infallible {
    let mut keeper = Keeper {
        driver,
        engine,
        sidecars: Sidecars::default(),
        known: BTreeMap::new(),
        due: BTreeMap::new(),
        asking: FuturesUnordered::new(),
        changing: JoinSet::new(),
        busy: BTreeSet::new(),
    };
    keeper.list_all().await;
    loop {
        let is_idle = keeper.asking.is_empty() && keeper.changing.is_empty();
        let next = keeper
            .due
            .iter()
            .min_by_key(|(_, at)| **at)
            .filter(|_| is_idle);
        let (id, at) = next.map_or((None, Instant::now()), |(id, at)| (Some(id.clone()), *at));
        tokio::select! {
            biased;
            Some(event) = events.recv() => keeper.handle(event),
            Some(answer) = keeper.asking.next() => keeper.take(answer),
            Some(Ok((id, outcome))) = keeper.changing.join_next() => keeper.finish(&id, outcome),
            () = sleep_until(at), if id.is_some() => keeper.inspect(id.unwrap_or_default()),
        }
    }
}

impl Keeper<'_> {
    async fn list_all(&mut self) {
        let all = loop {
            match self.engine.containers().await {
                Ok(all) => break all,
                // The comparison of the containers reports that.
                Err(_) => sleep(RETRY.0).await,
            }
        };
        self.driver.records.dns_rules.lock().clear();
        let running = all
            .iter()
            .filter(|it| it.endpoints.iter().any(|it| !it.id.is_empty()));
        let at = Instant::now() + DELAY;
        self.due.extend(running.map(|it| (it.id.clone(), at)));
        self.take(Answer::Listed(all));
    }

    fn handle(&mut self, event: EngineEvent) {
        match event {
            // An inspection would wait until the container runs.
            EngineEvent::Created { container, .. } => {
                let engine = self.engine;
                let listing = async move {
                    let listed = engine.listed(&container).await;
                    Answer::Listed(listed.into_iter().flatten().collect())
                };
                self.asking.push(listing.boxed());
            }
            EngineEvent::Container(id) | EngineEvent::Disconnected(id) => {
                self.due.insert(id, Instant::now() + DELAY);
            }
            EngineEvent::Ended(id) => self.forget(&id),
            EngineEvent::Removed(id) => {
                self.forget(&id);
                if let Some(owner) = self.owner_of(&id) {
                    self.due.insert(owner, Instant::now());
                }
                self.sidecars.0.remove(&id);
            }
            EngineEvent::Health { .. }
            | EngineEvent::Signalled { .. }
            | EngineEvent::Networks
            | EngineEvent::Services
            | EngineEvent::Nodes
            | EngineEvent::Configs => {}
        }
    }

    fn forget(&mut self, id: &str) {
        if !self.sidecars.0.contains_key(id) {
            self.due.remove(id);
        }
        if let Some(container) = self.known.remove(id) {
            self.driver
                .records
                .dns_rules
                .lock()
                .remove(&container.namespace);
        }
    }

    /// The known container whose namespace a sidecar joins.
    fn owner_of(&self, sidecar: &str) -> Option<String> {
        let owner = self.sidecars.owner(self.sidecars.0.get(sidecar)?);
        let mut known = self.known.values();
        known
            .find(|it| is_meant(owner, &it.id, &it.name))
            .map(|it| it.id.clone())
    }

    fn inspect(&mut self, id: String) {
        self.due.remove(&id);
        let engine = self.engine;
        let inspection = async move {
            match engine.container(&id).await {
                Ok(container) => Answer::Inspected(container.into()),
                Err(error) if error.is_not_found() => Answer::Gone,
                Err(_) => Answer::Failed(id),
            }
        };
        self.asking.push(inspection.boxed());
    }

    fn take(&mut self, answer: Answer) {
        match answer {
            Answer::Listed(listed) => {
                for ListedContainer {
                    id, names, joins, ..
                } in listed
                {
                    let Some(joins) = joins else { continue };
                    let name = names
                        .first()
                        .map_or("", |it| it.trim_start_matches('/'))
                        .to_owned();
                    self.due.insert(id.clone(), Instant::now());
                    self.note_sidecar(
                        &id,
                        Sidecar {
                            name,
                            joins,
                            is_net_admin: true,
                        },
                    );
                }
            }
            Answer::Inspected(container) => self.note(*container),
            Answer::Failed(id) => drop(self.due.insert(id, Instant::now() + RETRY.0)),
            Answer::Gone => {}
        }
    }

    fn note_sidecar(&mut self, id: &str, sidecar: Sidecar) {
        self.sidecars.0.insert(id.to_owned(), sidecar);
        if let Some(owner) = self.owner_of(id) {
            self.change(&owner);
        }
    }

    fn note(&mut self, container: Container) {
        let id = container.id.clone();
        let is_ours = container
            .endpoints
            .iter()
            .any(|it| interfaces::is_ours(self.driver, it));
        if let Some(joins) = container.joins {
            let (name, is_net_admin) = (container.name, container.is_net_admin);
            self.note_sidecar(
                &id,
                Sidecar {
                    name,
                    joins,
                    is_net_admin,
                },
            );
        } else if !container.is_running {
            self.forget(&id);
        } else if is_ours || self.known.contains_key(&id) {
            self.known.insert(id.clone(), container);
            self.change(&id);
        }
    }

    fn reason_to_keep(&self, container: &Container) -> Option<Kept> {
        let mut endpoints = container.endpoints.iter();
        if !self.driver.agent.settings.docker.has_stateless_dns {
            Some(Kept::Configured)
        } else if !endpoints.any(|it| interfaces::is_ours(self.driver, it)) {
            Some(Kept::Disconnected)
        } else if container.is_net_admin {
            Some(Kept::NetAdmin)
        } else {
            Some(Kept::Sidecar(
                self.sidecars.net_admin_in(container)?.name.clone(),
            ))
        }
    }

    /// Begins to give a known container the rules that it should have. If a change is under way, [`Self::finish`] does that.
    fn change(&mut self, id: &str) {
        let Some(container) = self.known.get(id).filter(|_| !self.busy.contains(id)) else {
            return;
        };
        let (kept, are_in_use) = (
            self.reason_to_keep(container),
            !self.has_agents_sockets(container),
        );
        let (id, namespace) = (id.to_owned(), container.namespace.clone());
        self.busy.insert(id.clone());
        self.changing.spawn_blocking(move || {
            let changed = match kept {
                Some(_) => resolver_rules::restore(&namespace).map(drop),
                None => resolver_rules::replace(&namespace, are_in_use),
            };
            (id, changed.map(|()| kept))
        });
    }

    fn has_agents_sockets(&self, container: &Container) -> bool {
        let Ok(plane) = self.driver.agent.plane() else {
            return false;
        };
        let directory = plane.shared.directory();
        let cookie = container
            .endpoints
            .iter()
            .find_map(|it| directory.get(&it.id)?.cookie);
        drop(directory);
        cookie.is_some_and(|it| plane.shared.names.on_loopback.lock().contains(&it))
    }

    fn finish(&mut self, id: &str, outcome: Outcome) {
        self.busy.remove(id);
        let Some(container) = self.known.get(id) else {
            return;
        };
        let is_outdated = outcome
            .as_ref()
            .is_ok_and(|it| *it != self.reason_to_keep(container));
        if outcome.as_ref().is_err_and(|it| !it.is_final()) {
            let age = unix_time().as_nanos().cast_signed() - container.started_ns;
            let age = Duration::from_nanos(age.try_into().unwrap_or_default());
            let pause = age
                .min(self.driver.connection.uptime())
                .clamp(RETRY.0, RETRY.1);
            self.due.insert(id.to_owned(), Instant::now() + pause);
        }
        let reason = outcome.map_or_else(
            |error| Some(chain(&error)),
            |kept| kept.map(|it| it.to_string()),
        );
        debug!(
            container = container.name,
            reason, "checked its rules for DNS"
        );
        let rules = DnsRules {
            stateless: reason.is_none(),
            reason,
        };
        self.driver
            .records
            .dns_rules
            .lock()
            .insert(container.namespace.clone(), rules);
        if is_outdated {
            self.change(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sidecar_belongs_to_the_end_of_its_chain() {
        let sidecar = |(id, name, joins): (&str, &str, &str)| {
            let (name, joins) = (name.to_owned(), joins.to_owned());
            (
                id.to_owned(),
                Sidecar {
                    name,
                    joins,
                    is_net_admin: true,
                },
            )
        };
        let all = [
            ("a1", "proxy", "web"),
            ("b2", "vpn", "a1"),
            ("c3", "debug", "vpn"),
            ("d4", "ring", "ring"),
        ];
        let sidecars = Sidecars(all.map(sidecar).into());

        let owners: Vec<_> = sidecars.0.values().map(|it| sidecars.owner(it)).collect();
        assert_eq!(owners, ["web", "web", "web", "ring"]);
    }
}
