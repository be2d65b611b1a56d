//! Gives a container its name, service and rules before it runs, so that its first connection does not wait for them.
//!
//! From Docker 28 on, the container's first process waits in the network namespace while the driver is called. Its cgroup
//! has the container's identifier, and Docker's list has the rest.

use std::{
    fs, iter,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use overlay_api::ApiError;
use overlay_docker::engine::{ContainerId, ContainerState, Engine, ListedContainer};
use overlay_model::{ClusterView, TaskState, Vni, policy::EndpointPolicy};
use tokio::{task::spawn_blocking, time::timeout};

use super::{
    networks::Networks,
    policies::{self, service},
};
use crate::{agent::Agent, docker::labels::SERVICE, owner::Amendment};

/// How long a start waits for Docker's answers. An overloaded Docker takes seconds for each, and without them the container
/// would search its networks in the wrong order at first.
const TIMEOUT: Duration = Duration::from_secs(6);

/// How long a task waits for the managers to copy its new service. Without it, the task could not find its peers at first.
const SERVICE_TIMEOUT: Duration = Duration::from_millis(500);

/// How many of the latest process IDs are tried before all processes are listed.
const LATEST: usize = 1024;

/// Digits of a container's identifier.
const ID_LENGTH: usize = 64;

pub(in crate::docker) struct Starting {
    name: String,
    /// `None` while the cluster does not have its service.
    policy: Option<EndpointPolicy>,
    networks: Networks,
}

/// The identifier of the container whose first process waits in a namespace.
pub(in crate::docker) async fn identify(namespace: &Path) -> Option<ContainerId> {
    let namespace = namespace.to_owned();
    spawn_blocking(move || container_in(&namespace))
        .await
        .ok()?
}

impl Starting {
    /// `None` unless Docker says in time that the container is being started.
    pub(in crate::docker) async fn find(agent: &Agent, id: &ContainerId, vni: Vni) -> Option<Self> {
        let engine = agent.docker.client.connected()?;
        timeout(TIMEOUT, Self::read(agent, &engine, id, vni))
            .await
            .ok()?
    }

    async fn read(agent: &Agent, engine: &Engine, id: &ContainerId, vni: Vni) -> Option<Self> {
        let listed = engine.listed(id).await.ok()??;
        // A running one is joining another network, and may share its namespace.
        if listed.state == ContainerState::Running {
            return None;
        }
        let policy = policy(agent, engine, &listed, vni).await;
        let networks = Networks::of(agent, engine, &listed.endpoints).await.ok()?;
        Some(Self {
            name: listed.name,
            policy,
            networks,
        })
    }

    /// The policy of its endpoint until [`Self::apply`], if its rules are known.
    pub(in crate::docker) fn pending(&self) -> Option<EndpointPolicy> {
        Some(EndpointPolicy::pending(self.policy.as_ref()?.has_lists()))
    }

    /// `network` is Docker's identifier.
    pub(in crate::docker) async fn apply(
        self,
        agent: &Agent,
        network: &str,
        endpoint: &str,
    ) -> Result<(), ApiError> {
        let amend = |amendment| agent.amend(endpoint.to_owned(), amendment);
        let search_order = self.networks.search_order(network);
        let Some(policy) = self.policy else {
            return amend(Amendment::SearchOrder(search_order)).await;
        };
        if let (Some(_), Some(swarm)) = (&policy.service, &agent.plane()?.swarm) {
            swarm.report(endpoint.to_owned(), TaskState::Starting);
        }
        let starting = Amendment::Starting {
            name: self.name,
            search_order,
            policy: policy.into(),
        };
        amend(starting).await
    }
}

async fn policy(
    agent: &Agent,
    engine: &Engine,
    listed: &ListedContainer,
    vni: Vni,
) -> Option<EndpointPolicy> {
    let (labels, of_swarm) = (&listed.labels, listed.swarm_service.as_deref());
    let read = policies::read(agent, engine, labels, &listed.image, of_swarm.is_some()).await;
    let (mut policy, _) = read.ok()?;
    if of_swarm.is_some() || labels.contains_key(SERVICE) {
        let mut views = agent.access().ok()?.view.clone();
        if of_swarm.is_some() {
            let is_known = |view: &Arc<ClusterView>| {
                let known = service(of_swarm, labels, view).and_then(|id| view.services.get(&id));
                known.is_some_and(|it| it.networks.contains_key(&vni))
            };
            drop(timeout(SERVICE_TIMEOUT, views.wait_for(is_known)).await);
        }
        let view = views.borrow().clone();
        let known = view.services.get(&service(of_swarm, labels, &view)?)?;
        known.networks.get(&vni)?;
        policy.service = Some((&**known).into());
    }
    Some(policy)
}

/// The identifier of the container that has a process in a network namespace.
fn container_in(namespace: &Path) -> Option<ContainerId> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    let wanted = identity(namespace)?;
    // The agent's own threads enter namespaces, too.
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    processes(Path::new("/proc")).find_map(|process| {
        identity(&process.join("ns/net")).filter(|found| *found == wanted)?;
        let cgroups = fs::read_to_string(process.join("cgroup")).ok()?;
        container_of(&cgroups)
            .filter(|_| cgroups != own)
            .map(ContainerId::new)
    })
}

/// The directories of all processes, after those of the latest IDs. A new process may have a lower ID than one that was just started:
/// they wrap around.
fn processes(proc: &Path) -> impl Iterator<Item = PathBuf> {
    let load = fs::read_to_string(proc.join("loadavg")).unwrap_or_default();
    let last = load.split_whitespace().next_back();
    let last: u32 = last.and_then(|it| it.parse().ok()).unwrap_or_default();
    let listed = iter::once_with(move || fs::read_dir(proc))
        .flatten()
        .flatten()
        .flatten();
    let all = listed.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let ids = (1..=last).rev().take(LATEST).chain(all);
    ids.map(move |pid| proc.join(pid.to_string()))
}

/// The innermost container in a list of cgroups.
fn container_of(cgroups: &str) -> Option<&str> {
    let mut words = cgroups.rsplit(|c: char| !c.is_ascii_hexdigit());
    words.find(|word| word.len() == ID_LENGTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_found_after_the_identifiers_have_wrapped_around() {
        let proc = tempfile::tempdir().unwrap();
        fs::write(proc.path().join("loadavg"), "0.10 0.20 0.30 1/200 300\n").unwrap();
        fs::create_dir(proc.path().join("30000")).unwrap();

        let found: Vec<PathBuf> = processes(proc.path()).collect();

        assert_eq!(found.first(), Some(&proc.path().join("300")));
        assert_eq!(found.last(), Some(&proc.path().join("30000")));
    }

    #[test]
    fn both_cgroup_drivers_name_the_container() {
        let (outer, id) = ("0".repeat(ID_LENGTH), "a".repeat(ID_LENGTH));

        for path in [
            format!("/system.slice/docker-{id}.scope"),
            format!("/docker/{outer}/docker/{id}"),
        ] {
            assert_eq!(container_of(&format!("0::{path}\n")), Some(id.as_str()));
        }
        assert_eq!(container_of("0::/system.slice/docker.service\n"), None);
    }
}
