//! Attaching an endpoint to a network: with a permit, and with leases for its addresses.

use std::{sync::Arc, time::Duration};

use ipnet::IpNet;
use overlay_api::{ApiError, refusals, types::AttachRequest};
use overlay_model::Attachment;
use tokio::time::timeout;

use super::{
    addresses::{AddressRequest, NoAddress},
    owner::{Command, Membership, ask},
    plane::Plane,
    swarm::{AttachPermit, Handle},
};

/// How often an endpoint may request leases: once for each family, and again if others took the addresses first.
const ATTEMPTS: usize = 8;

/// How long an endpoint waits for an address that nobody had until recently.
const PATIENCE: Duration = Duration::from_secs(2);

/// Attaches with this node's present leases.
pub(super) async fn attach(
    plane: &Plane,
    request: &AttachRequest,
    membership: Option<Membership>,
) -> Result<Result<Arc<Attachment>, NoAddress>, ApiError> {
    let command = |answer| Command::Attach(request.clone(), membership, answer);
    Ok(ask(&plane.commands, command).await?)
}

/// Attaches to a network of the swarm. If this node's leases are used up, the managers give new ones.
pub(super) async fn attach_leased(
    plane: &Plane,
    swarm: &Handle,
    request: &AttachRequest,
    membership: Option<Membership>,
) -> Result<Arc<Attachment>, ApiError> {
    let service = membership.map(|membership| membership.service);
    let permit = swarm.admit(&request.network, service).await?;
    let attempt = || attach(plane, request, membership);
    with_leases(plane, swarm, &permit, &request.network, attempt).await
}

/// Reserves an address for an endpoint that is still to come. The network exists here at least as long as the permit.
pub(super) async fn reserve(
    plane: &Plane,
    network: &str,
    requested: AddressRequest,
) -> Result<(IpNet, Option<AttachPermit>), ApiError> {
    let attempt = async || {
        let command = |answer| Command::Reserve(network.to_owned(), requested, answer);
        Ok(ask(&plane.commands, command).await?)
    };
    let Some(swarm) = &plane.swarm else {
        return match attempt().await? {
            Ok(address) => Ok((address, None)),
            Err(NoAddress::Refused(error)) => Err(error),
            Err(NoAddress::NeedsLease(_) | NoAddress::WantsLease(_)) => {
                Err(refusals::not_in_swarm())
            }
        };
    };
    let permit = swarm.admit(network, None).await?;
    let address = with_leases(plane, swarm, &permit, network, attempt).await?;
    Ok((address, Some(permit)))
}

/// Tries again with new leases, as long as this node's are used up.
async fn with_leases<T, A>(
    plane: &Plane,
    swarm: &Handle,
    permit: &AttachPermit,
    network: &str,
    attempt: impl Fn() -> A,
) -> Result<T, ApiError>
where
    A: Future<Output = Result<Result<T, NoAddress>, ApiError>>,
{
    let mut wanted = Vec::new();
    for _ in 0..ATTEMPTS {
        // An agent that is killed must not find the endpoint without its lease.
        swarm.save_leases().await;
        match attempt().await? {
            Ok(done) => return Ok(done),
            Err(NoAddress::Refused(error)) => return Err(error),
            Err(NoAddress::NeedsLease(need)) => swarm.lease(permit.vni(), need).await?,
            Err(NoAddress::WantsLease(requested)) => {
                let is_first = !wanted.contains(&requested);
                wanted.push(requested);
                let leasing = timeout(PATIENCE, swarm.lease(permit.vni(), requested));
                let is_leased = is_first && matches!(leasing.await, Ok(Ok(())));
                if !is_leased {
                    plane.shared.note_scarce_leases(permit.vni());
                }
            }
        }
    }
    Err(ApiError::conflict(format!(
        "other endpoints took the addresses of network {network} first"
    ))
    .with_help("try again"))
}
