//! Leases of addresses: admits endpoints, asks the managers for leases, and gives them back.

use std::{
    cell::LazyCell,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
    time::Instant,
};

use overlay_api::{ApiError, refusals};
use overlay_cluster::state::{
    Family,
    policy::{self, Supply},
};
use overlay_model::{Availability, Lease, Place, ServiceId, Vni};
use tokio::sync::oneshot;
use tracing::{debug, trace};

use super::{Answer, Follower, Response};
use crate::{
    owner::addresses::{LeaseRequest, size},
    swarm::{Leases, idle::Use},
};

/// The most parts of leases that one cleanup gives back. Each is a request, and the first ones may be enough.
const MOST_PARTS: usize = 32;

impl<L: Leases> Follower<L> {
    pub(super) fn admit(
        &mut self,
        name: &str,
        service: Option<ServiceId>,
        answer: oneshot::Sender<Result<Vni, ApiError>>,
    ) {
        let admitted = self.check(name, service);
        if let Ok(vni) = admitted {
            *self.arriving.entry(vni).or_default() += 1;
        }
        self.answer(answer, admitted);
    }

    pub(super) fn check(&self, name: &str, service: Option<ServiceId>) -> Result<Vni, ApiError> {
        let Some(member) = self.cluster.member() else {
            return Err(
                ApiError::conflict("this node was removed from the swarm by a manager")
                    .with_help("run `overlay swarm leave`, then join the swarm again"),
            );
        };
        match member.availability {
            Availability::Active => {}
            Availability::Pause | Availability::Drain => {
                return Err(refusals::not_active(member.availability));
            }
        }
        let Some(network) = self.cluster.network(name) else {
            return Err(refusals::no_network(name));
        };
        let vni = network.network.vni;
        let Some(service) = service else {
            return if network.attachable {
                Ok(vni)
            } else {
                Err(refusals::not_attachable(name))
            };
        };
        match self.cluster.view().services.get(&service) {
            Some(service) if service.networks.contains_key(&vni) => Ok(vni),
            Some(service) => Err(refusals::not_on_network(&service.name, name)),
            None => Err(refusals::no_service(&service.to_string())),
        }
    }

    pub(super) fn lease(&mut self, vni: Vni, request: LeaseRequest, answer: Answer) {
        if let LeaseRequest::Exact(address) = request {
            let place = Place { vni, address };
            if let Err(error) = self.check_free(place) {
                self.answer(answer, Err(error));
                return;
            }
            if self.cluster.own_lease(place).is_some() {
                self.answer(answer, Ok(()));
                return;
            }
        }
        // Endpoints that are attached at the same time share one request.
        let is_pending = self
            .waiting
            .iter()
            .any(|(other_vni, other_request, _)| (*other_vni, *other_request) == (vni, request));
        self.waiting.push((vni, request, answer));
        if is_pending {
            return;
        }
        let leases = Arc::clone(&self.leases);
        self.pending_requests.spawn(async move {
            let granted = match request {
                LeaseRequest::Any { is_ipv4 } => leases.lease(vni, is_ipv4).await,
                LeaseRequest::Exact(address) => leases.lease_exact(vni, address).await,
            };
            Response::Leased(vni, request, granted)
        });
    }

    pub(super) fn check_free(&self, place: Place) -> Result<(), ApiError> {
        let Some((node, claim)) = self.cluster.claimant(place) else {
            return Ok(());
        };
        Err(ApiError::conflict(format!(
            "{} is in use by endpoint {} on node {}",
            place.address,
            claim.name,
            self.cluster.name_of(node)
        ))
        .with_help("choose another address, or detach that endpoint first"))
    }

    pub(super) fn handle_response(&mut self, response: Response) {
        match response {
            Response::Leased(vni, request, granted) => {
                if let Ok(lease) = &granted {
                    debug!(network = %vni, block = %lease.block, "leased");
                    self.cluster.learn(*lease);
                    self.step.is_new_plan = true;
                }
                let result = granted.map(|_| ());
                let all = mem::take(&mut self.waiting);
                for (other_vni, other_request, answer) in all {
                    if (other_vni, other_request) == (vni, request) {
                        self.answer(answer, result.clone());
                    } else {
                        self.waiting.push((other_vni, other_request, answer));
                    }
                }
            }
            Response::GivenBack(lease, Ok(())) => {
                debug!(network = %lease.vni, block = %lease.block, "lease released");
            }
            Response::GivenBack(lease, Err(error)) => {
                debug!(%error, block = %lease.block, "could not release a lease; will retry later");
                self.cluster.restore(&lease);
                self.step.is_new_plan = true;
            }
        }
    }

    pub(super) fn answer<T: Send + 'static>(&mut self, answer: oneshot::Sender<T>, result: T) {
        self.step.answers.push(Box::new(move || {
            if answer.send(result).is_err() {
                trace!("response dropped: the request was cancelled");
            }
        }));
    }

    /// Gives back leases that have been unused for long. With `may_share`, also every unused address of a network in which
    /// other nodes need it. The owner stops using them first.
    pub(super) fn clean_up(&mut self, now: Instant, may_share: bool) {
        let supplies = LazyCell::new(|| policy::supplies(self.cluster.view()));
        // While no manager answers, the node could not get them back.
        let most = if may_share && self.leases.is_reachable() {
            Supply::Scarce
        } else {
            Supply::Tight
        };
        let uses: Vec<Use> = self
            .cluster
            .own_leases()
            .map(|lease| {
                let is_used = self.is_used(&lease);
                // Most detachments leave every lease in use, and need not read the whole view.
                let matters = !is_used || most == Supply::Scarce;
                let key = (lease.vni, Family::of(lease.block));
                let supply = matters.then(|| supplies.get(&key)).flatten();
                Use {
                    lease,
                    is_used,
                    is_present: self.cluster.has(lease.vni),
                    supply: supply.map_or(Supply::Ample, |supply| most.min(*supply)),
                }
            })
            .collect();
        let mut due = self.idle.due(now, &uses);
        due.extend(self.needed_parts(&uses));
        if due.is_empty() {
            return;
        }
        self.cluster.retire(&due);
        self.step.is_new_plan = true;
        for lease in due {
            let (in_use, leases) = (Arc::clone(&self.in_use), Arc::clone(&self.leases));
            let (proceed, followed) = oneshot::channel::<()>();
            self.answer(proceed, ());
            self.pending_requests.spawn(async move {
                let is_followed = followed.await.is_ok();
                if !is_followed || in_use(&lease) {
                    let error = ApiError::conflict("the lease is in use again");
                    return Response::GivenBack(lease, Err(error));
                }
                let given_back = leases.give_back(lease).await;
                Response::GivenBack(lease, given_back)
            });
        }
    }

    /// The largest unused parts of leases that are in use, in networks whose addresses are scarce.
    fn needed_parts(&self, uses: &[Use]) -> Vec<Lease> {
        let is_needed = |one: &&Use| one.is_used && one.supply == Supply::Scarce;
        if !uses.iter().any(|one| is_needed(&one)) {
            return Vec::new();
        }
        let mut taken: BTreeMap<Vni, BTreeSet<IpAddr>> = BTreeMap::new();
        for endpoint in self.endpoints.iter() {
            let addresses = taken.entry(endpoint.vni).or_default();
            addresses.extend(endpoint.addresses());
        }
        let mut parts = Vec::new();
        for &Use { lease, .. } in uses.iter().filter(is_needed) {
            let blocks = policy::unused_parts(lease.block, taken.entry(lease.vni).or_default());
            parts.extend(blocks.into_iter().map(|block| Lease { block, ..lease }));
        }
        parts.retain(|part| !self.is_used(part));
        parts.sort_by_key(|part| Reverse(size(part.block)));
        parts.truncate(MOST_PARTS);
        parts
    }

    pub(super) fn is_used(&self, lease: &Lease) -> bool {
        self.arriving
            .get(&lease.vni)
            .is_some_and(|count| *count > 0)
            || (self.in_use)(lease)
    }
}
