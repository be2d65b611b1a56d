//! Answers queries, whatever transport carries them.

use std::{
    iter,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures_util::{StreamExt as _, stream::FuturesOrdered};
use overlay_model::{NamespaceId, Vni};
use rand::seq::SliceRandom as _;
use tokio::sync::watch;

use super::{
    counters::Counters,
    engine::{EngineSockets, Engines},
    exchange::{Question, is_denial, is_knowledge},
    lookup::{Answer, DnsClient, Resolution, lookup},
    upstream::{Failure, Permit, Servers, Upstream},
    wire::{self, MAX_MESSAGE_SIZE, Parsed, ParsedQuery, header},
    zone::Zone,
};

/// Where a query comes from.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Source {
    Address(IpAddr),
    /// The loopback device of a container.
    Loopback(NamespaceId),
}

impl Source {
    /// That of a packet for a socket, which may be on the loopback device of a container.
    pub(super) fn of(sender: SocketAddr, container: Option<NamespaceId>) -> Self {
        container.map_or(Self::Address(sender.ip()), Self::Loopback)
    }
}

/// Finds the client behind a query.
pub trait DnsClients: std::fmt::Debug + Send + Sync + 'static {
    /// The container that sends from there; `None` if no container does.
    fn client_at(&self, source: Source) -> Option<DnsClient>;

    /// Removes the addresses of a network that rules keep a client from reaching.
    fn retain_reachable(&self, _client: &DnsClient, _vni: Vni, _addresses: &mut Vec<IpAddr>) {}
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Transport {
    Udp,
    Tcp,
}

/// What to do about a message.
#[derive(Debug)]
pub(super) enum Step {
    Nothing,
    /// Send this reply at once.
    Reply(Vec<u8>),
    Forward(Box<ForwardRequest>),
}

/// A query to forward to other resolvers.
#[derive(Debug)]
pub(super) struct ForwardRequest {
    query: ParsedQuery,
    source: Source,
    namespace: NamespaceId,
    /// Whether the host's resolvers may be asked, or only the one in the client's namespace.
    has_external_access: bool,
    question: Question,
    limit: u16,
}

#[derive(Debug)]
pub struct Responder {
    zone: watch::Receiver<Arc<Zone>>,
    is_ready: watch::Receiver<bool>,
    clients: Arc<dyn DnsClients>,
    engines: Engines,
    upstream: Upstream,
    ttl: u32,
    pub(super) counters: Arc<Counters>,
}

impl Responder {
    /// Answers these clients from `zone`. Forwards other queries to the container engine's resolver in the client's
    /// namespace, then to `servers`.
    pub fn new(
        zone: watch::Receiver<Arc<Zone>>,
        clients: Arc<dyn DnsClients>,
        engines: Arc<dyn EngineSockets>,
        servers: Servers,
        ttl: u32,
        counters: Arc<Counters>,
    ) -> Self {
        Self {
            zone,
            is_ready: watch::channel(true).1,
            clients,
            engines: Engines::new(engines),
            upstream: Upstream::new(servers),
            ttl,
            counters,
        }
    }

    /// Leaves queries in their sockets until this is true.
    #[must_use]
    pub fn starting_with(self, is_ready: watch::Receiver<bool>) -> Self {
        Self { is_ready, ..self }
    }

    pub(super) async fn until_ready(&self) {
        // Without a sender, there is nothing to wait for.
        drop(self.is_ready.clone().wait_for(|is_ready| *is_ready).await);
    }

    pub(super) fn handle(&self, message: &[u8], source: Source, transport: Transport) -> Step {
        let counters = &self.counters;
        counters.queries.add();
        let query = match wire::parse(message) {
            Parsed::Query(query) => *query,
            Parsed::Declined(reply) => {
                counters.malformed.add();
                return Step::Reply(reply);
            }
            Parsed::Garbage => {
                counters.malformed.add();
                return Step::Nothing;
            }
        };
        let Some(client) = self.clients.client_at(source) else {
            return self.refuse(&query).map_or(Step::Nothing, Step::Reply);
        };
        let zone = Arc::clone(&self.zone.borrow());
        let reachable = |vni, addresses: &mut Vec<IpAddr>| {
            self.clients.retain_reachable(&client, vni, addresses);
        };
        let name = query.name.as_deref().unwrap_or_default();
        let resolution = lookup(&zone, &client, &reachable, name, query.kind);
        let limit = match transport {
            Transport::Udp => query.max_udp_size,
            Transport::Tcp => MAX_MESSAGE_SIZE,
        };
        let has_external_access = match resolution {
            Resolution::Local(answer) => return self.answer(&query, answer, limit),
            Resolution::Forward => true,
            Resolution::Refused => false,
        };
        Step::Forward(Box::new(ForwardRequest {
            question: Question {
                message: message.to_vec(),
                end: query.end,
                is_tcp: transport == Transport::Tcp,
            },
            query,
            source,
            namespace: client.namespace,
            has_external_access,
            limit,
        }))
    }

    fn answer(&self, query: &ParsedQuery, mut answer: Answer, limit: u16) -> Step {
        if answer.records.len() > 1 {
            // Clients that take the first address spread evenly over all of them.
            answer.records.shuffle(&mut rand::rng());
        }
        let Some(reply) = query.answer(&answer, self.ttl, limit) else {
            self.counters.dropped.add();
            return query.failure().map_or(Step::Nothing, Step::Reply);
        };
        self.counters.answered.add();
        if header::is_truncated(&reply) {
            self.counters.truncated.add();
        }
        Step::Reply(reply)
    }

    fn refuse(&self, query: &ParsedQuery) -> Option<Vec<u8>> {
        self.counters.refused.add();
        query.refusal()
    }

    /// Forwards a query to other resolvers and returns the reply for the client.
    pub(super) async fn forward(&self, request: ForwardRequest) -> Option<Vec<u8>> {
        let ForwardRequest {
            query,
            source,
            namespace,
            has_external_access,
            question,
            limit,
        } = request;
        if self.engines.has_come_back(namespace, &question) {
            self.counters.refused.add();
            return query.failure();
        }
        let Some(permit) = self.upstream.admit(source) else {
            self.counters.overrun.add();
            return query.failure();
        };
        let by_engine = self.engines.ask(namespace, &question).await;
        if by_engine.is_none() && !has_external_access {
            self.counters.refused.add();
            return query.denial();
        }
        self.counters.forwarded.add();
        let reply = match by_engine {
            Some(reply) => Ok(reply),
            // A firewall in the container that stops its traffic without a VPN must stop its queries, too.
            None if matches!(source, Source::Loopback(_))
                && !self.engines.can_leave(namespace).await =>
            {
                Err(Failure::Silence)
            }
            None => self.ask_outside(&permit, &query, &question).await,
        };
        match reply {
            Ok(reply) if reply.len() > usize::from(limit) => {
                self.counters.truncated.add();
                Some(wire::shorten(reply, question.end, limit))
            }
            Ok(reply) if is_knowledge(&reply) || query.has_edns || question.is_tcp => Some(reply),
            Ok(_) => query.failure_of_datagram(),
            Err(failure) => {
                self.counters.unanswered.add();
                if failure == Failure::Refused && !question.is_tcp {
                    query.failure_of_datagram()
                } else {
                    query.failure()
                }
            }
        }
    }

    /// Asks the host's resolvers, for a short name also in the host's search domains.
    async fn ask_outside(
        &self,
        permit: &Permit<'_>,
        query: &ParsedQuery,
        question: &Question,
    ) -> Result<Vec<u8>, Failure> {
        let candidates = self
            .upstream
            .search()
            .candidates(query.full_name(), question);
        // All at once, so that an unknown name takes no longer than any other.
        let questions = candidates.iter().map(|candidate| &candidate.question);
        let mut replies: FuturesOrdered<_> = iter::once(question)
            .chain(questions)
            .map(|question| permit.ask(question))
            .collect();
        let as_it_is = replies.next().await.unwrap_or(Err(Failure::Refused));
        let is_found = |reply: &[u8]| is_knowledge(reply) && !is_denial(reply);
        // Names like `wiki` and `dev` exist as top-level domains, without addresses.
        let found = as_it_is.as_deref().ok().filter(|reply| is_found(reply));
        if candidates.is_empty() || found.is_some_and(header::has_answers) {
            return as_it_is;
        }
        let mut failure = None;
        for candidate in &candidates {
            match replies.next().await {
                Some(Ok(reply)) if is_found(&reply) => {
                    let reply =
                        query.answer_by_alias(&candidate.name, &reply, self.ttl, MAX_MESSAGE_SIZE);
                    return reply.ok_or(Failure::Refused);
                }
                Some(Ok(reply)) if is_denial(&reply) => {}
                Some(Err(error)) => failure = Some(error),
                Some(Ok(_)) | None => failure = Some(Failure::Refused),
            }
        }
        match failure {
            _ if found.is_some() => as_it_is,
            Some(failure) => Err(failure),
            // Some resolvers refuse names without a domain.
            None => query.denial().ok_or(Failure::Refused),
        }
    }
}
