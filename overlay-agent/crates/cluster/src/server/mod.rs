//! The managers' API for nodes and other managers, on 2377/tcp. HTTP/1.1 and JSON over mutual TLS.
//!
//! | call | client | result |
//! |---|---|---|
//! | `POST /v1/join` | hosts with a token | token and host → node, certificate, roots, managers |
//! | `POST /v1/renew` | nodes, even with an expired certificate | a new certificate |
//! | `POST /v1/release` | nodes, even after they left | whether their consensus log can be deleted |
//! | `POST /v1/relocate` | nodes | updates their host name and addresses |
//! | `GET /v1/watch?index=N` | nodes | changes after N, one JSON line each, with heartbeats |
//! | `POST /v1/request` | nodes; managers for most | a reply of the state machine |
//! | `POST /v1/backup` | nodes | a sealed backup, if there is a newer one |
//! | `POST /v1/backup/return` | nodes | returns their backup to a manager that is being restored |
//! | `POST /v1/health` | nodes | whether this manager votes, has a leader, and can write |
//! | `POST /v1/raft/{append,vote,snapshot}` | managers | consensus messages |
//!
//! [`Managers`] is the interface to the manager. Every host can reach the port, so no input is trusted, awaited or
//! stored without a limit, and refusals are counted.

mod accept;
mod admission;
mod agents;
mod authorisation;
mod backup;
mod connection;
mod counters;
mod deadline;
mod error;
#[cfg(test)]
pub(crate) mod fake;
pub(crate) mod headers;
mod limits;
mod managers;
mod path;
mod routes;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
mod watch;
pub(crate) mod wire;

use std::{net::SocketAddr, sync::Arc};

pub(crate) use agents::refuse_outdated;
pub use agents::{DuplicateNode, KnownAgent, KnownAgents};
pub(crate) use authorisation::removed;
pub use authorisation::{Route, authorise, effective_role};
pub(crate) use backup::BackupRequest;
pub use counters::{Counter, Counters};
pub(crate) use error::ErrorBody;
pub use error::{ErrorKind, ServerError};
pub(crate) use headers::OLDEST_COMMANDS;
pub use headers::{AgentInfo, COMMANDS, OLDEST_RELEASE};
pub use limits::Limits;
pub use managers::{Caller, Changes, Joining, Managers, MemberStatus, Privilege};
pub use path::Path;
use tokio::{sync::watch::Receiver, time::Instant};
pub use wire::{
    Health, Host, Indexed, JoinRequest, Joined, Numbered, ReleaseRequest, Released, Relocated,
    RenewRequest, Renewed, TypedToken,
};

use super::{
    consensus::RaftCall,
    pki::{Clock, Identity, tls::Tls},
};

/// The HTTP server on the manager port; [`Server::serve`] runs it on a socket.
pub struct Server<M> {
    managers: Arc<M>,
    tls: Receiver<Arc<Tls>>,
    clock: Clock,
    limits: Limits,
    counters: Arc<Counters>,
    started: Instant,
}

impl<M: Managers> Server<M> {
    /// A server for `managers`. New connections use the latest `tls`; existing ones continue. `clock` decides which
    /// certificates are valid.
    pub fn new(managers: Arc<M>, tls: Receiver<Arc<Tls>>, clock: Clock, limits: Limits) -> Self {
        Self {
            managers,
            tls,
            clock,
            limits,
            counters: Arc::default(),
            started: Instant::now(),
        }
    }

    pub fn counters(&self) -> Arc<Counters> {
        Arc::clone(&self.counters)
    }
}

/// The client of a connection. Its certificate was genuine when the connection started.
#[derive(Clone, Copy, Debug)]
struct Peer {
    address: SocketAddr,
    identity: Option<Identity>,
}
