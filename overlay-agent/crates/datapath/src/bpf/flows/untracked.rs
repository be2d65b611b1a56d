//! Connections with the outside whose packets have skipped the host's connection tracking.

use std::net::{IpAddr, SocketAddr};

use overlay_common::{
    address::Address,
    flow::{FLOW_FORWARD, Flow, FlowKey, SCOPE_HOST, progress::ConnState},
};

use super::{super::takeover::earlier_flows, Error, Flows, expiry::connections};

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
    fn of(key: &FlowKey, flow: &Flow) -> Option<Self> {
        if flow.kind != FLOW_FORWARD || key.vni() != SCOPE_HOST {
            return None;
        }
        let end = |address: Address, port| {
            SocketAddr::new(IpAddr::from(address), u16::from_be_bytes(port))
        };
        let from = end(key.source, key.source_port);
        let to = end(key.destination, key.destination_port);
        let (client, server, source) = if flow.is_legacy_masquerade() {
            (end(flow.server_address, flow.server_port), from, Some(to))
        } else if flow.is_through_host() {
            return None;
        } else {
            (from, to, None)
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
    /// The open connections on the direct path, and those that 0.3.0 has carried to the outside.
    pub fn untracked(&self) -> Result<Vec<HostConnection>, Error> {
        let mut entries = self.entries()?;
        if let Some(earlier) = earlier_flows(&self.pins)? {
            entries.extend(Self::open(&earlier)?.entries()?);
        }
        let open = connections(&entries)
            .into_iter()
            .filter(|it| it.conn_state() != ConnState::Ended);
        Ok(open
            .filter_map(|it| HostConnection::of(it.first.0, it.first.1))
            .collect())
    }
}
