//! Address leases: admits endpoints, requests leases from the managers, and releases unused ones.
//!
//! Also recovers lost leases: managers that were restored from a backup, or forced to form a new cluster, may not know
//! the addresses of existing endpoints.

use std::{
    cell::LazyCell,
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    mem,
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_api::{ApiError, ErrorKind, refusals};
use overlay_cluster::state::{
    Family,
    policy::{self, Supply},
};
use overlay_model::{
    Attachment, Availability, Claim, ClusterView, Lease, NodeId, OverlayAddress, ServiceId, Vni,
};
use tokio::{sync::oneshot, time::sleep};
use tracing::{debug, trace};

use super::{Answer, Controller, Leases, Response, idle::LeaseUsage};
use crate::{
    member::handle::{Admission, AttachPermit},
    owner::addresses::{LeaseRequest, size},
};

/// The maximum number of partial leases released per cleanup. Each takes a request, and the first few may suffice.
const MAX_RELEASED_PARTS: usize = 32;

/// The pause before an endpoint's address is requested again, if no manager has answered.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl<L: Leases> Controller<L> {
    pub(super) fn admit(
        &mut self,
        request: Admission,
        answer: oneshot::Sender<Result<AttachPermit, ApiError>>,
    ) {
        let permit = self.check(&request.network, request.service).map(|vni| {
            *self.attaching.entry(vni).or_default() += 1;
            request.grant(vni)
        });
        self.answer(answer, permit);
    }

    pub(super) fn end_attempt(&mut self, vni: Vni) {
        if let Some(attaching) = self.attaching.get_mut(&vni) {
            *attaching = attaching.saturating_sub(1);
        }
        self.batch.has_detached |= !self.is_attaching(vni) && self.held_back.remove(&vni);
    }

    pub(super) fn is_attaching(&self, vni: Vni) -> bool {
        self.attaching.get(&vni).is_some_and(|count| *count > 0)
    }

    pub(super) fn check(&self, name: &str, service: Option<ServiceId>) -> Result<Vni, ApiError> {
        let Some(member) = self.cluster.member() else {
            return Err(
                ApiError::conflict("this node was removed from the cluster by a manager")
                    .with_help("run `overlay swarm leave`, then join the cluster again"),
            );
        };
        match member.availability {
            Availability::Active => {}
            // Docker decides what runs on its nodes, and may know of a change before this node does.
            Availability::Pause | Availability::Drain if member.docker_node().is_some() => {}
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
            let place = OverlayAddress { vni, address };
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
            let granted = leases.lease(vni, request).await;
            Response::Leased(vni, request, granted)
        });
    }

    /// The claim of a node that has not failed.
    fn claimant(&self, place: OverlayAddress) -> Option<(NodeId, &Claim)> {
        self.cluster
            .claimant(place)
            .filter(|_| !self.paused.has(place))
    }

    pub(super) fn check_free(&self, place: OverlayAddress) -> Result<(), ApiError> {
        let Some((node, claim)) = self.claimant(place) else {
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
                    self.batch.is_new_plan = true;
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
            Response::Recovered(place, granted) => {
                self.recovering.remove(&place);
                if is_unanswered(&granted)
                    && self.announced.contains_key(&place)
                    && self.is_unleased(place)
                {
                    self.request_addresses([place]);
                }
                let request = LeaseRequest::Exact(place.address);
                self.handle_response(Response::Leased(place.vni, request, granted));
            }
            Response::Released(lease, Ok(())) => {
                debug!(network = %lease.vni, block = %lease.block, "lease released");
            }
            Response::Released(lease, Err(error)) => {
                debug!(%error, block = %lease.block, "could not release a lease; will retry later");
                self.cluster.restore(&lease);
                self.batch.is_new_plan = true;
            }
        }
    }

    pub(super) fn answer<T: Send + 'static>(&mut self, answer: oneshot::Sender<T>, result: T) {
        self.batch.answers.push(Box::new(move || {
            if answer.send(result).is_err() {
                trace!("response dropped: the request was cancelled");
            }
        }));
    }

    /// Releases leases that have long been unused. With `may_share`, also releases every unused address in networks
    /// where addresses are scarce. The owner stops using them first.
    pub(super) fn clean_up(&mut self, now: Instant, may_share: bool) {
        let supplies = LazyCell::new(|| policy::supplies(self.cluster.view()));
        let worst = if may_share {
            Supply::Scarce
        } else {
            Supply::Tight
        };
        let uses: Vec<LeaseUsage> = self
            .cluster
            .own_leases()
            .map(|lease| {
                let is_used = self.is_used(&lease);
                // Most detachments leave every lease in use, and need not read the whole view.
                let matters = !is_used || worst == Supply::Scarce;
                let key = (lease.vni, Family::of(lease.block));
                let supply = matters.then(|| supplies.get(&key)).flatten();
                LeaseUsage {
                    lease,
                    is_used,
                    is_present: self.cluster.has(lease.vni),
                    supply: supply.map_or(Supply::Ample, |supply| worst.min(*supply)),
                }
            })
            .collect();
        let mut due = self.idle.due(now, &uses);
        due.extend(self.needed_parts(&uses));
        // The node could not lease them again: after a power cut, containers ask for their addresses before a manager runs.
        self.is_cleanup_deferred = !due.is_empty() && !self.leases.is_reachable();
        if due.is_empty() || self.is_cleanup_deferred {
            return;
        }
        self.cluster.retire(&due);
        self.batch.is_new_plan = true;
        for lease in due {
            let (in_use, leases) = (Arc::clone(&self.in_use), Arc::clone(&self.leases));
            let (proceed, applied) = oneshot::channel::<()>();
            self.answer(proceed, ());
            self.pending_requests.spawn(async move {
                let is_applied = applied.await.is_ok();
                if !is_applied || in_use(&lease) {
                    let error = ApiError::conflict("the lease is in use again");
                    return Response::Released(lease, Err(error));
                }
                let released = leases.release(lease).await;
                Response::Released(lease, released)
            });
        }
    }

    /// The largest unused parts of leases that are in use, in networks whose addresses are scarce.
    fn needed_parts(&self, uses: &[LeaseUsage]) -> Vec<Lease> {
        let is_needed = |usage: &&LeaseUsage| usage.is_used && usage.supply == Supply::Scarce;
        if !uses.iter().any(|usage| is_needed(&usage)) {
            return Vec::new();
        }
        let mut taken: BTreeMap<Vni, BTreeSet<IpAddr>> = BTreeMap::new();
        for endpoint in self.endpoints.iter() {
            let addresses = taken.entry(endpoint.vni).or_default();
            addresses.extend(endpoint.addresses());
        }
        let mut parts = Vec::new();
        for &LeaseUsage { lease, .. } in uses.iter().filter(is_needed) {
            let blocks = policy::unused_parts(lease.block, taken.entry(lease.vni).or_default());
            parts.extend(blocks.into_iter().map(|block| Lease { block, ..lease }));
        }
        parts.retain(|part| !self.is_used(part));
        parts.sort_by_key(|part| Reverse(size(part.block)));
        parts.truncate(MAX_RELEASED_PARTS);
        parts
    }

    pub(super) fn is_used(&self, lease: &Lease) -> bool {
        self.is_attaching(lease.vni) || (self.in_use)(lease)
    }

    /// Requests the addresses of local endpoints that no lease covers. Waits for two cleanups in a row, because the
    /// managers' latest view may not have arrived yet.
    pub(super) fn recover_leases(&mut self) {
        let unleased = self.find_unleased();
        self.request_addresses(&self.unleased & &unleased);
        self.unleased = unleased;
    }

    /// Requests the addresses that a new manager does not know, except in `replaced` networks. Until then, nodes that
    /// never saw their leases cannot reach these endpoints.
    pub(super) fn recover_leases_now(&mut self, replaced: &BTreeSet<Vni>) {
        let mut unleased = self.find_unleased();
        unleased.retain(|place| !replaced.contains(&place.vni));
        self.request_addresses(unleased);
        self.unleased.clear();
    }

    /// Requests the addresses of an endpoint that was attached while no manager answered.
    pub(super) fn recover_leases_of(&mut self, endpoint: &Attachment) {
        let unleased: Vec<OverlayAddress> = self.unleased_of(endpoint).collect();
        self.request_addresses(unleased);
    }

    fn find_unleased(&self) -> BTreeSet<OverlayAddress> {
        let endpoints = self.endpoints.iter();
        endpoints
            .flat_map(|endpoint| self.unleased_of(endpoint))
            .collect()
    }

    fn unleased_of(&self, endpoint: &Attachment) -> impl Iterator<Item = OverlayAddress> {
        let places = endpoint.places();
        places.filter(|place| endpoint.conflict.is_none() && self.is_unleased(*place))
    }

    /// If another node claims the address, the gossip reports the conflict and the endpoint is isolated.
    fn is_unleased(&self, place: OverlayAddress) -> bool {
        self.cluster.member().is_some()
            && self.cluster.has(place.vni)
            && self.cluster.own_lease(place).is_none()
            && self.claimant(place).is_none()
    }

    fn request_addresses(&mut self, places: impl IntoIterator<Item = OverlayAddress>) {
        for place in places
            .into_iter()
            .filter(|place| self.recovering.insert(*place))
        {
            let leases = Arc::clone(&self.leases);
            self.pending_requests.spawn(async move {
                let request = LeaseRequest::Exact(place.address);
                let granted = leases.lease(place.vni, request).await;
                if is_unanswered(&granted) {
                    sleep(RETRY_INTERVAL).await;
                }
                Response::Recovered(place, granted)
            });
        }
    }
}

fn is_unanswered(granted: &Result<Lease, ApiError>) -> bool {
    granted
        .as_ref()
        .is_err_and(|error| error.kind == ErrorKind::Unavailable)
}

/// Networks whose VNI belongs to another network now: managers that have lost a network assign its VNI again.
pub(super) fn replaced_networks(before: &ClusterView, now: &ClusterView) -> BTreeSet<Vni> {
    let both = before
        .networks
        .iter()
        .filter_map(|(vni, network)| Some((vni, network, now.networks.get(vni)?)));
    both.filter(|(_, before, now)| before.id != now.id)
        .map(|(vni, _, _)| *vni)
        .collect()
}
