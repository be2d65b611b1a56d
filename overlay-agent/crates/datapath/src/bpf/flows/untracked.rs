//! Connections with the outside whose packets have skipped the host's connection tracking.

use std::net::{IpAddr, SocketAddr};

use overlay_common::{
    address::Address,
    flow::{FLOW_FORWARD, Flow, FlowKey, SCOPE_HOST, progress::ConnState},
};

use super::{Error, Flows, expiry::connections};

/// A connection with the addresses of its first packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct HostConnection {
    pub protocol: u8,
    pub client: SocketAddr,
    pub server: SocketAddr,
}

impl HostConnection {
    fn of(key: &FlowKey, flow: &Flow) -> Option<Self> {
        if flow.kind != FLOW_FORWARD || key.vni() != SCOPE_HOST || flow.is_through_host() {
            return None;
        }
        let end = |address: Address, port| {
            SocketAddr::new(IpAddr::from(address), u16::from_be_bytes(port))
        };
        Some(Self {
            protocol: key.protocol(),
            client: end(key.source, key.source_port),
            server: end(key.destination, key.destination_port),
        })
    }
}

impl Flows {
    /// The open connections on the direct path.
    pub fn untracked(&self) -> Result<Vec<HostConnection>, Error> {
        let entries = self.entries()?;
        let open = connections(&entries)
            .into_iter()
            .filter(|it| it.conn_state() != ConnState::Ended);
        Ok(open
            .filter_map(|it| HostConnection::of(it.first.0, it.first.1))
            .collect())
    }
}
