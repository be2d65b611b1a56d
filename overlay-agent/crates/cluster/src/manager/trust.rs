//! Certificates and tokens, based on the replicated state.

use std::{collections::BTreeSet, time::Duration};

use overlay_model::{NodeId, Role};

use crate::{
    pki::{
        Authority, BundleError, IssueError, JoinToken, JoinTokens, LIFETIME, TokenError,
        TrustBundle,
    },
    state::{self, Secret, State, Times, Trust},
};

/// The certificate data in the state is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error("could not issue a certificate")]
    Issue(#[from] IssueError),
    #[error("BUG: the stored trust bundle is damaged")]
    Bundle(#[from] BundleError),
    #[error("BUG: the stored join token is damaged")]
    Token(#[from] TokenError),
}

/// The form in which the state stores an authority.
pub(super) fn to_stored(authority: &Authority) -> state::Authority {
    let certificate = authority.bundle().to_pem();
    state::Authority {
        name: authority.digest().to_string(),
        certificate,
        material: Secret::new(authority.to_pem().to_string()),
    }
}

/// The authority that signs now.
pub(super) fn signer(trust: &Trust) -> Result<Authority, TrustError> {
    Ok(Authority::from_pem(trust.signer().material.expose())?)
}

/// The roots that nodes trust now.
pub(super) fn bundle(trust: &Trust) -> Result<TrustBundle, TrustError> {
    Ok(TrustBundle::from_pem(trust.bundle())?)
}

/// A certificate of the authority that signs now.
#[derive(Debug)]
pub(crate) struct Issued {
    /// In PEM.
    pub(crate) certificate: String,
    /// The roots to trust from now on.
    pub(crate) bundle: TrustBundle,
    /// The authority's name.
    pub(super) authority: String,
}

/// A certificate for the key of `csr`. `now` is in seconds since 1970.
pub(crate) fn issue(
    (trust, times): (&Trust, Times),
    csr: &str,
    node: NodeId,
    role: Role,
    now: u64,
) -> Result<Issued, TrustError> {
    let lifetime = times.certificates.map_or(LIFETIME, Duration::from_secs);
    Ok(Issued {
        certificate: signer(trust)?.issue(csr, node, role, now, lifetime)?,
        bundle: bundle(trust)?,
        authority: trust.signer().name.clone(),
    })
}

/// Why a node gets no certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum Denial {
    #[error("this manager has not received the cluster's state yet")]
    NoSwarm,
    /// The node was removed, has left, or never existed.
    #[error("the node is not a member of the cluster")]
    NoMember,
    #[error(transparent)]
    Trust(#[from] TrustError),
}

/// A certificate for the key of `csr`, whatever the node's earlier certificates say. A node that still votes gets a
/// manager's, even if it shall be a worker: the others need its vote for that change. Other nodes get their role in this
/// state. `now` is in seconds since 1970.
pub(super) fn renew(
    state: &State,
    (node, votes): (NodeId, bool),
    csr: &str,
    now: u64,
) -> Result<Issued, Denial> {
    let trust = state.trust().ok_or(Denial::NoSwarm)?;
    let role = state
        .node(node)
        .filter(|record| record.is_present())
        .ok_or(Denial::NoMember)?
        .member
        .role;
    let role = if votes { Role::Manager } else { role };
    Ok(issue((trust, state.times()), csr, node, role, now)?)
}

/// The end of a certificate in PEM, seconds since 1970.
pub(super) fn expires(certificate: &str) -> Option<u64> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(certificate.as_bytes()).ok()?;
    let parsed = pem.parse_x509().ok()?;
    parsed.validity().not_after.timestamp().try_into().ok()
}

/// The valid join tokens. They name the root that signs now, whenever their secrets were made.
pub(super) fn tokens(trust: &Trust) -> Result<JoinTokens, TrustError> {
    let digest = signer(trust)?.digest();
    let token = |role| -> Result<JoinToken, TrustError> {
        let token: JoinToken = trust.token(role).expose().parse()?;
        Ok(token.with_digest(digest))
    };
    Ok(JoinTokens {
        worker: token(Role::Worker)?,
        manager: token(Role::Manager)?,
        invited: BTreeSet::new(),
    })
}
