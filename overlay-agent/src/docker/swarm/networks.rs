//! Gives the cluster the networks of Docker's swarm.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use overlay_api::{ApiError, ErrorKind, types::NodeState};
use overlay_cluster::state::ENCRYPTED;
use overlay_docker::{
    defaults::NetworkDefaults,
    engine::{Engine, EngineError, EngineNetwork},
    is_our_driver,
};
use overlay_model::{ClusterNetwork, Member};
use tokio::time::Instant;
use tracing::{debug, info};

use super::{
    ingress::Ingress,
    membership::{INVITATIONS, restore_policy},
    outdated,
    replacement::{is_replaced, overlaps, predecessors},
};
use crate::{
    agent::{Agent, docker::records::NetworkRecord},
    docker::{
        host_binding,
        networks::{Links, Listed, Networks, RETRY_INTERVAL, adoption},
    },
    problems::Problem,
    status::nodes,
};

/// Time after which a network that Docker's swarm no longer has is removed from the cluster, unless it is in the way
/// earlier. Docker's list may have been incomplete.
const GONE_AFTER: Duration = Duration::from_secs(10);

/// Time within which its tasks have ended.
const LEFT_AFTER: Duration = Duration::from_mins(1);

/// What the cluster has for a network that Docker lists.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Counterpart {
    Named(String),
    /// Nothing that can be used yet.
    Missing,
    /// The network belongs to another driver.
    Foreign,
}

pub(super) struct SwarmNetworks<'a> {
    pub(super) common: Networks<'a>,
    /// By Docker's identifiers.
    pub(super) counterparts: BTreeMap<String, Counterpart>,
    /// All that Docker lists, likewise.
    pub(super) listed: Arc<BTreeMap<String, EngineNetwork>>,
    pub(super) ingress: Ingress,
    /// This dockerd's, once they could be read.
    defaults: Option<NetworkDefaults>,
    /// The options of outdated networks that were removed, until their successors have taken the policies, by Docker's identifiers.
    former_options: BTreeMap<String, BTreeMap<String, String>>,
    /// The identifiers that `bridge` and `host` have in Docker's swarm. Its list of networks leaves them out.
    predefined: BTreeSet<String>,
    /// Networks of the cluster that Docker's swarm no longer has, and since when.
    gone: BTreeMap<String, Instant>,
    /// Whether it is this manager's [turn](super::copier) to change the cluster.
    pub(super) may_change: bool,
}

impl<'a> SwarmNetworks<'a> {
    pub(super) fn new(agent: &'a Agent, engine: &'a Engine, links: &'a Links) -> Self {
        Self {
            common: Networks::new(agent, engine, links),
            counterparts: BTreeMap::new(),
            listed: Arc::default(),
            ingress: Ingress::Unknown,
            defaults: None,
            former_options: BTreeMap::new(),
            predefined: BTreeSet::new(),
            gone: BTreeMap::new(),
            may_change: true,
        }
    }

    pub(super) fn set_may_change(&mut self, may_change: bool) {
        let is_missing = |it: &Counterpart| *it == Counterpart::Missing;
        if may_change && !self.may_change && self.counterparts.values().any(is_missing) {
            self.common.invalidate();
        }
        self.may_change = may_change;
    }

    fn is_copying(&self) -> bool {
        self.may_change && self.common.agent.manager().is_ok()
    }

    /// Compares both sides, if that is due.
    pub(super) async fn sync(&mut self) {
        if let Some(networks) = self.common.begin() {
            let outcome = self.compare(&networks).await;
            self.common.finish(networks, outcome);
        }
    }

    /// Finds out whether a network that Docker does not list is one of its predefined ones.
    pub(super) async fn look_up(&mut self, id: &str) -> Result<(), EngineError> {
        let found = self.common.engine.network(id).await?;
        if found.is_some_and(|it| ["bridge", "host"].contains(&it.name.as_str())) {
            self.predefined.insert(id.to_owned());
            self.counterparts
                .insert(id.to_owned(), Counterpart::Foreign);
        }
        Ok(())
    }

    async fn compare(&mut self, networks: &[ClusterNetwork]) -> Result<(), EngineError> {
        let Listed { all, mut ours } = self.common.list().await?;
        if let Err(error) = host_binding::note(&self.common.agent.docker.records, &all.objects) {
            let error = ApiError::internal(&error);
            self.common.retry(Problem::failed(
                "could not save the options of docker_gwbridge",
                error,
            ));
        }
        self.read_defaults();
        self.ingress = Ingress::of(&all, self.defaults.as_ref());
        if self.ingress == Ingress::Unknown {
            self.common.compare_again(RETRY_INTERVAL);
        }
        if let Ok(access) = self.common.agent.access() {
            let problem = self.ingress.problem(&access.view.borrow());
            self.common.problems.extend(problem);
        }
        let listed = all.objects.iter().map(|it| (it.id.clone(), it.clone()));
        self.listed = Arc::new(listed.collect());
        ours.retain(|found| found.name != INVITATIONS);
        let mut present = ours.clone();
        present.retain(|found| !is_replaced(found, &ours));
        // Docker's swarm lists a network without its driver until it has allocated it.
        let others = all.objects.iter();
        let others = others.filter(|found| !found.driver.is_empty() && !ours.contains(found));
        self.counterparts = (others.clone().map(|found| &found.id))
            .chain(&self.predefined)
            .map(|id| (id.clone(), Counterpart::Foreign))
            .collect();
        for found in &present {
            let mut others = others.clone().filter(|other| other.is_of_swarm);
            let rival = others.find(|other| overlaps(found, other));
            self.common
                .problems
                .extend(rival.map(|rival| subnet_taken(found, rival)));
            self.note_subnets(found);
            if self.make_room(found, &present, networks).await {
                self.remove_outdated(found).await;
                self.adopt(found).await?;
            }
            self.counterparts
                .insert(found.id.clone(), self.counterpart_of(&found.id));
        }
        if all.unreadable.is_empty() {
            self.remove_gone(networks).await?;
        }
        Ok(())
    }

    fn read_defaults(&mut self) {
        if self.defaults.is_some() {
            return;
        }
        match self.common.engine.network_defaults() {
            Ok(defaults) => self.defaults = Some(defaults),
            Err(error) => self.common.retry(Problem::new(
                format!("could not read dockerd's default-network-opts, which may ask for encryption: {error}"),
                "correct the file; until then, this node publishes no further ports for Docker's services",
            )),
        }
    }

    /// A record that the driver has saved, or else one from Docker's list.
    fn record(&self, found: &EngineNetwork) -> NetworkRecord {
        let record = self.common.agent.docker.records.networks.get(&found.id);
        record.unwrap_or_else(|| adoption::record(found))
    }

    /// The same as the driver gets it when a task comes to this node.
    fn record_with_default(&self, found: &EngineNetwork) -> NetworkRecord {
        let mut record = self.record(found);
        let defaults = self.defaults.as_ref();
        if let Some(value) = defaults.and_then(|it| it.get(&found.driver, ENCRYPTED)) {
            let option = record.options.entry(ENCRYPTED.to_owned());
            option.or_insert_with(|| value.clone());
        }
        record
    }

    fn note_subnets(&mut self, found: &EngineNetwork) {
        let records = &self.common.agent.docker.records.networks;
        let with_subnets =
            |saved: &NetworkRecord| adoption::with_listed_subnets(saved.clone(), found);
        if records
            .get(&found.id)
            .is_some_and(|it| with_subnets(&it) != it)
            && let Err(error) = records.update(&found.id, |it| *it = with_subnets(it))
        {
            let what = format!("could not save the new subnet of network {}", found.name);
            self.common
                .retry(Problem::failed(&what, ApiError::internal(&error)));
        }
    }

    /// Removes the cluster's copy of a network if it differs from Docker's, and nobody uses it. [`Self::adopt`] creates the next.
    async fn remove_outdated(&mut self, found: &EngineNetwork) {
        let (agent, wanted) = (self.common.agent, self.record_with_default(found));
        let is_copy = |known: &ClusterNetwork| {
            known.docker_network().is_some() && wanted.network.iter().all(|it| *it == found.name)
        };
        let Some(known) = agent.network(&found.name).ok().filter(is_copy) else {
            return;
        };
        let Some(difference) = adoption::difference(&wanted, &known) else {
            return;
        };
        // Docker lists services only if it also lists the swarm's record of a network, and not this host's.
        if !self.is_copying() || self.common.engine.services().await.is_err() {
            return self.common.compare_again(GONE_AFTER);
        }
        let name = &known.network.name;
        match outdated::remove(agent, &known).await {
            Ok(()) => {
                info!(
                    network = name,
                    difference, "removed a network that differs from Docker's"
                );
                self.former_options.insert(found.id.clone(), known.options);
            }
            Err(error) => {
                let what = format!(
                    "network {name} differs from Docker's ({difference}), but could not be replaced"
                );
                self.common.problems.push(Problem::failed(&what, error));
                self.common.compare_again(GONE_AFTER);
            }
        }
    }

    /// The cluster gets a network again if it has lost it.
    async fn adopt(&mut self, found: &EngineNetwork) -> Result<(), EngineError> {
        let agent = self.common.agent;
        let record = agent.docker.records.networks.get(&found.id);
        if let Some(record) = &record
            && let Some(name) = &record.network
            && let Ok(known) = agent.network(name)
        {
            let surprises = adoption::surprises(record, found, &known);
            self.common.problems.extend(surprises);
            self.common.check_again(found, record, name);
            return Ok(());
        }
        let record = self.record(found);
        let mut request = adoption::request_of_swarm(&record, found);
        if agent.network(&request.name).is_err() {
            request = adoption::request_of_swarm(&self.record_with_default(found), found);
            let lifecycle = agent.lifecycle();
            if let Some(former) = self.former_options.get(&found.id) {
                outdated::keep_protection(former, &mut request.options);
            } else if lifecycle.is_ok_and(|it| it.docker_node().is_some()) {
                restore_policy(self.common.engine, &found.id, &mut request.options).await?;
            }
        }
        if let Ok(access) = agent.access() {
            adoption::convert_mtu(&mut request, access.local.data_path);
        }
        let name = request.name.clone();
        self.common.adopt(&found.id, record, request).await;
        if agent.network(&name).is_ok() {
            self.former_options.remove(&found.id);
        }
        Ok(())
    }

    fn counterpart_of(&self, id: &str) -> Counterpart {
        let has_conflict = self.common.links.conflicts.borrow().contains_key(id);
        let name = self
            .common
            .agent
            .docker
            .records
            .networks
            .get(id)
            .and_then(|it| it.network);
        let name = name.filter(|name| !has_conflict && self.common.agent.network(name).is_ok());
        name.map_or(Counterpart::Missing, Counterpart::Named)
    }

    /// Removes what is in the way of a new network of Docker's swarm. Returns whether that can be adopted now; on a node that
    /// does not copy, only when another has created it. Its containers wait meanwhile.
    async fn make_room(
        &mut self,
        found: &EngineNetwork,
        present: &[EngineNetwork],
        networks: &[ClusterNetwork],
    ) -> bool {
        let record = self.record(found);
        let in_the_way = match record.network {
            Some(_) => Vec::new(),
            None => predecessors(
                (found, &adoption::of_all_hosts(&record, found)),
                present,
                networks,
            ),
        };
        if !self.is_copying() {
            let name = record.network.as_ref().unwrap_or(&found.name);
            return in_the_way.is_empty() && networks.iter().any(|it| it.network.name == *name);
        }
        for old in in_the_way {
            if let Err(error) = self.remove(old).await
                && error.kind != ErrorKind::NotFound
            {
                let (new, old) = (&found.name, &old.network.name);
                self.common.retry(Problem::new(
                    format!(
                        "network {new} cannot be created until the previous network {old} is removed: {}",
                        error.error
                    ),
                    "wait for its containers to stop, or stop them",
                ).outage());
                return false;
            }
        }
        true
    }

    /// Removes a network that Docker has given up, once its tasks have ended. A node says so only if both its Docker and its
    /// agent run. Without Docker, the agent disconnects the tasks; without the agent, Docker stops them.
    async fn remove(&self, network: &ClusterNetwork) -> Result<(), ApiError> {
        let agent = self.common.agent;
        let access = agent.access()?;
        let listed = self.common.engine.nodes().await;
        let dockers = listed.map(|it| it.objects).unwrap_or_default();
        let since = self.gone.get(&network.network.name);
        let may_be_stopping = since.is_none_or(|since| since.elapsed() < GONE_AFTER);
        let view = access.view.borrow().clone();
        let counts = |node| {
            let id = view.members.get(&node).and_then(Member::docker_node);
            let docker = dockers.iter().find(|it| Some(it.id.as_str()) == id);
            let has_agent = nodes::state(&access, node) == NodeState::Ready;
            match (docker.map(|it| it.is_ready), has_agent) {
                (Some(false), true) => false,
                (Some(true), false) => may_be_stopping,
                _ => true,
            }
        };
        agent.remove_unless_used(network, counts).await
    }

    /// Whether Docker has a network of this name again. Other nodes may already take the old one for it.
    async fn has_successor(&self, name: &str) -> Result<bool, EngineError> {
        let mut listed = self.common.engine.networks().await?.objects.into_iter();
        Ok(listed.any(|found| {
            found.name == name && (found.driver.is_empty() || is_our_driver(&found.driver))
        }))
    }

    /// Removes networks of the cluster that Docker's swarm no longer has, as soon as nobody uses them. Only managers of
    /// both swarms know and may do that.
    async fn remove_gone(&mut self, networks: &[ClusterNetwork]) -> Result<(), EngineError> {
        let is_gone = |known: &&ClusterNetwork| {
            let named = Counterpart::Named(known.network.name.clone());
            let origin = known.docker_network();
            origin.is_some_and(|origin| !self.counterparts.contains_key(origin))
                && !self.counterparts.values().any(|it| *it == named)
        };
        let mut gone: Vec<&ClusterNetwork> = networks.iter().filter(is_gone).collect();
        // Docker lists services only if it also lists all networks.
        if !gone.is_empty()
            && (!self.is_copying()
                || !self.common.engine.local_node().await?.is_manager
                || self.common.engine.services().await.is_err())
        {
            gone.clear();
        }
        self.gone
            .retain(|name, _| gone.iter().any(|it| it.network.name == *name));
        for known in gone {
            let name = &known.network.name;
            let since = *self.gone.entry(name.clone()).or_insert_with(Instant::now);
            self.common.compare_again(GONE_AFTER);
            if since.elapsed() < GONE_AFTER || self.has_successor(name).await? {
                continue;
            }
            match self.remove(known).await {
                Ok(()) => info!(
                    network = name,
                    "removed a network that no longer exists in Docker's swarm"
                ),
                Err(error) if since.elapsed() > LEFT_AFTER => self.common.problems.push(Problem::failed(
                    &format!("network {name} is gone from Docker's swarm, but could not be removed from the cluster"),
                    error,
                )),
                Err(error) => debug!(network = name, %error, "could not remove the network yet"),
            }
        }
        Ok(())
    }
}

/// A leader without the plugin cannot restore our networks, and gives their subnets away again.
fn subnet_taken(ours: &EngineNetwork, rival: &EngineNetwork) -> Problem {
    let (ours, rival) = (&ours.name, &rival.name);
    Problem::new(
        format!(
            "Docker has given the subnet of network {ours} to network {rival} as well, and may start no task on either"
        ),
        format!(
            "run `overlay setup` on every manager, then remove {rival} and create it again"
        ),
    ).outage()
}
