//! Commands in a swarm that follows Docker's.

use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use overlay_api::ApiError;
use overlay_cluster::state::Change;
use overlay_model::{Member, NodeId};
use tokio::{
    sync::{Notify, watch},
    time::{Instant, timeout},
};

use super::attached::refused;
use crate::{agent::Agent, member::Access};

/// How long a command waits for the copy of its change in Docker's store.
const COPY_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks for comparisons of the cluster with Docker's swarm, and tells when they are done.
#[derive(Debug, Default)]
pub(crate) struct Comparisons {
    pub(crate) wanted: Notify,
    /// Asks the next one to form the cluster.
    pub(crate) wants_cluster: AtomicBool,
    /// When the last finished one began.
    pub(crate) finished: watch::Sender<Option<Instant>>,
}

impl Agent {
    /// Whether the driver's networks are those of Docker's swarm, rather than of this host.
    pub(crate) fn serves_docker_swarm(&self) -> bool {
        self.settings.docker.is_enabled && self.settings.docker.is_for_swarm
    }

    /// Waits until Docker's store has the changes so far, so that the next backup of Docker's has them. If that fails,
    /// `doctor` says so.
    pub(crate) async fn copy_to_docker(&self) {
        if self.lifecycle().is_ok_and(|it| it.docker_node().is_some()) {
            self.compare_swarm().await;
        }
    }

    /// On a manager of Docker's swarm: forms the cluster without waiting for the first network. If that fails, `doctor` says so.
    pub(crate) async fn form_cluster(&self) {
        let comparisons = &self.docker.comparisons;
        comparisons.wants_cluster.store(true, Ordering::Relaxed);
        self.compare_swarm().await;
    }

    /// Waits for a new comparison of the cluster with Docker's swarm.
    pub(crate) async fn compare_swarm(&self) {
        let comparisons = &self.docker.comparisons;
        if self.serves_docker_swarm() && self.docker.client.error().is_none() {
            let (asked, mut compared) = (Some(Instant::now()), comparisons.finished.subscribe());
            comparisons.wanted.notify_one();
            drop(timeout(COPY_TIMEOUT, compared.wait_for(|began| *began >= asked)).await);
        }
    }

    /// Links this node to its node in Docker's swarm. It then links all others.
    pub(crate) async fn follow_docker(&self) -> Result<(), ApiError> {
        let access = self.manager()?;
        if !self.serves_docker_swarm() {
            return Err(ApiError::conflict(
                "the plugin for Docker's swarm is not enabled on this host",
            )
            .with_help("run `overlay setup` on every host"));
        }
        let own = async { self.docker.client.engine().await?.local_node().await };
        let own = own.await.map_err(|error| refused(&error))?;
        let Some(id) = own.id.filter(|_| own.is_manager) else {
            return Err(
                ApiError::conflict("this host is not a manager of Docker's swarm")
                    .with_help("run this command on a host that is a manager of both swarms"),
            );
        };
        access.link(access.local.node, &id).await
    }
}

impl Access {
    /// Makes a node follow one of Docker's swarm.
    pub(crate) async fn link(&self, node: NodeId, docker_node: &str) -> Result<(), ApiError> {
        let add = [(Member::OF_DOCKER.to_owned(), docker_node.to_owned())].into();
        let remove = BTreeSet::new();
        let change = Change::SetLabels { node, add, remove };
        self.managers.change(change).await.map(drop)
    }
}
