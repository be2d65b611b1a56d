//! TLS 1.3 between nodes.
//!
//! A server proves that it is a manager of the cluster, a client that it is a node of it. Names and addresses prove
//! nothing. A client without a certificate can only request to join; authorisation is checked for each request.
//! Sessions are never resumed, so every connection is verified with the current roots.

mod client;
mod error;
mod first_contact;
mod server;
#[cfg(test)]
mod tests;
mod verifier;
mod verify;

use std::sync::Arc;

pub(crate) use error::alert;
pub use error::{PeerError, TlsError, peer_error};
pub use first_contact::first_contact;
use rustls::{
    ClientConfig, ServerConfig,
    crypto::{CryptoProvider, ring},
    sign::{CertifiedKey, SingleCertAndKey},
};

use super::{Clock, Credentials};

/// TLS configurations for both sides with one set of credentials. New credentials need a new instance.
#[derive(Debug)]
pub struct Tls {
    credentials: Credentials,
    clock: Clock,
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

impl Tls {
    /// TLS with these credentials; `clock` decides which certificates are valid.
    pub fn new(credentials: Credentials, clock: Clock) -> Result<Self, TlsError> {
        Ok(Self {
            server: server::config(&credentials, clock.clone())?,
            client: client::config(&credentials, clock.clone())?,
            clock,
            credentials,
        })
    }

    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }

    /// The clock that decides which certificates are valid.
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    pub fn server(&self) -> &Arc<ServerConfig> {
        &self.server
    }

    pub fn client(&self) -> &Arc<ClientConfig> {
        &self.client
    }
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange, but the static packages and gossip are built on it"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

fn own_certificate(credentials: &Credentials) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let signer = credentials.key().signer()?;
    let certified = CertifiedKey::new(credentials.chain(), signer);
    Ok(Arc::new(SingleCertAndKey::from(certified)))
}
