//! Errors of a node.

use std::{io, net::SocketAddr};

use super::{DiskError, FIRST_VIEW_TIMEOUT, backup::TakeoverError};
use crate::{
    client::ClientError,
    consensus::{OpenError, StoreError},
    pki::{BundleError, CredentialsError, FileError, KeyError, TokenError, tls::TlsError},
    service::ServiceError,
};

/// Why a node cannot take part in its swarm, or not yet.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A file could not be read or written.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The certificate's file could not be read or written.
    #[error(transparent)]
    Files(#[from] FileError),
    /// The files are encrypted.
    #[error("this manager is locked")]
    Locked,
    /// The certificate's file is missing.
    #[error("this node's certificate is missing from its data directory")]
    NoCertificate,
    /// `node.json` is missing, and the other files do not replace it.
    #[error("node.json is missing from this node's data directory")]
    NoIdentity,
    /// A manager that lost its certificate could not issue another.
    #[error("could not reissue this manager's lost certificate")]
    Remake(#[source] Box<TakeoverError>),
    /// The managers did not let this host join.
    #[error("could not join the swarm")]
    Join(#[source] Box<ClientError>),
    /// The key of a new node is unusable.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The token of an interrupted join is unusable.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// There is no new certificate.
    #[error(transparent)]
    Renew(#[from] RenewError),
    /// TLS could not be set up.
    #[error("could not set up TLS")]
    Tls(#[from] TlsError),
    /// The managers' log could not be opened.
    #[error("could not start as a manager")]
    Consensus(#[from] OpenError),
    /// The managers' log could not be encrypted or decrypted.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The first entries of the log could not be written.
    #[error("could not initialise the swarm")]
    Found(#[from] ServiceError),
    /// The port could not be opened.
    #[error(
        "could not listen on {address} (choose another address with --listen-addr, or stop the process that is using \
         it)"
    )]
    Listen {
        /// The address.
        address: SocketAddr,
        /// The error of the system.
        source: io::Error,
    },
    /// No manager sent the state of the swarm.
    #[error("could not fetch the swarm's state from a manager")]
    NoView(#[source] Box<ClientError>),
    /// No manager responded.
    #[error("no manager responded within {} s", FIRST_VIEW_TIMEOUT.as_secs())]
    Silence,
    /// The managers did not say whether they still need this one.
    #[error("could not ask the managers whether they still need this node's Raft log")]
    Release(#[source] Box<ClientError>),
    /// The managers still need this one.
    #[error("the other managers still need this node's vote")]
    StillVotes,
    /// This node has no manager's certificate yet.
    #[error("this node does not have a manager certificate yet")]
    Uncertified,
}

impl NodeError {
    /// Whether this host cannot be the same node again: its identity is lost, or the managers refuse it.
    pub fn is_final(&self) -> bool {
        if let Self::NoView(error) = self {
            return error.is_final();
        }
        matches!(
            self,
            Self::NoCertificate
                | Self::NoIdentity
                | Self::Remake(_)
                | Self::Disk(DiskError::Damaged { .. })
                | Self::Files(FileError::Contents { .. } | FileError::Encrypted { .. })
        )
    }
}

/// Why there is no new certificate yet.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    /// The managers did not issue one.
    #[error("could not renew this node's certificate")]
    Client(#[source] Box<ClientError>),
    /// The managers could not be informed about the new certificate.
    #[error("could not report this node's new certificate to a manager")]
    Unheard(#[source] Box<ClientError>),
    /// The key is unusable.
    #[error("could not create a certificate request")]
    Key(#[from] KeyError),
    /// The new certificate is unusable.
    #[error("could not use the new certificate")]
    Credentials(#[from] CredentialsError),
    /// The managers' authorities are unusable.
    #[error("invalid trust bundle from the managers")]
    Bundle(#[from] BundleError),
    /// By the local clock the new certificate is invalid, and the old one is valid.
    #[error(
        "the new certificate is not valid at this host's current time, so the old one stays in use; check the clocks \
         of this host and the managers"
    )]
    Clock,
    /// The certificate could not be saved.
    #[error("could not save the new certificate")]
    Files(#[from] FileError),
    /// The key for the new certificate's file could not be saved.
    #[error("could not save the new certificate")]
    Lock(#[from] DiskError),
    /// TLS could not be set up.
    #[error("could not set up TLS")]
    Tls(#[from] TlsError),
}

impl From<ClientError> for RenewError {
    fn from(error: ClientError) -> Self {
        Self::Client(Box::new(error))
    }
}
