//! Attaches and detaches Docker's endpoints, for the calls of the driver and for the repair of containers.

mod leases;
mod recent;

use std::{collections::BTreeSet, net::IpAddr, path::PathBuf, sync::Arc, time::Instant};

use overlay_api::{ApiError, types::AttachRequest};
use overlay_docker::engine::{Container, ContainerEndpoint, ListedContainer};
use overlay_model::{
    Attachment, Joining, Occasion, OverlayAddress, PortRequest, SHORT_ID, Vni,
    policy::EndpointPolicy,
};
use parking_lot::Mutex;
use tracing::{info, warn};

use self::recent::Recent;
use crate::agent::{Agent, docker::records::EndpointRecord};

#[derive(Debug)]
pub(super) struct Endpoints {
    agent: Arc<Agent>,
    recent: Mutex<Recent>,
}

impl Endpoints {
    pub(super) fn new(agent: Arc<Agent>) -> Self {
        let recent = Mutex::default();
        Self { agent, recent }
    }

    /// Attaches an endpoint. Its interface is then still on the host.
    pub(super) async fn attach(
        &self,
        id: &str,
        record: &EndpointRecord,
        namespace: PathBuf,
        policy: EndpointPolicy,
        joining: Joining,
    ) -> Result<(), ApiError> {
        let request = AttachRequest {
            netns: namespace,
            network: record.network.clone(),
            name: id.get(..SHORT_ID).unwrap_or(id).to_owned(),
            addresses: record.addresses.clone(),
            mac: record.mac,
            id: Some(id.to_owned()),
            inherited: policy,
            joining: Some(joining),
            ..AttachRequest::default()
        };
        self.recent
            .lock()
            .note_attached(id.to_owned(), Instant::now());
        if self.agent.serves_docker_swarm() {
            leases::attach(&self.agent, request).await
        } else {
            self.agent.attach(request, None).await.map(drop)
        }
    }

    /// Returns whether the endpoint was attached.
    pub(super) async fn detach(&self, id: &str) -> bool {
        self.recent.lock().note_detached(id);
        if self.agent.endpoint(id).is_none() {
            return false;
        }
        if let Err(error) = self.agent.detach(id.to_owned(), None).await {
            warn!(%error, "could not fully remove a Docker endpoint; will retry at the next audit");
        }
        true
    }

    /// Detaches an endpoint for which Docker will not call the driver again.
    pub(super) async fn remove(&self, id: &str) {
        drop(self.agent.docker.records.endpoints.take(id));
        self.detach(id).await;
    }

    /// Docker gives no address to two endpoints of a host. So it has given up the endpoints that still have these addresses, without telling the
    /// driver: a call has timed out, or the network was removed during a task's first start.
    pub(super) async fn remove_abandoned(
        &self,
        vni: Vni,
        addresses: &[IpAddr],
    ) -> Result<(), ApiError> {
        let plane = self.agent.plane()?;
        for &address in addresses {
            let wanted = OverlayAddress { vni, address };
            let holder = plane.shared.directory().at(wanted).cloned();
            if let Some(holder) = holder.filter(|it| it.is_dockers) {
                info!(
                    endpoint = holder.name,
                    "removing an endpoint whose address Docker has given away"
                );
                self.remove(&holder.id).await;
            }
        }
        Ok(())
    }

    /// Removes the endpoints that none of the running containers has. Docker gives up on a driver that does not answer, and
    /// after a crash it ends its containers without a call. `asked` is when Docker was asked for the list.
    pub(super) async fn remove_unlisted(&self, running: &[ListedContainer], asked: Instant) {
        let Ok(plane) = self.agent.plane() else {
            return;
        };
        let listed = running.iter().flat_map(|it| &it.endpoints);
        let listed: BTreeSet<&String> = listed.map(|it| &it.id).collect();
        let mut unlisted = plane.shared.directory().list();
        unlisted.retain(|it| it.is_dockers && !listed.contains(&it.id));
        let lost = self.recent.lock().lost(unlisted, self.agent.started, asked);
        for endpoint in lost {
            info!(
                endpoint = endpoint.name,
                "removing an endpoint that Docker no longer has"
            );
            self.remove(&endpoint.id).await;
        }
    }

    /// The connection to Docker has ended.
    pub(super) fn note_interruption(&self) {
        let running = self.agent.docker.inventory.running();
        let endpoints = running.iter().flat_map(|it| &it.endpoints);
        self.recent
            .lock()
            .note_interruption(endpoints.map(|it| it.id.clone()));
    }
}

/// Whether an endpoint is on a network of this driver, and was not detached by hand.
pub(super) fn is_ours(agent: &Agent, endpoint: &ContainerEndpoint) -> bool {
    let records = &agent.docker.records;
    match records.endpoints.get(&endpoint.id) {
        Some(record) => !record.is_detached,
        None => !endpoint.id.is_empty() && records.networks.contains(&endpoint.network),
    }
}

/// Whether an endpoint must be attached, or attached anew.
pub(super) fn is_missing(agent: &Agent, id: &str) -> bool {
    let present = agent.endpoint(id);
    // Only Docker's swarm is the judge of who has an address.
    present.is_none_or(|it| it.conflict.is_some() && agent.serves_docker_swarm())
}

/// Whether that is so for one of a container's endpoints.
pub(super) fn lacks_any(agent: &Agent, container: &Container) -> bool {
    let mut endpoints = container.endpoints.iter();
    endpoints.any(|it| is_missing(agent, &it.id) && is_ours(agent, it))
}

/// Those of a container's endpoints that are attached.
pub(super) fn attached(agent: &Agent, container: &Container) -> Vec<Arc<Attachment>> {
    let endpoints = container.endpoints.iter();
    endpoints.filter_map(|it| agent.endpoint(&it.id)).collect()
}

pub(super) fn joining(occasion: Occasion, ports: &[PortRequest]) -> Joining {
    let ports = ports.iter().map(|port| port.spec.at(0)).collect();
    Joining { occasion, ports }
}
