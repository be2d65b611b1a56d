//! Errors of requests to the managers.

use std::{io, net::SocketAddr};

use overlay_model::{NodeId, chain};

use crate::{
    consensus::MAYBE,
    pki::{
        CredentialsError, KeyError,
        tls::{PeerError, TlsError},
    },
    server::{ErrorKind, ServerError},
};

#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("no manager address is known")]
    NoManager,
    #[error("could not connect to manager {manager}")]
    Connect {
        manager: SocketAddr,
        #[source]
        source: io::Error,
    },
    /// The server is not trusted. Nothing was sent to it.
    #[error("manager {manager} is not trusted")]
    Untrusted {
        manager: SocketAddr,
        #[source]
        source: PeerError,
    },
    /// Another manager has this address. Nothing was sent to it.
    #[error("expected manager {wanted} at {manager}, found manager {found}; no request was sent")]
    OtherManager {
        manager: SocketAddr,
        found: NodeId,
        wanted: NodeId,
    },
    #[error(
        "manager {manager} rejected this node's certificate (it belongs to a different cluster, or the CA was rotated \
         while this node was offline; on a worker, run `overlay swarm leave --force` and join again)"
    )]
    CertificateRejected {
        manager: SocketAddr,
        /// Its TLS alert.
        #[source]
        source: rustls::Error,
    },
    #[error("timed out waiting for manager {manager}")]
    TimedOut { manager: SocketAddr },
    /// It received the request, but did not respond in time.
    #[error("manager {manager} did not respond to the request in time")]
    Unanswered { manager: SocketAddr },
    #[error("lost the connection to manager {manager}")]
    Broken {
        manager: SocketAddr,
        #[source]
        source: hyper::Error,
    },
    /// The manager's error is the message, not a cause: a chain would print it twice.
    #[error("{}", refused(.error))]
    Refused {
        manager: SocketAddr,
        error: ServerError,
    },
    #[error("invalid response from manager {manager}")]
    InvalidResponse {
        manager: SocketAddr,
        #[source]
        source: serde_json::Error,
    },
    #[error("the response from manager {manager} is too large")]
    TooLong { manager: SocketAddr },
    #[error("manager {manager} returned invalid credentials")]
    Unusable {
        manager: SocketAddr,
        #[source]
        source: CredentialsError,
    },
    #[error("manager {manager} returned {what}")]
    UnexpectedCredentials {
        manager: SocketAddr,
        what: &'static str,
    },
    #[error("manager {manager} stopped sending updates")]
    Silent { manager: SocketAddr },
    #[error("manager {manager} closed the update stream")]
    Ended { manager: SocketAddr },
    #[error("no manager could handle the request: {}", list(.failures))]
    All { failures: Vec<ClientError> },
    #[error("could not create a certificate request")]
    Key(#[from] KeyError),
    #[error("could not set up TLS")]
    Tls(#[from] TlsError),
    #[error("BUG: could not encode a request as JSON")]
    Encode(#[source] serde_json::Error),
    #[error("BUG: could not build an HTTP request")]
    Build(#[source] hyper::http::Error),
}

/// What the client does after an error.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Retry {
    Leader(SocketAddr),
    /// Ask another manager, now or later.
    Another,
    /// Give up: the same request would fail again.
    Never,
}

impl ClientError {
    /// The manager's refusal, if this is one.
    pub fn refusal(&self) -> Option<&ServerError> {
        if let Self::Refused { error, .. } = self {
            Some(error)
        } else if let Self::All { failures } = self {
            failures.iter().find_map(Self::refusal)
        } else {
            None
        }
    }

    pub(super) fn retry(&self) -> Retry {
        match self {
            Self::Refused { error, .. } => match error.kind {
                ErrorKind::NotLeader => error.leader.map_or(Retry::Another, Retry::Leader),
                ErrorKind::Unavailable | ErrorKind::Internal | ErrorKind::TooSlow => Retry::Another,
                ErrorKind::Malformed
                | ErrorKind::Unauthenticated
                | ErrorKind::Forbidden
                | ErrorKind::NotFound
                | ErrorKind::Conflict
                | ErrorKind::TooLarge => Retry::Never,
            },
            Self::Connect { .. }
            | Self::TimedOut { .. }
            | Self::Unanswered { .. }
            | Self::Broken { .. }
            | Self::OtherManager { .. }
            | Self::Silent { .. }
            | Self::Ended { .. }
            | Self::All { .. } => Retry::Another,
            Self::NoManager
            | Self::Untrusted { .. }
            | Self::CertificateRejected { .. }
            | Self::InvalidResponse { .. }
            | Self::TooLong { .. }
            | Self::Unusable { .. }
            | Self::UnexpectedCredentials { .. }
            | Self::Key(_)
            | Self::Tls(_)
            | Self::Encode(_)
            | Self::Build(_) => Retry::Never,
        }
    }

    /// Whether the same request would fail again.
    pub(crate) fn is_final(&self) -> bool {
        self.retry() == Retry::Never
    }

    /// Whether the request may have been executed, or may still be.
    pub fn may_be_done(&self) -> bool {
        if let Self::All { failures } = self {
            return failures.iter().any(Self::may_be_done);
        }
        let unsure = |refusal: &ServerError| refusal.error.contains(MAYBE.trim());
        self.is_unanswered() || self.refusal().is_some_and(unsure)
    }

    /// Whether the request was sent, or may have been.
    fn is_unanswered(&self) -> bool {
        matches!(self, Self::Unanswered { .. } | Self::Broken { .. })
    }

    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Refused { .. })
    }

    pub(super) fn is_timeout(&self) -> bool {
        matches!(self, Self::TimedOut { .. } | Self::Unanswered { .. })
    }

    pub(super) fn is_lost_connection(&self) -> bool {
        matches!(self, Self::Broken { .. })
    }

    /// Combines several errors into one.
    pub(super) fn all(mut failures: Vec<Self>) -> Self {
        match failures.len() {
            0 => Self::NoManager,
            1 => failures.remove(0),
            _ => Self::All { failures },
        }
    }
}

fn refused(refusal: &ServerError) -> String {
    match &refusal.help {
        Some(help) => format!("{}; {help}", refusal.error),
        None => refusal.error.clone(),
    }
}

fn list(failures: &[ClientError]) -> String {
    let shown: Vec<String> = failures.iter().map(|failure| chain(failure)).collect();
    shown.join("; ")
}
