//! Runs the key exchanges of this node with all peers over one kernel, in the one safe order: persistent state is
//! saved before the kernel changes, and peers are informed after the kernel has changed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, io,
    net::IpAddr,
    time::Duration,
};

use overlay_model::{KeyRing, NodeId, chain};
use tracing::warn;

use super::{
    Drift, Error, InstalledState, Kernel, KeyExchange, KeyMessage, Peer, ReconcileContext,
    SavedExchange, Schedule, SequenceNumber, key_exchange::Inputs, reconcile,
};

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
        })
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
    ) -> Result<Vec<(NodeId, KeyMessage)>, XfrmControllerError> {
        self.update_exchanges(now);
        self.save_changes(&mut save)?;
        let context = ReconcileContext {
            this: self.identity.this,
            local: self.identity.local,
            port: self.identity.port,
            mark: self.identity.mark,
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
        Ok(self.messages(now))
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

    fn messages(&mut self, now: Duration) -> Vec<(NodeId, KeyMessage)> {
        let mut messages = Vec::new();
        for (node, exchange) in &mut self.exchanges {
            let sequence = SequenceNumber {
                run: self.identity.run,
                count: self.count + 1,
            };
            let wanted = self.surroundings.wanted.contains(node);
            if let Some(message) = exchange.next_message(sequence, wanted, now) {
                self.count += 1;
                messages.push((*node, message));
            }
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
        let is_converged = |node: &&NodeId| {
            let exchange = self.exchanges.get(node);
            exchange
                .zip(generation)
                .is_some_and(|(exchange, number)| exchange.is_converged(number))
        };
        XfrmStatus {
            generation,
            wanted: wanted.clone().count().max(needed.count()),
            converged: self.exchanges.keys().filter(is_converged).count(),
            states: self.installed.states.len(),
            policies: self.installed.policies.len(),
        }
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
