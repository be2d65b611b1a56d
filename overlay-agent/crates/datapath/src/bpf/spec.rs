//! The definition of each map, and the name of a set of maps with these definitions.
//!
//! A later release may add maps, and may change the values of a map. A changed map gets a [`Conversion`], and
//! [`abi::VERSION`] is raised. The keys of a map never change: other keys make another map, with another name.

use std::{ffi::OsStr, mem::size_of};

use aya::maps::{MapInfo, MapType};
use overlay_common::{
    abi::{self, map},
    cache::PORT_WORDS,
    deadline::DEADLINES,
    flow::{
        Flow, FlowKey, Fragment, FragmentKey,
        quota::{self, COUNTERS, Pending, Queued},
    },
    lane::{History, LANES, Lane, PEERS, Watch},
    policy::{EPOCHS, LogEntry, LogKey},
    reason::REASON_CAPACITY,
    service::SLOTS,
    socket::{
        OriginalDestination, OriginalDestinationKey, SocketDestination, SocketDestinationKey,
    },
    switch::{Learned, StationKey},
    traffic::{Connections, TRAFFIC_SLOTS, TalkKey, TaskKey, Traffic},
    walk::{Count, WALK_CAPACITY},
};
use overlay_model::{Limits, UnderlayRoute};

use super::{Error, error::failed, maps::table_spec, processors, table_map::TableMap};
use crate::control::Table;

/// Entries of `LISTENER` for each one of `ENDPOINT`.
const LISTENERS: u32 = 4;

/// A change of a map's values: the first [`abi::VERSION`] with the new layout, and what makes a value of the new layout
/// from one of the layout before it.
pub(super) type Conversion = (u32, fn(&[u8]) -> Vec<u8>);

#[derive(Clone, Copy, Debug)]
pub(super) struct MapSpec {
    pub(super) name: &'static str,
    /// Whether programs write entries; otherwise only the agent does.
    pub(super) has_own_entries: bool,
    /// All changes of the values, the oldest first.
    pub(super) conversions: &'static [Conversion],
    kind: MapType,
    key_size: usize,
    value_size: usize,
    /// The capacity, if the agent sets it.
    pub(super) capacity: Option<u32>,
    /// How much of it is for the probes, beyond the configured limit.
    pub(super) for_probes: u32,
    /// The capacity in the object, if the agent relies on it.
    declared: Option<u32>,
}

impl MapSpec {
    /// A map that holds a table.
    pub(super) fn of<M: TableMap>(name: &'static str) -> Self {
        Self {
            has_own_entries: false,
            ..Self::new::<M::Key, M::Value>(name, M::KIND)
        }
    }

    pub(super) fn new<K, V>(name: &'static str, kind: MapType) -> Self {
        Self {
            name,
            has_own_entries: true,
            conversions: &[],
            kind,
            key_size: size_of::<K>(),
            value_size: size_of::<V>(),
            capacity: None,
            for_probes: 0,
            declared: None,
        }
    }

    fn sized(self, capacity: u32) -> Self {
        let capacity = Some(capacity);
        Self { capacity, ..self }
    }

    /// With room for the two endpoints that each of so many `nodes` has for its probes.
    fn sized_with_probes(self, limit: u32, nodes: u32) -> Self {
        let for_probes = nodes.saturating_mul(2);
        Self { for_probes, ..self }.sized(limit.saturating_add(for_probes))
    }

    /// A map that replaces its least recently used entries.
    fn lru<K, V>(name: &'static str, usual: u32) -> Self {
        Self::new::<K, V>(name, MapType::LruHash)
            .sized(processors::lru_capacity(usual, processors::present()))
    }

    fn declared(self, capacity: u32) -> Self {
        let declared = Some(capacity);
        Self { declared, ..self }
    }

    /// Whether the map has all its entries from the start.
    pub(super) fn is_array(&self) -> bool {
        matches!(self.kind, MapType::Array | MapType::PerCpuArray)
    }

    /// Whether entries that the kernel cannot hold replace the least recently used ones.
    pub(super) fn is_lru(&self) -> bool {
        self.kind == MapType::LruHash
    }

    /// Whether the map has entries that can be read.
    pub(super) fn has_entries(&self) -> bool {
        self.kind != MapType::RingBuf
    }

    /// Whether values that a release with this [`abi::VERSION`] wrote have the present layout.
    pub(super) fn has_layout_of(&self, version: u32) -> bool {
        self.conversions.iter().all(|(since, _)| *since <= version)
    }

    /// Makes a value of the present layout from one that a release with this [`abi::VERSION`] wrote.
    pub(super) fn convert(&self, mut value: Vec<u8>, version: u32) -> Vec<u8> {
        for (_, convert) in self
            .conversions
            .iter()
            .filter(|(since, _)| *since > version)
        {
            value = convert(&value);
        }
        value
    }

    /// Fails unless the map has this definition.
    pub(super) fn check(&self, info: &MapInfo) -> Result<(), Error> {
        let kind = info.map_type().map_err(failed("inspect", self.name))?;
        let mismatch = |what, actual: String, expected: String| Error::Mismatch {
            map: self.name,
            what,
            actual,
            expected,
        };
        if kind != self.kind {
            return Err(mismatch(
                "type",
                format!("{kind:?}"),
                format!("{:?}", self.kind),
            ));
        }
        let sizes = [
            ("key size", info.key_size(), Some(self.key_size as u32)),
            (
                "value size",
                info.value_size(),
                Some(self.value_size as u32),
            ),
            (
                "capacity",
                info.max_entries(),
                self.capacity.or(self.declared),
            ),
        ];
        for (what, actual, expected) in sizes {
            if let Some(expected) = expected
                && actual != expected
            {
                return Err(mismatch(what, actual.to_string(), expected.to_string()));
            }
        }
        Ok(())
    }
}

pub(super) fn maps(limits: &Limits) -> [MapSpec; map::ALL.len()] {
    let Limits {
        endpoints,
        routes,
        blocks,
        peers,
        networks,
        vips,
        ports,
        backends,
        slots,
        flows,
        new_flows,
        sockets,
    } = *limits;
    let addresses = routes.saturating_add(endpoints).saturating_add(vips);
    [
        table_spec(Table::Endpoint).sized_with_probes(endpoints, 1),
        table_spec(Table::Interface).sized_with_probes(endpoints, 1),
        table_spec(Table::Route).sized(routes),
        table_spec(Table::Block).sized_with_probes(blocks, peers),
        table_spec(Table::Peer).sized(peers),
        table_spec(Table::PeerAddress).sized(peers),
        table_spec(Table::Network).sized(networks),
        table_spec(Table::Node).declared(1),
        table_spec(Table::Vip).sized(vips),
        table_spec(Table::Port).sized(ports),
        table_spec(Table::Backend).sized(backends),
        table_spec(Table::Ring).sized(slots.div_ceil(SLOTS as u32)),
        MapSpec::new::<FlowKey, Flow>(map::FLOW, MapType::Hash).sized(flows),
        MapSpec::new::<u32, Queued>(map::FLOW_QUEUE, MapType::Array)
            .sized(quota::queue_length(flows, new_flows)),
        MapSpec::new::<u32, u32>(map::FLOW_USE, MapType::Array).declared(COUNTERS),
        MapSpec::new::<u32, Pending>(map::FLOW_PENDING, MapType::PerCpuArray).declared(1),
        MapSpec::new::<u32, u32>(map::FLOW_SEEN, MapType::Array).declared(1),
        MapSpec::lru::<FragmentKey, Fragment>(map::FRAGMENT, 4096),
        table_spec(Table::Transit).sized(endpoints),
        table_spec(Table::OwnAddress),
        // The host's own namespace has an entry, too.
        table_spec(Table::Namespace).sized(endpoints.saturating_add(1)),
        MapSpec::lru::<OriginalDestinationKey, OriginalDestination>(
            map::ORIGINAL_DESTINATION,
            sockets,
        ),
        MapSpec::new::<u32, Count>(map::REASON_COUNT, MapType::PerCpuArray)
            .declared(REASON_CAPACITY),
        MapSpec::new::<u32, Count>(map::WALK_COUNT, MapType::PerCpuArray).declared(WALK_CAPACITY),
        MapSpec::new::<(), ()>(map::EVENT, MapType::RingBuf),
        MapSpec::new::<u32, u64>(map::EVENT_LOST, MapType::Array).declared(1),
        MapSpec::new::<u32, Traffic>(map::TRAFFIC, MapType::PerCpuArray).declared(TRAFFIC_SLOTS),
        MapSpec::new::<u32, Traffic>(map::TRAFFIC_MORE, MapType::PerCpuHash)
            .sized(endpoints.saturating_add(networks)),
        MapSpec::lru::<TalkKey, Count>(map::TALK, 4096),
        MapSpec::new::<TaskKey, Connections>(map::CONNECTION, MapType::PerCpuHash)
            .sized(backends.saturating_add(vips).saturating_add(endpoints)),
        table_spec(Table::OwnRange),
        table_spec(Table::PortRange).sized(ports),
        table_spec(Table::Client).sized(ports),
        MapSpec::lru::<SocketDestinationKey, SocketDestination>(map::SOCKET_END, sockets),
        table_spec(Table::PeerDevice)
            .sized(peers.saturating_mul(UnderlayRoute::MAX_DEVICES as u32)),
        table_spec(Table::LocalMac).sized(endpoints),
        MapSpec::lru::<StationKey, Learned>(map::LEARNED, 16_384),
        MapSpec::lru::<u32, u64>(map::ANNOUNCED_MAC, 4096),
        table_spec(Table::Listener).sized(endpoints.saturating_mul(LISTENERS)),
        MapSpec::new::<(), ()>(map::MEMBERSHIP, MapType::RingBuf),
        MapSpec::new::<(), ()>(map::DNS_WANTED, MapType::RingBuf),
        MapSpec::new::<u32, u32>(map::CACHE_EPOCH, MapType::Array).declared(1),
        MapSpec::new::<u32, u32>(map::FLOW_EPOCH, MapType::Array),
        MapSpec::new::<u32, u64>(map::PORT_BITS, MapType::Array).declared(PORT_WORDS),
        MapSpec::new::<u32, u32>(map::CONTACTED, MapType::Array),
        table_spec(Table::Lan),
        table_spec(Table::Policy).sized(endpoints),
        table_spec(Table::Identity).sized(addresses),
        table_spec(Table::Rule).sized(routes),
        table_spec(Table::Ports).sized(routes),
        MapSpec::new::<u32, u32>(map::RULE_EPOCH, MapType::Array).declared(EPOCHS),
        MapSpec::lru::<LogKey, LogEntry>(map::FLOW_LOG, 16_384),
        MapSpec::new::<u32, u32>(map::TRIAL, MapType::PerCpuArray).declared(1),
        table_spec(Table::BridgePort).sized(endpoints),
        table_spec(Table::ReplyPath).sized(endpoints.saturating_mul(2)),
        table_spec(Table::Holder).sized(addresses),
        MapSpec::new::<u32, u64>(map::DEADLINE, MapType::Array).declared(DEADLINES),
        table_spec(Table::LocalTask).sized(backends),
        table_spec(Table::BackendStamp).sized(backends),
        MapSpec::new::<u32, Lane>(map::LANE, MapType::Array).declared(LANES),
        MapSpec::new::<u32, u32>(map::LANE_INDEX, MapType::Array),
        MapSpec::new::<u32, History>(map::LANE_PEER, MapType::Array).declared(PEERS),
        MapSpec::new::<u32, Watch>(map::LANE_WATCH, MapType::Array),
    ]
}

/// The name under which maps of these definitions are pinned.
pub(super) fn generation(limits: &Limits) -> String {
    let mut hash = Fnv::new();
    for spec in maps(limits) {
        hash.write(spec.name.as_bytes());
        hash.write(&(spec.kind as u32).to_be_bytes());
        for size in [spec.key_size as u32, spec.value_size as u32] {
            hash.write(&size.to_be_bytes());
        }
        let capacity = spec.capacity.or(spec.declared).unwrap_or_default();
        hash.write(&capacity.to_be_bytes());
    }
    format!("v{}-{}", abi::VERSION, hash.text())
}

/// The [`abi::VERSION`] in the name of a generation; `None` if it is no such name.
pub(super) fn version_in(name: &OsStr) -> Option<u32> {
    let (version, hash) = name.to_str()?.strip_prefix('v')?.split_once('-')?;
    let is_hash = hash.len() == 16 && u64::from_str_radix(hash, 16).is_ok();
    version.parse().ok().filter(|_| is_hash)
}

/// FNV-1a: unlike std's hashers it stays the same from one compiler to the next.
pub(super) struct Fnv(u64);

impl Fnv {
    pub(super) fn new() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }

    pub(super) fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        }
    }

    /// Sixteen hexadecimal digits.
    pub(super) fn text(&self) -> String {
        format!("{:016x}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: Limits = Limits {
        endpoints: 16,
        routes: 32,
        blocks: 8,
        peers: 4,
        networks: 2,
        vips: 4,
        ports: 4,
        backends: 8,
        slots: 64,
        flows: 16,
        new_flows: 16,
        sockets: 4096,
    };

    #[test]
    fn every_map_of_the_object_is_specified() {
        let mut specified = maps(&LIMITS).map(|spec| spec.name);
        let mut declared = map::ALL;
        specified.sort_unstable();
        declared.sort_unstable();

        assert_eq!(specified, declared);
    }

    #[test]
    fn another_capacity_is_another_generation() {
        let larger = Limits {
            routes: 33,
            ..LIMITS
        };

        assert_ne!(generation(&LIMITS), generation(&larger));
    }

    #[test]
    fn generations_are_distinguished_from_other_names() {
        let version = |name: &str| version_in(OsStr::new(name));

        assert_eq!(version(&generation(&LIMITS)), Some(abi::VERSION));
        assert_eq!(version("v7-0123456789abcdef"), Some(7));
        for other in ["links", "progs.debug", "v1-", "v-0123456789abcdef"] {
            assert_eq!(version(other), None, "{other}");
        }
    }

    const CONVERSIONS: &[Conversion] = &[
        (3, |old| [old, b"3"].concat()),
        (5, |old| [old, b"5"].concat()),
    ];

    #[test]
    fn a_value_passes_all_conversions_since_its_release() {
        let spec = MapSpec {
            conversions: CONVERSIONS,
            ..MapSpec::new::<u32, u32>("TEST", MapType::Hash)
        };

        for (version, converted, is_same) in [(2, "35", false), (3, "5", false), (5, "", true)] {
            assert_eq!(spec.convert(Vec::new(), version), converted.as_bytes());
            assert_eq!(spec.has_layout_of(version), is_same, "{version}");
        }
    }
}
