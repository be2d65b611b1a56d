//! The server's error responses.

use std::net::SocketAddr;

use overlay_model::chain;
use serde::{Deserialize, Serialize};

/// The kind of an error; decides the HTTP status and what the client does next.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ErrorKind {
    Malformed,
    Unauthenticated,
    Forbidden,
    NotFound,
    /// It took too long to arrive: 408.
    TooSlow,
    Conflict,
    /// It is too long: 413.
    TooLarge,
    /// Another manager decides this: 421.
    NotLeader,
    /// The manager failed: 500.
    Internal,
    /// No manager can decide now: 503. The same request may succeed later.
    Unavailable,
}

impl ErrorKind {
    pub const fn status(self) -> u16 {
        match self {
            Self::Malformed => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::TooSlow => 408,
            Self::Conflict => 409,
            Self::TooLarge => 413,
            Self::NotLeader => 421,
            Self::Internal => 500,
            Self::Unavailable => 503,
        }
    }

    pub const fn from_status(status: u16) -> Self {
        match status {
            401 => Self::Unauthenticated,
            403 => Self::Forbidden,
            404 => Self::NotFound,
            408 => Self::TooSlow,
            409 => Self::Conflict,
            413 => Self::TooLarge,
            421 => Self::NotLeader,
            503 => Self::Unavailable,
            400..=499 => Self::Malformed,
            _ => Self::Internal,
        }
    }
}

/// An error response: what is wrong, and how to solve it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{error}")]
pub struct ServerError {
    pub kind: ErrorKind,
    pub error: String,
    /// How to solve it, if there is a way.
    pub help: Option<String>,
    /// The address of the leader, if known.
    pub leader: Option<SocketAddr>,
}

impl ServerError {
    pub fn new(kind: ErrorKind, error: impl Into<String>) -> Self {
        Self {
            kind,
            error: error.into(),
            help: None,
            leader: None,
        }
    }

    /// Another manager decides this; `leader` is its address, if known.
    pub fn not_leader(leader: Option<SocketAddr>) -> Self {
        Self {
            leader,
            ..Self::new(ErrorKind::NotLeader, "this manager is not the leader")
        }
    }

    /// No manager can decide now.
    pub fn unavailable(error: impl Into<String>) -> Self {
        Self::new(ErrorKind::Unavailable, error)
    }

    /// A failure of the manager, with all its causes.
    pub fn internal(failure: &(dyn std::error::Error + 'static)) -> Self {
        Self::new(ErrorKind::Internal, chain(failure))
    }

    #[must_use]
    pub fn with_help(mut self, help: impl Into<String>) -> Self {
        self.help = Some(help.into());
        self
    }
}

/// The body of an error response.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ErrorBody {
    pub(crate) error: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) help: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) leader: Option<SocketAddr>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn kinds_survive_their_status() {
        for kind in [
            ErrorKind::Malformed,
            ErrorKind::Unauthenticated,
            ErrorKind::Forbidden,
            ErrorKind::NotFound,
            ErrorKind::TooSlow,
            ErrorKind::Conflict,
            ErrorKind::TooLarge,
            ErrorKind::NotLeader,
            ErrorKind::Internal,
            ErrorKind::Unavailable,
        ] {
            assert_eq!(ErrorKind::from_status(kind.status()), kind);
        }
    }
}
