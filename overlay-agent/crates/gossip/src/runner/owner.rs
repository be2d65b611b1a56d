//! The task that owns the core.
//!
//! Input: commands, datagrams, streams and their frames, time. Output: datagrams, streams, updates and the states of
//! the other nodes. Ends when it is cancelled, when the node leaves, or when every handle is dropped.

use std::{
    collections::{BTreeMap, VecDeque},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use overlay_model::{ClusterView, NodeId, chain};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::{JoinError, JoinSet},
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, trace};

use super::{
    command::Command,
    counters::SharedCounters,
    exchanges::Exchanges,
    handle::{NodeState, Update, UserMessage},
    presence::Presence,
    session::Request,
    timers::Timers,
};
use crate::{
    core::{Effect, Event, Gossip, Timer},
    transport::{Inbound, Link, Received, Transport},
};

/// Datagrams handled before any other input.
const BATCH: usize = 64;

/// Time limit for sending the last datagrams.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The core, and its channels.
pub(super) struct Owner {
    pub(super) core: Gossip,
    pub(super) transport: Transport,
    pub(super) inbound: Inbound,
    pub(super) transport_tasks: JoinSet<()>,
    pub(super) members: BTreeMap<NodeId, SocketAddr>,
    pub(super) commands: mpsc::UnboundedReceiver<Command>,
    pub(super) updates: mpsc::Sender<Update>,
    pub(super) states: watch::Sender<BTreeMap<NodeId, NodeState>>,
    /// Nodes that are not where the managers expect them.
    pub(super) observed_addresses: watch::Sender<BTreeMap<NodeId, SocketAddr>>,
    pub(super) shared_counters: SharedCounters,
    /// Receives messages that are not for the gossip.
    pub(super) asides: Option<mpsc::Sender<UserMessage>>,
    /// Receives the nodes whose hosts must be probed.
    pub(super) suspect_hosts: Option<mpsc::Sender<NodeId>>,
}

/// A running owner.
struct Running {
    owner: Owner,
    origin: Instant,
    timers: Timers<Timer>,
    effects: Vec<Effect>,
    exchanges: Exchanges,
    presence: Presence,
    /// Whether the core has changes that have not been reported.
    changed: bool,
    lost: VecDeque<Update>,
    /// Whether [`Update::Informed`] has been sent since this node has joined its last network.
    has_informed: bool,
}

enum Input {
    Cancelled,
    Command(Option<Command>),
    Datagrams(Vec<Received>),
    Link(Box<Link>),
    Exchange(Request),
    Due,
    UpdateCapacity,
    TransportEnded(Result<(), JoinError>),
}

enum Flow {
    On,
    Leave(oneshot::Sender<()>),
    End,
}

impl Owner {
    pub(super) async fn run(self, leases: Arc<ClusterView>, cancel: CancellationToken) {
        let running = Running {
            exchanges: Exchanges::new(self.transport.limits().opened),
            owner: self,
            origin: Instant::now(),
            timers: Timers::new(),
            presence: Presence::default(),
            effects: Vec::new(),
            changed: false,
            lost: VecDeque::new(),
            has_informed: false,
        };
        running.run(leases, cancel).await;
    }
}

impl Running {
    async fn run(mut self, leases: Arc<ClusterView>, cancel: CancellationToken) {
        let members = self.owner.members.clone();
        self.set_members(members);
        let now = self.now();
        self.owner.core.leases_known(leases, now, &mut self.effects);
        self.owner.core.start(now, &mut self.effects);
        self.perform();
        loop {
            let input = self.next(&cancel).await;
            let flow = self.handle(input);
            self.fire();
            self.perform();
            self.owner
                .shared_counters
                .set_core(self.owner.core.counters());
            match flow {
                Flow::On => {}
                Flow::Leave(reply) => return self.shut_down(reply).await,
                Flow::End => return,
            }
        }
    }

    async fn next(&mut self, cancel: &CancellationToken) -> Input {
        let news = self.changed || !self.lost.is_empty() || self.is_newly_informed();
        let owner = &mut self.owner;
        let mut batch = Vec::new();
        tokio::select! {
            () = cancel.cancelled() => Input::Cancelled,
            command = owner.commands.recv() => Input::Command(command),
            1.. = owner.inbound.datagrams.recv_many(&mut batch, BATCH) => Input::Datagrams(batch),
            Some(link) = owner.inbound.links.recv() => Input::Link(Box::new(link)),
            Some(request) = self.exchanges.next_request() => Input::Exchange(request),
            () = self.timers.wait() => Input::Due,
            Some(ended) = owner.transport_tasks.join_next() => Input::TransportEnded(ended),
            Ok(_permit) = owner.updates.reserve(), if news => Input::UpdateCapacity,
        }
    }

    fn handle(&mut self, input: Input) -> Flow {
        match input {
            Input::Cancelled | Input::Command(None) => return Flow::End,
            Input::Command(Some(command)) => return self.handle_command(command),
            Input::Datagrams(batch) => batch.into_iter().for_each(|one| self.handle_datagram(&one)),
            Input::Link(link) => self.exchanges.accept(*link, &mut self.owner.core),
            Input::Exchange(request) => self.exchange(request),
            Input::Due => {}
            Input::UpdateCapacity => self.send_update(),
            Input::TransportEnded(ended) => {
                error!(?ended, "BUG: a gossip transport task exited unexpectedly");
                return Flow::End;
            }
        }
        Flow::On
    }

    fn handle_command(&mut self, command: Command) -> Flow {
        let now = self.now();
        let core = &mut self.owner.core;
        let effects = &mut self.effects;
        let is_delivered = match command {
            Command::Claim(claim, reply) => {
                self.presence.stay(claim.vni);
                reply.send(core.claim(&claim, now, effects)).is_ok()
            }
            Command::Withdraw(vni, address, reply) => reply
                .send(core.withdraw(vni, address, now, effects))
                .is_ok(),
            Command::Attend(vni, reply) => {
                self.presence.stay(vni);
                core.attend(vni, now, effects);
                self.has_informed = false;
                reply.send(()).is_ok()
            }
            Command::LeaveNetwork(vni, reply) => {
                if self.presence.leave(vni) {
                    core.leave_network(vni, now, effects);
                }
                reply.send(()).is_ok()
            }
            Command::Subscription(vni, reply) => {
                let is_new = core.attend(vni, now, effects);
                if !is_new && !self.presence.is_visited(vni) {
                    // This node may have taken part since before this gossip started.
                    self.presence.stay(vni);
                }
                self.presence.visit(vni);
                reply.send(is_new).is_ok()
            }
            Command::EndVisit(vni) => {
                if self.presence.depart(vni) {
                    core.leave_network(vni, now, effects);
                }
                true
            }
            Command::Watch(nodes, reply) => {
                core.watch(&nodes, now, effects);
                reply.send(()).is_ok()
            }
            Command::SetMembers(members, reply) => {
                self.set_members(members);
                reply.send(()).is_ok()
            }
            Command::SetLeases(view, reply) => {
                core.leases_known(view, now, effects);
                reply.send(()).is_ok()
            }
            Command::SetKeys(ring, reply) => {
                self.owner.transport.set_ring(&ring);
                reply.send(()).is_ok()
            }
            Command::Say(to, message, reply) => {
                core.say(to, &message, effects);
                reply.send(()).is_ok()
            }
            Command::Listen(asides, reply) => {
                self.owner.asides = Some(asides);
                reply.send(()).is_ok()
            }
            Command::Attendees(vni, reply) => reply.send(core.attendees(vni).collect()).is_ok(),
            Command::Named(vni, name, reply) => reply.send(core.named(vni, &name)).is_ok(),
            Command::CountClaims(reply) => reply.send(core.claims_known() as u64).is_ok(),
            Command::CountSuspects(reply) => reply.send(core.suspects() as u64).is_ok(),
            Command::Observe(reply) => reply.send(core.observed()).is_ok(),
            Command::ReportSuspectHosts(hosts, reply) => {
                self.owner.suspect_hosts = Some(hosts);
                reply.send(()).is_ok()
            }
            Command::HostAnswered(node, reply) => {
                core.host_answered(node);
                reply.send(()).is_ok()
            }
            Command::Leave(reply) => {
                core.leave(now, effects);
                return Flow::Leave(reply);
            }
        };
        if !is_delivered {
            trace!("caller did not wait for the response");
        }
        Flow::On
    }

    /// The transport first: datagrams of a removed node must not reach a core that still knows it.
    fn set_members(&mut self, members: BTreeMap<NodeId, SocketAddr>) {
        let now = self.now();
        self.owner.transport.set_members(&members);
        self.owner.states.send_if_modified(|states| {
            let before = states.len();
            states.retain(|node, _| members.contains_key(node));
            states.len() != before
        });
        let is_obsolete = |node: &NodeId, address: &SocketAddr| {
            members.get(node).is_none_or(|known| known == address)
        };
        self.owner
            .observed_addresses
            .send_if_modified(|observed_addresses| {
                let before = observed_addresses.len();
                observed_addresses.retain(|node, address| !is_obsolete(node, address));
                observed_addresses.len() != before
            });
        self.owner
            .core
            .members_known(&members, now, &mut self.effects);
        self.owner.members = members;
    }

    fn handle_datagram(&mut self, received: &Received) {
        let now = self.now();
        let result = self.owner.core.handle_datagram(
            received.from,
            &received.message,
            now,
            &mut self.effects,
        );
        if let Err(refused) = result {
            debug!(error = chain(&refused), from = %received.from, "rejected a gossip datagram from a member");
        }
        self.perform();
    }

    fn exchange(&mut self, request: Request) {
        let now = self.now();
        let Owner { core, members, .. } = &mut self.owner;
        self.exchanges
            .handle(request, core, members, now, &mut self.effects);
    }

    /// Handles due timers, including those that become due meanwhile.
    fn fire(&mut self) {
        while let Some(timer) = self.timers.take_due(Instant::now()) {
            let now = self.now();
            self.owner.core.handle_timer(timer, now, &mut self.effects);
            self.perform();
        }
    }

    fn perform(&mut self) {
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                Effect::Send {
                    to,
                    address,
                    datagram,
                } => self.owner.transport.send(to, address, &datagram),
                Effect::StartTimer { timer, after } => {
                    self.timers.set(Instant::now() + after, timer);
                }
                Effect::Exchange { with, address } => {
                    self.exchanges.open(with, address, &self.owner.transport);
                }
                Effect::Event(event) => self.note(event),
            }
        }
    }

    fn note(&mut self, event: Event) {
        let (node, state) = match event {
            Event::MemberUp(node) => (node, NodeState::Up),
            Event::MemberFailed(node) => (node, NodeState::Failed),
            Event::MemberLeft(node) => (node, NodeState::Left),
            Event::ClaimsChanged => {
                self.changed = true;
                return;
            }
            Event::AddressObserved { node, address } => {
                info!(%node, %address, "node advertises a different address than the managers have on record");
                self.owner
                    .observed_addresses
                    .send_modify(|observed_addresses| {
                        observed_addresses.insert(node, address);
                    });
                return;
            }
            Event::HostSuspect(node) => {
                let suspect_hosts = self.owner.suspect_hosts.as_ref();
                if suspect_hosts.is_some_and(|hosts| hosts.try_send(node).is_err()) {
                    debug!(%node, "queue is full or closed; skipping host probe");
                }
                return;
            }
            Event::UserMessage { from, message } => {
                let asides = self.owner.asides.as_ref();
                let is_delivered =
                    asides.is_none_or(|asides| asides.try_send((from, message)).is_ok());
                if !is_delivered {
                    debug!(%from, "queue is full or closed; dropping message from node");
                }
                return;
            }
            Event::ClaimLost {
                claim,
                winner,
                index,
            } => {
                self.lost.push_back(Update::Lost {
                    claim,
                    winner,
                    index,
                });
                return;
            }
        };
        if !self.owner.members.contains_key(&node) {
            return;
        }
        info!(%node, ?state, "node state changed");
        self.owner.states.send_modify(|states| {
            states.insert(node, state);
        });
    }

    fn is_newly_informed(&self) -> bool {
        // The members include this node.
        !self.has_informed && (self.owner.members.len() <= 1 || self.owner.core.is_informed())
    }

    /// Lost claims first: the agent must stop using an address before it learns which node has it.
    fn send_update(&mut self) {
        let update = self.lost.pop_front().or_else(|| {
            std::mem::take(&mut self.changed)
                .then(|| Update::Changed(self.owner.core.take_changes()))
        });
        let update = update.or_else(|| {
            let Owner { core, members, .. } = &self.owner;
            self.is_newly_informed().then(|| Update::Informed {
                complete: core.complete_networks(&members.keys().copied().collect::<Vec<_>>()),
            })
        });
        self.has_informed |= matches!(update, Some(Update::Informed { .. }));
        if let Some(update) = update
            && self.owner.updates.try_send(update).is_err()
        {
            debug!("could not deliver a gossip update to its receiver");
        }
    }

    /// Waits until the last datagrams are sent.
    async fn shut_down(self, reply: oneshot::Sender<()>) {
        let Owner {
            transport,
            inbound,
            mut transport_tasks,
            ..
        } = self.owner;
        drop((transport, inbound, self.exchanges));
        let gone = async { while transport_tasks.join_next().await.is_some() {} };
        if timeout(LEAVE_TIMEOUT, gone).await.is_err() {
            debug!("timed out notifying other nodes that this node is leaving");
        }
        if reply.send(()).is_err() {
            trace!("caller did not wait for the response");
        }
    }

    fn now(&self) -> Duration {
        self.origin.elapsed()
    }
}
