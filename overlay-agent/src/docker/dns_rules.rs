//! Decides in which containers Docker's rules for DNS are [replaced](resolver_rules): wherever no process can read them.
//!
//! Docker calls no driver for a container that joins another's network namespace, a *sidecar*. So its event `create` is the only
//! notice, about 0.1 s before it runs. That is why this has a feed of its own, and waits for nothing slow.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use overlay_api::types::DnsRules;
use overlay_docker::engine::{Container, ContainerId, ListedContainer};
use overlay_model::chain;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tracing::debug;

use super::endpoints::{attached, is_ours};
use crate::{
    agent::{
        Agent,
        docker::inventory::{Change, Feed, Lists},
    },
    clock::unix_time,
    host_network::resolver_rules,
};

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
struct Sidecars(BTreeMap<ContainerId, Sidecar>);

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

fn is_meant(reference: &str, id: &ContainerId, name: &str) -> bool {
    reference == name || !reference.is_empty() && id.as_str().starts_with(reference)
}

/// `Ok(None)` if Docker's rules are replaced.
type Outcome = Result<Option<Kept>, resolver_rules::Error>;

struct Keeper<'a> {
    agent: &'a Agent,
    feed: Feed,
    /// Whether the sidecars are known, also those that do not run.
    is_listed: bool,
    sidecars: Sidecars,
    /// When each container is looked at next.
    due: BTreeMap<ContainerId, Instant>,
    /// At most one change, besides those for new sidecars. Each ends with its container and the result.
    changing: JoinSet<(ContainerId, Outcome)>,
    /// The containers of these changes.
    busy: BTreeSet<ContainerId>,
}

/// Runs as long as the connection to Docker. Each connection begins anew, because a restarted dockerd adds its rules again.
pub(super) async fn keep(agent: &Agent, feed: Feed) -> Infallible {
    agent.docker.findings.dns_rules.lock().clear();
    let mut keeper = Keeper {
        agent,
        feed,
        is_listed: false,
        sidecars: Sidecars::default(),
        due: BTreeMap::new(),
        changing: JoinSet::new(),
        busy: BTreeSet::new(),
    };
    loop {
        let is_idle = keeper.is_listed && keeper.changing.is_empty();
        let next = is_idle
            .then(|| keeper.due.iter().min_by_key(|(_, at)| **at))
            .flatten();
        let (id, at) = next.map_or((None, Instant::now()), |(id, at)| (Some(id.clone()), *at));
        tokio::select! {
            biased;
            Some(change) = keeper.feed.next() => keeper.handle(change),
            Some(Ok((id, outcome))) = keeper.changing.join_next() => keeper.finish(&id, outcome),
            () = sleep_until(at), if id.is_some() => keeper.look_at(&id.unwrap_or_default()),
        }
    }
}

impl Keeper<'_> {
    fn handle(&mut self, change: Change) {
        match change {
            Change::Created(container) => self.note_listed(&container),
            Change::Listed(lists) => {
                if let Ok(Lists { all: Some(all), .. }) = &*lists {
                    self.is_listed = true;
                    for container in all {
                        self.note_listed(container);
                    }
                }
            }
            Change::Inspected { container, is_news } => {
                if let Some(joins) = container.joins.clone() {
                    let (name, is_net_admin) = (container.name.clone(), container.is_net_admin);
                    self.note_sidecar(
                        &container.id,
                        Sidecar {
                            name,
                            joins,
                            is_net_admin,
                        },
                    );
                } else if container.is_running() && (is_news || !self.is_kept(&container.id)) {
                    self.due
                        .insert(container.id.clone(), Instant::now() + DELAY);
                }
            }
            Change::Ended(id) => {
                self.due.remove(&id);
                self.agent.docker.findings.dns_rules.lock().remove(&id);
            }
            Change::Removed(id) => {
                if let Some(owner) = self.owner_of(&id) {
                    self.due.insert(owner.id.clone(), Instant::now());
                }
                self.sidecars.0.remove(&id);
            }
            // The comparison of the containers has an unreadable one inspected again.
            Change::Unreadable(..) | Change::Health(_) | Change::Signalled(..) => {}
        }
    }

    /// Whether a container has been looked at, and had endpoints of this driver then.
    fn is_kept(&self, id: &ContainerId) -> bool {
        self.busy.contains(id) || self.agent.docker.findings.dns_rules.lock().contains_key(id)
    }

    /// The kept container whose namespace a sidecar joins.
    fn owner_of(&self, sidecar: &ContainerId) -> Option<Arc<Container>> {
        let owner = self.sidecars.owner(self.sidecars.0.get(sidecar)?);
        let mut running = self.agent.docker.inventory.running().into_iter();
        running.find(|it| is_meant(owner, &it.id, &it.name) && self.is_kept(&it.id))
    }

    fn note_listed(&mut self, container: &ListedContainer) {
        if let Some(joins) = container.joins.clone()
            && !self.sidecars.0.contains_key(&container.id)
        {
            let sidecar = Sidecar {
                name: container.name.clone(),
                joins,
                is_net_admin: true,
            };
            self.note_sidecar(&container.id, sidecar);
            self.feed.inspect(&container.id, Duration::ZERO);
        }
    }

    fn note_sidecar(&mut self, id: &ContainerId, sidecar: Sidecar) {
        self.sidecars.0.insert(id.clone(), sidecar);
        if let Some(owner) = self.owner_of(id) {
            self.change(&owner);
        }
    }

    fn look_at(&mut self, id: &ContainerId) {
        self.due.remove(id);
        if let Some(container) = self.agent.docker.inventory.get(id)
            && (self.is_kept(id) || container.endpoints.iter().any(|it| is_ours(self.agent, it)))
        {
            self.change(&container);
        }
    }

    fn reason_to_keep(&self, container: &Container) -> Option<Kept> {
        let mut endpoints = container.endpoints.iter();
        if !self.agent.settings.docker.has_stateless_dns {
            Some(Kept::Configured)
        } else if !endpoints.any(|it| is_ours(self.agent, it)) {
            Some(Kept::Disconnected)
        } else if container.is_net_admin {
            Some(Kept::NetAdmin)
        } else {
            Some(Kept::Sidecar(
                self.sidecars.net_admin_in(container)?.name.clone(),
            ))
        }
    }

    /// Begins to give a container the rules that it should have. If a change is under way, [`Self::finish`] does that.
    fn change(&mut self, container: &Container) {
        if !self.busy.insert(container.id.clone()) {
            return;
        }
        let (kept, are_in_use) = (
            self.reason_to_keep(container),
            !self.has_agents_sockets(container),
        );
        let (id, namespace) = (container.id.clone(), container.namespace.clone());
        self.changing.spawn_blocking(move || {
            let changed = match kept {
                Some(_) => resolver_rules::restore(&namespace).map(drop),
                None => resolver_rules::replace(&namespace, are_in_use),
            };
            (id, changed.map(|()| kept))
        });
    }

    fn has_agents_sockets(&self, container: &Container) -> bool {
        let Ok(plane) = self.agent.plane() else {
            return false;
        };
        let cookie = attached(self.agent, container)
            .iter()
            .find_map(|it| it.cookie);
        cookie.is_some_and(|it| plane.shared.names.listens_in(it))
    }

    fn finish(&mut self, id: &ContainerId, outcome: Outcome) {
        self.busy.remove(id);
        let Some(container) = self.agent.docker.inventory.get(id) else {
            return;
        };
        let is_outdated = outcome
            .as_ref()
            .is_ok_and(|it| *it != self.reason_to_keep(&container));
        if outcome.as_ref().is_err_and(|it| !it.is_final()) {
            let age = unix_time().as_nanos().cast_signed() - container.started_ns;
            let age = Duration::from_nanos(age.try_into().unwrap_or_default());
            let pause = age
                .min(self.agent.docker.client.uptime())
                .clamp(RETRY.0, RETRY.1);
            self.due.insert(id.clone(), Instant::now() + pause);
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
        self.agent
            .docker
            .findings
            .dns_rules
            .lock()
            .insert(id.clone(), rules);
        if is_outdated {
            self.change(&container);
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
                ContainerId::new(id),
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
