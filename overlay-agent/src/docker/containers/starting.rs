//! Gives a container its name, service and rules before it runs, so that its first connection does not wait for them.
//!
//! From Docker 28 on, the container's first process waits in the network namespace while the driver is called. Its cgroup
//! has the container's identifier, and Docker's list has the rest.

use std::{fs, os::unix::fs::MetadataExt as _, path::Path, sync::Arc, time::Duration};

use overlay_api::ApiError;
use overlay_docker::engine::{Engine, ListedContainer};
use overlay_model::{
    ClusterView, TaskState, Vni,
    policy::{EndpointPolicy, Origin},
};
use tokio::{task::spawn_blocking, time::timeout};

use super::{SWARM_SERVICE, networks::Networks, policies, service};
use crate::{
    docker::{driver::DockerDriver, labels::SERVICE},
    owner::Amendment,
};

/// How long a start waits for Docker's answers. An overloaded Docker takes seconds for each, and without them the container
/// would search its networks in the wrong order at first.
const TIMEOUT: Duration = Duration::from_secs(6);

/// How long a task waits for the managers to copy its new service. Without it, the task could not find its peers at first.
const SERVICE_TIMEOUT: Duration = Duration::from_millis(500);

/// How many of the latest process IDs are searched.
const LATEST: usize = 8192;

/// Digits of a container's identifier.
const ID_LENGTH: usize = 64;

pub(in crate::docker) struct Starting {
    name: String,
    /// `None` while the cluster does not have its service.
    policy: Option<EndpointPolicy>,
    networks: Networks,
}

impl Starting {
    /// The container that is being started in a namespace.
    pub(in crate::docker) async fn find(
        driver: &DockerDriver,
        namespace: &Path,
        vni: Vni,
    ) -> Option<Self> {
        let engine = driver.connection.engine()?;
        let namespace = namespace.to_owned();
        let id = spawn_blocking(move || container_in(&namespace))
            .await
            .ok()??;
        timeout(TIMEOUT, Self::read(driver, &engine, &id, vni))
            .await
            .ok()?
    }

    async fn read(driver: &DockerDriver, engine: &Engine, id: &str, vni: Vni) -> Option<Self> {
        let listed = engine.listed(id).await.ok()??;
        // A running one is joining another network, and may share its namespace.
        if ["running", "paused"].contains(&listed.state.as_str()) {
            return None;
        }
        let policy = policy(driver, engine, &listed, vni).await;
        let networks = Networks::of(driver, engine, &listed.endpoints).await.ok()?;
        // The names of legacy links have a second slash.
        let mut names = listed.names.iter().map(|name| name.trim_start_matches('/'));
        let name = names.find(|name| !name.contains('/'))?.to_owned();
        Some(Self {
            name,
            policy,
            networks,
        })
    }

    /// The policy of its endpoint until [`Self::apply`], if its rules are known.
    pub(in crate::docker) fn pending(&self) -> Option<EndpointPolicy> {
        let policy = self.policy.as_ref()?;
        let of_service = policy
            .service
            .as_ref()
            .is_some_and(|it| !it.rules.is_empty());
        Some(EndpointPolicy {
            origin: Origin::Pending,
            expects_rules: of_service || !policy.rules.is_empty(),
            ..EndpointPolicy::default()
        })
    }

    /// Its networks, if Docker's `ingress` is among them.
    pub(in crate::docker) fn closable(&self) -> Option<Networks> {
        self.networks.ingress.map(|_| self.networks.clone())
    }

    /// `network` is Docker's identifier.
    pub(in crate::docker) async fn apply(
        self,
        driver: &DockerDriver,
        network: &str,
        endpoint: &str,
    ) -> Result<(), ApiError> {
        let amend = |amendment| driver.agent.amend(endpoint.to_owned(), amendment);
        amend(Amendment::SearchOrder(self.networks.search_order(network))).await?;
        let Some(policy) = self.policy else {
            return Ok(());
        };
        let (name, aliases) = (self.name, Vec::new());
        amend(Amendment::Names { name, aliases }).await?;
        if let (Some(service), Some(swarm)) = (&policy.service, &driver.agent.plane()?.swarm) {
            swarm.report(endpoint.to_owned(), TaskState::Starting);
            amend(Amendment::Task(Some(service.id))).await?;
        }
        amend(Amendment::Policy(policy.into())).await
    }
}

async fn policy(
    driver: &DockerDriver,
    engine: &Engine,
    listed: &ListedContainer,
    vni: Vni,
) -> Option<EndpointPolicy> {
    let labels = &listed.labels;
    let read = policies::read(driver, engine, labels, &listed.image).await;
    let (mut policy, _) = read.ok()?;
    if labels.contains_key(SWARM_SERVICE) || labels.contains_key(SERVICE) {
        let mut views = driver.agent.access().ok()?.view.clone();
        if labels.contains_key(SWARM_SERVICE) {
            let is_known = |view: &Arc<ClusterView>| {
                let known = service(labels, view).and_then(|id| view.services.get(&id));
                known.is_some_and(|it| it.networks.contains_key(&vni))
            };
            drop(timeout(SERVICE_TIMEOUT, views.wait_for(is_known)).await);
        }
        let view = views.borrow().clone();
        let known = view.services.get(&service(labels, &view)?)?;
        known.networks.get(&vni)?;
        policy.service = Some((&**known).into());
    }
    Some(policy)
}

/// The identifier of the container whose recent process is in a network namespace.
fn container_in(namespace: &Path) -> Option<String> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|it| (it.dev(), it.ino()));
    let wanted = identity(namespace)?;
    let load = fs::read_to_string("/proc/loadavg").ok()?;
    let last: u32 = load.split_whitespace().next_back()?.parse().ok()?;
    // The agent's own threads enter namespaces, too.
    let own = fs::read_to_string("/proc/self/cgroup").ok()?;
    (1..=last).rev().take(LATEST).find_map(|pid| {
        let process = Path::new("/proc").join(pid.to_string());
        identity(&process.join("ns/net")).filter(|found| *found == wanted)?;
        let cgroups = fs::read_to_string(process.join("cgroup")).ok()?;
        container_of(&cgroups)
            .filter(|_| cgroups != own)
            .map(str::to_owned)
    })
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
