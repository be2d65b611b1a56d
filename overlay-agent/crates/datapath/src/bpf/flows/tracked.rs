//! Connections as the host's connection tracking must know them.

use std::net::{IpAddr, SocketAddr};

use aya::maps::{Array, MapData};
use overlay_common::{
    abi::map,
    address::Address,
    flow::{FLOW_FORWARD, Flow, FlowKey, SCOPE_HOST, check},
};

use super::{
    super::{error::failed, maps::open},
    Error, Flows, Pins, now,
};

/// The key of a connection whose packet the kernel could not place.
#[derive(Clone, Copy, Debug)]
pub struct Untracked(pub(in crate::bpf) FlowKey);

/// A connection with the addresses of its first packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HostConnection {
    pub protocol: u8,
    pub client: SocketAddr,
    pub server: SocketAddr,
    /// What the server sees of a container; `None` if it is a published port.
    pub source: Option<SocketAddr>,
}

impl HostConnection {
    /// `None` if the host's kernel has nothing to do with it.
    pub(super) fn of(key: &FlowKey, flow: &Flow) -> Option<Self> {
        let end = |address: Address, port| {
            SocketAddr::new(IpAddr::from(address), u16::from_be_bytes(port))
        };
        let from = end(key.source, key.source_port);
        let to = end(key.destination, key.destination_port);
        let new = end(flow.address, flow.port);
        let (client, server, source) = match (flow.is_outside(), flow.kind == FLOW_FORWARD) {
            (true, true) => (new, from, Some(to)),
            (true, false) => (from, to, Some(new)),
            (false, true) if key.vni() == SCOPE_HOST => (from, to, None),
            (false, _) => return None,
        };
        Some(Self {
            protocol: key.protocol(),
            client,
            server,
            source,
        })
    }
}

/// Makes the next packet of every connection to the outside pass the host's kernel.
pub fn recheck_outside(pins: &Pins) -> Result<(), Error> {
    set_time(pins, check::CHANGED, now()?)
}

/// Lets the programs take over new connections to the outside for so many seconds from now.
pub fn attend_outside(pins: &Pins, seconds: u32) -> Result<(), Error> {
    set_time(pins, check::UNATTENDED, now()? + seconds)
}

fn set_time(pins: &Pins, index: u32, second: u32) -> Result<(), Error> {
    let mut times: Array<MapData, u32> = open(pins, map::OUTSIDE_TIME)?;
    (times.set(index, second, 0)).map_err(failed("write", map::OUTSIDE_TIME))
}

impl Flows {
    /// `None` if its entry is gone.
    pub fn host_connection(
        &self,
        Untracked(key): Untracked,
    ) -> Result<Option<HostConnection>, Error> {
        Ok(self
            .get(&key)?
            .and_then(|flow| HostConnection::of(&key, &flow)))
    }
}
