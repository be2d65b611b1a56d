//! Migrates the entries of earlier generations of maps.
//!
//! 1. [`fill`] copies all entries, while the earlier programs are still attached.
//! 2. The agent compares the tables with what they should hold, and attaches the new programs.
//! 3. [`complete`] copies what the earlier programs wrote meanwhile. Only then the earlier maps are removed.
//!
//! An entry that is there already is never overwritten, so each step can be repeated. An agent that is killed in step 1
//! leaves a generation without a note, which the next one removes. After a later end, the next agent continues.
//!
//! Flows must be complete at any moment: without its entry, a packet goes astray and ends the connection. So if
//! [`earlier_flows`] finds other flow tables, the new programs use both until step 3, which copies the flows. Then they
//! are loaded once more, without the earlier tables. That is why the layout of a flow never changes.

use std::{io, thread, time::Duration};

use aya::maps::{MapData, MapError, MapInfo};
use nix::libc;
use overlay_common::abi::map;
use overlay_model::Limits;
use tracing::{info, warn};

use super::{
    Error, Pins,
    error::{failed, map_errno},
    flows::earlier,
    spec::{self, MapSpec},
    syscall::{ByteMap, Write},
};

/// The result of copying one map.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Copied {
    new: usize,
    /// Entries that did not fit.
    left_out: usize,
}

/// The generation whose flow tables the programs have to use as well.
pub(super) fn earlier_flows(pins: &Pins) -> Result<Option<Pins>, Error> {
    let id = |pins: &Pins| {
        MapInfo::from_pin(pins.map(map::FLOW))
            .ok()
            .map(|info| info.id())
    };
    let mut earlier = pins.earlier()?.into_iter();
    Ok(earlier.find(|earlier| id(earlier) != id(pins)))
}

/// Copies all entries of the earlier generations, but no flows: the programs find them there. Fails if a map has no space
/// for them.
pub(super) fn fill(pins: &Pins, limits: &Limits) -> Result<(), Error> {
    for spec in spec::maps(limits).into_iter().filter(|spec| !is_flow(spec)) {
        for earlier in pins.earlier()? {
            let copied = copy_map(&spec, &earlier, pins)?;
            if copied.left_out > 0 && !spec.is_lru() && spec.name != map::CONNECTION {
                return Err(Error::MapTooSmall {
                    map: spec.name,
                    left_out: copied.left_out,
                });
            }
            report(&spec, copied);
        }
    }
    Ok(())
}

/// Copies the entries that the programs of earlier generations have written since [`fill`], and removes these
/// generations. None of their programs may be attached any more.
pub(super) fn complete(pins: &Pins, limits: &Limits) -> Result<(), Error> {
    for from in pins.earlier()? {
        if !from.map(map::FLOW).exists() {
            continue;
        }
        let left_out = earlier::copy_flows(&from, pins, limits.flows)?;
        if left_out > 0 {
            warn!(
                left_out,
                "the flow table is too small for all connections; consider increasing datapath.limits.flows"
            );
        }
    }
    for spec in spec::maps(limits)
        .iter()
        .filter(|spec| spec.has_own_entries && !is_flow(spec))
    {
        for earlier in pins.earlier()? {
            report(spec, copy_map(spec, &earlier, pins)?);
        }
    }
    pins.drop_other_generations()
}

/// Peers with 0.7.0 send TCP to containers' addresses without a tunnel for as long as the earlier programs return their probes. This
/// ends that, and waits for the peers, because the new programs would leave such packets to the host.
pub(super) fn end_direct_routing(pins: &Pins) -> Result<(), Error> {
    const SUBNETS: &str = "DIRECT_SUBNET";
    /// In a value of that map, the number that is not 0 once the subnet is closed.
    const CLOSED: usize = 36;
    const LEASE: Duration = Duration::from_secs(3);

    let close = |earlier: &Pins| {
        let map = ByteMap::new(MapData::from_pin(earlier.map(SUBNETS))?)?;
        let (mut key, mut has_any) = (map.key_after(None)?, false);
        while let Some(present) = key {
            if let Some(mut value) = map.get(&present)?.filter(|it| it.len() > CLOSED) {
                (value[CLOSED], has_any) = (1, true);
                map.put(&present, &value, Write::Any)?;
            }
            key = map.key_after(Some(&present))?;
        }
        Ok(has_any)
    };
    for earlier in pins.earlier()?.iter().filter(|it| it.map(SUBNETS).exists()) {
        if close(earlier).map_err(failed("close", SUBNETS))? {
            info!("waiting for the other nodes to end direct routing");
            thread::sleep(LEASE);
        }
    }
    Ok(())
}

fn is_flow(map: &MapSpec) -> bool {
    [map::FLOW, map::FLOW_QUEUE].contains(&map.name)
}

fn report(spec: &MapSpec, copied: Copied) {
    let Copied { new, left_out } = copied;
    if left_out > 0 {
        warn!(
            map = spec.name,
            left_out,
            "map is too small for all entries of the previous one; consider increasing its size in \
                 datapath.limits"
        );
    } else if new > 0 {
        info!(map = spec.name, entries = new, "migrated map entries");
    }
}

fn copy_map(spec: &MapSpec, from: &Pins, to: &Pins) -> Result<Copied, Error> {
    let Some(version) = from.version().filter(|_| spec.has_entries()) else {
        return Ok(Copied::default());
    };
    let copy = || {
        let open = |pins: &Pins| MapData::from_pin(pins.map(spec.name));
        let (from, to) = (open(from)?, open(to)?);
        if from.info()?.id() == to.info()?.id() {
            return Ok(Copied::default());
        }
        let capacity = to.info()?.max_entries() as usize;
        let mut copied = copy_entries(spec, version, &ByteMap::new(from)?, &ByteMap::new(to)?)?;
        if spec.is_lru() {
            copied.left_out = copied.new.saturating_sub(capacity);
        }
        Ok(copied)
    };
    match copy() {
        // The earlier release had no such map.
        Err(error) if map_errno(&error) == Some(libc::ENOENT) => Ok(Copied::default()),
        copied => copied.map_err(failed("migrate the entries of", spec.name)),
    }
}

/// Copies the entries that `to` lacks from a map of a release with this version. In an array, zeros are no entry.
fn copy_entries(
    spec: &MapSpec,
    version: u32,
    from: &ByteMap,
    to: &ByteMap,
) -> Result<Copied, MapError> {
    let mut copied = Copied::default();
    let mut key = from.key_after(None)?;
    while let Some(present) = key {
        if let Some(value) = from.get(&present)? {
            let is_missing = !spec.is_array()
                || is_entry(&value) && !to.get(&present)?.is_some_and(|value| is_entry(&value));
            let write = if spec.is_array() {
                Write::Any
            } else {
                Write::OnlyNew
            };
            if is_missing {
                copied.add(to.put(&present, &spec.convert(value, version), write))?;
            }
        }
        key = from.key_after(Some(&present))?;
    }
    Ok(copied)
}

fn is_entry(value: &[u8]) -> bool {
    value.iter().any(|byte| *byte != 0)
}

impl Copied {
    fn add(&mut self, written: io::Result<()>) -> io::Result<()> {
        match written {
            Ok(()) => self.new += 1,
            Err(error) => match error.raw_os_error() {
                Some(libc::EEXIST) => {}
                Some(libc::E2BIG | libc::ENOSPC) => self.left_out += 1,
                _ => return Err(error),
            },
        }
        Ok(())
    }
}

/// These make maps in the kernel, which takes root.
#[cfg(test)]
mod tests {
    use aya::maps::MapType;

    use super::*;
    use crate::bpf::spec::Conversion;

    const VERSION: u32 = 2;

    /// Makes six bytes of four.
    const CONVERSIONS: &[Conversion] = &[(VERSION + 1, |old| [old, b"++"].concat())];

    fn map(kind: MapType, value_size: u32, capacity: u32) -> ByteMap {
        const NO_PREALLOC: u32 = 1;
        let flags = if kind == MapType::LpmTrie {
            NO_PREALLOC
        } else {
            0
        };
        let map = aya_obj::Map::new_from_params(kind as u32, 8, value_size, capacity, flags);
        let data = MapData::create(map, "takeover", None).expect("making a map takes root");
        ByteMap::new(data).expect("its sizes")
    }

    fn array(kind: MapType, capacity: u32) -> ByteMap {
        let map = aya_obj::Map::new_from_params(kind as u32, 4, 8, capacity, 0);
        let data = MapData::create(map, "takeover", None).expect("making a map takes root");
        ByteMap::new(data).expect("its sizes")
    }

    fn key(number: u64) -> [u8; 8] {
        number.to_ne_bytes()
    }

    fn put(map: &ByteMap, key: &[u8], value: &[u8]) {
        map.put(key, value, Write::Any).expect("an entry");
    }

    fn copy(spec: &MapSpec, from: &ByteMap, to: &ByteMap) -> Copied {
        copy_entries(spec, VERSION, from, to).expect("a copy")
    }

    #[test]
    #[ignore = "needs root"]
    fn values_of_another_layout_are_converted() {
        let mut spec = MapSpec::new::<u64, [u8; 6]>("TEST", MapType::Hash);
        spec.conversions = CONVERSIONS;
        let (from, to) = (map(MapType::Hash, 4, 8), map(MapType::Hash, 6, 4));
        put(&from, &key(1), b"one!");
        put(&from, &key(2), b"two!");
        put(&to, &key(2), b"newer!");

        let copied = copy(&spec, &from, &to);

        assert_eq!(
            copied,
            Copied {
                new: 1,
                left_out: 0
            }
        );
        assert_eq!(to.get(&key(1)).unwrap().unwrap(), b"one!++");
        assert_eq!(to.get(&key(2)).unwrap().unwrap(), b"newer!");
        assert_eq!(copy(&spec, &from, &to), Copied::default(), "once is enough");
    }

    #[test]
    #[ignore = "needs root"]
    fn omitted_entries_are_counted() {
        let (from, to) = (map(MapType::Hash, 4, 8), map(MapType::Hash, 4, 2));
        (0..5).for_each(|number| put(&from, &key(number), b"full"));

        let copied = copy(&MapSpec::new::<u64, u32>("TEST", MapType::Hash), &from, &to);

        assert_eq!(
            copied,
            Copied {
                new: 2,
                left_out: 3
            }
        );
    }

    #[test]
    #[ignore = "needs root"]
    fn prefixes_of_all_lengths_are_copied() {
        let prefix = |length: u32, address: [u8; 4]| {
            let mut key = length.to_ne_bytes().to_vec();
            key.extend(address);
            key
        };
        let (from, to) = (map(MapType::LpmTrie, 4, 8), map(MapType::LpmTrie, 4, 16));
        let prefixes = [
            (prefix(8, [10, 0, 0, 0]), b"wide"),
            (prefix(24, [10, 0, 0, 0]), b"near"),
            (prefix(32, [10, 0, 0, 1]), b"host"),
        ];
        for (prefix, value) in &prefixes {
            put(&from, prefix, *value);
        }

        let copied = copy(
            &MapSpec::new::<u64, u32>("TEST", MapType::LpmTrie),
            &from,
            &to,
        );

        assert_eq!(copied.new, 3);
        for (prefix, value) in &prefixes {
            assert_eq!(to.get(prefix).unwrap().unwrap(), *value);
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn counters_of_all_cpus_are_copied_unless_they_have_begun_to_count() {
        let (from, to) = (
            array(MapType::PerCpuArray, 2),
            array(MapType::PerCpuArray, 4),
        );
        let [first, second] = [0_u32, 1].map(u32::to_ne_bytes);
        let zeros = from.get(&first).unwrap().unwrap();
        let counted: Vec<u8> = (1..=zeros.len()).map(|byte| byte as u8 | 1).collect();
        put(&from, &first, &counted);
        put(&from, &second, &counted);
        let newer = vec![9; zeros.len()];
        put(&to, &second, &newer);

        let copied = copy(
            &MapSpec::new::<u32, u64>("TEST", MapType::PerCpuArray),
            &from,
            &to,
        );

        assert_eq!(
            copied,
            Copied {
                new: 1,
                left_out: 0
            }
        );
        assert_eq!(to.get(&first).unwrap().unwrap(), counted);
        assert_eq!(to.get(&second).unwrap().unwrap(), newer);
    }
}
