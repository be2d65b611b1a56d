//! Full exchanges under way.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use overlay_model::{NodeId, chain};
use tokio::{sync::mpsc, task::JoinSet};
use tracing::debug;

use super::session::{self, Action, Request, RequestSender};
use crate::{
    core::{Effect, Exchange, Gossip},
    transport::{Link, Transport},
};

/// The core's side of every exchange, and the tasks that serve their streams.
pub(super) struct Exchanges {
    under_way: BTreeMap<u64, (NodeId, Exchange)>,
    begun: u64,
    sender: RequestSender,
    requests: mpsc::UnboundedReceiver<Request>,
    accepted: JoinSet<()>,
    opened: JoinSet<()>,
    /// How many this node may open at once.
    limit: usize,
}

impl Exchanges {
    pub(super) fn new(limit: usize) -> Self {
        let (sender, requests) = mpsc::unbounded_channel();
        Self {
            under_way: BTreeMap::new(),
            begun: 0,
            sender,
            requests,
            accepted: JoinSet::new(),
            opened: JoinSet::new(),
            limit,
        }
    }

    /// Waits for the next request from an exchange.
    pub(super) async fn next_request(&mut self) -> Option<Request> {
        self.requests.recv().await
    }

    /// Opens a stream to a node, unless too many are open; the core tries again later.
    pub(super) fn open(&mut self, with: NodeId, address: SocketAddr, transport: &Transport) {
        reap(&mut self.opened);
        if self.opened.len() >= self.limit {
            transport.traffic().streams().crowded += 1;
            return session::fail(with, &self.sender);
        }
        let link = transport.connect(with, address);
        self.opened
            .spawn(session::begin(link, with, self.sender.clone()));
    }

    /// Accepts a stream that a member has opened.
    pub(super) fn accept(&mut self, link: Link, core: &mut Gossip) {
        reap(&mut self.accepted);
        let from = link.peer();
        match core.accept_exchange(from) {
            Ok(exchange) => {
                let number = self.add(from, exchange);
                self.accepted
                    .spawn(session::run(link, number, self.sender.clone()));
            }
            Err(refused) => debug!(error = chain(&refused), %from, "rejected state exchange"),
        }
    }

    pub(super) fn handle(
        &mut self,
        request: Request,
        core: &mut Gossip,
        members: &BTreeMap<NodeId, SocketAddr>,
        now: Duration,
        effects: &mut Vec<Effect>,
    ) {
        let is_delivered = match request {
            Request::Begin(with, reply) => {
                let exchange = core.begin_exchange(with);
                reply.send(self.add(with, exchange)).is_ok()
            }
            Request::Fail(with) => {
                core.fail_exchange(with, now, effects);
                true
            }
            Request::Next(number, reply) => reply.send(self.next_action(number, core)).is_ok(),
            Request::Received(number, frame, reply) => {
                let is_accepted = match self.under_way.get_mut(&number) {
                    Some((from, exchange)) if members.contains_key(from) => core
                        .handle_frame(exchange, &frame, now, effects)
                        .inspect_err(|refused| debug!(error = chain(refused), %from, "aborting state exchange"))
                        .is_ok(),
                    Some(_) | None => false,
                };
                reply.send(is_accepted).is_ok()
            }
            Request::End(number) => {
                if let Some((_, exchange)) = self.under_way.remove(&number) {
                    core.end_exchange(exchange, now, effects);
                }
                true
            }
        };
        if !is_delivered {
            debug!("connection closed before the next frame could be sent");
        }
    }

    fn add(&mut self, with: NodeId, exchange: Exchange) -> u64 {
        self.begun += 1;
        self.under_way.insert(self.begun, (with, exchange));
        self.begun
    }

    fn next_action(&mut self, number: u64, core: &mut Gossip) -> Action {
        let Some((_, exchange)) = self.under_way.get_mut(&number) else {
            return Action::Close;
        };
        match core.next_frame(exchange) {
            Some(frame) => Action::Write(frame),
            None if exchange.is_over() => Action::Close,
            None => Action::Read,
        }
    }
}

fn reap(tasks: &mut JoinSet<()>) {
    while let Some(ended) = tasks.try_join_next() {
        if let Err(error) = ended {
            debug!(error = chain(&error), "state exchange aborted");
        }
    }
}
