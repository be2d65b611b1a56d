//! The first connection of a host that has only a token.
//!
//! The token's digest identifies one root. The server must present that root and a path to it from its own certificate
//! before anything, above all the token, is sent to it.

use std::sync::Arc;

use rustls::{ClientConfig, Error, RootCertStore, pki_types::CertificateDer};

use super::{
    PeerError, TlsError,
    verifier::{TrustPolicy, client_config, without_resumption},
    verify::Presented,
};
use crate::pki::{Clock, RootDigest};

/// TLS without a client certificate. Accepts only managers below the root with this digest.
pub fn first_contact(digest: RootDigest, clock: Clock) -> Result<Arc<ClientConfig>, TlsError> {
    let config = client_config(BelowRoot { digest }, clock)?.with_no_client_auth();
    Ok(Arc::new(without_resumption(config)))
}

/// Accepts managers below one root.
#[derive(Debug)]
struct BelowRoot {
    digest: RootDigest,
}

impl BelowRoot {
    fn roots(&self, presented: &[CertificateDer<'_>]) -> Result<RootCertStore, Error> {
        let root = presented
            .iter()
            .find(|certificate| RootDigest::of(certificate) == self.digest)
            .ok_or_else(|| PeerError::OtherRoot {
                wanted: self.digest,
                last: presented.last().map(RootDigest::of),
            })?;
        let mut roots = RootCertStore::empty();
        roots.add(root.clone().into_owned())?;
        Ok(roots)
    }
}

impl TrustPolicy for BelowRoot {
    fn check(&self, server: &Presented<'_>) -> Result<(), Error> {
        server.manager(&self.roots(server.rest)?).map(drop)
    }
}
