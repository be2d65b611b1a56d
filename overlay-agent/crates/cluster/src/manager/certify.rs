//! Lets a manager issue its own certificate.
//!
//! The leader renews certificates, over connections that need valid ones. After a long time without power no manager
//! has a valid certificate, and there is no leader. But every manager has the authority's key in its log.

use overlay_model::{NodeId, Role};

use super::{
    Manager, TrustError,
    trust::{self, Denial, Issued},
};
use crate::{
    pki::{Credentials, CredentialsError, KeyError},
    state::State,
};

/// Why a manager issues no certificate for itself. Another manager may still renew the current one.
#[derive(Debug, thiserror::Error)]
pub enum CertifyError {
    #[error("this manager has not received the cluster's state yet")]
    NoSwarm,
    #[error("this node is no longer a manager according to its Raft log")]
    NoManager,
    /// The root CA was replaced, but the log does not contain that yet.
    #[error("this node trusts a newer root CA than the one in its Raft log")]
    Behind,
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("could not create a certificate request")]
    Key(#[from] KeyError),
    #[error("could not use the new certificate")]
    Credentials(#[from] CredentialsError),
}

impl Manager {
    /// Whether the node has a vote, as far as this manager knows.
    pub(super) fn votes(&self, node: NodeId) -> bool {
        self.consensus.voters().iter().any(|(id, _)| *id == node)
    }

    /// Issues a certificate for this node's key, based on this manager's own log. It needs no leader, no other manager
    /// and no valid certificate. The other managers accept it as long as this node is a manager for them: if it was
    /// removed or demoted while it was off, the new certificate gives it no more access than the old one.
    ///
    /// A demoted manager still counts as one while the others may need its vote for the demotion.
    ///
    /// The leader has newer state and maybe a better clock. So call this only if no other manager has renewed `own`,
    /// and `own` is invalid by the local clock. Wait a second or two for the others, not longer: until all managers
    /// have done this, there may be no leader. A node that knows it was removed needs no certificate.
    pub fn certify(&self, own: &Credentials) -> Result<Credentials, CertifyError> {
        let (node, now) = (self.consensus.id(), self.clock.now());
        let csr = own.key().request()?;
        let votes = self.votes(node);
        let issue = |state: &State| {
            if votes {
                // A node that votes gets a manager's certificate, whatever its new role is.
                let known = (state.trust().ok_or(Denial::NoSwarm)?, state.times());
                trust::issue(known, &csr, node, Role::Manager, now).map_err(Denial::Trust)
            } else {
                trust::renew(state, (node, votes), &csr, now)
            }
        };
        let Issued {
            certificate,
            bundle,
            authority: _,
        } = self.consensus.with_state(issue).map_err(denied)?;
        let mut trusted = own.bundle().clone();
        let is_behind = trusted.since() > bundle.since();
        let is_signer_trusted = trusted.signer_of(&certificate).is_some();
        if !is_signer_trusted {
            // Only then: an old log must not bring back a root that was removed.
            trusted = trusted.and(&bundle);
        }
        let new = Credentials::new(own.key().clone(), &certificate, trusted)?;
        if new.identity().role != Role::Manager {
            Err(CertifyError::NoManager)
        } else if is_behind && !is_signer_trusted {
            Err(CertifyError::Behind)
        } else {
            Ok(new)
        }
    }
}

fn denied(denial: Denial) -> CertifyError {
    match denial {
        Denial::NoSwarm => CertifyError::NoSwarm,
        Denial::NoMember => CertifyError::NoManager,
        Denial::Trust(error) => error.into(),
    }
}
