//! Limits for clients of the server.

use std::time::Duration;

use super::{RaftCall, authorisation::Route};

/// Connection limits and timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of connections of nodes.
    pub nodes: usize,
    /// Maximum number of unauthenticated connections: handshakes, hosts that join.
    pub unauthenticated: usize,
    /// The same for one IPv4 address or one /64.
    pub unauthenticated_per_source: usize,
    pub handshake: Duration,
    /// Timeout for a whole unauthenticated connection.
    pub unauthenticated_timeout: Duration,
    /// Timeout for a request header, and between requests.
    pub head: Duration,
    pub body: Duration,
    /// Timeout for the client to acknowledge sent data (Linux: `TCP_USER_TIMEOUT`). Disconnects hosts that are gone and
    /// watchers that do not read.
    pub unacknowledged: Duration,
    /// Heartbeat interval on a watch stream without changes.
    pub heartbeat: Duration,
    /// Grace period for running requests after the server was stopped.
    pub grace: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            nodes: 4096,
            unauthenticated: 512,
            unauthenticated_per_source: 64,
            handshake: Duration::from_secs(10),
            unauthenticated_timeout: Duration::from_mins(1),
            head: Duration::from_mins(1),
            body: Duration::from_secs(30),
            unacknowledged: Duration::from_secs(30),
            heartbeat: Duration::from_secs(5),
            grace: Duration::from_secs(5),
        }
    }
}

/// Maximum size of a request header.
pub(super) const HEAD: usize = 16 << 10;

/// Maximum size of a request body; only managers may send large ones.
pub(super) const fn longest_body(route: Route, call: Option<RaftCall>) -> usize {
    match (route, call) {
        (Route::Join | Route::Renew | Route::Release | Route::Relocate, _) => 64 << 10,
        (Route::Watch, _) => 0,
        (Route::Raft, Some(RaftCall::Append)) => 64 << 20,
        (Route::Raft, Some(RaftCall::Snapshot)) => 256 << 20,
        (Route::Request(_), _) | (Route::Raft, Some(RaftCall::Vote) | None) => 1 << 20,
    }
}
