//! Forwards queries for names outside the cluster, byte for byte.
//!
//! Each query has a random identifier and its own random port. Only an answer from the asked resolver, with that
//! identifier and to that question, is accepted. Not here: which clients may ask.

mod servers;
#[cfg(test)]
mod tests;

use std::net::SocketAddr;

pub(super) use servers::Known;
pub use servers::{ResolvConfWatcher, Servers};
use tokio::time::timeout;

use crate::{
    exchange::{self, Question},
    wire::header,
};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Failure {
    /// There is no resolver, or all refuse.
    Refused,
    /// No resolver answers in time.
    Silence,
}

/// Asks one resolver after the other, as the host's C library does. A refusal is returned only if none has a better answer.
pub(super) async fn ask(known: &Known, question: &Question) -> Result<Vec<u8>, Failure> {
    let Known {
        servers, patience, ..
    } = known;
    let first = if patience.rotates {
        rand::random_range(0..servers.len().max(1))
    } else {
        0
    };
    let turns = servers.iter().cycle().skip(first);
    let mut outcome = Err(Failure::Refused);
    for server in turns.take(servers.len() * patience.attempts) {
        match timeout(patience.timeout, ask_one(*server, question)).await {
            Ok(Ok(reply)) if exchange::is_knowledge(&reply) => return Ok(reply),
            Ok(Ok(refusal)) => outcome = Ok(refusal),
            Ok(Err(_unreachable)) => {}
            Err(_elapsed) => outcome = outcome.or(Err(Failure::Silence)),
        }
    }
    outcome
}

async fn ask_one(server: SocketAddr, question: &Question) -> std::io::Result<Vec<u8>> {
    let reply = exchange::over_udp(server, question).await?;
    if question.is_tcp && header::is_truncated(&reply) {
        return exchange::over_tcp(server, question).await;
    }
    Ok(reply)
}
