//! Sends requests to the controller.

use std::time::Duration;

use overlay_api::{ApiError, ErrorKind, refusals::not_in_swarm};
use overlay_cluster::node::Node;
use overlay_model::{ServiceId, TaskState, Vni};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep},
};

use super::{SwarmEvent, encryption::Encryption};
use crate::owner::addresses::LeaseRequest;

/// How long a new network may take to reach this node.
const VIEW_DELAY: Duration = Duration::from_millis(500);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub(crate) struct Handle {
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
    encryption: Option<Encryption>,
    node: Option<Node>,
}

/// A request to attach an endpoint to the network of this name, by itself or as a task of a service.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(super) network: String,
    pub(super) service: Option<ServiceId>,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
}

/// The permission to attach to a network. The network exists on this node at least as long as this value.
#[derive(Debug)]
pub(crate) struct AttachPermit {
    vni: Vni,
    service: Option<ServiceId>,
    swarm_events: mpsc::UnboundedSender<SwarmEvent>,
}

impl Handle {
    /// `node` saves leases and services to disk. `encryption` decides whether endpoints may be attached to encrypted networks.
    pub(super) fn new(
        swarm_events: mpsc::UnboundedSender<SwarmEvent>,
        node: Option<Node>,
        encryption: Option<Encryption>,
    ) -> Self {
        Self {
            swarm_events,
            encryption,
            node,
        }
    }

    /// Returns once the current leases and the permit's service are saved.
    pub(crate) async fn save_for(&self, permit: &AttachPermit) {
        if let Some(node) = &self.node {
            node.save_for_endpoint(permit.service).await;
        }
    }

    pub(crate) fn encryption(&self) -> Option<&Encryption> {
        self.encryption.as_ref()
    }

    /// Checks that an endpoint may be attached to a network, standalone or as a task of a service. On success, the
    /// network exists on this node.
    pub(crate) async fn admit(
        &self,
        network: &str,
        service: Option<ServiceId>,
    ) -> Result<AttachPermit, ApiError> {
        let asked = Instant::now();
        let permit = loop {
            let request = Admission {
                network: network.to_owned(),
                service,
                swarm_events: self.swarm_events.clone(),
            };
            match self.ask(|answer| SwarmEvent::Admit(request, answer)).await {
                Ok(permit) => break permit,
                Err(error) if error.kind == ErrorKind::NotFound && asked.elapsed() < VIEW_DELAY => {
                    sleep(POLL_INTERVAL).await;
                }
                Err(error) => return Err(error),
            }
        };
        match &self.encryption {
            Some(encryption) => encryption.ready(permit.vni).await.map(|()| permit),
            // Only tests have no encryption task, and their networks are not real.
            None => Ok(permit),
        }
    }

    /// Reports the result of Docker's health check for an endpoint.
    pub(crate) fn report(&self, endpoint: String, state: TaskState) {
        let event = SwarmEvent::Reported(endpoint, state);
        if self.swarm_events.send(event).is_err() {
            tracing::trace!("health report dropped: the cluster controller has stopped");
        }
    }

    /// Announces that these endpoints will be detached soon: they get no new flows. Returns once that is announced.
    pub(crate) async fn drain(&self, endpoints: Vec<String>) -> Result<(), ApiError> {
        self.ask(|answer| SwarmEvent::Drain(endpoints, answer))
            .await
    }

    /// Takes [`Self::drain`] back.
    pub(crate) fn resume(&self, endpoint: String) {
        if self
            .swarm_events
            .send(SwarmEvent::Resume(endpoint))
            .is_err()
        {
            tracing::trace!("endpoint not resumed: the cluster controller has stopped");
        }
    }

    /// Requests a lease from the managers. On success, the owner has it.
    pub(crate) async fn lease(&self, vni: Vni, request: LeaseRequest) -> Result<(), ApiError> {
        self.ask(|answer| SwarmEvent::Lease(vni, request, answer))
            .await
    }

    async fn ask<T>(
        &self,
        event: impl FnOnce(oneshot::Sender<Result<T, ApiError>>) -> SwarmEvent,
    ) -> Result<T, ApiError> {
        let (answer, answered) = oneshot::channel();
        self.swarm_events
            .send(event(answer))
            .map_err(|_closed| not_in_swarm())?;
        answered.await.map_err(|_closed| not_in_swarm())?
    }
}

impl Admission {
    /// The controller calls this as it counts the permit, so that the permit returns even if the caller no longer waits for it.
    pub(super) fn grant(self, vni: Vni) -> AttachPermit {
        AttachPermit {
            vni,
            service: self.service,
            swarm_events: self.swarm_events,
        }
    }
}

impl AttachPermit {
    pub(crate) fn vni(&self) -> Vni {
        self.vni
    }
}

impl Drop for AttachPermit {
    fn drop(&mut self) {
        if self.swarm_events.send(SwarmEvent::Done(self.vni)).is_err() {
            tracing::trace!("attach permit not returned: the cluster controller has stopped");
        }
    }
}
