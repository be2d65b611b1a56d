//! Forwards queries for names outside the cluster, byte for byte.
//!
//! Each query has a random identifier and its own random port. Only an answer from the asked resolver, with that
//! identifier and to that question, is accepted. Not here: which clients may ask.

mod servers;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use parking_lot::{Mutex, MutexGuard};
pub use servers::{ResolvConfWatcher, Servers};
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::{Instant, sleep_until, timeout_at},
};

use crate::{
    Source,
    exchange::{self, Question},
    search::Search,
    wire::header,
};

/// How long a client waits for an answer. Resolvers in containers wait for 5 s, and then ask once more.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The same after a query that no resolver answered, until one answers again, so that a client with several queries
/// hears soon that there is no answer.
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);

/// For how long such a query is remembered.
const MEMORY: Duration = Duration::from_secs(10);

/// The next resolver is asked too after this part of the time.
const TURNS: u32 = 4;

/// Datagrams sent for one query at most.
const MAX_ATTEMPTS: usize = 3;

/// Queries that wait for an answer at once, as with Docker.
const MAX_IN_FLIGHT: usize = 1024;

/// Queries of one client that wait at once.
const MAX_IN_FLIGHT_PER_CLIENT: usize = 256;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Failure {
    /// There is no resolver, or all refuse.
    Refused,
    /// No resolver answers in time.
    Silence,
}

#[derive(Debug)]
pub(super) struct Upstream {
    servers: Servers,
    /// The resolver that answered last.
    preferred: AtomicUsize,
    slots: Semaphore,
    /// Waiting queries of each client.
    clients: Mutex<BTreeMap<Source, usize>>,
    /// When a query was last given up, unless a resolver has answered since.
    given_up: Mutex<Option<Instant>>,
}

/// Permission to forward one query.
#[derive(Debug)]
pub(super) struct Permit<'a> {
    upstream: &'a Upstream,
    client: Source,
    /// Until when the client waits.
    deadline: Instant,
    _slot: SemaphorePermit<'a>,
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        let mut clients = self.upstream.clients();
        if let Some(count) = clients.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                clients.remove(&self.client);
            }
        }
    }
}

impl Upstream {
    pub(super) fn new(servers: Servers) -> Self {
        Self {
            servers,
            preferred: AtomicUsize::new(0),
            slots: Semaphore::new(MAX_IN_FLIGHT),
            clients: Mutex::default(),
            given_up: Mutex::default(),
        }
    }

    pub(super) fn search(&self) -> Arc<Search> {
        self.servers.search()
    }

    /// Permits one more query of this client, unless too many are waiting.
    pub(super) fn admit(&self, client: Source) -> Option<Permit<'_>> {
        let slot = self.slots.try_acquire().ok()?;
        let mut clients = self.clients();
        let count = clients.entry(client).or_default();
        if *count >= MAX_IN_FLIGHT_PER_CLIENT {
            return None;
        }
        *count += 1;
        drop(clients);
        Some(Permit {
            upstream: self,
            client,
            deadline: Instant::now() + TIMEOUT,
            _slot: slot,
        })
    }

    fn clients(&self) -> MutexGuard<'_, BTreeMap<Source, usize>> {
        self.clients.lock()
    }
}

impl Permit<'_> {
    /// Forwards a query and waits for the answer. A refusal is an answer if its sender was reached.
    pub(super) async fn ask(&self, question: &Question) -> Result<Vec<u8>, Failure> {
        let servers = self.upstream.servers.now();
        let first = self.upstream.first(&servers);
        let time_limit = self.upstream.time_limit();
        let deadline = self.deadline.min(Instant::now() + time_limit);
        let raced = race(&servers, first, question, time_limit / TURNS, deadline).await;
        self.upstream.remember(raced.as_ref().err());
        let (number, reply) = raced?;
        self.upstream.preferred.store(number, Ordering::Relaxed);
        if !(question.is_tcp && header::is_truncated(&reply)) {
            return Ok(reply);
        }
        let whole = exchange::over_tcp(servers[number], question);
        match timeout_at(deadline, whole).await {
            Ok(whole) => whole.map_err(|_error| Failure::Refused),
            Err(_elapsed) => Err(Failure::Silence),
        }
    }
}

impl Upstream {
    fn first(&self, servers: &Arc<[SocketAddr]>) -> usize {
        let preferred = self.preferred.load(Ordering::Relaxed);
        if preferred < servers.len() {
            preferred
        } else {
            0
        }
    }

    /// How long a query may take at present.
    fn time_limit(&self) -> Duration {
        let given_up = *self.given_up();
        let is_recent = given_up.is_some_and(|at| at.elapsed() < MEMORY);
        if is_recent { SHORT_TIMEOUT } else { TIMEOUT }
    }

    fn remember(&self, failure: Option<&Failure>) {
        *self.given_up() = match failure {
            Some(Failure::Silence) => Some(Instant::now()),
            Some(Failure::Refused) | None => None,
        };
    }

    fn given_up(&self) -> MutexGuard<'_, Option<Instant>> {
        self.given_up.lock()
    }
}

/// Asks one resolver after the other, each `delay` later or as soon as one has failed. Returns the
/// first useful answer with the index of its sender. A refusal is returned only if no resolver has a better answer.
async fn race(
    servers: &[SocketAddr],
    first: usize,
    question: &Question,
    delay: Duration,
    deadline: Instant,
) -> Result<(usize, Vec<u8>), Failure> {
    let mut order = (0..MAX_ATTEMPTS.max(servers.len())).map(|turn| {
        let number = (first + turn) % servers.len();
        (turn, number)
    });
    if servers.is_empty() {
        return Err(Failure::Refused);
    }
    let mut running = FuturesUnordered::new();
    let mut asked = 0;
    let mut refusal = None;
    let mut next_at = Instant::now();
    loop {
        if next_at <= Instant::now() || running.is_empty() {
            match order.next() {
                Some((turn, number)) => {
                    asked = turn + 1;
                    next_at = Instant::now() + delay;
                    running.push(async move {
                        (number, exchange::over_udp(servers[number], question).await)
                    });
                }
                None if running.is_empty() => return refusal.ok_or(Failure::Refused),
                None => next_at = deadline,
            }
        }
        tokio::select! {
            Some((number, reply)) = running.next() => match reply {
                Ok(reply) if !exchange::is_knowledge(&reply) => {
                    if running.is_empty() && asked >= servers.len() {
                        return Ok((number, reply));
                    }
                    refusal = Some((number, reply));
                    next_at = Instant::now();
                }
                Ok(reply) => return Ok((number, reply)),
                Err(_unreachable) => next_at = Instant::now(),
            },
            () = sleep_until(next_at.min(deadline)) => {
                if Instant::now() >= deadline {
                    return refusal.ok_or(Failure::Silence);
                }
            }
        }
    }
}
