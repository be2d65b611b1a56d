//! `FLOW` and `FLOW_NEW`: the flows of the programs. These only remove a flow when another one takes its ports.
//! This module expires idle flows, and evicts those closest to their timeouts when a table is nearly full.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    path::Path,
};

use aya::{
    Pod,
    maps::{self, MapData, MapError},
};
use nix::{
    libc,
    time::{ClockId, clock_gettime},
};
use overlay_common::{
    abi::map,
    flow::{FLOW_FORWARD, Flow, FlowKey, STATE_CLOSING, STATE_NEW},
};
use overlay_files::FileError;
use overlay_model::{FlowTimeouts, Vni};

use super::{Error, Pins, error::map_errno, maps::open};

/// IP protocols with a timeout of their own.
const TCP: u8 = 6;
const UDP: u8 = 17;
const DCCP: u8 = 33;
const SCTP: u8 = 132;
const UDP_LITE: u8 = 136;

/// For how many seconds a flow is kept while it is idle.
fn lifetime(timeouts: &FlowTimeouts, key: &FlowKey, flow: &Flow) -> u64 {
    let is_open = !matches!(flow.state, STATE_CLOSING | STATE_NEW);
    timeout(timeouts, (key.scope >> 24) as u8, is_open)
}

/// The same by protocol. Of TCP, `is_open` says that it is neither new nor closing.
pub(super) fn timeout(timeouts: &FlowTimeouts, protocol: u8, is_open: bool) -> u64 {
    let timeout = match protocol {
        TCP if is_open => timeouts.tcp,
        TCP => timeouts.tcp_closing,
        UDP | UDP_LITE => timeouts.udp,
        SCTP | DCCP => timeouts.sctp,
        _ => timeouts.other,
    };
    timeout.as_secs()
}

/// How much of its lifetime a flow has been idle, in 2^32 parts. So many connections that have ended do not push out
/// one that is open and idle.
fn spent(timeouts: &FlowTimeouts, key: &FlowKey, flow: &Flow, now: u32) -> u64 {
    (age(flow, now) << u32::BITS) / lifetime(timeouts, key, flow).max(1)
}

/// The result of one sweep. A flow has two entries, one for each direction.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Sweep {
    /// Entries that are left in `FLOW`.
    pub answered: u64,
    /// Entries that are left in `FLOW_NEW`.
    pub unanswered: u64,
    /// Entries that were too old.
    pub expired: u64,
    /// Entries removed early to free space.
    pub evicted: u64,
}

/// A flow inside a network, as its client sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClientFlow {
    pub network: Vni,
    pub protocol: u8,
    pub client: SocketAddr,
    /// The virtual address, and the port that was asked for.
    pub service: SocketAddr,
}

impl ClientFlow {
    /// `None` for answers, and for flows from outside.
    fn new(key: &FlowKey, flow: &Flow) -> Option<Self> {
        let end = |address, port| SocketAddr::new(IpAddr::from(address), u16::from_be_bytes(port));
        let [protocol, network @ ..] = key.scope.to_be_bytes();
        let network = Vni::try_from(u32::from_be_bytes([0, network[0], network[1], network[2]]));
        (flow.kind == FLOW_FORWARD).then_some(Self {
            network: network.ok()?,
            protocol,
            client: end(key.source, key.source_port),
            service: end(key.destination, key.destination_port),
        })
    }

    fn key(&self) -> FlowKey {
        FlowKey {
            source: self.client.ip().into(),
            destination: self.service.ip().into(),
            scope: FlowKey::scope(self.network.into(), self.protocol),
            source_port: self.client.port().to_be_bytes(),
            destination_port: self.service.port().to_be_bytes(),
        }
    }
}

type Entries = maps::HashMap<MapData, FlowKey, Flow>;

#[derive(Debug)]
pub struct Flows {
    answered: Entries,
    unanswered: Entries,
    capacity: u64,
}

impl Flows {
    /// Opens the pinned tables, the first sized for `capacity` entries.
    pub fn open(pins: &Pins, capacity: u32) -> Result<Self, Error> {
        Ok(Self {
            answered: open(pins, map::FLOW)?,
            unanswered: open(pins, map::FLOW_NEW)?,
            capacity: capacity.into(),
        })
    }

    /// Removes flows that are too old, and those closest to their timeouts if the table of answered ones is nearly full.
    pub fn sweep(&mut self, timeouts: &FlowTimeouts) -> Result<Sweep, Error> {
        let now = now()?;
        let is_old = |key: &FlowKey, flow: &Flow| age(flow, now) >= lifetime(timeouts, key, flow);
        let (answered, expired) = expire(&mut self.answered, map::FLOW, is_old)?;
        let (unanswered, more) = expire(&mut self.unanswered, map::FLOW_NEW, is_old)?;
        let evicted = self.evict(answered, |key, flow| spent(timeouts, key, flow, now))?;
        Ok(Sweep {
            answered: answered.saturating_sub(evicted),
            unanswered,
            expired: expired + more,
            evicted,
        })
    }

    /// Removes the oldest answered flows if there are more than the capacity allows; returns how many entries.
    pub(super) fn evict_excess(&mut self) -> Result<u64, Error> {
        let mut entries = 0;
        visit(&self.answered, map::FLOW, |_, _| entries += 1)?;
        let now = now()?;
        self.evict(entries, |_, flow| age(flow, now))
    }

    /// The flows inside networks that lead to these backends.
    pub fn clients_of(&self, backends: &BTreeSet<u32>) -> Result<Vec<ClientFlow>, Error> {
        let mut clients = Vec::new();
        let tables = [
            (&self.answered, map::FLOW),
            (&self.unanswered, map::FLOW_NEW),
        ];
        for (table, name) in tables {
            visit(table, name, |key, flow| {
                if backends.contains(&flow.backend) {
                    clients.extend(ClientFlow::new(key, flow));
                }
            })?;
        }
        Ok(clients)
    }

    /// The backend of the flow that has these addresses and ports now.
    pub fn backend_of(&self, flow: &ClientFlow) -> Result<Option<u32>, Error> {
        let key = flow.key();
        let answered = get(&self.answered, map::FLOW, &key)?;
        let unanswered = get(&self.unanswered, map::FLOW_NEW, &key)?;
        Ok(answered.or(unanswered).map(|flow| flow.backend))
    }

    /// Evicts entries if the `counted` entries are too many; the oldest by `age` go first.
    fn evict(&mut self, counted: u64, age: impl Fn(&FlowKey, &Flow) -> u64) -> Result<u64, Error> {
        if excess(counted, self.capacity) == 0 {
            return Ok(0);
        }
        let mut flows = BTreeMap::new();
        visit(&self.answered, map::FLOW, |key, flow| {
            flows.insert(*key, (flow.reverse_key(key), age(key, flow)));
        })?;
        // The first count may have had entries twice.
        let excess = excess(flows.len() as u64, self.capacity);
        let mut evicted = 0;
        for key in oldest(&flows, excess) {
            evicted += u64::from(remove(&mut self.answered, map::FLOW, &key)?);
        }
        Ok(evicted)
    }
}

/// How many entries of a table that has `entries` are evicted. Some space is kept free until the next sweep, and some
/// more is made so that not every sweep has to evict.
fn excess(entries: u64, capacity: u64) -> u64 {
    if entries > capacity - capacity / 16 {
        entries - (capacity - capacity / 8)
    } else {
        0
    }
}

/// At least `excess` keys of the flows that have been idle for longest, both directions of each.
fn oldest(flows: &BTreeMap<FlowKey, (FlowKey, u64)>, excess: u64) -> Vec<FlowKey> {
    let mut by_age: Vec<_> = flows
        .iter()
        .map(|(key, (reverse_key, age))| {
            let other = flows.get(reverse_key).map_or(*age, |(_, age)| *age);
            (other.min(*age), *key.min(reverse_key), *key)
        })
        .collect();
    // The two directions of a flow are next to each other.
    by_age.sort_unstable_by_key(|entry| Reverse(*entry));
    let count = usize::try_from(excess).unwrap_or(usize::MAX);
    let mut keys: Vec<_> = by_age.iter().take(count).map(|(.., key)| *key).collect();
    if let (Some(last), Some(next)) = (count.checked_sub(1), by_age.get(count))
        && by_age.get(last).is_some_and(|last| last.1 == next.1)
    {
        keys.push(next.2);
    }
    keys
}

/// Removes the flows of which both directions are old. Returns how many entries are left, and how many were removed.
fn expire(
    table: &mut Entries,
    name: &'static str,
    is_old: impl Fn(&FlowKey, &Flow) -> bool,
) -> Result<(u64, u64), Error> {
    let mut entries = 0;
    let mut old = Vec::new();
    visit(table, name, |key, flow| {
        entries += 1;
        if is_old(key, flow) {
            old.push((*key, flow.reverse_key(key)));
        }
    })?;
    let mut removed = 0;
    for (key, reverse_key) in old {
        let is_still_old = |key: &FlowKey| -> Result<bool, Error> {
            Ok(get(table, name, key)?.is_none_or(|flow| is_old(key, &flow)))
        };
        // The other direction may have gone before this one.
        if is_still_old(&key)? && is_still_old(&reverse_key)? {
            removed += u64::from(remove(table, name, &key)?);
        }
    }
    Ok((entries - removed, removed))
}

/// For how many seconds a flow has been idle.
fn age(flow: &Flow, now: u32) -> u64 {
    now.saturating_sub(flow.seen).into()
}

/// Seconds of the clock that the programs read.
pub(super) fn now() -> Result<u32, Error> {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC)
        .map_err(|errno| FileError::of("read", Path::new("CLOCK_MONOTONIC"))(errno.into()))?;
    Ok(u32::try_from(time.tv_sec()).unwrap_or(u32::MAX))
}

/// Visits every entry. The programs write meanwhile: an entry may be missed until the next time. If they remove the
/// entry that was visited last, the kernel begins again at the first one.
pub(super) fn visit<K: Pod, V: Pod>(
    table: &maps::HashMap<MapData, K, V>,
    name: &'static str,
    mut look: impl FnMut(&K, &V),
) -> Result<(), Error> {
    for key in table.keys() {
        let key = key.map_err(failed("list", name))?;
        if let Some(flow) = get(table, name, &key)? {
            look(&key, &flow);
        }
    }
    Ok(())
}

pub(super) fn get<K: Pod, V: Pod>(
    table: &maps::HashMap<MapData, K, V>,
    name: &'static str,
    key: &K,
) -> Result<Option<V>, Error> {
    match table.get(key, 0) {
        Ok(flow) => Ok(Some(flow)),
        Err(MapError::KeyNotFound) => Ok(None),
        Err(error) => Err(failed("read", name)(error)),
    }
}

/// Whether there was such an entry.
pub(super) fn remove<K: Pod, V: Pod>(
    table: &mut maps::HashMap<MapData, K, V>,
    name: &'static str,
    key: &K,
) -> Result<bool, Error> {
    match table.remove(key) {
        Ok(()) => Ok(true),
        Err(MapError::KeyNotFound) => Ok(false),
        Err(error) if map_errno(&error) == Some(libc::ENOENT) => Ok(false),
        Err(error) => Err(failed("clear", name)(error)),
    }
}

pub(super) fn failed(operation: &'static str, map: &'static str) -> impl FnOnce(MapError) -> Error {
    move |source| Error::Map {
        operation,
        map,
        source,
    }
}

#[cfg(test)]
mod tests;
