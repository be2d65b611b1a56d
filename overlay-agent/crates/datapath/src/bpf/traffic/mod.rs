//! Reads the traffic statistics that the programs collect.

mod meters;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use aya::maps::{HashMap, MapData, PerCpuHashMap};
pub use meters::{Metered, Meters, Readings};
use overlay_common::{
    abi::map,
    service::Backend,
    traffic::{Connections, TalkKey, TaskKey},
    walk::Count,
};
use overlay_model::{BackendEntry, Vni};

use super::{
    Error, Pins, Total,
    codec::Codec as _,
    error::failed,
    maps::{open, visit},
    table_map::found,
};

/// How many services without tasks keep their counters.
const FORMER_SERVICES: usize = 4096;

/// An estimate of what one address has sent to another.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct TalkEstimate {
    pub vni: Vni,
    pub source: IpAddr,
    pub destination: IpAddr,
    pub total: Total,
}

/// The pairs that have sent most, most bytes first; at most `limit`.
pub fn busiest_talks(pins: &Pins, limit: usize) -> Result<Vec<TalkEstimate>, Error> {
    let talks: HashMap<MapData, TalkKey, Count> = open(pins, map::TALK)?;
    let mut estimates = Vec::new();
    for key in talks.keys() {
        let key = key.map_err(failed("list", map::TALK))?;
        let count = found(talks.get(&key, 0)).map_err(failed("read", map::TALK))?;
        let Some(count) = count else {
            continue;
        };
        estimates.extend(Vni::try_from(key.vni).ok().map(|vni| TalkEstimate {
            vni,
            source: key.source.into(),
            destination: key.destination.into(),
            total: Total::of([&count]),
        }));
    }
    estimates.sort_by_key(|talk| {
        let Total { packets, bytes } = talk.total;
        (
            std::cmp::Reverse((bytes, packets)),
            talk.source,
            talk.destination,
        )
    });
    estimates.truncate(limit);
    Ok(estimates)
}

/// What became of the connections to a service.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ServiceConnections {
    /// Given to a task.
    pub opened: u64,
    /// Refused, because no task took them.
    pub refused: u64,
    /// Ended, because their task was gone.
    pub failed: u64,
    /// Its present tasks that got any, and how many.
    pub tasks: Vec<(BackendEntry, u64)>,
}

/// The connections to every service, by its number.
pub fn connections(pins: &Pins) -> Result<BTreeMap<u32, ServiceConnections>, Error> {
    let table: PerCpuHashMap<MapData, TaskKey, Connections> = open(pins, map::CONNECTION)?;
    let backends: HashMap<MapData, u32, Backend> = open(pins, map::BACKEND)?;
    let mut services: BTreeMap<u32, ServiceConnections> = BTreeMap::new();
    for key in table.keys() {
        let key = key.map_err(failed("list", map::CONNECTION))?;
        let counted = found(table.get(&key, 0)).map_err(failed("read", map::CONNECTION))?;
        let Some(counted) = counted else { continue };
        let service = services.entry(key.service).or_default();
        let opened = counted.iter().map(|cpu| cpu.opened).sum();
        if key.backend == 0 {
            service.opened = opened;
            service.refused = counted.iter().map(|cpu| cpu.refused).sum();
            service.failed = counted.iter().map(|cpu| cpu.failed).sum();
            continue;
        }
        let backend = found(backends.get(&key.backend, 0)).map_err(failed("read", map::BACKEND))?;
        let task = backend.and_then(BackendEntry::decode);
        service.tasks.extend(task.map(|task| (task, opened)));
    }
    Ok(services)
}

/// Removes the counters of tasks that are gone. Those of a service without tasks stay as long as there is room.
pub(super) fn forget_tasks(pins: &Pins) -> Result<(), Error> {
    let mut keys: Vec<TaskKey> = Vec::new();
    visit(pins, map::CONNECTION, |key, _: Connections| keys.push(key))?;
    if keys.is_empty() {
        return Ok(());
    }
    let (mut backends, mut services) = (BTreeSet::new(), BTreeSet::new());
    visit(pins, map::BACKEND, |number: u32, backend: Backend| {
        backends.insert(number);
        services.insert(backend.service);
    })?;
    let mut table: PerCpuHashMap<MapData, TaskKey, Connections> = open(pins, map::CONNECTION)?;
    let is_crowded = keys.len() > backends.len() + services.len() + FORMER_SERVICES;
    keys.retain(|key| match key.backend {
        0 => is_crowded && !services.contains(&key.service),
        number => !backends.contains(&number),
    });
    keys.iter()
        .try_for_each(|key| table.remove(key).map_err(failed("clear", map::CONNECTION)))
}
