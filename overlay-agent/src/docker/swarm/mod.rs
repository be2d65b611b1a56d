//! The scope `swarm`: the cluster is a cache of Docker's swarm. docs/internals/docker-swarm.md has the whole.
//!
//! | module | what it takes from Docker |
//! |---|---|
//! | `membership` | nodes, settings, and the copy from which the cluster is rebuilt |
//! | `networks` | networks |
//! | `services` | services, and the tasks that are about to end |

mod failed_starts;
pub(super) mod joining;
pub(super) mod membership;
mod networks;
mod replacement;
mod services;
mod standby;

use std::{
    convert::Infallible,
    net::IpAddr,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use overlay_api::{
    ApiError, ErrorKind,
    types::{AttachRequest, NodeState},
};
use overlay_docker::{engine::Engine, message::CreateNetwork};
use overlay_model::{ClusterNetwork, ClusterView, NodeId, Place};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep_until, timeout},
};

pub(super) use self::services::is_ending;
pub(crate) use self::standby::stand_by;
use self::{
    joining::Waited,
    membership::{Invitation, Invited, LEASE_INTERVAL},
    networks::SwarmNetworks,
    services::Services,
};
use super::{driver::DockerDriver, waiting::ClusterChanges};
use crate::{
    agent::Agent,
    owner::{self, addresses::AddressRequest},
    status::nodes,
    swarm::AttachPermit,
};

/// How long a call waits for the data plane, and for a network. `docker swarm leave` and `init --force-new-cluster` fail if
/// a task takes 15 s to end.
pub(super) const TIMEOUTS: [Duration; 2] = [Duration::from_secs(10); 2];

/// How long a task waits for the lease of its address while managers answer, and otherwise. With the lease, its very first
/// packets are answered.
const LEASE_TIMEOUTS: (Duration, Duration) = (Duration::from_secs(3), Duration::from_millis(300));

/// What Docker's events have announced.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) services: Notify,
    pub(super) nodes: Notify,
}

pub(super) async fn create_network(
    driver: &DockerDriver,
    call: &CreateNetwork,
    invitations: &mpsc::UnboundedSender<Invited>,
) -> Result<(), ApiError> {
    if let Some(invitation) = Invitation::read(&call.options()) {
        return Err(invitation.answer(invitations).await);
    }
    let waited = joining::wait(driver, &call.id).await;
    // Docker's next call waits on.
    if waited != Waited::Joining {
        waited.or_refuse(driver)?;
    }
    if driver.is_connected.load(Ordering::Relaxed) {
        failed_starts::wait(&driver.agent.settings.docker.engine, &call.id).await;
    }
    driver.save_network(call)
}

/// A manager may have removed a network just when Docker's swarm got one of the same name. It creates it again then.
pub(super) async fn wait_for_network(
    driver: &DockerDriver,
    id: &str,
    name: &str,
) -> Result<ClusterNetwork, ApiError> {
    let mut changes = ClusterChanges::new(&driver.agent);
    let exists = async {
        while driver.network(name).is_err() {
            changes.next().await;
        }
    };
    driver.network_deadlines.wait(id, exists).await;
    driver.network(name)
}

/// Attaches an endpoint with the addresses that Docker has allocated, also while no manager grants their leases. Other
/// nodes only reach it once one has.
pub(super) async fn attach(agent: &Agent, request: AttachRequest) -> Result<(), ApiError> {
    let plane = agent.plane()?;
    let mut reserved = Vec::new();
    let attaching = async {
        for address in &request.addresses {
            let permit = reserve(agent, &request.network, *address).await?;
            reserved.extend(permit.map(|permit| (permit, *address)));
        }
        agent.attach(request, None).await.map(drop)
    };
    let attached = attaching.await;
    for (permit, address) in reserved.iter().filter(|_| attached.is_err()) {
        let (vni, address) = (permit.vni(), *address);
        owner::call(&plane.commands, move |owner| {
            owner.release_address(Place { vni, address });
        })
        .await?;
    }
    attached
}

async fn reserve(
    agent: &Agent,
    network: &str,
    address: IpAddr,
) -> Result<Option<AttachPermit>, ApiError> {
    let access = agent.access().ok();
    let limit = if access.as_ref().is_some_and(|access| access.is_in_touch()) {
        LEASE_TIMEOUTS.0
    } else {
        LEASE_TIMEOUTS.1
    };
    // A view from after a refusal might show a lease half moved.
    let before = access.as_ref().map(|it| Arc::clone(&it.view.borrow()));
    let leasing = agent.reserve_address(network, AddressRequest::Exact(address));
    match timeout(limit, leasing).await {
        Ok(Ok((_, permit))) => return Ok(permit),
        Ok(Err(error)) if error.kind == ErrorKind::Conflict => {
            let held = before.and_then(|view| holder(&view, network, address));
            let Some((access, node)) = access.zip(held) else {
                return Err(error);
            };
            if nodes::state(&access, node) == NodeState::Ready {
                return Err(error);
            }
            // A node that does not answer cannot give an address back, so the coordinator moves its lease here.
            let (this, mut views) = (access.local.node, access.view.clone());
            let moved = views.wait_for(|view| holder(view, network, address) == Some(this));
            drop(timeout(LEASE_INTERVAL, moved).await);
        }
        Ok(Err(error)) if error.kind != ErrorKind::Unavailable => return Err(error),
        Ok(Err(_)) | Err(_) => {}
    }
    let unleased = agent.reserve_address(network, AddressRequest::Unleased(address));
    Ok(unleased.await?.1)
}

/// The node that has leased this single address.
fn holder(view: &ClusterView, network: &str, address: IpAddr) -> Option<NodeId> {
    let vni = view.network(network)?.network.vni;
    let lease = view.leases_of(vni).find(|it| it.block == address.into())?;
    Some(lease.node)
}

/// Keeps the cluster's networks and services like Docker's.
pub(super) async fn compare(
    driver: &DockerDriver,
    engine: &Engine,
    changes: &Changes,
) -> Infallible {
    let mut networks = SwarmNetworks::new(driver, engine);
    let mut services = Services::new(driver, engine);
    let mut cluster = ClusterChanges::new(&driver.agent);
    let mut services_at = Instant::now();
    loop {
        let before = networks.counterparts.clone();
        networks.sync().await;
        if services_at <= Instant::now() || networks.counterparts != before {
            let interval = services.sync(&mut networks).await;
            services_at = Instant::now() + interval;
        }
        tokio::select! {
            () = cluster.next() => {}
            () = networks.common.changed() => {}
            () = changes.services.notified() => services_at = Instant::now(),
            () = changes.nodes.notified() => {
                services.watch_all();
                services_at = Instant::now();
            }
            () = sleep_until(services_at) => {}
        }
    }
}
