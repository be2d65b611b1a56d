//! Docker's containers on the networks of the cluster: their names, and the services of which they are tasks.

use std::{collections::BTreeMap, sync::Arc};

use overlay_docker::engine::{Container, Engine, EngineError};
use overlay_model::{Attachment, ClusterView, ServiceId};
use tokio::task::JoinSet;
use tracing::{debug, warn};

use super::{driver::DockerDriver, service_id, services::is_ending};
use crate::{
    agent::{docker::attached::attach_again, drain},
    owner::Amendment,
};

/// The label that makes a container a task of a service of the cluster.
const SERVICE: &str = "overlay.service";

/// The label that Docker's swarm gives the tasks of a service: its identifier.
const SWARM_SERVICE: &str = "com.docker.swarm.service.id";

/// The same: the task's identifier.
const SWARM_TASK: &str = "com.docker.swarm.task.id";

/// SIGINT, SIGQUIT, SIGKILL and SIGTERM: the container is about to end.
const ENDING: [u8; 4] = [2, 3, 9, 15];

/// SIGCONT, which does nothing to a running container. As its stop signal, it lets its connections end first.
const CONTINUE: (u8, &str) = (18, "SIGCONT");

pub(super) struct Containers<'a> {
    driver: &'a Arc<DockerDriver>,
    engine: &'a Engine,
    /// Those that have endpoints here, by identifier.
    known: BTreeMap<String, Container>,
    /// Containers that end when their connections have.
    draining: JoinSet<()>,
}

impl<'a> Containers<'a> {
    pub(super) fn new(driver: &'a Arc<DockerDriver>, engine: &'a Engine) -> Self {
        Self {
            driver,
            engine,
            known: BTreeMap::new(),
            draining: JoinSet::new(),
        }
    }

    /// Takes over what Docker says of a container.
    pub(super) async fn refresh(&mut self, id: &str) -> Result<(), EngineError> {
        let mut container = match self.engine.container(id).await {
            Ok(container) => container,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error),
        };
        attach_again(&self.driver.agent, &self.driver.records, &container).await;
        let records = &self.driver.records.endpoints;
        container
            .endpoints
            .retain(|endpoint| records.get(&endpoint.id).is_some());
        if container.endpoints.is_empty() {
            self.known.remove(id);
            return Ok(());
        }
        for endpoint in &container.endpoints {
            let moved = Amendment::Moved(container.namespace.clone());
            let names = Amendment::Names {
                name: container.name.clone(),
                aliases: endpoint.aliases.clone(),
            };
            for amendment in [moved, names] {
                let amended = self.driver.amend(endpoint.id.clone(), amendment).await;
                if let Err(error) = amended {
                    debug!(container = container.name, %error, "container exited before its endpoint was updated");
                }
            }
        }
        self.report(&container);
        self.assign(&container).await;
        self.known.insert(container.id.clone(), container);
        Ok(())
    }

    pub(super) fn forget(&mut self, id: &str) {
        self.known.remove(id);
    }

    pub(super) fn removed(&self, id: &str) {
        drop(self.driver.records.attached.take(id));
    }

    /// The services of the cluster may have changed.
    pub(super) async fn assign_all(&self) {
        for container in self.known.values() {
            self.assign(container).await;
        }
    }

    /// Has the endpoints of a container be tasks of its service, in the networks of that one.
    async fn assign(&self, container: &Container) {
        let Ok(access) = self.driver.agent.access() else {
            return;
        };
        let view = access.view.borrow().clone();
        let service = service(container, &view);
        let known = service.and_then(|id| view.services.get(&id));
        let task = container.labels.get(SWARM_TASK);
        if task.is_some_and(|task| known.is_some_and(|known| is_ending(known, task))) {
            let endpoints = container.endpoints.iter();
            self.drain(endpoints.map(|endpoint| endpoint.id.clone()).collect())
                .await;
        }
        for endpoint in self.attachments(container) {
            let is_there = |id: &ServiceId| {
                let service = view.services.get(id);
                service.is_some_and(|service| service.networks.contains_key(&endpoint.vni))
            };
            let wanted = service.filter(is_there);
            if endpoint.service == wanted {
                continue;
            }
            let task = Amendment::Task(wanted);
            if let Err(error) = self.driver.amend(endpoint.id.clone(), task).await {
                debug!(container = container.name, %error, "container exited before it became a task");
            }
        }
    }

    /// Tells the other nodes whether it takes connections.
    fn report(&self, container: &Container) {
        let Ok(plane) = self.driver.agent.plane() else {
            return;
        };
        let Some(swarm) = &plane.swarm else {
            return;
        };
        for endpoint in &container.endpoints {
            swarm.report(endpoint.id.clone(), container.health);
        }
    }

    fn attachments(&self, container: &Container) -> Vec<Arc<Attachment>> {
        let Ok(plane) = self.driver.agent.plane() else {
            return Vec::new();
        };
        let directory = plane.shared.directory();
        let endpoints = container.endpoints.iter();
        endpoints
            .filter_map(|endpoint| directory.get(&endpoint.id).cloned())
            .collect()
    }

    /// Announces that endpoints take no new connections.
    async fn drain(&self, endpoints: Vec<String>) {
        let Ok(plane) = self.driver.agent.plane() else {
            return;
        };
        if let Some(swarm) = &plane.swarm
            && !endpoints.is_empty()
            && let Err(error) = swarm.drain(endpoints).await
        {
            debug!(%error, "could not drain endpoints: the node is leaving the swarm");
        }
    }

    /// A container has got a signal. If it is about to end, it gets no new connections.
    pub(super) async fn signalled(&mut self, id: &str, signal: u8, at_ns: i128) {
        while self.draining.try_join_next().is_some() {}
        // Events wait in a queue: this one may be about an earlier run.
        let Some(container) = self.known.get(id).filter(|known| known.started_ns <= at_ns) else {
            return;
        };
        let tasks: Vec<Arc<Attachment>> = self
            .attachments(container)
            .into_iter()
            .filter(|endpoint| endpoint.service.is_some())
            .collect();
        let (Ok(plane), Ok(access)) = (self.driver.agent.plane(), self.driver.agent.access())
        else {
            return;
        };
        if signal == CONTINUE.0 && container.stop_signal == CONTINUE.1 {
            let view = access.view.borrow().clone();
            let (engine, container) = (self.engine.clone(), container.clone());
            self.draining.spawn(async move {
                if let Err(error) = drain(&plane, &view, &tasks).await {
                    warn!(%error, "could not drain the container; stopping it with open connections");
                }
                if let Err(error) = engine.signal(&container, "SIGTERM").await {
                    debug!(%error, "container has already exited");
                }
            });
        } else if ENDING.contains(&signal) {
            self.drain(tasks.iter().map(|task| task.id.clone()).collect())
                .await;
        }
    }
}

/// The service of which a container is a task.
fn service(container: &Container, view: &ClusterView) -> Option<ServiceId> {
    let labels = &container.labels;
    let by_name = labels.get(SERVICE).and_then(|name| view.service(name));
    let by_id = || labels.get(SWARM_SERVICE).map(|id| service_id(id));
    by_name.map(|service| service.id).or_else(by_id)
}
