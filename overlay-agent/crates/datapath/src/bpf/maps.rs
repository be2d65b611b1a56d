//! The maps that hold the tables, opened once and typed.

use std::{fmt, net::IpAddr};

use aya::maps::{Array, HashMap, LpmTrie, Map, MapData, MapError};
use ipnet::IpNet;
use nix::libc;
use overlay_common::{
    abi::map,
    address::Address,
    endpoint::{Endpoint, EndpointKey},
    interface::Interface,
    network::Network,
    node::Node,
    peer::{Peer, PeerDeviceKey},
    policy::{BridgePort, Identity, Policy, PortsKey, RuleKey},
    reply::{ReplyKey, ReplyPath},
    route::{BlockKey, Route},
    service::{Backend, ClientKey, Port, PortKey, PortRange, PortRangeKey, Slots, TaskKey, Vip},
    socket::Namespace,
    switch::{ListenerKey, StationKey},
};
use overlay_model::Vni;
use zerocopy::FromBytes;

use super::{
    Error, Pins,
    codec::Codec,
    error::{self, map_errno},
    spec::MapSpec,
    syscall::ByteMap,
    table_map::TableMap,
};
use crate::control::{Key, Row, Table};

/// Declares the maps that hold the tables, each as `Table => field: type = name`.
macro_rules! define_maps {
    ($($table:ident => $field:ident: $map:ty = $name:expr,)+) => {
        pub(super) struct Maps {
            $($field: $map,)+
        }

        impl Maps {
            pub(super) fn open(pins: &Pins) -> Result<Self, Error> {
                Ok(Self {
                    $($field: open(pins, $name)?,)+
                })
            }

            pub(super) fn put(&mut self, row: &Row) -> Result<(), Error> {
                if let Row::Endpoint(place, entry) = row {
                    let key = place.encode();
                    let value = entry.encode().belonging_to(&key);
                    let written = self.endpoint.write(&key, &value);
                    return written.map_err(failed("write", Table::Endpoint));
                }
                let written = match row {
                    $(Row::$table(key, entry) => self.$field.write(&key.encode(), &entry.encode()),)+
                };
                written.map_err(failed("write", row.key().table()))
            }

            /// Removes one entry; it is no error if there is none.
            pub(super) fn remove(&mut self, key: &Key) -> Result<(), Error> {
                let removed = match key {
                    $(Key::$table(key) => self.$field.clear(&key.encode()),)+
                };
                match removed {
                    Err(error) if map_errno(&error) == Some(libc::ENOENT) => Ok(()),
                    result => result.map_err(failed("clear", key.table())),
                }
            }

            pub(super) fn get(&self, key: &Key) -> Result<Option<Row>, Error> {
                let found = match key {
                    $(Key::$table(key) => self.$field.lookup(&key.encode()).map(|value| {
                        Some(Row::$table(*key, Codec::decode(value?)?))
                    }),)+
                };
                found.map_err(failed("read", key.table()))
            }

            /// Visits every valid entry of a table; returns how many are invalid.
            pub(super) fn rows(&self, table: Table, visit: &mut dyn FnMut(Row)) -> Result<u64, Error> {
                let invalid = match table {
                    $(Table::$table => self.$field.visit(Row::$table, visit).map(|keys| keys.len()),)+
                };
                Ok(invalid.map_err(failed("read", table))? as u64)
            }

            /// Removes every invalid entry of a table; returns how many there were.
            pub(super) fn purge(&mut self, table: Table) -> Result<u64, Error> {
                let purged = match table {
                    $(Table::$table => self.$field.purge(Row::$table),)+
                };
                purged.map_err(failed("clear", table))
            }
        }

        /// The definition of the map that holds a table.
        pub(super) fn table_spec(table: Table) -> MapSpec {
            match table {
                $(Table::$table => MapSpec::of::<$map>($name),)+
            }
        }
    };
}

define_maps! {
    Peer => peer: HashMap<MapData, u32, Peer> = map::PEER,
    PeerAddress => peer_address: HashMap<MapData, Address, u32> = map::PEER_BY_ADDR,
    PeerDevice => peer_device: HashMap<MapData, PeerDeviceKey, u32> = map::PEER_DEVICE,
    Network => network: HashMap<MapData, u32, Network> = map::NETWORK,
    Route => route: HashMap<MapData, EndpointKey, Route> = map::ROUTE,
    Block => block: LpmTrie<MapData, BlockKey, Route> = map::BLOCK,
    BackendStamp => backend_stamp: HashMap<MapData, u32, u32> = map::BACKEND_STAMP,
    Backend => backend: HashMap<MapData, u32, Backend> = map::BACKEND,
    LocalTask => local_task: HashMap<MapData, TaskKey, u32> = map::LOCAL_TASK,
    Ring => ring: Array<MapData, Slots> = map::RING,
    Ports => ports: LpmTrie<MapData, PortsKey, u32> = map::RULE_PORTS,
    Rule => rule: LpmTrie<MapData, RuleKey, u64> = map::RULE,
    Identity => identity: HashMap<MapData, EndpointKey, Identity> = map::IDENTITY,
    Holder => holder: HashMap<MapData, EndpointKey, u32> = map::HOLDER,
    BridgePort => bridge_port: HashMap<MapData, u32, BridgePort> = map::BRIDGE_PORT,
    Policy => policy: HashMap<MapData, u32, Policy> = map::POLICY,
    Interface => interface: HashMap<MapData, u32, Interface> = map::INTERFACE,
    Endpoint => endpoint: HashMap<MapData, EndpointKey, Endpoint> = map::ENDPOINT,
    LocalMac => station: HashMap<MapData, StationKey, u32> = map::STATION,
    Listener => listener: HashMap<MapData, ListenerKey, u32> = map::LISTENER,
    OwnAddress => own_address: HashMap<MapData, Address, u32> = map::OWN_ADDRESS,
    OwnRange => own_range: LpmTrie<MapData, BlockKey, u32> = map::OWN_RANGE,
    Lan => lan: LpmTrie<MapData, BlockKey, u32> = map::LAN,
    Port => port: HashMap<MapData, PortKey, Port> = map::PORT,
    PortRange => port_range: LpmTrie<MapData, PortRangeKey, PortRange> = map::PORT_RANGE,
    Client => client: LpmTrie<MapData, ClientKey, u32> = map::CLIENT,
    Vip => vip: HashMap<MapData, EndpointKey, Vip> = map::VIP,
    Transit => transit: HashMap<MapData, Address, EndpointKey> = map::TRANSIT,
    Node => node: Array<MapData, Node> = map::NODE,
    Namespace => namespace: HashMap<MapData, u64, Namespace> = map::NAMESPACE,
    ReplyPath => reply_path: HashMap<MapData, ReplyKey, ReplyPath> = map::REPLY_PATH,
}

// aya's `Array` does not implement `Debug`.
impl fmt::Debug for Maps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Maps").finish_non_exhaustive()
    }
}

impl Maps {
    /// The longest block that contains an address, as the programs look it up.
    pub(super) fn block_around(&self, vni: Vni, address: IpAddr) -> Result<Option<Row>, Error> {
        let longest = IpNet::from(address).max_prefix_len();
        for length in (0..=longest).rev() {
            let block = IpNet::new(address, length).map(|block| block.trunc());
            let Ok(block) = block else { continue };
            if let Some(row) = self.get(&Key::Block((vni, block)))? {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }
}

/// The name of the map that holds a table.
pub fn map_name(table: Table) -> &'static str {
    table_spec(table).name
}

/// Opens a pinned map as what it should be.
pub(super) fn open<M>(pins: &Pins, map: &'static str) -> Result<M, Error>
where
    M: TryFrom<Map, Error = MapError>,
{
    MapData::from_pin(pins.map(map))
        .and_then(Map::from_map_data)
        .and_then(M::try_from)
        .map_err(error::failed("open", map))
}

fn failed(operation: &'static str, table: Table) -> impl FnOnce(MapError) -> Error {
    error::failed(operation, map_name(table))
}

/// Visits all entries of a pinned hash or array, as bytes.
pub(super) fn visit_bytes(
    pins: &Pins,
    map: &'static str,
    look: impl FnMut(&[u8], &[u8]),
) -> Result<(), Error> {
    let visit = || Ok(ByteMap::new(MapData::from_pin(pins.map(map))?)?.visit(look)?);
    visit().map_err(error::failed("read", map))
}

/// The same by their types. Of a map per CPU, it shows the first CPU's values.
pub(super) fn visit<K: FromBytes, V: FromBytes>(
    pins: &Pins,
    map: &'static str,
    mut look: impl FnMut(K, V),
) -> Result<(), Error> {
    visit_bytes(pins, map, |key, value| {
        if let (Ok(key), Ok((value, _))) = (K::read_from_bytes(key), V::read_from_prefix(value)) {
            look(key, value);
        }
    })
}
