//! Errors of requests to the managers.

use std::{io, net::SocketAddr};

use overlay_model::{NodeId, chain};

use crate::{
    consensus::MAYBE,
    pki::{
        CredentialsError, KeyError,
        tls::{PeerError, TlsError},
    },
    service::{ErrorKind, ServiceError},
};

/// A request failed or was refused.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// No manager is known.
    #[error("no manager address is known")]
    NoManager,
    /// The connection to the manager failed.
    #[error("could not connect to manager {manager}")]
    Connect {
        /// Its address.
        manager: SocketAddr,
        /// The error of the system.
        #[source]
        source: io::Error,
    },
    /// The server is not trusted. Nothing was sent to it.
    #[error("manager {manager} is not trusted")]
    Untrusted {
        /// Its address.
        manager: SocketAddr,
        /// The reason.
        #[source]
        source: PeerError,
    },
    /// Another manager has this address. Nothing was sent to it.
    #[error("expected manager {wanted} at {manager}, found manager {found}; no request was sent")]
    OtherManager {
        /// The address.
        manager: SocketAddr,
        /// The manager that answers there.
        found: NodeId,
        /// The manager that was expected.
        wanted: NodeId,
    },
    /// It does not accept our certificate.
    #[error(
        "manager {manager} rejected this node's certificate (it belongs to a different swarm, or the CA was rotated \
         while this node was offline; on a worker, run `overlay swarm leave --force` and join again)"
    )]
    TurnedAway {
        /// Its address.
        manager: SocketAddr,
        /// Its TLS alert.
        #[source]
        source: rustls::Error,
    },
    /// No response arrived in time.
    #[error("timed out waiting for manager {manager}")]
    TimedOut {
        /// Its address.
        manager: SocketAddr,
    },
    /// It received the request, but did not respond in time.
    #[error("manager {manager} did not respond to the request in time")]
    Unanswered {
        /// Its address.
        manager: SocketAddr,
    },
    /// The connection broke.
    #[error("lost the connection to manager {manager}")]
    Broken {
        /// Its address.
        manager: SocketAddr,
        /// The reason.
        #[source]
        source: hyper::Error,
    },
    /// It refused the request.
    #[error("{}", refused(.source))]
    Refused {
        /// Its address.
        manager: SocketAddr,
        /// Its message.
        source: ServiceError,
    },
    /// Its response is invalid.
    #[error("invalid response from manager {manager}")]
    NotUnderstood {
        /// Its address.
        manager: SocketAddr,
        /// The JSON error.
        #[source]
        source: serde_json::Error,
    },
    /// Its response is too long.
    #[error("the response from manager {manager} is too large")]
    TooLong {
        /// Its address.
        manager: SocketAddr,
    },
    /// The credentials that it issued to a new node are unusable.
    #[error("manager {manager} returned invalid credentials")]
    Unusable {
        /// Its address.
        manager: SocketAddr,
        /// The reason.
        #[source]
        source: CredentialsError,
    },
    /// What it issued to a new node does not match the token.
    #[error("manager {manager} returned {what}")]
    Cheated {
        /// Its address.
        manager: SocketAddr,
        /// What does not match.
        what: &'static str,
    },
    /// It no longer sends anything.
    #[error("manager {manager} stopped sending updates")]
    Silent {
        /// Its address.
        manager: SocketAddr,
    },
    /// It ended the watch stream.
    #[error("manager {manager} closed the update stream")]
    Ended {
        /// Its address.
        manager: SocketAddr,
    },
    /// All managers failed.
    #[error("no manager could handle the request: {}", list(.failures))]
    All {
        /// The error of each.
        failures: Vec<ClientError>,
    },
    /// The key of a new node could not be made.
    #[error("could not create a certificate request")]
    Key(#[from] KeyError),
    /// TLS for a new node could not be set up.
    #[error("could not set up TLS")]
    Tls(#[from] TlsError),
    /// The request cannot be encoded as JSON.
    #[error("BUG: could not encode a request as JSON")]
    Encode(#[source] serde_json::Error),
    /// The HTTP request cannot be built.
    #[error("BUG: could not build an HTTP request")]
    Build(#[source] hyper::http::Error),
}

/// What the client does after an error.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Retry {
    /// Ask the leader at this address.
    Leader(SocketAddr),
    /// Ask another manager, now or later.
    Another,
    /// Give up: the same request would fail again.
    Never,
}

impl ClientError {
    /// The manager's refusal, if this is one.
    pub fn refusal(&self) -> Option<&ServiceError> {
        if let Self::Refused { source, .. } = self {
            Some(source)
        } else if let Self::All { failures } = self {
            failures.iter().find_map(Self::refusal)
        } else {
            None
        }
    }

    pub(super) fn retry(&self) -> Retry {
        match self {
            Self::Refused { source, .. } => match source.kind {
                ErrorKind::NotLeader => source.leader.map_or(Retry::Another, Retry::Leader),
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
            | Self::TurnedAway { .. }
            | Self::NotUnderstood { .. }
            | Self::TooLong { .. }
            | Self::Unusable { .. }
            | Self::Cheated { .. }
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
        let unsure = |refusal: &ServiceError| refusal.error.contains(MAYBE.trim());
        self.is_unanswered() || self.refusal().is_some_and(unsure)
    }

    /// Whether no manager knows the call, because all run an older release.
    pub fn is_unknown_call(&self) -> bool {
        if let Self::All { failures } = self {
            return failures.iter().all(Self::is_unknown_call);
        }
        self.refusal().is_some_and(ServiceError::is_unknown_path)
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

fn refused(refusal: &ServiceError) -> String {
    match &refusal.help {
        Some(help) => format!("{}; {help}", refusal.error),
        None => refusal.error.clone(),
    }
}

fn list(failures: &[ClientError]) -> String {
    let shown: Vec<String> = failures.iter().map(|failure| chain(failure)).collect();
    shown.join("; ")
}
