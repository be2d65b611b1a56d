//! Requests to the managers.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use overlay_api::{ApiError, ErrorKind, refusals};
use overlay_cluster::{
    client::{Client, ClientError},
    manager::{ManagerReply, ManagerRequest},
    server,
    state::{Change, ChangeRefusal, Family, RefusalKind, Reply},
};
use overlay_model::{ClusterView, Lease, NetworkId, RequestId, Vni};
use tokio::{sync::watch, time::sleep};

use super::controller::Leases;
use crate::{clock::unix_time, owner::addresses::LeaseRequest};

/// Retries for an address that is leased to another node, which may be about to release it.
const CONFLICT_RETRIES: u32 = 2;
const CONFLICT_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// The pause before retrying a release whose outcome is unknown.
const RELEASE_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A manager sends an update within this many seconds, even if nothing changes.
const MAX_SILENCE_S: u64 = 7;

/// Sends requests to any manager that answers.
#[derive(Clone, Debug)]
pub(crate) struct ManagersClient {
    client: Client,
    view: watch::Receiver<Arc<ClusterView>>,
}

impl ManagersClient {
    /// Sends requests through `client`; `view` has the identifiers of networks.
    pub(super) fn new(client: Client, view: watch::Receiver<Arc<ClusterView>>) -> Self {
        Self { client, view }
    }

    /// Sends a request that every node may send.
    pub(crate) async fn ask(&self, request: ManagerRequest) -> Result<ManagerReply, ApiError> {
        let id = RequestId::from_random(rand::random());
        self.client
            .request(id, &request)
            .await
            .map_err(|error| api_error(&error))
    }

    /// Takes this node out of the swarm. Succeeds if it is already out, which is what the managers say when the request
    /// is repeated because their first answer was slow or lost.
    pub(crate) async fn leave(&self, force: bool) -> Result<(), ApiError> {
        let id = RequestId::from_random(rand::random());
        let request = ManagerRequest::Leave { force };
        let Err(error) = self.client.request::<_, ManagerReply>(id, &request).await else {
            return Ok(());
        };
        match error.refusal() {
            // Every member may send this request; a bad certificate is `Unauthenticated`.
            Some(refusal) if refusal.kind == server::ErrorKind::Forbidden => Ok(()),
            Some(_) | None => Err(api_error(&error)),
        }
    }

    /// Changes the cluster; only a manager may do so.
    pub(crate) async fn change(&self, change: Change) -> Result<Reply, ApiError> {
        let answer = self.ask(ManagerRequest::Change(Box::new(change))).await?;
        // The next output of this node should show the change. A manager that lags for longer is reported elsewhere.
        self.client.expect_change(answer.index);
        let mut view = self.view.clone();
        let seen = view.wait_for(|view| view.index >= answer.index);
        let waited = tokio::time::timeout(Duration::from_secs(1), seen).await;
        tracing::trace!(is_seen = waited.is_ok(), "change committed");
        Ok(answer.reply)
    }

    fn id_of(&self, vni: Vni) -> Result<NetworkId, ApiError> {
        let view = self.view.borrow();
        let network = view.networks.get(&vni);
        network
            .map(|network| network.id)
            .ok_or_else(|| refusals::no_network(&vni.to_string()))
    }

    async fn leased(&self, request: ManagerRequest) -> Result<Lease, ApiError> {
        match self.ask(request).await?.reply {
            Reply::Leases(leases) => leases.first().copied(),
            Reply::Done | Reply::Network { .. } | Reply::Reaped(_) | Reply::Service { .. } => None,
        }
        .ok_or_else(|| ApiError::unavailable("the manager's response contains no lease"))
    }
}

impl Leases for ManagersClient {
    async fn lease(&self, vni: Vni, request: LeaseRequest) -> Result<Lease, ApiError> {
        let network = self.id_of(vni)?;
        let address = match request {
            LeaseRequest::Exact(address) => address,
            LeaseRequest::Any { is_ipv4 } => {
                let families = [if is_ipv4 { Family::Ipv4 } else { Family::Ipv6 }].into();
                let request = ManagerRequest::LeaseBlocks { network, families };
                return self.leased(request).await;
            }
        };
        // If its endpoint was just detached, the other node is about to release it.
        for _ in 0..CONFLICT_RETRIES {
            match self
                .leased(ManagerRequest::LeaseAddress { network, address })
                .await
            {
                Err(error) if error.kind == ErrorKind::Conflict => {
                    sleep(CONFLICT_RETRY_INTERVAL).await;
                }
                asked => return asked,
            }
        }
        self.leased(ManagerRequest::LeaseAddress { network, address })
            .await
    }

    async fn release(&self, lease: Lease) -> Result<(), ApiError> {
        let network = self.id_of(lease.vni)?;
        let blocks = BTreeSet::from([lease.block]);
        let request = ManagerRequest::GiveBack { network, blocks };
        let id = RequestId::from_random(rand::random());
        let mut may_be_done = false;
        loop {
            let Err(error) = self.client.request::<_, ManagerReply>(id, &request).await else {
                return Ok(());
            };
            // If the release went through, another node may already have the addresses, so retry until a manager
            // responds.
            may_be_done |= error.may_be_done();
            let error = api_error(&error);
            if !may_be_done || error.kind != ErrorKind::Unavailable {
                return Err(error);
            }
            sleep(RELEASE_RETRY_INTERVAL).await;
        }
    }

    fn is_reachable(&self) -> bool {
        let heard = self.client.heard();
        heard.is_some_and(|heard| unix_time().as_secs().abs_diff(heard) <= MAX_SILENCE_S)
    }
}

/// Converts a rejection by the managers' state machine to an API error.
pub(crate) fn refused(refusal: &ChangeRefusal) -> ApiError {
    let kind = match refusal.kind() {
        RefusalKind::BadRequest => ErrorKind::BadRequest,
        RefusalKind::Forbidden => ErrorKind::Forbidden,
        RefusalKind::NotFound => ErrorKind::NotFound,
        RefusalKind::Conflict => ErrorKind::Conflict,
    };
    ApiError {
        kind,
        error: refusal.to_string(),
        help: Some(refusal.help().into_owned()),
    }
}

pub(crate) fn api_error(error: &ClientError) -> ApiError {
    let Some(refusal) = error.refusal() else {
        let causes = ApiError::internal(error);
        return with_outcome(ApiError::unavailable(causes.error), error).with_help(
            "check that a manager is reachable; endpoints can still be attached with \
             addresses already leased to this node",
        );
    };
    let refused = match refusal.kind {
        server::ErrorKind::NotLeader | server::ErrorKind::Unavailable => {
            return with_outcome(refusals::no_leader(), error);
        }
        server::ErrorKind::Malformed | server::ErrorKind::TooLarge => ErrorKind::BadRequest,
        server::ErrorKind::Unauthenticated | server::ErrorKind::Forbidden => ErrorKind::Forbidden,
        server::ErrorKind::NotFound => ErrorKind::NotFound,
        server::ErrorKind::Conflict => ErrorKind::Conflict,
        server::ErrorKind::TooSlow | server::ErrorKind::Internal => ErrorKind::Internal,
    };
    let refused = ApiError {
        kind: refused,
        error: refusal.error.clone(),
        help: refusal.help.clone(),
    };
    with_outcome(refused, error)
}

/// Adds a warning if the managers may have executed the request.
fn with_outcome(mut error: ApiError, cause: &ClientError) -> ApiError {
    if cause.may_be_done() {
        error.error.push_str(
            ". The managers may have applied the change, or may still apply it; check before retrying",
        );
    }
    error
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_request_that_was_sent_may_have_made_a_change() {
        let manager = ([192, 0, 2, 1], 2377).into();
        let warns = |error| {
            api_error(&error)
                .error
                .contains("may have applied the change")
        };

        assert!(warns(ClientError::Unanswered { manager }));
        assert!(!warns(ClientError::TimedOut { manager }));
    }
}
