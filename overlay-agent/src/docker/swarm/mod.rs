//! The scope `swarm`: the cluster is a cache of Docker's swarm. docs/internals/docker-swarm.md has the whole.
//!
//! | module | what it takes from Docker |
//! |---|---|
//! | `membership` | nodes, settings, and the copy from which the cluster is rebuilt |
//! | `networks` | networks |
//! | `outdated` | networks that have changed since they were copied |
//! | `ingress` | whether the routing mesh is encrypted |
//! | `services` | services, and the tasks that are about to end |
//! | `copier` | which manager copies networks and services |
//! | `resolver` | the networks whose names Docker's resolver has |

mod copier;
mod failed_starts;
mod ingress;
pub(super) mod joining;
pub(super) mod membership;
mod networks;
mod other_agent;
mod outdated;
mod replacement;
mod resolver;
mod services;
mod standing;

use std::{convert::Infallible, net::IpAddr, pin::pin, time::Duration};

use overlay_api::{
    ApiError, ErrorKind, refusals,
    types::{AttachRequest, NodeState},
};
use overlay_cluster::manager::ManagerRequest;
use overlay_docker::{engine::Engine, message::CreateNetwork};
use overlay_model::{ClusterNetwork, ClusterView, NodeId, OverlayAddress};
use tokio::{
    sync::{Notify, mpsc},
    time::{Instant, sleep_until, timeout},
};

pub(crate) use self::other_agent::yield_to_other_agent;
pub(super) use self::standing::Standing;
use self::{
    copier::{Copier, Turn},
    joining::Waited,
    membership::{Invitation, Invited},
    networks::SwarmNetworks,
    services::{Services, TASK_INTERVAL},
};
use super::{driver::DockerDriver, networks::adoption, waiting::ClusterChanges};
use crate::{
    agent::Agent,
    member::{Access, AttachPermit, claims_in},
    owner::{self, addresses::AddressRequest},
    status::nodes,
};

/// How long a call waits for the data plane, and for a network. `docker swarm leave` and `init --force-new-cluster` fail if
/// a task takes 15 s to end.
pub(super) const TIMEOUTS: [Duration; 2] = [Duration::from_secs(10); 2];

/// How long a task waits for the lease of its address. Without one, other nodes reach it once gossip has announced it. Those of
/// releases before 0.4.0 only do when the lease has followed.
const LEASE_TIMEOUT: Duration = Duration::from_millis(300);

/// How much longer it waits if another node has the lease. Only the managers can decide that.
const CONTESTED_TIMEOUT: Duration = Duration::from_secs(3);

/// How long it waits at most for the lease that a silent node holds, while that still claims the address.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
const ASK_INTERVAL: Duration = Duration::from_secs(1);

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
        driver.standing.note_invitation();
        return Err(invitation.answer(invitations).await);
    }
    let waited = joining::wait(driver, &call.id, joining::WHILE_PREPARING).await;
    // Docker's next call waits on.
    if waited != Waited::Joining {
        waited.or_refuse(driver)?;
    }
    if let Some(engine) = driver.connection.engine() {
        failed_starts::wait(&engine, &call.id).await;
    }
    driver.save_network(call)
}

/// A manager may have removed a network just when Docker's swarm got one of the same name, or may be replacing it. Fails if the
/// cluster's is still not what this dockerd has asked for.
pub(super) async fn wait_for_network(
    driver: &DockerDriver,
    id: &str,
    name: &str,
) -> Result<ClusterNetwork, ApiError> {
    let mut changes = ClusterChanges::new(&driver.agent);
    let fitting = || {
        let known = driver.network(name)?;
        let record = driver.records.networks.get(id);
        match record.and_then(|record| adoption::conflict(&record, &known)) {
            Some(reason) => Err(ApiError::conflict(reason)),
            None => Ok(known),
        }
    };
    let exists = async {
        while fitting().is_err() {
            changes.next().await;
        }
    };
    driver.patience.for_network(id, exists).await;
    fitting()
}

/// Attaches an endpoint with the addresses that Docker has allocated, also while no manager grants their leases. Fails
/// if an endpoint on another node has one of them.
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
            owner.release_address(OverlayAddress { vni, address });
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
    // A view from after a refusal might show a lease half moved.
    let held = (access.as_ref()).and_then(|it| holder(&it.view.borrow(), network, address));
    let is_contested =
        |it: &Access| it.is_in_touch() && held.is_some_and(|node| node != it.local.node);
    let answer = {
        let mut leasing = pin!(agent.reserve_address(network, AddressRequest::Exact(address)));
        let mut answer = timeout(LEASE_TIMEOUT, &mut leasing).await;
        if answer.is_err() && access.as_ref().is_some_and(|it| is_contested(it)) {
            answer = timeout(CONTESTED_TIMEOUT, leasing).await;
        }
        answer
    };
    match answer {
        Ok(Ok((_, permit))) => return Ok(permit),
        Ok(Err(error)) if error.kind == ErrorKind::Conflict => {
            let Some((access, node)) = access.zip(held) else {
                return Err(error);
            };
            if !is_released(agent, &access, (network, address), node).await? {
                return Err(error);
            }
        }
        Ok(Err(error)) if error.kind != ErrorKind::Unavailable => return Err(error),
        Ok(Err(_)) | Err(_) => {}
    }
    let unleased = agent.reserve_address(network, AddressRequest::Unleased(address));
    Ok(unleased.await?.1)
}

/// Whether the node that has leased an address no longer uses it. One that does not answer cannot say so: then the leader
/// asks Docker, and moves the lease here.
async fn is_released(
    agent: &Agent,
    access: &Access,
    (name, address): (&str, IpAddr),
    node: NodeId,
) -> Result<bool, ApiError> {
    let known = access
        .view
        .borrow()
        .network(name)
        .map(|it| (it.id, it.network.vni));
    let (network, vni) = known.ok_or_else(|| refusals::no_network(name))?;
    let claims = claims_in(access, &agent.plane()?.shared, &[vni].into()).await;
    if claims.iter().all(|(_, claim)| claim.address != address) {
        return Ok(true);
    }
    if nodes::state(access, node) == NodeState::Ready {
        return Ok(false);
    }
    let (this, mut views) = (access.local.node, access.view.clone());
    let moved = async {
        // The leader may not know yet that the node is silent.
        loop {
            let request = ManagerRequest::LeaseAddress { network, address };
            drop(access.managers.ask(request).await);
            let moved = views.wait_for(|view| holder(view, name, address) == Some(this));
            if timeout(ASK_INTERVAL, moved).await.is_ok() {
                return;
            }
        }
    };
    Ok(timeout(MOVE_TIMEOUT, moved).await.is_ok())
}

/// The node that has leased this single address.
fn holder(view: &ClusterView, network: &str, address: IpAddr) -> Option<NodeId> {
    let vni = view.network(network)?.network.vni;
    let lease = view.leases_of(vni).find(|it| it.block == address.into())?;
    Some(lease.node)
}

/// Runs as long as the connection to Docker.
pub(super) async fn compare(
    driver: &DockerDriver,
    engine: &Engine,
    changes: &Changes,
) -> Infallible {
    tokio::select! {
        never = copy(driver, engine, changes) => never,
        never = resolver::watch(&driver.agent, engine) => never,
    }
}

/// Keeps the cluster's networks and services like Docker's.
async fn copy(driver: &DockerDriver, engine: &Engine, changes: &Changes) -> Infallible {
    let mut networks = SwarmNetworks::new(driver, engine);
    let mut services = Services::new(driver, engine);
    let mut cluster = ClusterChanges::new(&driver.agent);
    let mut copier = Copier::default();
    let (mut services_at, mut turn) = (Instant::now(), Turn::Copy);
    loop {
        let former = std::mem::replace(&mut turn, copier.turn(driver, engine).await);
        if turn == Turn::Copy && former != Turn::Copy {
            services.watch_all();
            networks.common.invalidate();
            services_at = Instant::now();
        }
        networks.set_may_change(matches!(turn, Turn::Copy | Turn::StepIn));
        let before = networks.counterparts.clone();
        networks.sync().await;
        if turn != Turn::Copy {
            if turn != Turn::Wait {
                services.sync(&mut networks).await;
            }
            // The manager that copies may fail at any moment.
            services_at = Instant::now() + TASK_INTERVAL;
        } else if services_at <= Instant::now() || networks.counterparts != before {
            let interval = services.sync(&mut networks).await;
            services_at = Instant::now() + interval;
        }
        tokio::select! {
            () = cluster.next() => {}
            () = networks.common.changed() => {}
            () = changes.services.notified() => services_at = Instant::now(),
            () = changes.nodes.notified() => {
                copier.forget_managers();
                services.watch_all();
                services_at = Instant::now();
            }
            () = sleep_until(services_at) => {}
        }
    }
}
