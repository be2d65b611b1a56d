//! What the calls of the driver and the comparison of networks tell each other.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use ipnet::IpNet;
use overlay_api::ApiError;
use overlay_docker::{NETWORK_OPTION, message::CreateNetwork};
use overlay_model::ClusterNetwork;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use super::adoption::{self, difference};
use crate::{
    agent::{Agent, docker::records::NetworkRecord},
    docker::{changes::ClusterChanges, waiting::Deadlines},
};

/// How long it may take until Docker lists a network that it has announced.
const LISTED_WITHIN: Duration = Duration::from_secs(5);

/// How long a call that fails anyway waits for Docker's description of its network.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Networks are known by Docker's identifiers here.
#[derive(Debug)]
pub(in crate::docker) struct Links {
    agent: Arc<Agent>,
    /// The networks that cannot be linked to one of the cluster, each with the reason. It is also sent whenever a network has found its
    /// counterpart.
    pub(in crate::docker) conflicts: watch::Sender<BTreeMap<String, String>>,
    /// Asks for a comparison of the networks. A request during a comparison leads to another one.
    pub(in crate::docker) announced: Notify,
    all_listed_at: Mutex<Instant>,
    deadlines: Deadlines,
}

impl Links {
    /// `timeout` is how long calls wait for a network.
    pub(in crate::docker) fn new(agent: Arc<Agent>, timeout: Duration) -> Self {
        Self {
            agent,
            conflicts: watch::Sender::default(),
            announced: Notify::new(),
            all_listed_at: Mutex::new(Instant::now()),
            deadlines: Deadlines::new(timeout),
        }
    }

    pub(in crate::docker) fn networks_changed(&self) {
        self.announced.notify_one();
        // The first one forms the swarm.
        self.agent.docker.comparisons.wanted.notify_one();
    }

    /// Whether Docker lists every network that has a record, when it is asked at this time. Only then does one that it lacks count as removed.
    pub(super) fn are_listed_at(&self, asked: Instant) -> bool {
        asked >= *self.all_listed_at.lock()
    }

    /// Saves a network that Docker is creating. `ranges` are those that it has asked for with the subnets.
    pub(in crate::docker) fn save(
        &self,
        call: &CreateNetwork,
        subnets: Vec<IpNet>,
        ranges: Vec<IpNet>,
    ) -> Result<(), ApiError> {
        let mut options = call.options();
        let network = options.remove(NETWORK_OPTION);
        let gateways = call.ranges().filter_map(|range| range.gateway);
        let reserved = call.ranges().flat_map(|range| &range.aux_addresses);
        let mut record = NetworkRecord {
            subnets,
            ranges,
            gateways: gateways.map(|gateway| gateway.addr()).collect(),
            reserved: reserved
                .map(|(name, address)| (name.clone(), address.addr()))
                .collect(),
            is_internal: call.is_internal(),
            options,
            network,
            ..NetworkRecord::default()
        };
        if let Some(name) = &record.network
            && let Some(difference) = difference(&record, &self.agent.network(name)?)
        {
            return Err(ApiError::conflict(format!(
                "the cluster already has a different network named {name}: {difference}"
            )));
        }
        // Docker's swarm creates a network on a node again whenever a task needs it there. That task need not wait.
        let mut copies = self
            .agent
            .networks_where(|known| known.docker_network() == Some(&call.id));
        if let Some(known) = copies.pop()
            // This node's dockerd may have added `encrypted` from its defaults.
            && difference(&record, &known).is_none()
        {
            record.network.get_or_insert(known.network.name);
        }
        *self.all_listed_at.lock() = Instant::now() + LISTED_WITHIN;
        let kept = self.agent.docker.records.networks.put(&call.id, record);
        kept.map_err(|error| ApiError::internal(&error))
    }

    /// The network of the cluster that one of Docker's stands for.
    pub(in crate::docker) async fn counterpart(&self, id: &str) -> Result<String, ApiError> {
        let mut conflicts = self.conflicts.subscribe();
        let known = async {
            loop {
                // First, so that no change after this look is missed.
                if let Some(reason) = conflicts.borrow_and_update().get(id) {
                    return Err(ApiError::conflict(reason.clone()));
                }
                let record = self.agent.docker.records.networks.get(id).ok_or_else(|| {
                    ApiError::not_found("this Docker network was not found in the agent's records").with_help(
                        "remove it with `docker network rm`; it is recreated if it exists in the cluster",
                    )
                })?;
                if let Some(name) = record.network {
                    return Ok(name);
                }
                if conflicts.changed().await.is_err() {
                    return Err(ApiError::unavailable("the agent is stopping"));
                }
            }
        };
        if let Some(known) = self.deadlines.wait(id, known).await {
            return known;
        }
        Err(self.mistake_in(id).await.unwrap_or_else(|| {
            ApiError::unavailable("this network has not been set up in the cluster yet")
                .with_help("try again, or run `overlay doctor` here and on a manager")
        }))
    }

    /// Only the manager that copies a network hears that it is refused, but the tasks of every node should name the cause.
    async fn mistake_in(&self, id: &str) -> Option<ApiError> {
        let (record, engine) = (
            self.agent.docker.records.networks.get(id)?,
            self.agent.docker.client.connected()?,
        );
        let found = timeout(INSPECT_TIMEOUT, engine.network(id)).await;
        adoption::mistake(adoption::request(&record, &found.ok()?.ok()??))
    }

    /// In Docker's swarm, a manager may have removed a network just when Docker got one of the same name, or may be replacing it. Fails if the
    /// cluster's is still not what this dockerd has asked for.
    pub(in crate::docker) async fn wait_for_network(
        &self,
        id: &str,
        name: &str,
    ) -> Result<ClusterNetwork, ApiError> {
        let mut changes = ClusterChanges::new(&self.agent);
        let fitting = || {
            let known = self.agent.network(name)?;
            let record = self.agent.docker.records.networks.get(id);
            match record.and_then(|record| adoption::conflict(&record, &known)) {
                Some(reason) => Err(ApiError::conflict(reason)),
                None => Ok(known),
            }
        };
        let exists = async {
            while fitting().is_err() {
                changes.next().await;
            }
        };
        self.deadlines.wait(id, exists).await;
        fitting()
    }
}
