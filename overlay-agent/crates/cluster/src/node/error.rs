//! Errors of a node.

use std::{io, net::SocketAddr};

use super::{DiskError, FIRST_VIEW_TIMEOUT, backup::TakeoverError};
use crate::{
    client::ClientError,
    consensus::{OpenError, StoreError},
    pki::{BundleError, CredentialsError, FileError, KeyError, TokenError, tls::TlsError},
    server::ServerError,
};

/// Why a node cannot take part in its swarm, or not yet.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Files(#[from] FileError),
    #[error("this manager is locked")]
    Locked,
    #[error("this node's certificate is missing from its data directory")]
    NoCertificate,
    /// `node.json` is missing, and the other files do not replace it.
    #[error("node.json is missing from this node's data directory")]
    NoIdentity,
    #[error("could not reissue this manager's lost certificate")]
    Reissue(#[source] Box<TakeoverError>),
    #[error("could not join the cluster")]
    Join(#[source] Box<ClientError>),
    #[error(transparent)]
    Key(#[from] KeyError),
    #[error(transparent)]
    Token(#[from] TokenError),
    #[error(transparent)]
    Renew(#[from] RenewError),
    #[error("could not set up TLS")]
    Tls(#[from] TlsError),
    #[error("could not start as a manager")]
    Consensus(#[from] OpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("could not initialise the cluster")]
    Init(#[from] ServerError),
    #[error(
        "could not listen on {address} (choose another address with --listen-addr, or stop the process that is using \
         it)"
    )]
    Listen {
        address: SocketAddr,
        source: io::Error,
    },
    #[error("could not fetch the cluster's state from a manager")]
    NoView(#[source] Box<ClientError>),
    #[error("no manager responded within {} s", FIRST_VIEW_TIMEOUT.as_secs())]
    Timeout,
    #[error("could not ask the managers whether they still need this node's Raft log")]
    Release(#[source] Box<ClientError>),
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
                | Self::Reissue(_)
                | Self::Disk(DiskError::Damaged { .. })
                | Self::Files(FileError::Contents { .. } | FileError::Encrypted { .. })
        )
    }
}

/// Why there is no new certificate yet.
#[derive(Debug, thiserror::Error)]
pub enum RenewError {
    #[error("could not renew this node's certificate")]
    Client(#[source] Box<ClientError>),
    #[error("could not report this node's new certificate to a manager")]
    Report(#[source] Box<ClientError>),
    #[error("could not create a certificate request")]
    Key(#[from] KeyError),
    #[error("could not use the new certificate")]
    Credentials(#[from] CredentialsError),
    #[error("invalid trust bundle from the managers")]
    Bundle(#[from] BundleError),
    /// By the local clock the new certificate is invalid, and the old one is valid.
    #[error(
        "the new certificate is not valid at this host's current time, so the old one stays in use; check the clocks \
         of this host and the managers"
    )]
    Clock,
    #[error("could not save the new certificate")]
    Files(#[from] FileError),
    /// The key for the new certificate's file could not be saved.
    #[error("could not save the new certificate")]
    Lock(#[from] DiskError),
    #[error("could not set up TLS")]
    Tls(#[from] TlsError),
}

impl From<ClientError> for RenewError {
    fn from(error: ClientError) -> Self {
        Self::Client(Box::new(error))
    }
}
