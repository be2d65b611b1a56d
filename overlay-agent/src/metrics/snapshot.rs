//! Collects a snapshot from the same sources as the answers to requests.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use overlay_api::{
    ApiError,
    types::{Reachability, Status},
};
use overlay_cluster::{manager::Manager, state::State};
use overlay_metrics::{Certificates, Consensus, Plane, Snapshot};
use overlay_model::{ServiceId, TaskState, Vni};

use super::{Collector, process};
use crate::{
    member::{Access, flow_log},
    problems::Kind,
    shared::Shared,
    status::{
        limits::{self, DockerUse},
        stats, status,
        traffic::{Extent, traffic},
    },
};

const TASK_STATES: [TaskState; 4] = [
    TaskState::Starting,
    TaskState::Running,
    TaskState::Unhealthy,
    TaskState::Draining,
];

/// How long Docker's answers serve further scrapes. Listing thousands of tasks is expensive.
const DOCKER_INTERVAL: Duration = Duration::from_mins(1);

impl Collector {
    pub(super) async fn snapshot(&self) -> Result<Snapshot, ApiError> {
        let process = process::read(self.started_unix_s);
        let access = self.agent.access().ok();
        let status = status(&self.agent, false).await?;
        let manager = access.as_ref().and_then(|access| access.manager());
        let consensus = access
            .as_ref()
            .and_then(|access| consensus(access, &status));
        let (docker, problems) = (&self.agent.settings.docker, &self.agent.problems);
        let checks = self.agent.verdicts.lock().clone();
        Ok(Snapshot {
            checks,
            process: process.map_err(|error| ApiError::internal(&error))?,
            status,
            plane: self.plane(access.as_deref()).await?,
            certificates: access
                .as_ref()
                .map(|access| certificates(access, manager.as_ref())),
            consensus,
            problems: problems.counts(Kind::all()),
            docker_problems: problems
                .counts(Kind::OF_DOCKER.into_iter().filter(|_| docker.is_enabled)),
        })
    }

    async fn plane(&self, access: Option<&Access>) -> Result<Option<Plane>, ApiError> {
        let Ok(plane) = self.agent.plane() else {
            return Ok(None);
        };
        let docker = self.docker_use().await;
        let limits = self.agent.blocking(move |it| Ok(limits::all(it, &docker)));
        let limits = limits.await?;
        let stats = stats(&self.agent).await?;
        let traffic = traffic(&self.agent, Extent::Metrics).await?;
        let service_volumes = self.totals.lock().update(&traffic).clone();
        Ok(Some(Plane {
            stats,
            traffic,
            service_volumes,
            endpoints: endpoints(&plane.shared),
            tasks: access.map_or_else(BTreeMap::new, |access| tasks(&plane.shared, access)),
            limits,
            refusals: flow_log::refused(&plane, Duration::MAX).await?,
        }))
    }

    async fn docker_use(&self) -> DockerUse {
        let last = self.docker.lock().clone();
        if let Some((_, known)) = last.filter(|(at, _)| at.elapsed() < DOCKER_INTERVAL) {
            return known;
        }
        let read = DockerUse::read(&self.agent).await;
        *self.docker.lock() = Some((Instant::now(), read.clone()));
        read
    }
}

/// The number of endpoints by the name of their network.
fn endpoints(shared: &Shared) -> BTreeMap<String, u64> {
    let mut counts: BTreeMap<Vni, u64> = BTreeMap::new();
    for attachment in shared.directory().iter() {
        *counts.entry(attachment.vni).or_default() += 1;
    }
    let desired = shared.desired();
    let networks = desired.networks.iter().map(|known| &known.network);
    networks
        .map(|network| {
            let count = counts.get(&network.vni).copied();
            (network.name.clone(), count.unwrap_or_default())
        })
        .collect()
}

/// The number of tasks by the name of their service and their state.
fn tasks(shared: &Shared, access: &Access) -> BTreeMap<(String, TaskState), u64> {
    let mut counts: BTreeMap<(ServiceId, TaskState), u64> = BTreeMap::new();
    for attachment in shared.directory().iter() {
        let place = attachment.places().next();
        let Some(task) = place.and_then(|place| shared.task_states.of(attachment, place)) else {
            continue;
        };
        // Every state has a value, so that one falls to zero when the last task has left it.
        for state in TASK_STATES {
            *counts.entry((task.service, state)).or_default() += u64::from(state == task.state);
        }
    }
    let view = access.view.borrow();
    let named = counts.into_iter().filter_map(|((service, state), count)| {
        let service = view.services.get(&service)?;
        Some(((service.name.clone(), state), count))
    });
    named.collect()
}

fn certificates(access: &Access, manager: Option<&Manager>) -> Certificates {
    let validity = access.node.tls().borrow().credentials().identity().validity;
    Certificates {
        node_begins: validity.not_before,
        node_ends: validity.not_after,
        root_ends: manager.and_then(|manager| Some(manager.root()?.1)),
        keys_rotated: manager
            .and_then(|manager| manager.consensus().with_state(State::keys_rotated)),
    }
}

/// `None` on a worker.
fn consensus(access: &Access, status: &Status) -> Option<Consensus> {
    let managers = status.cluster.iter().flat_map(|cluster| &cluster.managers);
    let unreachable = managers.filter(|manager| manager.reachability == Reachability::Unreachable);
    let unreachable = unreachable.count() as u64;
    let Some(manager) = access.manager() else {
        return access.node.role_fault().map(|_| Consensus {
            unreachable,
            is_failed: true,
            ..Consensus::default()
        });
    };
    let consensus = manager.consensus();
    let this = consensus.id();
    let leader = *consensus.leader().borrow();
    let (term, last_index) = consensus.position();
    let participants = consensus.progress();
    let view = access.view.borrow();
    let mut lags = BTreeMap::new();
    for one in participants.iter().filter(|one| one.id != this) {
        let name = match view.members.get(&one.id) {
            Some(member) => member.hostname.clone(),
            None => one.id.to_string(),
        };
        if let Some(behind) = one.behind {
            // Hosts may have the same name.
            let lag = lags.entry(name).or_default();
            *lag = behind.max(*lag);
        }
    }
    Some(Consensus {
        unreachable,
        is_leader: leader.is_some_and(|leader| leader.id == this),
        has_leader: leader.is_some(),
        term,
        last_index,
        applied_index: *consensus.applied().borrow(),
        voters: participants.iter().filter(|one| one.votes).count() as u64,
        lags,
        is_failed: consensus.fault().is_some(),
    })
}
