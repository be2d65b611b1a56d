//! The agent's one view of Docker's containers. The [`Follower`] alone reads Docker's events and writes here. Others look
//! containers up, and learn of changes from a [`Feed`].

mod follower;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_docker::engine::{
    Container, ContainerEndpoint, ContainerId, Engine, EngineError, EngineNetwork,
};
use parking_lot::Mutex;

pub(crate) use self::follower::{Change, Feed, Follower, Lists};

/// How many networks are remembered, including removed ones.
const MAX_NETWORKS: usize = 4096;

/// It is in memory only. After a restart of the agent, Docker's first list rebuilds it.
#[derive(Debug, Default)]
pub(crate) struct Inventory {
    running: Mutex<Running>,
    /// By Docker's identifier. What is read of them never changes.
    networks: Mutex<BTreeMap<String, EngineNetwork>>,
}

#[derive(Debug, Default)]
struct Running {
    by_id: BTreeMap<ContainerId, Entry>,
    by_namespace: BTreeMap<PathBuf, ContainerId>,
}

#[derive(Debug)]
struct Entry {
    container: Arc<Container>,
    /// False if it is from an earlier connection. Such an entry only serves the calls of the driver, which name a namespace, and
    /// also come while Docker's API is down.
    is_current: bool,
}

/// A container as it is now, by name or identifier, whether it runs or not. This waits while Docker holds the container's lock, as
/// during its start.
#[expect(clippy::disallowed_methods, reason = "this is the one place")]
pub(crate) async fn inspect(engine: &Engine, reference: &str) -> Result<Container, EngineError> {
    engine.container(reference).await
}

impl Inventory {
    /// A running container.
    pub(crate) fn get(&self, id: &ContainerId) -> Option<Arc<Container>> {
        let running = self.running.lock();
        let entry = running.by_id.get(id).filter(|it| it.is_current)?;
        Some(Arc::clone(&entry.container))
    }

    pub(crate) fn running(&self) -> Vec<Arc<Container>> {
        let running = self.running.lock();
        let current = running.by_id.values().filter(|it| it.is_current);
        current.map(|it| Arc::clone(&it.container)).collect()
    }

    /// The container that was last known to run with this network namespace.
    pub(crate) fn in_namespace(&self, namespace: &Path) -> Option<Arc<Container>> {
        let running = self.running.lock();
        let entry = running.by_id.get(running.by_namespace.get(namespace)?)?;
        Some(Arc::clone(&entry.container))
    }

    /// The network namespace with which a container was last known to run.
    pub(crate) fn namespace_of(&self, id: &ContainerId) -> Option<PathBuf> {
        let running = self.running.lock();
        Some(running.by_id.get(id)?.container.namespace.clone())
    }

    /// The network of a container's endpoint. Docker is asked only once for each.
    pub(crate) async fn network_of(
        &self,
        engine: &Engine,
        endpoint: &ContainerEndpoint,
    ) -> Result<Option<EngineNetwork>, EngineError> {
        let id = &endpoint.network;
        // Before its first start, a container may only have the name.
        if id.is_empty() {
            return engine.network(&endpoint.network_name).await;
        }
        if let Some(known) = self.networks.lock().get(id) {
            return Ok(Some(known.clone()));
        }
        let found = engine.network(id).await?;
        // Docker's swarm allocates the subnets later.
        if let Some(found) = found.as_ref().filter(|it| !it.subnets.is_empty()) {
            let mut known = self.networks.lock();
            if known.len() >= MAX_NETWORKS {
                known.clear();
            }
            known.insert(id.clone(), found.clone());
        }
        Ok(found)
    }

    /// Adds or replaces a running container.
    fn insert(&self, mut container: Container) -> Arc<Container> {
        let mut running = self.running.lock();
        // A new name neither makes a task nor ends one.
        if let Some(before) = running.remove(&container.id) {
            container.swarm_service.clone_from(&before.swarm_service);
        }
        let (id, namespace) = (container.id.clone(), container.namespace.clone());
        running.by_namespace.insert(namespace, id.clone());
        let container = Arc::new(container);
        let entry = Entry {
            container: Arc::clone(&container),
            is_current: true,
        };
        running.by_id.insert(id, entry);
        container
    }

    fn remove(&self, id: &ContainerId) {
        self.running.lock().remove(id);
    }

    /// A new connection begins, and events may have been lost.
    fn doubt_all(&self) {
        for entry in self.running.lock().by_id.values_mut() {
            entry.is_current = false;
        }
    }

    fn identifiers(&self) -> Vec<ContainerId> {
        self.running.lock().by_id.keys().cloned().collect()
    }
}

impl Running {
    fn remove(&mut self, id: &ContainerId) -> Option<Arc<Container>> {
        let container = self.by_id.remove(id)?.container;
        if self.by_namespace.get(&container.namespace) == Some(id) {
            self.by_namespace.remove(&container.namespace);
        }
        Some(container)
    }
}
