//! [`Agent`]: the running node, with the operations that both the API and Docker ask for.

mod attach;
pub(crate) mod docker;
mod drain;
mod names;
mod networks;
pub(crate) mod refusals_log;
pub(crate) mod task_networks;
pub(crate) mod temporary_network;

use std::{sync::Arc, time::Instant};

use overlay_api::{
    ApiError, refusals,
    types::{CheckVerdict, Event},
};
use overlay_config::Settings;
use overlay_datapath::bpf::Features;
use overlay_model::{Attachment, ClusterView};
use parking_lot::Mutex;
use tokio::{
    sync::{broadcast, watch},
    task,
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::{
    attach::Membership,
    drain::drain,
    names::check_dns_names,
    networks::{find_network, is_dockers_id, read_options},
};
use crate::{
    member::{Access, Lifecycle, Plane},
    owner::{self, Amendment},
    problems::Problems,
    shared::Shared,
};

#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) settings: Settings,
    pub(crate) features: Features,
    pub(crate) started: Instant,
    /// The data plane, while there is one.
    pub(crate) planes: watch::Receiver<Option<Arc<Plane>>>,
    /// `None` in a static cluster.
    pub(crate) lifecycle: Option<Arc<Lifecycle>>,
    pub(crate) docker: docker::Docker,
    pub(crate) problems: Arc<Problems>,
    pub(crate) attaching: task_networks::Attaching,
    /// Why no metrics are served although they are configured.
    pub(crate) metrics_problem: watch::Receiver<overlay_metrics::Problem>,
    /// The name and the verdict of each local check, from the last run of `doctor`.
    pub(crate) verdicts: Mutex<Vec<(String, CheckVerdict)>>,
    /// For `overlay monitor`.
    pub(crate) events: broadcast::Sender<Event>,
    pub(crate) cancel: CancellationToken,
}

impl Agent {
    /// The data plane, or why there is none.
    pub(crate) fn plane(&self) -> Result<Arc<Plane>, ApiError> {
        let plane = self.planes.borrow().clone();
        plane.ok_or_else(|| match &self.lifecycle {
            Some(lifecycle) => lifecycle.unavailable_error(),
            None => refusals::not_in_swarm(),
        })
    }

    pub(crate) fn lifecycle(&self) -> Result<&Arc<Lifecycle>, ApiError> {
        self.lifecycle.as_ref().ok_or_else(refusals::is_static)
    }

    /// The swarm, if this node is a running member.
    pub(crate) fn access(&self) -> Result<Arc<Access>, ApiError> {
        self.lifecycle()?.access()
    }

    /// The swarm, if this node is a running manager.
    pub(crate) fn manager(&self) -> Result<Arc<Access>, ApiError> {
        self.lifecycle()?.manager_access()
    }

    /// Empty in a static cluster. `None` while this node does not run as a member of its cluster.
    pub(crate) fn view(&self) -> Option<Arc<ClusterView>> {
        match &self.lifecycle {
            Some(lifecycle) => Some(lifecycle.access().ok()?.view.borrow().clone()),
            None => Some(Arc::default()),
        }
    }

    /// An endpoint of this node, by its identifier.
    pub(crate) fn endpoint(&self, id: &str) -> Option<Arc<Attachment>> {
        let plane = self.planes.borrow().clone()?;
        plane.shared.directory().get(id).cloned()
    }

    /// Whether this node's files make it a member of a swarm, although it may not run as one yet.
    pub(crate) fn is_resuming(&self) -> bool {
        self.lifecycle()
            .is_ok_and(|lifecycle| lifecycle.disk().has_node())
    }

    /// Runs code that reads the data plane and blocks.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Shared) -> Result<T, ApiError> + Send + 'static,
    ) -> Result<T, ApiError> {
        let shared = Arc::clone(&self.plane()?.shared);
        task::spawn_blocking(move || read(&shared))
            .await
            .unwrap_or_else(|panicked| Err(ApiError::internal(&panicked)))
    }

    /// Changes an endpoint, by its identifier.
    pub(crate) async fn amend(&self, id: String, amendment: Amendment) -> Result<(), ApiError> {
        let plane = self.plane()?;
        owner::call(&plane.commands, move |owner| owner.amend(&id, amendment))
            .await?
            .map(drop)
    }

    /// Detaches endpoints by name or identifier, in one network or in all.
    pub(crate) async fn detach(
        &self,
        reference: String,
        network: Option<String>,
    ) -> Result<Vec<Arc<Attachment>>, ApiError> {
        let plane = self.plane()?;
        owner::call(&plane.commands, move |owner| {
            owner.detach(&reference, network.as_deref())
        })
        .await?
    }
}
