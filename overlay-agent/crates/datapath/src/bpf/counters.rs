//! The counters of the programs, and the sizes of the maps.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Read as _,
    os::fd::{AsFd as _, AsRawFd as _},
};

use aya::{
    maps::{Array, MapData, MapInfo, MapType, PerCpuArray},
    programs::ProgramInfo,
};
use overlay_common::{
    abi::map,
    reason::Reason,
    walk::{Count, Walk},
};
use overlay_model::Limits;

use super::{
    Error, Pins, error, flows,
    load::program_name,
    maps::{open, visit_bytes},
    spec::{self, MapSpec},
    syscall::ByteMap,
};
use crate::control::Program;

/// Packets and bytes, summed over the CPUs.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Total {
    /// Packets; a GSO packet counts once.
    pub packets: u64,
    /// Bytes, Ethernet header included.
    pub bytes: u64,
}

impl Total {
    /// Sums up what the CPUs have counted.
    pub(super) fn of<'a>(counted: impl IntoIterator<Item = &'a Count>) -> Self {
        let add = |total: Self, count: &Count| Self {
            packets: total.packets.wrapping_add(count.packets),
            bytes: total.bytes.wrapping_add(count.bytes),
        };
        counted.into_iter().fold(Self::default(), add)
    }
}

/// Every counter of the data plane since its maps were made.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Counters {
    /// Packets that were not dropped, by walk.
    pub walks: Vec<(Walk, Total)>,
    pub drops: Vec<(Reason, Total)>,
    /// Events that did not fit the ring buffer.
    pub events_lost: u64,
}

impl Counters {
    pub fn read(pins: &Pins) -> Result<Self, Error> {
        let walks: PerCpuArray<MapData, Count> = open(pins, map::WALK_COUNT)?;
        let reasons: PerCpuArray<MapData, Count> = open(pins, map::REASON_COUNT)?;
        let lost: Array<MapData, u64> = open(pins, map::EVENT_LOST)?;
        let mut counters = Self::default();
        for walk in Walk::ALL {
            let total = total(&walks, walk as u32, map::WALK_COUNT)?;
            counters.walks.push((walk, total));
        }
        for reason in Reason::ALL {
            let total = total(&reasons, *reason as u32, map::REASON_COUNT)?;
            counters.drops.push((*reason, total));
        }
        counters.events_lost = lost.get(&0, 0).map_err(failed(map::EVENT_LOST))?;
        Ok(counters)
    }
}

/// How full a map is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct MapUse {
    pub name: String,
    /// Entries that fit; bytes for a ring buffer.
    pub capacity: u32,
    /// Entries in it, unless the agent writes them and so knows better. Arrays are full from the start.
    pub entries: Option<u32>,
    /// Kernel memory, bytes, as the kernel accounts for it.
    pub bytes: u64,
}

/// Size and memory of every map.
pub fn map_uses(pins: &Pins, limits: &Limits) -> Result<Vec<MapUse>, Error> {
    let uses = spec::maps(limits).into_iter().map(|spec| {
        let data = MapData::from_pin(pins.map(spec.name)).map_err(failed(spec.name))?;
        let info = data.info().map_err(failed(spec.name))?;
        Ok(MapUse {
            name: spec.name.to_owned(),
            capacity: info.max_entries().saturating_sub(spec.for_probes),
            entries: entries(pins, &spec, info.max_entries())?,
            bytes: memory_of(data.fd().as_fd().as_raw_fd()).unwrap_or_default(),
        })
    });
    let mut uses = uses.collect::<Result<Vec<_>, Error>>()?;
    uses.extend(other_maps(pins));
    Ok(uses)
}

/// The maps that only the programs refer to, such as the flow cache. Those of the same name are added up.
fn other_maps(pins: &Pins) -> Vec<MapUse> {
    // Other checks report a program or a map that is missing.
    let programs =
        Program::all().filter_map(|it| ProgramInfo::from_pin(pins.program(program_name(it))).ok());
    let mut ids: BTreeSet<u32> = programs
        .filter_map(|program| program.map_ids().ok().flatten())
        .flatten()
        .collect();
    for listed in map::ALL
        .map(|name| MapInfo::from_pin(pins.map(name)))
        .iter()
        .flatten()
    {
        ids.remove(&listed.id());
    }
    let mut uses: Vec<MapUse> = ids.into_iter().filter_map(other_map).collect();
    uses.sort_by(|one, other| one.name.cmp(&other.name));
    uses.dedup_by(|one, sum| {
        let is_same = one.name == sum.name;
        if is_same {
            sum.capacity = sum.capacity.saturating_add(one.capacity);
            sum.entries = sum
                .entries
                .zip(one.entries)
                .map(|(a, b)| a.saturating_add(b));
            sum.bytes += one.bytes;
        }
        is_same
    });
    uses
}

fn other_map(id: u32) -> Option<MapUse> {
    let data = MapData::from_id(id).ok()?;
    let info = data.info().ok()?;
    let bytes = memory_of(data.fd().as_fd().as_raw_fd()).unwrap_or_default();
    let mut entries = info.max_entries();
    if !matches!(info.map_type(), Ok(MapType::Array | MapType::PerCpuArray)) {
        entries = 0;
        ByteMap::new(data).ok()?.visit(|_, _| entries += 1).ok()?;
    }
    Some(MapUse {
        name: String::from_utf8_lossy(info.name()).into_owned(),
        capacity: info.max_entries(),
        entries: Some(entries),
        bytes,
    })
}

fn entries(pins: &Pins, spec: &MapSpec, capacity: u32) -> Result<Option<u32>, Error> {
    if spec.name == map::FLOW {
        return flows::used(pins).map(Some);
    }
    if spec.is_array() || !spec.has_own_entries || !spec.has_entries() {
        return Ok(spec.is_array().then_some(capacity));
    }
    let mut count = 0;
    visit_bytes(pins, spec.name, |_, _| count += 1)?;
    Ok(Some(count))
}

fn total(
    counters: &PerCpuArray<MapData, Count>,
    index: u32,
    map: &'static str,
) -> Result<Total, Error> {
    let per_cpu = counters.get(&index, 0).map_err(failed(map))?;
    Ok(Total::of(per_cpu.iter()))
}

/// The memory of a map, which the kernel shows only in `fdinfo`.
fn memory_of(fd: i32) -> Option<u64> {
    // Files of `/proc` have no size; without a buffer for all of it, the text would come in many small pieces.
    let mut text = String::with_capacity(1024);
    let mut file = File::open(format!("/proc/thread-self/fdinfo/{fd}")).ok()?;
    file.read_to_string(&mut text).ok()?;
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("memlock:"))?;
    line.trim().parse().ok()
}

fn failed(map: &'static str) -> impl FnOnce(aya::maps::MapError) -> Error {
    error::failed("read", map)
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_reference_has_every_drop_reason() {
        let reasons = overlay_common::reason::Reason::ALL.iter();
        let rows = reasons.map(|it| format!("| `{}` | {} |\n", it.label(), it.hint()));
        let rows = rows.collect::<Vec<_>>().concat();

        let table = format!("\n| reason | meaning |\n|---|---|\n{rows}");

        overlay_files::manual::compare("packets.md", &table).unwrap();
    }
}
