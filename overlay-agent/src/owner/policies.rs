//! Keeps the policies of endpoints in step with their services.

use std::sync::Arc;

use overlay_datapath::control::{
    OperationError,
    policy::{IdentityChanges, Policies},
};
use overlay_model::{Attachment, policy::EndpointPolicy};
use tracing::debug;

use super::{Amendment, Owner};

impl Owner {
    pub(crate) fn policies(&self) -> &Policies {
        self.reconciler.policies()
    }

    pub(super) fn identify(&mut self, changes: IdentityChanges) {
        let (services, written) = self.reconciler.identify(changes);
        self.finish_policies(written);
        if services.is_empty() {
            return;
        }
        let is_affected = |endpoint: &Arc<Attachment>| {
            let service = endpoint.policy.service.as_ref().map(|service| service.id);
            service
                .or(endpoint.service)
                .is_some_and(|id| services.contains(&id))
        };
        let endpoints = self.shared.directory().list();
        for endpoint in endpoints.into_iter().filter(is_affected) {
            let policy = Amendment::Policy(endpoint.policy.clone().into());
            if let Err(error) = self.amend(&endpoint.id, policy) {
                debug!(%error, endpoint = endpoint.name, "the rules of the endpoint's service apply, but are not saved");
            }
        }
    }

    /// The policy of an endpoint with the present rules of its service, or with the last ones if that is gone.
    pub(super) fn current_policy(&self, endpoint: &Attachment) -> EndpointPolicy {
        let mut policy = endpoint.policy.clone();
        let id = endpoint.service.or(policy.service.as_ref().map(|it| it.id));
        if let Some(service) = id.and_then(|id| self.policies().service(id)) {
            policy.service = Some(service.clone());
        }
        policy
    }

    pub(super) fn finish_policies(&self, written: Result<usize, OperationError>) {
        if let Err(error) = written {
            self.note_failure("could not apply policies", &error);
        }
        self.summarise_policies();
    }

    pub(super) fn summarise_policies(&self) {
        self.shared.summary_mut().omitted_entries = self.reconciler.omitted_entries();
    }
}
