//! Reasons to reject the other side.

use std::{error::Error, io, sync::Arc};

use overlay_model::{ClusterId, NodeId};
use rustls::{CertificateError, OtherError};

use crate::pki::{BundleError, ClockError, IdentityError, KeyError, RootDigest};

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("invalid node key")]
    Key(#[from] KeyError),
    #[error("invalid trust bundle")]
    Bundle(#[from] BundleError),
    #[error("invalid TLS configuration")]
    Library(#[from] rustls::Error),
    #[error("could not use the trust bundle to verify nodes")]
    Roots(#[from] rustls::server::VerifierBuilderError),
}

/// The server is not an accepted manager. Nothing was sent to it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum PeerError {
    #[error(
        "the join token belongs to a different cluster, or the CA has been rotated: the token expects root CA \
         {wanted}, but {}; check the address, or run `overlay swarm join-token` on a manager to get the current token", presented(.last.as_ref())
    )]
    OtherRoot {
        wanted: RootDigest,
        /// The last certificate that the server presented.
        last: Option<RootDigest>,
    },
    #[error(
        "its certificate is signed by an unknown authority: it belongs to a different cluster, or one of the two nodes \
         missed a CA rotation and must join again"
    )]
    Untrusted,
    #[error(transparent)]
    Clock(#[from] ClockError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("node {node} is a worker, not a manager")]
    NotAManager { node: NodeId },
    #[error("it belongs to cluster {found}, but this node belongs to cluster {own}")]
    OtherCluster { found: ClusterId, own: ClusterId },
}

/// Why the server was rejected, if that is the cause of the error.
pub fn peer_error(error: &io::Error) -> Option<PeerError> {
    let inner: &(dyn Error + 'static) = error.get_ref()?;
    let rustls::Error::InvalidCertificate(reason) = inner.downcast_ref()? else {
        return None;
    };
    let CertificateError::Other(OtherError(other)) = reason else {
        return None;
    };
    other.downcast_ref::<PeerError>().cloned()
}

/// The alert with which the other side has rejected this one, if that is the error.
pub(crate) fn alert(error: &io::Error) -> Option<rustls::Error> {
    let error: &rustls::Error = error.get_ref()?.downcast_ref()?;
    matches!(error, rustls::Error::AlertReceived(_)).then(|| error.clone())
}

impl From<PeerError> for rustls::Error {
    fn from(error: PeerError) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(error))))
    }
}

fn presented(last: Option<&RootDigest>) -> String {
    last.map_or_else(
        || "the manager presented none".to_owned(),
        |last| format!("the manager presented {last}"),
    )
}
