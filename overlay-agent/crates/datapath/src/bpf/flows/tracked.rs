//! Connections as the host's connection tracking must know them.

use std::net::{IpAddr, SocketAddr};

use overlay_common::{
    address::Address,
    flow::{FLOW_FORWARD, Flow, FlowKey, SCOPE_HOST},
};

use super::{Error, Flows};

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
