//! Finds the networks for which Docker's resolver can replace the agent's DNS server, because it has all their names.
//!
//! It lacks what was created without Docker. It also lacks the containers of a node whose dockerd has run since before
//! 0.6.0, because dockerd only asks for a driver's scope when it loads the plugin.

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    future::pending,
    mem,
    sync::Arc,
    time::Duration,
};

use overlay_docker::engine::Engine;
use overlay_model::{Claim, ClusterView, NodeId, SHORT_ID, TaskState, Vni, chain, policy::Origin};
use tokio::time::{Instant, sleep, timeout_at};
use tracing::debug;

use crate::{
    agent::Agent,
    docker::changes::changed,
    member::known_claims,
    shared::{DockersNames, Shared},
};

/// The time from a change to the comparison, in which Docker's gossip catches up with ours.
const DELAY: Duration = Duration::from_secs(1);

/// What each known address adds to that time, so that a large cluster spends the same share of a CPU.
const DELAY_PER_ADDRESS: Duration = Duration::from_millis(1);

/// The longest time between two inspections of a network whose names Docker lacks.
const MAX_BACKOFF: Duration = Duration::from_mins(1);

/// The nodes whose dockerd shared the names of a network with this node's at the last inspection.
#[derive(Default)]
struct Known {
    nodes: BTreeSet<NodeId>,
    /// While nodes are missing: the time of the next inspection, and the wait before it.
    retry: Option<(Instant, Duration)>,
}

impl Known {
    /// Asks Docker if necessary.
    async fn has_all(
        &mut self,
        nodes: &BTreeSet<NodeId>,
        view: &ClusterView,
        engine: &Engine,
        network: &str,
    ) -> bool {
        let is_due = self.retry.is_none_or(|(at, _)| at <= Instant::now());
        if is_due && !nodes.is_subset(&self.nodes) {
            let peers = engine.peers(network).await.unwrap_or_else(|error| {
                debug!(
                    network,
                    error = chain(&error),
                    "could not inspect a network"
                );
                BTreeSet::new()
            });
            // A node that is configured with other addresses than Docker's is never found. Its names then depend on the agent.
            let members = view.members.values();
            let found = members
                .filter(|it| peers.contains(&it.gossip.ip()) || peers.contains(&it.data_path));
            self.nodes = found.map(|it| it.id).collect();
            let wait = self
                .retry
                .map_or(DELAY, |(_, last)| MAX_BACKOFF.min(2 * last));
            self.retry = Some((Instant::now() + wait, wait));
        }
        let has_all = nodes.is_subset(&self.nodes);
        if has_all {
            self.retry = None;
        }
        has_all
    }
}

/// Keeps [`crate::shared::Names::in_docker`] up to date.
pub(super) async fn watch(agent: &Agent, engine: &Engine) -> Infallible {
    let mut planes = agent.planes.clone();
    loop {
        let shared = planes
            .borrow_and_update()
            .as_ref()
            .map(|it| Arc::clone(&it.shared));
        let following = async {
            match &shared {
                Some(shared) => follow(agent, engine, shared).await,
                None => pending().await,
            }
        };
        tokio::select! {
            never = following => match never {},
            () = changed(Some(&mut planes)) => {}
        }
    }
}

async fn follow(agent: &Agent, engine: &Engine, shared: &Shared) -> Infallible {
    let mut zone = shared.names.zone.subscribe();
    let mut networks: BTreeMap<Vni, Known> = BTreeMap::new();
    shared.names.until_ready().await;
    loop {
        let addresses = zone.borrow().addresses().try_into().unwrap_or(u32::MAX);
        sleep(DELAY + DELAY_PER_ADDRESS * addresses).await;
        zone.mark_unchanged();
        let Ok(access) = agent.access() else { continue };
        let (claims, view) = (
            known_claims(&access, shared).await,
            access.view.borrow().clone(),
        );
        drop(access);
        let mut here: BTreeMap<Vni, Vec<_>> = shared
            .directory()
            .iter()
            .map(|it| (it.vni, Vec::new()))
            .collect();
        for (node, claim) in claims.into_iter().filter(|(_, it)| has_name(it)) {
            here.entry(claim.vni)
                .and_modify(|it| it.push((node, claim)));
        }
        let (mut before, mut verdicts) = (mem::take(&mut networks), BTreeMap::new());
        for (vni, claims) in here {
            let mut has_all = false;
            if let Some(id) = with_dockers_services_alone(&view, vni)
                && claims
                    .iter()
                    .all(|(_, it)| it.origin != Origin::BesideDocker)
            {
                let nodes = claims.iter().map(|(node, _)| *node).collect();
                let known = networks
                    .entry(vni)
                    .or_insert(before.remove(&vni).unwrap_or_default());
                has_all = known.has_all(&nodes, &view, engine, id).await;
            }
            let verdict = if !has_all {
                DockersNames::Incomplete
            } else if shared.names.zone().has_shared_names(vni) {
                DockersNames::Shared
            } else {
                DockersNames::Unique
            };
            verdicts.insert(vni, verdict);
        }
        (shared.names.in_docker).send_if_modified(|all| mem::replace(all, verdicts) != *all);
        let change = changed(Some(&mut zone));
        match networks.values().filter_map(|it| it.retry).min() {
            Some((at, _)) => drop(timeout_at(at, change).await),
            None => change.await,
        }
    }
}

/// An endpoint is named after its ID until its container runs.
fn has_name(claim: &Claim) -> bool {
    claim
        .task
        .is_none_or(|task| task.state == TaskState::Running)
        && claim.endpoint.get(..SHORT_ID) != Some(&claim.name)
}

/// Docker's ID of a network, unless Docker lacks the network or one of its services.
fn with_dockers_services_alone(view: &ClusterView, vni: Vni) -> Option<&str> {
    let mut services = view
        .services
        .values()
        .filter(|it| it.networks.contains_key(&vni));
    let id = view.networks.get(&vni)?.docker_network()?;
    services.all(|it| it.is_of_docker()).then_some(id)
}
