//! Runs the key exchanges of this node with all peers over one kernel, in the one safe order: persistent state is
//! saved before the kernel changes, and peers are informed after the kernel has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use overlay_model::{KeyRing, NodeId, chain};
use tracing::warn;

use super::{
    Drift, Error, InstalledState, Kernel, KeyExchange, KeyMessage, Peer, ReconcileContext,
    SavedExchange, Schedule, SequenceNumber, StateId, TransportMessage, key_exchange::Inputs,
    reconcile,
};

/// The least time between two readings of the states' counters.
const OBSERVATION_INTERVAL: Duration = Duration::from_secs(2);

/// This node, as its xfrm states and messages name it.
#[derive(Clone, Copy, Debug)]
pub struct Identity {
    /// Its name.
    pub this: NodeId,
    /// Its address on the underlay.
    pub local: IpAddr,
    pub port: u16,
    /// Our part of packet marks.
    pub mark: u32,
    /// Number of this run of the agent: greater than all earlier ones.
    pub run: u64,
    /// Whether ESP to and from it must travel in UDP.
    pub needs_udp: bool,
}

/// What a peer must get, in this order.
#[derive(Clone, Debug)]
pub struct Outgoing {
    pub to: NodeId,
    /// Its address, if it gets a probe.
    pub probe: Option<IpAddr>,
    pub transport: TransportMessage,
    pub keys: KeyMessage,
}

/// Something drops encrypted packets between this node and a peer, in these directions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Obstacle {
    pub is_in_udp: bool,
    pub inbound: bool,
    pub outbound: bool,
}

/// The cluster as far as encryption needs it.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct EncryptionPeers {
    /// Every other node.
    pub peers: BTreeMap<NodeId, Peer>,
    /// The peers with which this node shares an encrypted network.
    pub wanted: BTreeSet<NodeId>,
    /// Whether there is any encrypted network, so that unencrypted packets must be blocked.
    pub guards: bool,
}

/// An operation failed; it is tried again.
#[derive(Debug, thiserror::Error)]
pub enum XfrmControllerError {
    #[error(transparent)]
    Kernel(#[from] Error),
    /// The state could not be saved. The kernel was not changed.
    #[error("could not save the key exchange state")]
    Disk(#[from] io::Error),
}

/// The state of encryption on this node.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct XfrmStatus {
    /// The key generation with which this node encrypts.
    pub generation: Option<u32>,
    /// Number of peers that need encrypted traffic.
    pub wanted: usize,
    /// Number of those with which both directions use the present generation.
    pub converged: usize,
    /// xfrm states in the kernel.
    pub states: usize,
    /// Number of peers with which ESP travels in UDP.
    pub in_udp: usize,
    /// xfrm policies in the kernel.
    pub policies: usize,
}

/// Keeps the kernel's xfrm in line with the key exchanges.
pub struct XfrmController<K> {
    kernel: K,
    installed: InstalledState,
    identity: Identity,
    schedule: Schedule,
    surroundings: EncryptionPeers,
    exchanges: BTreeMap<NodeId, KeyExchange>,
    count: u64,
    saved: BTreeMap<NodeId, SavedExchange>,
    random: Box<dyn FnMut() -> u64 + Send>,
    /// The states' counters, and when they were read.
    packets: (Duration, BTreeMap<StateId, u64>),
}

impl<K> fmt::Debug for XfrmController<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Keeper")
            .field("pairs", &self.exchanges)
            .finish_non_exhaustive()
    }
}

impl<K: Kernel> XfrmController<K> {
    /// Continues from the saved state of an earlier run.
    pub fn new(
        mut kernel: K,
        identity: Identity,
        schedule: Schedule,
        kept: BTreeMap<NodeId, SavedExchange>,
        random: Box<dyn FnMut() -> u64 + Send>,
        now: Duration,
    ) -> Result<Self, Error> {
        let installed = InstalledState::read(&mut kernel)?;
        let resumed =
            |(node, kept): (&NodeId, &SavedExchange)| (*node, KeyExchange::resumed(kept, now));
        Ok(Self {
            kernel,
            installed,
            identity,
            schedule,
            surroundings: EncryptionPeers::default(),
            exchanges: kept.iter().map(resumed).collect(),
            count: 0,
            saved: kept,
            random,
            packets: (now, BTreeMap::new()),
        })
    }

    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    pub fn set_ring(&mut self, ring: KeyRing) {
        self.schedule.set_ring(ring);
    }

    /// Replaces the peers; drops the key exchanges with those that are gone.
    pub fn set_peers(&mut self, surroundings: EncryptionPeers) {
        let peers = &surroundings.peers;
        self.exchanges.retain(|node, _| peers.contains_key(node));
        for node in &surroundings.wanted {
            self.exchanges.entry(*node).or_default();
        }
        self.surroundings = surroundings;
    }

    /// Whether there is a key to encrypt with.
    pub fn has_key(&self) -> bool {
        self.schedule.primary().is_some()
    }

    /// Handles a message from another node.
    pub fn hear(&mut self, from: NodeId, message: &KeyMessage, now: Duration) {
        if !self.surroundings.peers.contains_key(&from) {
            return;
        }
        let accepted = self.schedule.accepted();
        let random = (self.random)();
        let inputs = self.inputs(from, &accepted, random, now);
        let exchange = self.exchanges.entry(from).or_default();
        exchange.receive(message, &inputs);
        // The message must take effect before the next one, which may offer another key.
        exchange.update(&inputs);
    }

    /// Handles the message that precedes a key message.
    pub fn hear_transport(&mut self, from: NodeId, message: TransportMessage, now: Duration) {
        if self.surroundings.peers.contains_key(&from) {
            self.exchanges
                .entry(from)
                .or_default()
                .transport
                .receive(message, now);
        }
    }

    /// Records where a peer's ESP in UDP comes from. Returns whether that is new.
    pub fn learn_port(&mut self, source: SocketAddr) -> bool {
        let peers = self.surroundings.peers.iter();
        let mut is_new = false;
        for (node, _) in peers.filter(|(_, peer)| peer.address == source.ip()) {
            if let Some(exchange) = self.exchanges.get_mut(node) {
                is_new |= exchange.transport.learn_port(source.port());
            }
        }
        is_new
    }

    fn inputs<'a>(
        &self,
        node: NodeId,
        accepted: &'a BTreeSet<u32>,
        random: u64,
        now: Duration,
    ) -> Inputs<'a> {
        let peer = self.surroundings.peers.get(&node);
        Inputs {
            primary: self.schedule.primary(),
            accepted,
            wanted: self.surroundings.wanted.contains(&node),
            can_add_inbound: peer.is_some_and(|peer| peer.number.is_some()),
            random,
            now,
        }
    }

    /// Does everything that is due: saves the state with `save`, changes the kernel, and returns the messages to
    /// send.
    pub fn turn(
        &mut self,
        now: Duration,
        mut save: impl FnMut(&BTreeMap<NodeId, SavedExchange>) -> io::Result<()>,
    ) -> Result<Vec<Outgoing>, XfrmControllerError> {
        self.update_exchanges(now);
        self.save_changes(&mut save)?;
        let context = ReconcileContext {
            this: self.identity.this,
            local: self.identity.local,
            port: self.identity.port,
            mark: self.identity.mark,
            needs_udp: self.identity.needs_udp,
            guards: self.surroundings.guards,
            schedule: &self.schedule,
            peers: &self.surroundings.peers,
            now,
        };
        let refused = reconcile(
            &mut self.kernel,
            &mut self.installed,
            &context,
            &mut self.exchanges,
        )?;
        for error in refused {
            warn!(
                error = chain(&error),
                "could not install an encryption key; negotiating a new one"
            );
        }
        // Replaces the states that were lost.
        self.update_exchanges(now);
        self.save_changes(&mut save)?;
        self.observe(now)?;
        Ok(self.messages(now))
    }

    /// Tells each exchange whether its peer's ESP has arrived since the last time.
    fn observe(&mut self, now: Duration) -> Result<(), Error> {
        let (read_at, before) = &self.packets;
        if now < *read_at + OBSERVATION_INTERVAL || self.installed.states.is_empty() {
            return Ok(());
        }
        let packets = self.kernel.packets()?;
        let has_grown = |id| packets.get(id).unwrap_or(&0) > before.get(id).unwrap_or(&0);
        let used = self
            .installed
            .states
            .iter()
            .filter(|(id, _)| has_grown(*id));
        let senders: BTreeSet<IpAddr> = used.map(|(_, state)| state.source).collect();
        for (node, exchange) in &mut self.exchanges {
            let peer = self.surroundings.peers.get(node);
            exchange
                .transport
                .observe(peer.is_some_and(|peer| senders.contains(&peer.address)));
        }
        self.packets = (now, packets);
        Ok(())
    }

    fn update_exchanges(&mut self, now: Duration) {
        let accepted = self.schedule.accepted();
        let nodes: Vec<NodeId> = self.exchanges.keys().copied().collect();
        for node in nodes {
            let random = (self.random)();
            let inputs = self.inputs(node, &accepted, random, now);
            if let Some(exchange) = self.exchanges.get_mut(&node) {
                exchange.update(&inputs);
            }
        }
    }

    /// Saves the state if it changed. Sequence numbers of received messages are saved along, but do not cause a save.
    fn save_changes(
        &mut self,
        save: &mut impl FnMut(&BTreeMap<NodeId, SavedExchange>) -> io::Result<()>,
    ) -> io::Result<()> {
        let kept: BTreeMap<_, _> = self
            .exchanges
            .iter()
            .map(|(node, exchange)| (*node, exchange.kept()))
            .collect();
        let is_same = |(one, other): (&SavedExchange, &SavedExchange)| {
            let without_sequence = |kept: &SavedExchange| SavedExchange {
                heard: SequenceNumber::default(),
                ..kept.clone()
            };
            without_sequence(one) == without_sequence(other)
        };
        let is_saved = kept.len() == self.saved.len()
            && kept.keys().eq(self.saved.keys())
            && kept.values().zip(self.saved.values()).all(is_same);
        if !is_saved {
            save(&kept)?;
            self.saved = kept;
        }
        Ok(())
    }

    fn messages(&mut self, now: Duration) -> Vec<Outgoing> {
        let mut messages = Vec::new();
        for (node, exchange) in &mut self.exchanges {
            let sequence = SequenceNumber {
                run: self.identity.run,
                count: self.count + 1,
            };
            let wanted = self.surroundings.wanted.contains(node);
            let Some(keys) = exchange.next_message(sequence, wanted, now) else {
                continue;
            };
            self.count += 1;
            let can_probe = keys.current.is_some();
            let peer = self.surroundings.peers.get(node).filter(|_| can_probe);
            let transport = TransportMessage {
                stamp: sequence,
                needs_udp: self.identity.needs_udp,
                has_probed: peer.is_some(),
                is_blocked: exchange.transport.is_blocked_inbound(),
            };
            messages.push(Outgoing {
                to: *node,
                probe: peer.map(|peer| peer.address),
                transport,
                keys,
            });
        }
        messages
    }

    /// Reads what the kernel really holds; the next turn repairs it. Returns the changes that other programs made.
    pub fn audit(&mut self) -> Result<Vec<Drift>, Error> {
        let found = InstalledState::read(&mut self.kernel)?;
        let drift = self.installed.drift(&found);
        self.installed = found;
        Ok(drift)
    }

    /// When the next turn is due.
    pub fn next(&self) -> Option<Duration> {
        self.exchanges.values().filter_map(KeyExchange::next).min()
    }

    /// The state of encryption on this node.
    pub fn standing(&self) -> XfrmStatus {
        let generation = self.schedule.primary();
        let needed = self
            .exchanges
            .values()
            .filter(|exchange| exchange.is_needed());
        let wanted = self.surroundings.wanted.iter();
        XfrmStatus {
            generation,
            wanted: wanted.clone().count().max(needed.count()),
            converged: self.converged().count(),
            states: self.installed.states.len(),
            in_udp: self
                .in_use()
                .filter(|(_, it)| it.transport.is_in_udp(self.identity.needs_udp))
                .count(),
            policies: self.installed.policies.len(),
        }
    }

    /// The nodes with which the current keys are in use in both directions.
    pub fn converged(&self) -> impl Iterator<Item = NodeId> {
        let generation = self.schedule.primary();
        let exchanges = self.exchanges.iter();
        let converged = exchanges
            .filter(move |(_, it)| generation.is_some_and(|number| it.is_converged(number)));
        converged.map(|(node, _)| *node)
    }

    /// Whether the kernel has a state for ESP in UDP.
    pub fn uses_udp(&self) -> bool {
        self.installed
            .states
            .values()
            .any(|state| state.udp.is_some())
    }

    /// The peers with which keys are agreed, and yet packets are lost.
    pub fn obstacles(&self) -> impl Iterator<Item = (NodeId, Obstacle)> {
        let needs_udp = self.identity.needs_udp;
        self.in_use().filter_map(move |(node, exchange)| {
            let transport = &exchange.transport;
            let obstacle = Obstacle {
                is_in_udp: transport.is_in_udp(needs_udp),
                inbound: transport.is_blocked_inbound(),
                outbound: transport.is_blocked_outbound(),
            };
            (obstacle.inbound || obstacle.outbound).then_some((*node, obstacle))
        })
    }

    fn in_use(&self) -> impl Iterator<Item = (&NodeId, &KeyExchange)> {
        self.exchanges
            .iter()
            .filter(|(_, it)| it.current().is_some())
    }

    /// The kernel, for tests.
    #[cfg(test)]
    pub(crate) fn kernel(&mut self) -> &mut K {
        &mut self.kernel
    }

    /// The key exchange with a node, for tests.
    #[cfg(test)]
    pub(crate) fn exchange(&self, node: NodeId) -> Option<&KeyExchange> {
        self.exchanges.get(&node)
    }

    /// The last saved state, for tests.
    #[cfg(test)]
    pub(crate) fn saved(&self) -> &BTreeMap<NodeId, SavedExchange> {
        &self.saved
    }
}

/// Removes all our states and policies, also those of earlier runs. Returns how many there were.
pub fn clear(kernel: &mut impl Kernel) -> Result<usize, Error> {
    let installed = InstalledState::read(kernel)?;
    for id in installed.states.keys() {
        kernel.remove(*id)?;
    }
    for key in installed.policies.keys() {
        kernel.remove_policy(*key)?;
    }
    Ok(installed.states.len() + installed.policies.len())
}

#[cfg(test)]
mod tests;
