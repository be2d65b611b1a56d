//! The rules of Docker's containers. No call of the driver has a container's labels. Unless [`starting`](super::starting) finds
//! them, a new endpoint is closed until its container runs, if any container that may be its own has rules.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use overlay_docker::engine::{Container, Engine, EngineError, ListedContainer};
use overlay_model::{
    ClusterView, Vni, is_name,
    policy::{self, Direction, EndpointPolicy, Origin, Rules},
};
use parking_lot::Mutex;
use tokio::time::timeout;
use tracing::warn;

use super::{SWARM_SERVICE, images};
use crate::{
    docker::{
        driver::{DockerDriver, Scope},
        labels::misspelt,
        service_id,
    },
    problems::Problem,
};

/// The labels by which Compose knows a container.
const PROJECT: &str = "com.docker.compose.project";
const SERVICE: &str = "com.docker.compose.service";
/// Images that Compose builds have the other two, but not this one.
pub(super) const COMPOSE_CONFIGURATION: &str = "com.docker.compose.config-hash";

/// How long a start waits for Docker's lists while its API is known to answer, and otherwise. Docker restarts its
/// containers before it serves the API.
const TIMEOUTS: (Duration, Duration) = (Duration::from_secs(2), Duration::from_millis(300));

/// The containers of this host that have rules among their labels.
#[derive(Debug)]
pub(in crate::docker) struct Labelled {
    /// The namespaces of the containers that are known to run, by identifier.
    running: Mutex<BTreeMap<String, PathBuf>>,
    /// A file that exists while some container has rules. It is read while Docker's API is down.
    marker: PathBuf,
}

impl Labelled {
    pub(in crate::docker) fn new(data_dir: &Path) -> Self {
        Self {
            running: Mutex::default(),
            marker: data_dir.join("docker/has-rules"),
        }
    }

    pub(super) fn note(&self, container: &Container) {
        if policy::is_in_labels(&container.labels) {
            self.running
                .lock()
                .insert(container.id.clone(), container.namespace.clone());
            self.mark(true);
        }
    }

    /// Takes all containers that Docker has, whether they run or not.
    pub(super) fn note_all(&self, containers: &[ListedContainer]) {
        self.mark(containers.iter().any(|it| policy::is_in_labels(&it.labels)));
    }

    pub(super) fn forget(&self, id: &str) {
        self.running.lock().remove(id);
    }

    /// All that Docker has, whether they run or not.
    async fn list(&self, engine: &Engine) -> Result<Vec<ListedContainer>, EngineError> {
        let [from, to] = Direction::BOTH.map(|direction| engine.labelled(direction.label()));
        let (from, to) = tokio::try_join!(from, to)?;
        self.mark(from.len() + to.len() > 0);
        Ok([from, to].concat())
    }

    fn mark(&self, has_any: bool) {
        let marked = match (has_any, self.marker.exists()) {
            (true, false) => overlay_files::blocking(|| fs::write(&self.marker, "")),
            (false, true) => overlay_files::blocking(|| fs::remove_file(&self.marker)),
            _ => Ok(()),
        };
        if let Err(error) = marked {
            warn!(%error, path = %self.marker.display(), "could not note whether containers have rules");
        }
    }

    /// Whether a listed container may be the one with this namespace. A running one may be joining another network.
    fn may_have(&self, container: &ListedContainer, namespace: &Path) -> bool {
        let running = self.running.lock();
        container.state != "running"
            || running
                .get(&container.id)
                .is_none_or(|known| known == namespace)
    }
}

/// The policy of a new endpoint in a container's namespace, until its labels are read.
pub(in crate::docker) async fn pending(driver: &DockerDriver, namespace: &Path) -> EndpointPolicy {
    let labelled = &driver.labelled;
    let is_connected = driver.connection.engine().is_some();
    let limit = if is_connected { TIMEOUTS.0 } else { TIMEOUTS.1 };
    let expects_rules = match timeout(limit, may_have_rules(driver, namespace)).await {
        Ok(Ok(may_have)) => may_have,
        Ok(Err(_)) | Err(_) => is_connected || labelled.marker.exists() || has_policies(driver),
    };
    EndpointPolicy {
        origin: Origin::Pending,
        expects_rules,
        ..EndpointPolicy::default()
    }
}

fn has_policies(driver: &DockerDriver) -> bool {
    let access = driver.agent.access();
    access.is_ok_and(|access| access.view.borrow().has_policies())
}

async fn may_have_rules(driver: &DockerDriver, namespace: &Path) -> Result<bool, EngineError> {
    let engine = driver.engine().await?;
    if driver
        .labelled
        .list(&engine)
        .await?
        .iter()
        .any(|it| driver.labelled.may_have(it, namespace))
    {
        return Ok(true);
    }
    let (Scope::Swarm(_), Ok(access)) = (&driver.scope, driver.agent.access()) else {
        return Ok(false);
    };
    let tasks = engine.labelled(SWARM_SERVICE).await?;
    let view = access.view.borrow().clone();
    let is_open = |task: &ListedContainer| {
        let service = task
            .labels
            .get(SWARM_SERVICE)
            .and_then(|id| view.services.get(&service_id(id)));
        service.is_some_and(|service| !policy::is_in_labels(&service.labels))
    };
    Ok(tasks
        .iter()
        .any(|task| task.state == "created" && !is_open(task)))
}

/// What a container's own labels say. A task of Docker's swarm has those of its service.
pub(super) async fn read(
    driver: &DockerDriver,
    engine: &Engine,
    labels: &BTreeMap<String, String>,
    image: &str,
) -> Result<(EndpointPolicy, Vec<Problem>), Problem> {
    if labels.contains_key(SWARM_SERVICE) {
        return Ok(Default::default());
    }
    let (mut labels, mut problems) = (labels.clone(), misspelt(labels));
    let has_any = policy::is_in_labels(&labels) || labels.contains_key(COMPOSE_CONFIGURATION);
    if !has_any {
        return Ok((EndpointPolicy::default(), problems));
    }
    let inherited = match images::labels(&driver.records, engine, image).await {
        Ok(inherited) => inherited,
        // It only loses the names of its project.
        Err(error) if error.is_not_found() && !policy::is_in_labels(&labels) => labels.clone(),
        Err(error) => return Err(images::problem("its rules are unknown", &error)),
    };
    for label in Direction::BOTH.map(Direction::label) {
        if labels
            .get(label)
            .is_some_and(|value| inherited.get(label) == Some(value))
        {
            labels.remove(label);
            let detail = format!("the label {label} is ignored, because it comes from the image");
            problems.push(Problem::new(
                detail,
                "remove it from the image, and set it on the container",
            ));
        }
    }
    let name = |label| labels.get(label).filter(|name| is_name(name)).cloned();
    let origin = match (name(PROJECT), name(SERVICE)) {
        (Some(project), Some(service))
            if labels.get(COMPOSE_CONFIGURATION) != inherited.get(COMPOSE_CONFIGURATION) =>
        {
            Origin::Compose { project, service }
        }
        _ => Origin::Plain,
    };
    let policy = EndpointPolicy {
        rules: Rules::of_labels(&labels),
        origin,
        ..EndpointPolicy::default()
    };
    Ok((policy, problems))
}

/// Whether the cluster knows the service of a task of Docker's swarm on a network, or the container is no such task.
pub(super) fn is_service_known(container: &Container, view: &ClusterView, vni: Vni) -> bool {
    container.labels.get(SWARM_SERVICE).is_none_or(|id| {
        let service = view.services.get(&service_id(id));
        service.is_some_and(|service| service.networks.contains_key(&vni))
    })
}
