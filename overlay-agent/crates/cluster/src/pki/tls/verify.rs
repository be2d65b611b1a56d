//! Verifies certificate chains.

use std::time::Duration;

use overlay_model::Role;
use rustls::{
    CertificateError, Error, RootCertStore,
    client::verify_server_cert_signed_by_trust_anchor,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, UnixTime},
    server::ParsedCertificate,
};

use super::PeerError;
use crate::pki::{ClockError, Identity, Validity, peer_identity};

/// What a server presents.
pub(super) struct Presented<'a> {
    /// Its own certificate.
    pub(super) leaf: &'a CertificateDer<'a>,
    /// The certificates of its authorities.
    pub(super) rest: &'a [CertificateDer<'a>],
    pub(super) now: UnixTime,
    /// For the signatures of its certificates.
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

impl Presented<'_> {
    /// The manager that the server's certificate identifies, if there is a path from it to one of the roots.
    pub(super) fn manager(&self, roots: &RootCertStore) -> Result<Identity, Error> {
        let identity = peer_identity(std::slice::from_ref(self.leaf)).map_err(PeerError::from)?;
        let parsed = ParsedCertificate::try_from(self.leaf)?;
        let then = within(identity.validity, self.now);
        let algorithms = self.algorithms.all;
        verify_server_cert_signed_by_trust_anchor(&parsed, roots, self.rest, then, algorithms)
            .map_err(|error| explained(error, identity))?;
        let now = self.now.as_secs();
        identity.check(now).map_err(PeerError::from)?;
        if identity.role == Role::Manager {
            Ok(identity)
        } else {
            Err(PeerError::NotAManager {
                node: identity.node,
            }
            .into())
        }
    }
}

/// The time within the certificate's validity that is nearest to `now`. The chain is verified for that time, so that a
/// wrong clock is distinguished from a wrong certificate; the clock is checked afterwards.
pub(super) fn within(validity: Validity, now: UnixTime) -> UnixTime {
    let Validity {
        not_before,
        not_after,
    } = validity;
    let seconds = now.as_secs().min(not_after).max(not_before);
    UnixTime::since_unix_epoch(Duration::from_secs(seconds))
}

fn explained(error: Error, identity: Identity) -> Error {
    let Error::InvalidCertificate(reason) = &error else {
        return error;
    };
    let is_purpose = matches!(
        reason,
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. }
    );
    let is_foreign = matches!(
        reason,
        CertificateError::UnknownIssuer | CertificateError::BadSignature
    );
    if is_foreign {
        PeerError::Untrusted.into()
    } else if is_purpose && identity.role != Role::Manager {
        let node = identity.node;
        PeerError::NotAManager { node }.into()
    } else if let CertificateError::ExpiredContext { time, not_after } = reason {
        let (not_after, now) = (not_after.as_secs(), time.as_secs());
        PeerError::Clock(ClockError::Expired { not_after, now }).into()
    } else if let CertificateError::NotValidYetContext { time, not_before } = reason {
        let (not_before, now) = (not_before.as_secs(), time.as_secs());
        PeerError::Clock(ClockError::NotYetValid { not_before, now }).into()
    } else {
        error
    }
}
