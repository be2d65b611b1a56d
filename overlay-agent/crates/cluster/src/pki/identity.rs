//! The identity in a certificate.

use overlay_model::{ClusterId, NodeId, Role};
use rustls::pki_types::CertificateDer;
use x509_parser::{certificate::X509Certificate, prelude::FromDer as _};

use super::{ClockError, RootDigest, TrustBundle, Validity, pem, subject};

/// A node's identity according to its certificate.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Identity {
    /// CN.
    pub node: NodeId,
    /// OU.
    pub role: Role,
    /// O.
    pub cluster: ClusterId,
    pub validity: Validity,
}

/// A certificate does not identify a node.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum IdentityError {
    #[error("no certificate was presented")]
    None,
    #[error("the certificate is damaged")]
    Damaged,
    #[error("not a cluster node certificate: the subject's {part} is missing or invalid")]
    NotANode { part: &'static str },
}

/// The node that presents this chain. The handshake must have verified the chain before.
///
/// # Errors
/// The chain is empty, or its first certificate is not a node's.
pub fn peer_identity(chain: &[CertificateDer<'_>]) -> Result<Identity, IdentityError> {
    let leaf = chain.first().ok_or(IdentityError::None)?;
    with_parsed(leaf, identity).ok_or(IdentityError::Damaged)?
}

/// The identity in a PEM certificate.
///
/// # Errors
/// It is not a node's.
pub fn identity_in_pem(certificate: &str) -> Result<Identity, IdentityError> {
    let certificate = pem::read_certificate(certificate).ok_or(IdentityError::Damaged)?;
    peer_identity(&[certificate])
}

impl Identity {
    /// Checks that the certificate is valid at `now`.
    ///
    /// # Errors
    /// It is not; the error names both clocks.
    pub fn check(&self, now: u64) -> Result<(), ClockError> {
        self.validity.check(now)
    }
}

impl TrustBundle {
    /// The root that signed a node's certificate (PEM): during a rotation, nodes with certificates of the old one still
    /// have to renew.
    pub fn signer_of(&self, certificate: &str) -> Option<RootDigest> {
        let leaf = pem::read_certificate(certificate)?;
        self.roots()
            .iter()
            .find(|root| is_signed_by(&leaf, root))
            .map(RootDigest::of)
    }
}

fn identity(leaf: &X509Certificate<'_>) -> Result<Identity, IdentityError> {
    let parts = subject::parts(leaf.subject());
    let missing = |part| IdentityError::NotANode { part };
    let common_name = parts.common_name.and_then(|text| text.parse().ok());
    let role = parts.unit.and_then(subject::role);
    let cluster = parts.organization.and_then(|text| text.parse().ok());
    Ok(Identity {
        node: common_name.ok_or(missing("CN"))?,
        role: role.ok_or(missing("OU"))?,
        cluster: cluster.ok_or(missing("O"))?,
        validity: validity(leaf),
    })
}

fn is_signed_by(leaf: &CertificateDer<'_>, root: &CertificateDer<'_>) -> bool {
    let signed = with_parsed(leaf, |leaf| {
        with_parsed(root, |root| {
            leaf.verify_signature(Some(root.public_key())).is_ok()
        })
    });
    signed.flatten() == Some(true)
}

pub(super) fn validity(certificate: &X509Certificate<'_>) -> Validity {
    let seconds = |timestamp: i64| u64::try_from(timestamp).unwrap_or(0);
    let stated = certificate.validity();
    Validity {
        not_before: seconds(stated.not_before.timestamp()),
        not_after: seconds(stated.not_after.timestamp()),
    }
}

/// Nothing may follow the certificate.
pub(super) fn with_parsed<T>(
    der: &CertificateDer<'_>,
    read: impl FnOnce(&X509Certificate<'_>) -> T,
) -> Option<T> {
    match X509Certificate::from_der(der) {
        Ok(([], certificate)) => Some(read(&certificate)),
        Ok(_) | Err(_) => None,
    }
}
