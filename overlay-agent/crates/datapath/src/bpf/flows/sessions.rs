//! Connections of an endpoint with a policy that the programs have not seen begin. The rules decide about each at its next
//! packet.

use std::net::SocketAddr;

use aya::maps::{Array, MapData};
use overlay_common::{
    abi::map,
    flow::{FLOW_NO_NAT, Flow, FlowKey, progress::OPEN},
    policy::{SESSION_EXEMPT, SESSION_INBOUND, SESSION_KNOWN, SESSION_UNLOGGED},
};
use overlay_model::{Attachment, Protocol};
use zerocopy::FromZeros as _;

use super::{
    super::{error::failed, maps::open},
    Error, Flows, Write, now,
};

/// Who has opened a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Opener {
    Endpoint,
    Peer,
    /// A client of a published port.
    Client,
}

/// The entry of a connection that is not translated.
pub(super) fn direct(ifindex: u32, session: u8, (state, seen): (u8, u32)) -> Flow {
    Flow {
        kind: FLOW_NO_NAT,
        location: ifindex,
        state: state << 4 | state,
        last_seen: seen,
        session,
        ..Flow::new_zeroed()
    }
}

impl Flows {
    /// False if the table is full.
    pub fn register(
        &mut self,
        (endpoint, protocol): (&Attachment, Protocol),
        (own, peer): (SocketAddr, SocketAddr),
        opener: Opener,
    ) -> Result<bool, Error> {
        let is_inside = endpoint.addresses().any(|address| address == own.ip());
        let scope = if is_inside {
            FlowKey::scope(endpoint.vni.into(), protocol.number())
        } else {
            FlowKey::interface_scope(endpoint.host_ifindex, protocol.number())
        };
        let key = FlowKey {
            source: own.ip().into(),
            destination: peer.ip().into(),
            scope,
            source_port: own.port().to_be_bytes(),
            destination_port: peer.port().to_be_bytes(),
        };
        let session = match opener {
            Opener::Endpoint => SESSION_KNOWN | SESSION_UNLOGGED,
            Opener::Peer => SESSION_KNOWN | SESSION_UNLOGGED | SESSION_INBOUND,
            Opener::Client => SESSION_KNOWN | SESSION_EXEMPT | SESSION_INBOUND,
        };
        if self.set_session(&key, session)? {
            return Ok(true);
        }
        self.expect()?;
        self.put(
            &key,
            &direct(endpoint.host_ifindex, session, (OPEN, now()?)),
            Write::OnlyNew,
        )
    }

    /// Whether the connection has an entry. It keeps a session that it has.
    fn set_session(&mut self, key: &FlowKey, session: u8) -> Result<bool, Error> {
        let Some(flow) = self.get(key)? else {
            return Ok(false);
        };
        if flow.session == 0 {
            self.put(
                key,
                &Flow {
                    session,
                    allowed: 0,
                    ..flow
                },
                Write::OnlyPresent,
            )?;
        }
        Ok(true)
    }

    /// Lets the programs look into the table.
    fn expect(&self) -> Result<(), Error> {
        let mut seen: Array<MapData, u32> = open(&self.pins, map::FLOW_SEEN)?;
        seen.set(0, 1, 0).map_err(failed("write", map::FLOW_SEEN))
    }
}
