//! The key exchange between this node and one other.
//!
//! No I/O: time is an argument, messages are arguments and results. An inbound state exists before the peer is informed
//! of it, and only then does the peer encrypt with it. An old inbound state is removed after the peer has said that
//! it no longer uses it. No key is put into the kernel twice: a lost state is replaced by one of a new epoch.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{
    kernel::Direction,
    message::{KeyMessage, SequenceNumber},
    schedule::{Epoch, KeyId},
    transport::{SavedTransport, Transport},
};

/// How long an outbound state stays after its replacement: packets may still be on their way out.
const OUTBOUND_GRACE: Duration = Duration::from_secs(5);

/// How long an inbound state stays after the peer gave it up: packets may still be on their way here.
const INBOUND_GRACE: Duration = Duration::from_secs(20);

/// How long the exchange continues after the nodes no longer share an encrypted network.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);

/// Time between two messages while both sides agree. Their probes must come before NAT devices forget a mapping, which
/// takes 20 s at least.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// Time between two messages until both sides agree: at first, and at most.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Maximum number of states of one direction.
const MAX_STATES: usize = 8;

/// The inputs of a step of the exchange.
#[derive(Clone, Copy, Debug)]
pub struct Inputs<'a> {
    /// The key generation for sending.
    pub primary: Option<u32>,
    /// All accepted key generations.
    pub accepted: &'a BTreeSet<u32>,
    /// Whether this node shares an encrypted network with the peer.
    pub wanted: bool,
    /// Whether inbound states can be added now.
    pub can_add_inbound: bool,
    /// A random number, new with every call.
    pub random: u64,
    /// Time since a fixed moment.
    pub now: Duration,
}

/// The state that is saved across restarts of the agent.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SavedExchange {
    /// The key with which this node encrypts.
    pub current: Option<KeyId>,
    /// The greatest epoch that this node ever chose.
    pub last: u64,
    /// The keys of the present inbound states.
    pub standing: Vec<KeyId>,
    /// The greatest epoch of an inbound state so far.
    pub highest: u64,
    /// The sequence number of the last message from the peer.
    pub heard: SequenceNumber,
    #[serde(default, skip_serializing_if = "SavedTransport::is_default")]
    pub transport: SavedTransport,
}

/// This node's side of the exchange.
#[derive(Clone, Debug, Default)]
pub struct KeyExchange {
    pub(super) transport: Transport,
    current: Option<KeyId>,
    offered: Option<KeyId>,
    /// Earlier outbound keys, each with the time of its removal.
    retiring: BTreeMap<KeyId, Duration>,
    last: u64,
    /// Inbound keys, each with the time of its removal if the peer has given it up.
    standing: BTreeMap<KeyId, Option<Duration>>,
    highest: u64,
    heard: SequenceNumber,
    /// Keys whose states are not in the kernel yet.
    pending: BTreeSet<(Direction, KeyId)>,
    /// The key with which the peer encrypts, by its last message.
    peer_current: Option<KeyId>,
    /// Whether the peer needs encryption to this node.
    peer_wants: bool,
    /// Whether the peer has said that it has no state for `current`.
    is_missing_at_peer: bool,
    /// Since when neither side needs the exchange.
    idle: Option<Duration>,
    /// When the next message is due, and the delay of the one after it.
    due: Option<Duration>,
    retry_delay: Duration,
}

impl KeyExchange {
    /// Continues from the saved state of an earlier run. States that the kernel has lost are replaced later.
    pub fn resumed(kept: &SavedExchange, now: Duration) -> Self {
        Self {
            current: kept.current,
            last: kept.last,
            standing: kept.standing.iter().map(|key_id| (*key_id, None)).collect(),
            highest: kept.highest,
            heard: kept.heard,
            transport: Transport::resumed(kept.transport),
            // Assume that the peer still needs encryption until it says otherwise.
            peer_wants: !kept.standing.is_empty(),
            due: Some(now),
            retry_delay: MIN_RETRY_DELAY,
            ..Self::default()
        }
    }

    /// The state that must be saved before the kernel is changed.
    pub fn kept(&self) -> SavedExchange {
        SavedExchange {
            current: self.current,
            last: self.last,
            standing: self.standing.keys().copied().collect(),
            highest: self.highest,
            heard: self.heard,
            transport: self.transport.saved,
        }
    }

    /// The key with which packets to the peer are encrypted.
    pub fn current(&self) -> Option<KeyId> {
        self.current
    }

    /// Whether either side needs the exchange, or did until recently.
    pub fn is_needed(&self) -> bool {
        self.current.is_some() || self.offered.is_some() || !self.standing.is_empty()
    }

    /// Whether both directions use keys of this generation.
    pub fn is_converged(&self, generation: u32) -> bool {
        let is_there = |key_id: Option<KeyId>| key_id.is_some_and(|it| it.generation == generation);
        let can_decrypt = |peer_current| self.standing.contains_key(&peer_current);
        self.offered.is_none()
            && !self.is_missing_at_peer
            && is_there(self.current)
            && is_there(self.peer_current)
            && self.peer_current.is_some_and(can_decrypt)
    }

    /// The keys of all states that the kernel should have: inbound first, then outbound.
    pub fn key_ids(&self) -> Vec<(Direction, KeyId)> {
        let inbound = self.standing.keys().map(|key_id| (Direction::In, *key_id));
        let outbound = self.current.iter().chain(self.retiring.keys());
        let outbound = outbound.map(|key_id| (Direction::Out, *key_id));
        inbound.chain(outbound).collect()
    }

    /// Whether the state of a key has not been in the kernel yet.
    pub fn is_pending(&self, direction: Direction, key_id: KeyId) -> bool {
        self.pending.contains(&(direction, key_id))
    }

    /// Records that the kernel has the new state of a key.
    pub fn installed(&mut self, direction: Direction, key_id: KeyId) {
        self.pending.remove(&(direction, key_id));
    }

    /// Records that a state is missing in the kernel or was refused. Its key is never used again.
    pub fn lost(&mut self, direction: Direction, key_id: KeyId, now: Duration) {
        self.pending.remove(&(direction, key_id));
        match direction {
            Direction::In => {
                self.standing.remove(&key_id);
            }
            Direction::Out => {
                self.retiring.remove(&key_id);
                self.current.take_if(|current| *current == key_id);
            }
        }
        self.schedule_message(now);
    }

    /// Handles a message from the peer; returns false if a later one came before it.
    pub fn receive(&mut self, message: &KeyMessage, inputs: &Inputs<'_>) -> bool {
        if message.stamp <= self.heard {
            return false;
        }
        self.heard = message.stamp;
        self.peer_wants = message.wants;
        self.peer_current = message.current;
        let mut is_answered = self.accept_offer(message, inputs);
        self.expire_unused(message, inputs.now);

        if let Some(offered) = self.offered {
            if message.standing.contains(&offered) {
                self.switch(offered, inputs.now);
                is_answered = true;
            } else if message.highest >= offered.epoch.number {
                // The peer has had that state, or another one with the same epoch number before this node lost its
                // memory.
                self.last = self.last.max(message.highest);
                self.offered = None;
                is_answered = true;
            }
        }
        let exists_there = |current: KeyId| message.standing.contains(&current);
        self.is_missing_at_peer = !self.current.is_none_or(exists_there);
        if self.is_missing_at_peer {
            self.last = self.last.max(message.highest);
        }
        if is_answered {
            self.schedule_message(inputs.now);
        }
        true
    }

    /// Prepares an inbound state for the peer's offer; returns whether the peer waits for an answer.
    fn accept_offer(&mut self, message: &KeyMessage, inputs: &Inputs<'_>) -> bool {
        let Some(offered) = message.offered else {
            return false;
        };
        if offered.epoch.number <= self.highest {
            return true;
        }
        if !inputs.can_add_inbound || !inputs.accepted.contains(&offered.generation) {
            return false;
        }
        self.highest = offered.epoch.number;
        self.standing.insert(offered, None);
        self.pending.insert((Direction::In, offered));
        while self.standing.len() > MAX_STATES {
            let oldest = self
                .standing
                .keys()
                .find(|key_id| Some(**key_id) != message.current);
            let Some(oldest) = oldest.copied() else {
                break;
            };
            self.standing.remove(&oldest);
            self.pending.remove(&(Direction::In, oldest));
        }
        true
    }

    /// Schedules the removal of inbound keys that the peer neither uses nor offers.
    fn expire_unused(&mut self, message: &KeyMessage, now: Duration) {
        for (key_id, until) in &mut self.standing {
            let is_named = [message.current, message.offered].contains(&Some(*key_id));
            if is_named {
                *until = None;
            } else {
                until.get_or_insert(now + INBOUND_GRACE);
            }
        }
    }

    fn switch(&mut self, to: KeyId, now: Duration) {
        if let Some(before) = self.current.replace(to) {
            self.retiring.insert(before, now + OUTBOUND_GRACE);
        }
        while self.retiring.len() > MAX_STATES {
            self.retiring.pop_first();
        }
        self.pending.insert((Direction::Out, to));
        self.offered = None;
    }

    /// Applies changes of time, key generations and need.
    pub fn update(&mut self, inputs: &Inputs<'_>) {
        let now = inputs.now;
        let before = (self.current, self.offered, self.standing.len());
        let is_accepted = |key_id: &KeyId| inputs.accepted.contains(&key_id.generation);
        self.standing
            .retain(|key_id, until| is_accepted(key_id) && until.is_none_or(|until| until > now));
        self.retiring
            .retain(|key_id, until| is_accepted(key_id) && *until > now);
        self.current = self.current.filter(is_accepted);
        self.offered = self.offered.filter(is_accepted);

        if inputs.wanted || self.peer_wants {
            self.idle = None;
            self.offer(inputs);
        } else if *self.idle.get_or_insert(now) + IDLE_TIMEOUT <= now {
            self.offered = None;
            self.retiring
                .extend(self.current.take().map(|key_id| (key_id, now)));
        }
        let key_ids: BTreeSet<_> = self.key_ids().into_iter().collect();
        self.pending.retain(|state| key_ids.contains(state));
        if before != (self.current, self.offered, self.standing.len()) {
            self.schedule_message(now);
        }
    }

    fn offer(&mut self, inputs: &Inputs<'_>) {
        let Some(generation) = inputs.primary else {
            return;
        };
        let is_good = |key_id: Option<KeyId>| key_id.is_some_and(|it| it.generation == generation);
        if is_good(self.offered) {
            return;
        }
        if is_good(self.current) && !self.is_missing_at_peer {
            self.offered = None;
            return;
        }
        self.last += 1;
        self.offered = Some(KeyId {
            epoch: Epoch {
                number: self.last,
                random: inputs.random,
            },
            generation,
        });
    }

    /// When the next message is due or the next state expires.
    pub fn next(&self) -> Option<Duration> {
        let retiring = self.retiring.values().copied();
        let standing = self.standing.values().copied().flatten();
        retiring.chain(standing).chain(self.due).min()
    }

    /// The message that the peer must get now, if any.
    pub fn next_message(
        &mut self,
        stamp: SequenceNumber,
        wanted: bool,
        now: Duration,
    ) -> Option<KeyMessage> {
        if self.due.is_none_or(|due| due > now) {
            return None;
        }
        let can_decrypt = |peer_current| self.standing.contains_key(&peer_current);
        let is_diverged = self.offered.is_some()
            || self.is_missing_at_peer
            || !self.peer_current.is_none_or(can_decrypt);
        self.due = if is_diverged {
            let retry_delay = self.retry_delay;
            self.retry_delay = (retry_delay * 2).min(MAX_RETRY_DELAY);
            Some(now + retry_delay)
        } else {
            self.retry_delay = MIN_RETRY_DELAY;
            let is_used = wanted || self.peer_wants || self.is_needed();
            is_used.then_some(now + KEEPALIVE_INTERVAL)
        };
        let is_installed = |key_id: &&KeyId| !self.is_pending(Direction::In, **key_id);
        Some(KeyMessage {
            stamp,
            wants: wanted,
            current: self.current,
            offered: self.offered,
            standing: self.standing.keys().filter(is_installed).copied().collect(),
            highest: self.highest,
        })
    }

    fn schedule_message(&mut self, now: Duration) {
        self.due = Some(self.due.map_or(now, |due| due.min(now)));
        self.retry_delay = MIN_RETRY_DELAY;
    }
}

#[cfg(test)]
mod tests;
