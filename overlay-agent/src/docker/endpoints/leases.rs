//! In Docker's swarm, Docker allocates the addresses, and the cluster's leases follow.

use std::{net::IpAddr, pin::pin, sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use overlay_api::{
    ApiError, ErrorKind, refusals,
    types::{AttachRequest, NodeState},
};
use overlay_cluster::manager::ManagerRequest;
use overlay_model::{ClusterService, ClusterView, NodeId, OverlayAddress};
use tokio::time::timeout;

use crate::{
    agent::Agent,
    member::{Access, AttachPermit, claims_in},
    owner::{self, addresses::AddressRequest},
    status::nodes,
};

/// How long a task waits for the lease of its address. Without one, other nodes reach it once gossip has announced it.
const LEASE_TIMEOUT: Duration = Duration::from_millis(300);

/// How much longer it waits if another node has the lease. Only the managers can decide that.
const CONTESTED_TIMEOUT: Duration = Duration::from_secs(3);

/// How long it waits at most for the lease that a silent node holds, while that still claims the address.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// How long it waits for a service to lose its fixed virtual IP. The managers look at Docker's tasks every 5 s.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(8);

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
    if let Some(mut views) = access.as_ref().map(|it| it.view.clone()) {
        let is_free = views.wait_for(|view| !is_fixed_vip(view, network, address));
        drop(timeout(RELEASE_TIMEOUT, is_free.map(drop)).await);
    }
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

fn is_fixed_vip(view: &ClusterView, network: &str, address: IpAddr) -> bool {
    let dockers = view
        .network(network)
        .filter(|it| it.docker_network().is_some());
    let is_there = |it: &&Arc<ClusterService>| {
        dockers.is_some_and(|known| it.networks.contains_key(&known.network.vni))
    };
    let mut services = view.services.values().filter(is_there);
    services.any(|it| it.fixed_vips().contains(&address))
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
