//! Removes what the programs leave in the table, and counts the rest.

use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    mem,
};

use aya::maps::{Array, MapData};
use overlay_common::{
    abi::map,
    endpoint::{Endpoint, EndpointKey},
    flow::{
        Flow, FlowKey, progress,
        quota::{COUNTERS, EVICTED, QuotaHolder},
    },
    interface::{INTERFACE_UNCHECKED, Interface},
    policy::Policy,
    service::Backend,
};
use overlay_model::FlowTimeouts;

use super::{
    super::{
        error::failed,
        maps::{open, visit},
        traffic,
    },
    ContainerSocket, Error, Flows, Pins, Write, add_pending,
    expiry::{Connection, Ends, connections},
    now, used,
};

/// How many owners a sweep names.
const NAMED: usize = 5;

/// The result of one sweep.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Sweep {
    /// Connections that are left although they are not established.
    pub transient: u64,
    /// Connections that were removed before their timeout, to make room. None was established.
    pub evicted: u64,
    /// Those who have most entries, and how many.
    pub owners: Vec<(QuotaHolder, u64)>,
}

#[derive(Debug)]
pub struct Sweeper {
    flows: Flows,
    capacity: u32,
    /// Entries after the last sweep.
    left: u32,
    /// Connections that lacked an end at the last sweep. They stay for one, in which their sockets are closed, or the
    /// rest of an endpoint is written.
    abandoned: HashSet<FlowKey>,
    /// The second of the last sweep.
    last: u32,
}

impl Sweeper {
    pub fn open(pins: &Pins, capacity: u32) -> Result<Self, Error> {
        Ok(Self {
            flows: Flows::open(pins)?,
            capacity,
            left: 0,
            abandoned: HashSet::new(),
            last: 0,
        })
    }

    /// Whether the table fills so fast that the next regular sweep might come too late.
    pub fn is_due(&self) -> Result<bool, Error> {
        let used = used(&self.flows.pins)?;
        Ok(self.is_crowded(used) && used > self.left + self.capacity / 32)
    }

    fn is_crowded(&self, used: u32) -> bool {
        used > self.capacity / 2
    }

    /// `is_open` gets sockets in the order of their owners.
    pub fn sweep(
        &mut self,
        timeouts: &FlowTimeouts,
        is_open: impl FnMut(&ContainerSocket) -> bool,
    ) -> Result<Sweep, Error> {
        let pins = self.flows.pins.clone();
        let counted = counters(&pins)?;
        let entries = self.flows.entries()?;
        let ends = if entries.is_empty() {
            Ends::default()
        } else {
            ends(&pins)?
        };
        let (now, is_crowded) = (now()?, self.is_crowded(entries.len() as u32));
        let abandoned = mem::take(&mut self.abandoned);
        let (mut sweep, mut owners) = (Sweep::default(), HashMap::new());
        sweep.evicted = counted.get(EVICTED as usize).copied().unwrap_or(0).into();
        let connections = connections(&entries);
        let is_leaving =
            |it: Connection<'_>| it.has_expired(timeouts, now) || is_crowded && it.gives_way(now);
        let recent = self.last..now;
        let doubted = connections.iter().copied();
        let doubted = doubted.filter(|it| recent.contains(&it.idle_from()) || is_leaving(*it));
        self.undo_stale_resets(doubted, is_open)?;
        for connection in connections {
            let (key, flow) = connection.first;
            let is_abandoned =
                ends.lack(connection) && self.abandoned.insert(*key) && abandoned.contains(key);
            let is_over = is_abandoned || connection.has_expired(timeouts, now);
            if (is_over || is_leaving(connection)) && self.remove(connection)? {
                sweep.evicted += u64::from(!is_over);
            } else {
                sweep.transient += u64::from(connection.conn_state().is_evictable());
                *owners.entry(QuotaHolder::of(key, flow)).or_default() +=
                    connection.entries().count() as u64;
            }
        }
        self.last = now;
        self.left = correct(&pins, &counted, &owners)?;
        sweep.owners = owners.into_iter().collect();
        sweep
            .owners
            .sort_unstable_by_key(|&(owner, entries)| (Reverse(entries), owner));
        sweep.owners.truncate(NAMED);
        traffic::forget_tasks(&pins)?;
        Ok(sweep)
    }

    fn undo_stale_resets<'a>(
        &mut self,
        connections: impl Iterator<Item = Connection<'a>>,
        mut is_open: impl FnMut(&ContainerSocket) -> bool,
    ) -> Result<(), Error> {
        let reset = connections.filter_map(|it| Some((it.reset_socket()?, it.first)));
        let mut reset: Vec<_> = reset.collect();
        reset.sort_unstable_by_key(|(socket, _)| *socket);
        for (socket, (key, flow)) in reset {
            if is_open(&socket) && self.flows.get(key)?.as_ref() == Some(flow) {
                let open = Flow {
                    state: progress::OPEN,
                    ..*flow
                };
                self.flows.put(key, &open, Write::OnlyPresent)?;
            }
        }
        Ok(())
    }

    /// Removes a connection unless it has changed since it was read.
    fn remove(&mut self, connection: Connection<'_>) -> Result<bool, Error> {
        let is_same =
            |flows: &Flows, (key, before): (&FlowKey, &Flow)| {
                let now = flows.get(key)?;
                Ok::<_, Error>(now.is_none_or(|now| {
                    (now.last_seen, now.state) == (before.last_seen, before.state)
                }))
            };
        if !connection
            .answers
            .map_or(Ok(true), |answers| is_same(&self.flows, answers))?
        {
            return Ok(false);
        }
        for entry in connection.entries() {
            if !is_same(&self.flows, entry)? {
                return Ok(false);
            }
            self.flows.remove(entry.0)?;
        }
        Ok(true)
    }
}

fn ends(pins: &Pins) -> Result<Ends, Error> {
    let mut ends = Ends::default();
    visit(pins, map::ENDPOINT, |key: EndpointKey, _: Endpoint| {
        ends.endpoints.insert(key);
    })?;
    visit(pins, map::INTERFACE, |ifindex, interface: Interface| {
        ends.interfaces.insert(ifindex);
        ends.unchecked
            .extend((interface.flags & INTERFACE_UNCHECKED != 0).then_some(interface.vni));
    })?;
    visit(pins, map::POLICY, |ifindex, _: Policy| {
        ends.policies.insert(ifindex);
    })?;
    visit(pins, map::BACKEND, |number, _: Backend| {
        ends.backends.insert(number);
    })?;
    Ok(ends)
}

fn counters(pins: &Pins) -> Result<Vec<u32>, Error> {
    let mut counters = Vec::with_capacity(COUNTERS as usize);
    visit(pins, map::FLOW_USE, |_: u32, count| counters.push(count))?;
    add_pending(pins, &mut counters)?;
    Ok(counters)
}

/// Makes the programs' counters those of the sweep, plus what they have counted since it began. Returns all entries.
fn correct(pins: &Pins, before: &[u32], owners: &HashMap<QuotaHolder, u64>) -> Result<u32, Error> {
    let mut actual = vec![0_u32; COUNTERS as usize];
    for (owner, entries) in owners {
        for index in [0, owner.counter()] {
            actual[index as usize] += *entries as u32;
        }
    }
    let mut counters: Array<MapData, u32> = open(pins, map::FLOW_USE)?;
    for ((index, &actual), &before) in (0..).zip(&actual).zip(before) {
        if actual != before {
            let now = counters
                .get(&index, 0)
                .map_err(failed("read", map::FLOW_USE))?;
            let corrected = now.wrapping_sub(before).wrapping_add(actual);
            counters
                .set(index, corrected, 0)
                .map_err(failed("write", map::FLOW_USE))?;
        }
    }
    Ok(actual[0])
}
