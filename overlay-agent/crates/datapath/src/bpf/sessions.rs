//! `SESSION` and `SESSION_NEW`: the connections of endpoints that have a policy.

use std::{collections::BTreeSet, net::SocketAddr};

use aya::maps::{HashMap, MapData};
use overlay_common::{
    abi::map,
    policy::{
        Policy, SESSION_ANSWERED, SESSION_CLOSING, SESSION_EXEMPT, SESSION_INBOUND,
        SESSION_UNLOGGED, Session, SessionKey,
    },
};
use overlay_model::{FlowTimeouts, Protocol};

use super::{
    Error, Pins,
    flows::{failed, get, now, remove, timeout, visit},
    maps::open,
};

/// Who has opened a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Opener {
    Endpoint,
    Peer,
    /// A client of a published port.
    Client,
}

#[derive(Debug)]
pub struct Sessions {
    open: HashMap<MapData, SessionKey, Session>,
    passing: HashMap<MapData, SessionKey, Session>,
    policies: HashMap<MapData, u32, Policy>,
    /// Host ends with sessions that had no policy at the last sweep.
    unused: BTreeSet<u32>,
}

impl Sessions {
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        Ok(Self {
            open: open(pins, map::SESSION)?,
            passing: open(pins, map::SESSION_NEW)?,
            policies: open(pins, map::POLICY)?,
            unused: BTreeSet::new(),
        })
    }

    /// Adds a connection that the programs have not seen begin. The rules decide about it at its next packet.
    pub fn register(
        &mut self,
        (ifindex, protocol): (u32, Protocol),
        (own, peer): (SocketAddr, SocketAddr),
        opener: Opener,
    ) -> Result<(), Error> {
        let key = SessionKey {
            own: own.ip().into(),
            peer: peer.ip().into(),
            ifindex,
            own_port: own.port().to_be_bytes(),
            peer_port: peer.port().to_be_bytes(),
            protocol: protocol.number().into(),
        };
        let flags = match opener {
            Opener::Endpoint => SESSION_UNLOGGED,
            Opener::Peer => SESSION_UNLOGGED | SESSION_INBOUND,
            Opener::Client => SESSION_EXEMPT | SESSION_INBOUND,
        };
        let session = Session {
            // One that the agent never writes.
            epoch: u32::MAX,
            seen: now()?,
            flags: flags | SESSION_ANSWERED,
        };
        self.open
            .insert(key, session, 0)
            .map_err(failed("write", map::SESSION))
    }

    /// Removes the sessions that are too old, and those of endpoints that have no policy any more. A session is written
    /// shortly before its policy, so it stays for one more sweep.
    pub fn sweep(&mut self, timeouts: &FlowTimeouts) -> Result<(), Error> {
        let mut used = BTreeSet::new();
        visit(&self.policies, map::POLICY, |ifindex, _| {
            used.insert(*ifindex);
        })?;
        let (now, mut unused) = (now()?, BTreeSet::new());
        let is_over = |key: &SessionKey, session: &Session| {
            let is_open = session.flags & (SESSION_ANSWERED | SESSION_CLOSING) == SESSION_ANSWERED;
            let protocol = u8::try_from(key.protocol).unwrap_or_default();
            u64::from(now.saturating_sub(session.seen)) >= timeout(timeouts, protocol, is_open)
                || self.unused.contains(&key.ifindex) && !used.contains(&key.ifindex)
        };
        for (table, name) in [
            (&mut self.open, map::SESSION),
            (&mut self.passing, map::SESSION_NEW),
        ] {
            let mut over = Vec::new();
            visit(table, name, |key, session| {
                unused.extend((!used.contains(&key.ifindex)).then_some(key.ifindex));
                over.extend(is_over(key, session).then_some(*key));
            })?;
            for key in over {
                if get(table, name, &key)?.is_some_and(|session| is_over(&key, &session)) {
                    remove(table, name, &key)?;
                }
            }
        }
        self.unused = unused;
        Ok(())
    }
}
