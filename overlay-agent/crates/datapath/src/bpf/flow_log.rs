//! `FLOW_LOG`: the connections of endpoints that have a policy, summed up by names.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use aya::maps::{HashMap, MapData};
use overlay_common::{
    abi::map,
    policy::{HOST, ICMP, Judgement, LogEntry, LogKey},
};
use overlay_model::{Protocol, Vni, rule::Ports};
use zerocopy::FromBytes as _;

use super::{
    Error, Pins,
    flows::now,
    maps::{open, visit, visit_bytes},
};

/// One end of the connections.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum LoggedEnd {
    /// The hash of a service's or a container's name.
    Name(u64),
    /// The host end of an endpoint that had no name yet.
    Interface(u32),
    Host,
    Nameless,
}

#[derive(Clone, Copy, Debug)]
pub struct LoggedFlow {
    pub vni: Vni,
    pub own: LoggedEnd,
    pub peer: LoggedEnd,
    /// An address of the peer.
    pub address: IpAddr,
    /// Whether the peer has opened them.
    pub is_inbound: bool,
    pub port: Ports,
    pub judgement: Judgement,
    pub connections: u64,
    /// Since the last one.
    pub age: Duration,
}

pub fn logged_flows(pins: &Pins) -> Result<Vec<LoggedFlow>, Error> {
    let mut entries = BTreeMap::new();
    visit(pins, map::FLOW_LOG, |key: LogKey, entry: LogEntry| {
        entries.insert(key, entry);
    })?;
    let now = u64::from(now()?);
    let read = |(key, entry): (LogKey, LogEntry)| {
        let judgements = [
            Judgement::Allowed,
            Judgement::Unknown,
            Judgement::Audited,
            Judgement::Refused,
        ];
        Some(LoggedFlow {
            vni: key.vni.try_into().ok()?,
            own: match key.own {
                0 => LoggedEnd::Interface(key.ifindex),
                name => LoggedEnd::Name(name),
            },
            peer: match key.peer {
                0 => LoggedEnd::Nameless,
                HOST => LoggedEnd::Host,
                name => LoggedEnd::Name(name),
            },
            address: entry.address.into(),
            is_inbound: key.is_inbound != 0,
            port: port(&key),
            judgement: judgements
                .into_iter()
                .find(|it| *it as u32 == key.judgement)?,
            connections: entry.connections,
            age: Duration::from_secs(now.saturating_sub(entry.seen)),
        })
    };
    Ok(entries.into_iter().filter_map(read).collect())
}

/// Deletes the entries of networks that are gone, so that the next network with the same VNI does not inherit them.
pub fn forget_logged_flows(pins: &Pins, vnis: &[Vni]) -> Result<(), Error> {
    type Bytes<const N: usize> = [u8; N];
    let mut keys: Vec<Bytes<{ size_of::<LogKey>() }>> = Vec::new();
    visit_bytes(pins, map::FLOW_LOG, |bytes, _| {
        let key = LogKey::read_from_bytes(bytes);
        if key.is_ok_and(|key| vnis.iter().any(|vni| u32::from(*vni) == key.vni)) {
            keys.extend(Bytes::try_from(bytes));
        }
    })?;
    let mut log: HashMap<MapData, _, Bytes<{ size_of::<LogEntry>() }>> = open(pins, map::FLOW_LOG)?;
    for key in keys {
        // The kernel may have evicted it meanwhile.
        drop(log.remove(&key));
    }
    Ok(())
}

/// The narrowest ports that a rule can name.
fn port(key: &LogKey) -> Ports {
    let port = u16::from_be_bytes(key.port);
    let mut protocols = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp].into_iter();
    match protocols.find(|protocol| protocol.number() == key.protocol) {
        Some(protocol) if port != 0 => Ports::Range(protocol, port, port),
        None if key.protocol == ICMP => Ports::Icmp,
        Some(_) | None => Ports::All,
    }
}
