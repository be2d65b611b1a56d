//! The client side of TLS.

use std::sync::Arc;

use overlay_model::ClusterId;
use rustls::{ClientConfig, Error, RootCertStore};

use super::{
    PeerError, TlsError, own_certificate,
    verifier::{TrustPolicy, client_config, without_resumption},
    verify::Presented,
};
use crate::pki::{Clock, Credentials};

/// Authenticates this node, and accepts only managers of its cluster.
pub(super) fn config(
    credentials: &Credentials,
    clock: Clock,
) -> Result<Arc<ClientConfig>, TlsError> {
    let policy = OwnManagers {
        roots: credentials.bundle().root_store()?,
        cluster: credentials.identity().cluster,
    };
    let config =
        client_config(policy, clock)?.with_client_cert_resolver(own_certificate(credentials)?);
    Ok(Arc::new(without_resumption(config)))
}

#[derive(Debug)]
struct OwnManagers {
    roots: RootCertStore,
    cluster: ClusterId,
}

impl TrustPolicy for OwnManagers {
    fn check(&self, server: &Presented<'_>) -> Result<(), Error> {
        let found = server.manager(&self.roots)?.cluster;
        if found == self.cluster {
            Ok(())
        } else {
            let own = self.cluster;
            Err(PeerError::OtherCluster { found, own }.into())
        }
    }
}
