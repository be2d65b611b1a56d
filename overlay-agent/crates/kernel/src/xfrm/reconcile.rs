//! Changes the kernel to what all key exchanges require: desired − actual, in an order in which no packet is lost and
//! none leaves unencrypted.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use overlay_model::NodeId;

use super::{
    Direction, Error, Kernel, KeyExchange, KeyId, PolicyAction, PolicyKey, Schedule, StateId,
    StateInfo, StateSpec, Transport,
};

/// A peer on the underlay.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Peer {
    /// Its address on the underlay.
    pub address: IpAddr,
    /// Its number in this node's tables, once it has one.
    pub number: Option<u32>,
}

/// What the states and policies of all peers have in common.
#[derive(Clone, Copy, Debug)]
pub struct ReconcileContext<'a> {
    pub this: NodeId,
    /// Its address on the underlay.
    pub local: IpAddr,
    pub port: u16,
    /// Our part of packet marks.
    pub mark: u32,
    /// Whether this node needs ESP in UDP.
    pub needs_udp: bool,
    /// Whether marked packets without a state must be blocked.
    pub guards: bool,
    /// Derives the keys.
    pub schedule: &'a Schedule,
    /// The other nodes.
    pub peers: &'a BTreeMap<NodeId, Peer>,
    /// Time since a fixed moment.
    pub now: Duration,
}

/// Our states and policies in the kernel.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct InstalledState {
    pub states: BTreeMap<StateId, StateInfo>,
    pub policies: BTreeMap<PolicyKey, PolicyAction>,
}

/// A change that another program made.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Drift {
    /// The object, as log messages name it.
    pub object: String,
    /// Whether the object was added; else it was removed or changed.
    pub is_foreign: bool,
}

impl InstalledState {
    /// Reads our states and policies.
    pub fn read(kernel: &mut impl Kernel) -> Result<Self, Error> {
        Ok(Self {
            states: kernel.states()?,
            policies: kernel.policies()?,
        })
    }

    /// The differences between this and a later reading.
    pub fn drift(&self, now: &Self) -> Vec<Drift> {
        let state = |id: &StateId| format!("xfrm state {:#010x} to {}", id.spi, id.destination);
        let mut drift = differences(&self.states, &now.states, state);
        drift.extend(differences(&self.policies, &now.policies, name));
        drift
    }
}

fn differences<K: Ord, V: PartialEq>(
    known: &BTreeMap<K, V>,
    found: &BTreeMap<K, V>,
    name: impl Fn(&K) -> String,
) -> Vec<Drift> {
    let changed = known
        .iter()
        .filter(|(key, row)| found.get(key) != Some(row));
    let changed = changed.map(|(key, _)| (key, false));
    let foreign = found.keys().filter(|key| !known.contains_key(key));
    changed
        .chain(foreign.map(|key| (key, true)))
        .map(|(key, is_foreign)| Drift {
            object: name(key),
            is_foreign,
        })
        .collect()
}

fn name(key: &PolicyKey) -> String {
    match key.destination {
        Some(node) => format!("xfrm policy to {node}"),
        None if key.is_ipv6 => "xfrm block policy for IPv6".to_owned(),
        None => "xfrm block policy for IPv4".to_owned(),
    }
}

/// Adds, changes and removes states and policies. Key exchanges learn which of their states the kernel has and which
/// are lost. A state that the kernel refuses counts as lost, and its error is returned. `installed` is what the
/// kernel holds, before and after.
pub fn reconcile(
    kernel: &mut impl Kernel,
    installed: &mut InstalledState,
    context: &ReconcileContext<'_>,
    exchanges: &mut BTreeMap<NodeId, KeyExchange>,
) -> Result<Vec<Error>, Error> {
    if context.guards {
        for is_ipv6 in [false, true] {
            put_policy(
                kernel,
                installed,
                context.policy_key(is_ipv6, None),
                PolicyAction::Block,
            )?;
        }
    }
    let mut wanted = BTreeSet::new();
    let mut encrypting = BTreeSet::new();
    let mut refused = Vec::new();
    for (node, exchange) in exchanges.iter_mut() {
        let Some(peer) = context.peers.get(node) else {
            continue;
        };
        for (direction, key_id) in exchange.key_ids() {
            let Some(spec) =
                context.state_spec((*node, *peer), &exchange.transport, direction, key_id)
            else {
                exchange.lost(direction, key_id, context.now);
                continue;
            };
            match install(kernel, installed, exchange, (direction, key_id), &spec) {
                Ok(true) => {
                    wanted.insert(spec.id);
                }
                Ok(false) => exchange.lost(direction, key_id, context.now),
                Err(error) => {
                    exchange.lost(direction, key_id, context.now);
                    refused.push(error);
                }
            }
        }
        let current = exchange.current();
        let spec = current.and_then(|key_id| {
            context.state_spec((*node, *peer), &exchange.transport, Direction::Out, key_id)
        });
        if let Some(spec) = spec {
            let key = context.policy_key(peer.address.is_ipv6(), Some(peer.address));
            put_policy(kernel, installed, key, PolicyAction::Encrypt(spec.id.spi))?;
            encrypting.insert(key);
        }
    }
    remove_others(kernel, installed, context, &wanted, &encrypting)?;
    Ok(refused)
}

/// Removes policies before states, so that no policy refers to a removed state.
fn remove_others(
    kernel: &mut impl Kernel,
    installed: &mut InstalledState,
    context: &ReconcileContext<'_>,
    wanted: &BTreeSet<StateId>,
    encrypting: &BTreeSet<PolicyKey>,
) -> Result<(), Error> {
    let guards = [false, true].map(|is_ipv6| context.policy_key(is_ipv6, None));
    let is_wanted =
        |key: &PolicyKey| encrypting.contains(key) || context.guards && guards.contains(key);
    let policies: Vec<_> = installed.policies.keys().copied().collect();
    for key in policies.into_iter().filter(|key| !is_wanted(key)) {
        kernel.remove_policy(key)?;
        installed.policies.remove(&key);
    }
    let states: Vec<_> = installed.states.keys().copied().collect();
    for id in states.into_iter().filter(|id| !wanted.contains(id)) {
        kernel.remove(id)?;
        installed.states.remove(&id);
    }
    Ok(())
}

/// Adds or updates a state; returns whether the kernel has it now.
fn install(
    kernel: &mut impl Kernel,
    installed: &mut InstalledState,
    exchange: &mut KeyExchange,
    (direction, key_id): (Direction, KeyId),
    spec: &StateSpec,
) -> Result<bool, Error> {
    let row = StateInfo {
        source: spec.source,
        mark: spec.mark,
        udp: spec.udp,
    };
    let is_unmarked = direction == Direction::In && spec.mark.is_none();
    if exchange.is_pending(direction, key_id) {
        if is_unmarked {
            return Ok(false);
        }
        kernel.add(spec)?;
        exchange.installed(direction, key_id);
        installed.states.insert(spec.id, row);
        return Ok(true);
    }
    match installed.states.get(&spec.id) {
        None => Ok(false),
        // The sender has another address now, and the kernel cannot change that of a state.
        Some(present) if present.source != spec.source => Ok(false),
        Some(present) if present.udp.is_some() != spec.udp.is_some() => Ok(false),
        // After a start the peer's number is not known yet: the present mark is right.
        Some(present) if is_unmarked || *present == row => Ok(true),
        Some(_) => {
            kernel.update(spec)?;
            installed.states.insert(spec.id, row);
            Ok(true)
        }
    }
}

fn put_policy(
    kernel: &mut impl Kernel,
    installed: &mut InstalledState,
    key: PolicyKey,
    action: PolicyAction,
) -> Result<(), Error> {
    if installed.policies.get(&key) != Some(&action) {
        kernel.set_policy((key, action))?;
        installed.policies.insert(key, action);
    }
    Ok(())
}

impl ReconcileContext<'_> {
    fn policy_key(&self, is_ipv6: bool, destination: Option<IpAddr>) -> PolicyKey {
        PolicyKey {
            is_ipv6,
            destination,
            port: self.port,
            mark: self.mark,
        }
    }

    /// The state of a key; `None` if its generation has been dropped.
    fn state_spec(
        &self,
        (node, peer): (NodeId, Peer),
        transport: &Transport,
        direction: Direction,
        key_id: KeyId,
    ) -> Option<StateSpec> {
        let (sender, receiver) = match direction {
            Direction::In => ((node, peer.address), (self.this, self.local)),
            Direction::Out => ((self.this, self.local), (node, peer.address)),
        };
        let mark = match direction {
            Direction::In => peer.number.map(|number| self.mark | number),
            Direction::Out => None,
        };
        let material = self.schedule.material(sender.0, receiver.0, key_id)?;
        Some(StateSpec {
            id: StateId {
                destination: receiver.1,
                spi: material.spi,
            },
            source: sender.1,
            mark,
            udp: transport.ports(self.needs_udp, direction),
            material,
        })
    }
}
