//! Everything that a node needs to authenticate itself and others.

use rustls::pki_types::CertificateDer;
use zeroize::Zeroizing;

use super::{
    BundleError, Identity, IdentityError, KeyError, SecretKey, TrustBundle,
    identity::{peer_identity, with_parsed},
    pem,
};

/// A node's key, its certificate and the roots that it trusts. They match each other.
#[derive(Clone, Debug)]
pub struct Credentials {
    key: SecretKey,
    certificate: CertificateDer<'static>,
    identity: Identity,
    bundle: TrustBundle,
}

/// The parts do not match, or are damaged.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("invalid node key")]
    Key(#[from] KeyError),
    #[error("invalid node certificate")]
    Identity(#[from] IdentityError),
    #[error("invalid trust bundle")]
    Bundle(#[from] BundleError),
    #[error("the node's certificate does not match its key")]
    OtherKey,
    #[error("the node's certificate is not signed by a trusted root CA")]
    OtherAuthority,
}

impl Credentials {
    /// Combines the parts; the certificate is PEM.
    pub fn new(
        key: SecretKey,
        certificate: &str,
        bundle: TrustBundle,
    ) -> Result<Self, CredentialsError> {
        let leaf = pem::read_certificate(certificate).ok_or(IdentityError::Damaged)?;
        let identity = peer_identity(std::slice::from_ref(&leaf))?;
        let public = key.public()?;
        let is_for_key = with_parsed(&leaf, |leaf| {
            *leaf.public_key().subject_public_key.data == *public
        });
        if is_for_key != Some(true) {
            return Err(CredentialsError::OtherKey);
        }
        if bundle.signer_of(certificate).is_none() {
            return Err(CredentialsError::OtherAuthority);
        }
        Ok(Self {
            key,
            certificate: leaf,
            identity,
            bundle,
        })
    }

    /// The same credentials with other roots.
    ///
    /// # Errors
    /// The certificate is from none of them; it must be renewed first.
    pub fn with_bundle(&self, bundle: TrustBundle) -> Result<Self, CredentialsError> {
        Self::new(self.key.clone(), &self.certificate(), bundle)
    }

    pub fn identity(&self) -> Identity {
        self.identity
    }

    pub fn bundle(&self) -> &TrustBundle {
        &self.bundle
    }

    /// The certificate in PEM.
    pub fn certificate(&self) -> String {
        pem::certificate(&self.certificate)
    }

    pub fn key(&self) -> &SecretKey {
        &self.key
    }

    /// The certificates that are presented in a handshake.
    pub(super) fn chain(&self) -> Vec<CertificateDer<'static>> {
        std::iter::once(&self.certificate)
            .chain(self.bundle.certificates())
            .cloned()
            .collect()
    }

    /// Certificate, key and roots in PEM.
    pub(super) fn to_pem(&self) -> Zeroizing<String> {
        let (certificate, key) = (self.certificate(), self.key.to_pem());
        let bundle = self.bundle.to_pem();
        let capacity = certificate.len() + key.len() + bundle.len();
        let mut text = Zeroizing::new(String::with_capacity(capacity));
        text.push_str(&certificate);
        text.push_str(&key);
        text.push_str(&bundle);
        text
    }

    /// Reads the output of [`Credentials::to_pem`].
    pub(super) fn from_pem(text: &str) -> Result<Self, CredentialsError> {
        let key = SecretKey::from_pem(text)?;
        Self::new(key, text, TrustBundle::from_pem(text)?)
    }
}
