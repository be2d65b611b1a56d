//! Answers queries, whatever transport carries them.

use std::{
    io, iter,
    net::{IpAddr, SocketAddr},
    ops::Range,
    sync::Arc,
    time::Duration,
};

use futures_util::{StreamExt as _, stream::FuturesOrdered};
use overlay_model::{ForeignNetwork, NamespaceId, Vni, chain};
use rand::seq::SliceRandom as _;
use tokio::{sync::watch, time::timeout};
use tracing::debug;

use super::{
    counters::Counters,
    engine::{EngineSockets, Engines},
    exchange::{Question, is_denial, is_knowledge},
    lookup::{Answer, DnsClient, Resolution, is_remote, live_service, lookup, rivals, withheld},
    quota::{Limits, Quota},
    upstream::{self, Failure, Servers},
    wire::{self, MAX_MESSAGE_SIZE, Parsed, ParsedQuery, header},
    zone::Zone,
};

/// Queries that wait for any other resolver. Docker's own forwards 1024 of a container at once, and lets more wait.
const WAITING: Limits = Limits {
    client: 8192,
    host: 65_536,
    guaranteed: 1024,
};

/// Those that wait for the host's resolvers. Each takes a port of the host for every search domain.
const UPSTREAM: Limits = Limits {
    client: 1024,
    host: 2048,
    guaranteed: 64,
};

/// TCP connections.
const CONNECTIONS: Limits = Limits {
    client: 1024,
    host: 8192,
    guaranteed: 64,
};

/// How long a query waits for the order of its client's networks. Resolvers give up after 5 s.
const ORDER_TIMEOUT: Duration = Duration::from_secs(4);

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

    /// Whether the order of a client's networks is still unknown. The zone's channel announces the end of that.
    fn lacks_order(&self, _client: &DnsClient) -> bool {
        false
    }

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
    client: DnsClient,
    /// What the zone says.
    resolution: Resolution,
    /// How many of the client's foreign networks are asked first.
    rivals: usize,
    /// The service with a live task that the zone has under the name.
    service: Option<Arc<str>>,
    /// Tasks that do not have the name yet, or any more. Docker's resolver would answer with those of this host.
    withheld: Vec<IpAddr>,
    /// Whether it must be looked up again when the order of the client's networks is known.
    is_held: bool,
    question: Question,
    limit: u16,
}

#[derive(Debug)]
pub struct Responder {
    zone: watch::Receiver<Arc<Zone>>,
    clients: Arc<dyn DnsClients>,
    engines: Engines,
    servers: Servers,
    waiting: Quota,
    upstream: Quota,
    pub(super) connections: Quota,
    ttl: u32,
    pub(super) counters: Arc<Counters>,
}

impl Responder {
    /// Answers these clients from `zone`. Forwards other queries to the container engine's resolver in the client's
    /// namespace, or to `servers` if it has none.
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
            clients,
            engines: Engines::new(engines),
            servers,
            waiting: Quota::new(WAITING),
            upstream: Quota::new(UPSTREAM),
            connections: Quota::new(CONNECTIONS),
            ttl,
            counters,
        }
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
        self.look_up(query, message, source, transport)
    }

    fn look_up(
        &self,
        query: ParsedQuery,
        message: &[u8],
        source: Source,
        transport: Transport,
    ) -> Step {
        let Some(client) = self.clients.client_at(source) else {
            return self.refuse(&query).map_or(Step::Nothing, Step::Reply);
        };
        let is_held = self.clients.lacks_order(&client);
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
        let is_known = matches!(resolution, Resolution::Local(_));
        let withheld = match resolution {
            Resolution::Local(_) | Resolution::Domain => Vec::new(),
            Resolution::Forward | Resolution::Refused => withheld(&zone, &client, name),
        };
        let rivals = if resolution == Resolution::Domain {
            0
        } else if withheld.is_empty() {
            rivals(&zone, &client, name)
        } else {
            client.foreign.len()
        };
        match resolution {
            Resolution::Local(answer) if rivals == 0 && !is_held => {
                let reply = self.answer(&query, answer, limit);
                reply.map_or(Step::Nothing, Step::Reply)
            }
            resolution @ (Resolution::Local(_)
            | Resolution::Domain
            | Resolution::Forward
            | Resolution::Refused) => Step::Forward(Box::new(ForwardRequest {
                service: (rivals != 0)
                    .then(|| live_service(&zone, &client, name))
                    .flatten(),
                question: Question {
                    message: message.to_vec(),
                    end: query.end,
                    is_tcp: transport == Transport::Tcp,
                },
                query,
                source,
                client,
                is_held: is_held && is_known,
                withheld,
                resolution,
                rivals,
                limit,
            })),
        }
    }

    fn answer(&self, query: &ParsedQuery, mut answer: Answer, limit: u16) -> Option<Vec<u8>> {
        if answer.records.len() > 1 {
            // Clients that take the first address spread evenly over all of them.
            answer.records.shuffle(&mut rand::rng());
        }
        let Some(reply) = query.answer(&answer, self.ttl, limit) else {
            self.counters.dropped.add();
            return query.failure();
        };
        self.counters.answered.add();
        if header::is_truncated(&reply) {
            self.counters.truncated.add();
        }
        Some(reply)
    }

    fn refuse(&self, query: &ParsedQuery) -> Option<Vec<u8>> {
        self.counters.refused.add();
        query.refusal()
    }

    /// Forwards a query to other resolvers and returns the reply for the client.
    pub(super) async fn forward(&self, mut request: ForwardRequest) -> Option<Vec<u8>> {
        let Some(_permit) = self.waiting.admit(request.source) else {
            self.counters.overrun.add();
            return request.query.failure();
        };
        if request.is_held {
            let mut changes = self.zone.clone();
            let known = async {
                while self.clients.lacks_order(&request.client) && changes.changed().await.is_ok() {
                }
            };
            if timeout(ORDER_TIMEOUT, known).await.is_err() {
                debug!("answering a container whose networks Docker has not listed yet");
            }
            let transport = if request.question.is_tcp {
                Transport::Tcp
            } else {
                Transport::Udp
            };
            request = match self.look_up(
                request.query,
                &request.question.message,
                request.source,
                transport,
            ) {
                Step::Nothing => return None,
                Step::Reply(reply) => return Some(reply),
                Step::Forward(request) => *request,
            };
        }
        self.resolve(&request).await.unwrap_or_else(|error| {
            debug!(
                error = chain(&error),
                "could not query the container engine's resolver"
            );
            self.counters.forwarded.add();
            self.counters.unanswered.add();
            request.query.failure()
        })
    }

    /// Fails if the engine's resolver does not reply.
    async fn resolve(&self, request: &ForwardRequest) -> io::Result<Option<Vec<u8>>> {
        let ForwardRequest {
            query,
            client,
            question,
            ..
        } = request;
        if let Some(addresses) = self.find_on_rivals(request, 0..request.rivals).await? {
            let answer = Answer::of(addresses, query.kind);
            return Ok(self.answer(query, answer, request.limit));
        }
        if let Resolution::Local(answer) = &request.resolution {
            return Ok(self.answer(query, answer.clone(), request.limit));
        }
        let has_come_back = matches!(request.source, Source::Address(_))
            && self.engines.has_come_back(client.namespace, question);
        if !has_come_back && let Some(reply) = self.engines.ask(client, question).await? {
            self.counters.forwarded.add();
            if !self.contradicts_zone(request, &reply).await? {
                return Ok(Some(reply));
            }
            let others = request.rivals..client.foreign.len();
            return Ok(match self.find_on_rivals(request, others).await? {
                Some(addresses) => {
                    self.answer(query, Answer::of(addresses, query.kind), request.limit)
                }
                None => query.denial(),
            });
        }
        Ok(self.forward_to_host(request).await)
    }

    /// Whether Docker's resolver has found a name on our networks that the zone lacks. Docker's gossip may be ahead of the data plane,
    /// or keep a name that is gone, and clients would cache that for ten minutes. Only its further names for this node's containers count.
    async fn contradicts_zone(&self, request: &ForwardRequest, reply: &[u8]) -> io::Result<bool> {
        let (client, addresses) = (&request.client, wire::addresses(reply));
        if addresses.iter().any(|it| request.withheld.contains(it)) {
            return Ok(true);
        }
        let is_suspect = client.is_dockers
            && addresses
                .iter()
                .any(|it| is_remote(&self.zone.borrow(), client, *it));
        let name = request.query.name.as_deref().unwrap_or_default();
        Ok(is_suspect && self.engines.is_own(client, name, reply).await?)
    }

    /// The name's addresses on the first of these foreign networks that has it.
    async fn find_on_rivals(
        &self,
        request: &ForwardRequest,
        places: Range<usize>,
    ) -> io::Result<Option<Vec<IpAddr>>> {
        let rivals = request.client.foreign[places].iter();
        let mut found: FuturesOrdered<_> = rivals
            .map(|(_, network)| self.find_on_rival(request, network))
            .collect();
        while let Some(addresses) = found.next().await.transpose()? {
            if !addresses.is_empty() {
                return Ok(Some(addresses));
            }
        }
        Ok(None)
    }

    /// The name's addresses on a foreign network, unless they are the virtual IP of a service that is leaving that network.
    /// Docker keeps the name until the last task there has stopped, but refuses connections from the moment it disables the task.
    async fn find_on_rival(
        &self,
        request: &ForwardRequest,
        network: &ForeignNetwork,
    ) -> io::Result<Vec<IpAddr>> {
        let find = async |name: &str| self.engines.find_on(&request.client, network, name).await;
        let name = request.query.name.as_deref().unwrap_or_default();
        let addresses = find(name).await?;
        if let Some(service) = request.service.as_deref()
            && !addresses.is_empty()
            && find(&format!("tasks.{name}")).await?.is_empty()
            && (service.eq_ignore_ascii_case(name) || find(service).await? == addresses)
        {
            return Ok(Vec::new());
        }
        Ok(addresses)
    }

    async fn forward_to_host(&self, request: &ForwardRequest) -> Option<Vec<u8>> {
        let ForwardRequest {
            query, question, ..
        } = request;
        let limit = request.limit;
        if request.resolution == Resolution::Refused {
            self.counters.refused.add();
            return query.denial();
        }
        let Some(_permit) = self.upstream.admit(request.source) else {
            self.counters.overrun.add();
            return query.failure();
        };
        self.counters.forwarded.add();
        // A firewall in the container that stops its traffic without a VPN must stop its queries, too.
        let reply = match request.source {
            Source::Loopback(namespace) if !self.engines.can_leave(namespace).await => {
                Err(Failure::Silence)
            }
            Source::Loopback(_) | Source::Address(_) => self.ask_outside(query, question).await,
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
        query: &ParsedQuery,
        question: &Question,
    ) -> Result<Vec<u8>, Failure> {
        let known = self.servers.known();
        let candidates = known.search.candidates(query.full_name(), question);
        // All at once, so that an unknown name takes no longer than any other.
        let questions = candidates.iter().map(|candidate| &candidate.question);
        let mut replies: FuturesOrdered<_> = iter::once(question)
            .chain(questions)
            .map(|question| upstream::ask(&known, question))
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
