//! The original destinations of redirected sockets (pinned as `BELIEVED`). The kernel evicts
//! the least recently used entries.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use aya::maps::{self, MapData, MapError};
use overlay_common::{
    abi::map,
    socket::{OriginalDestination, OriginalDestinationKey},
};

use super::{Error, Pins, error::failed, maps::open};

/// A socket that was redirected to a task.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct RedirectedSocket {
    /// The kernel's cookie of the socket.
    pub cookie: u64,
    /// The real destination.
    pub peer: SocketAddr,
    /// The number of the task.
    pub backend: u32,
}

#[derive(Debug)]
pub struct RedirectedSockets {
    table: maps::HashMap<MapData, OriginalDestinationKey, OriginalDestination>,
}

impl RedirectedSockets {
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        let table = open(pins, map::ORIGINAL_DESTINATION)?;
        Ok(Self { table })
    }

    /// The sockets that were redirected to these backends. Some may be closed already.
    pub fn redirected_to(&self, backends: &BTreeSet<u32>) -> Result<Vec<RedirectedSocket>, Error> {
        let mut sockets = Vec::new();
        for key in self.table.keys() {
            let key = key.map_err(failed("list", map::ORIGINAL_DESTINATION))?;
            let original = match self.table.get(&key, 0) {
                Ok(original) => original,
                Err(MapError::KeyNotFound) => continue,
                Err(error) => return Err(failed("read", map::ORIGINAL_DESTINATION)(error)),
            };
            if backends.contains(&original.backend) {
                sockets.push(RedirectedSocket {
                    cookie: key.socket,
                    peer: SocketAddr::new(IpAddr::from(key.address), u16::from_be_bytes(key.port)),
                    backend: original.backend,
                });
            }
        }
        Ok(sockets)
    }
}
