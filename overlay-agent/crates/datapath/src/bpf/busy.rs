//! `LIBERAL`: containers' TCP connections to the outside that the programs want to cache.

use std::net::SocketAddr;

use aya::maps::{HashMap, MapData, MapError};
use nix::libc;
use overlay_common::{abi::map, cache::Liberal, flow::FlowKey};

use super::{Error, Pins, error::map_errno, maps::open, table_map::found};

/// `BPF_EXIST`: the programs remove an entry when a new connection has its addresses and ports.
const ONLY_REPLACE: u64 = 2;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct BusyConnection(pub(super) FlowKey);

impl BusyConnection {
    /// The container, with its transit address.
    pub fn client(&self) -> SocketAddr {
        SocketAddr::new(self.0.source.into(), u16::from_be_bytes(self.0.source_port))
    }

    pub fn server(&self) -> SocketAddr {
        SocketAddr::new(
            self.0.destination.into(),
            u16::from_be_bytes(self.0.destination_port),
        )
    }
}

#[derive(Debug)]
pub struct BusyConnections {
    table: HashMap<MapData, FlowKey, Liberal>,
}

impl BusyConnections {
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        open(pins, map::LIBERAL).map(|table| Self { table })
    }

    /// All connections, each with whether it may be cached.
    pub fn list(&self) -> Result<Vec<(BusyConnection, bool)>, Error> {
        let entries = self.table.iter().map(|entry| {
            let (key, state) = entry.map_err(failed("list"))?;
            Ok((BusyConnection(key), state.is_granted != 0))
        });
        entries.collect()
    }

    /// Lets the programs cache a connection.
    pub fn grant(&mut self, connection: BusyConnection) -> Result<(), Error> {
        let Some(state) = found(self.table.get(&connection.0, 0)).map_err(failed("read"))? else {
            return Ok(());
        };
        let granted = Liberal {
            is_granted: 1,
            ..state
        };
        unless_gone(self.table.insert(connection.0, granted, ONLY_REPLACE)).map_err(failed("write"))
    }

    pub fn remove(&mut self, connection: BusyConnection) -> Result<(), Error> {
        unless_gone(self.table.remove(&connection.0)).map_err(failed("clear"))
    }
}

fn unless_gone(result: Result<(), MapError>) -> Result<(), MapError> {
    match result {
        Err(error) if map_errno(&error) == Some(libc::ENOENT) => Ok(()),
        result => result,
    }
}

fn failed(operation: &'static str) -> impl FnOnce(MapError) -> Error {
    move |source| Error::Map {
        operation,
        map: map::LIBERAL,
        source,
    }
}
