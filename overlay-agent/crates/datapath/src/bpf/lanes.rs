//! Reads the [lanes](overlay_common::lane) that the programs have opened.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use aya::maps::{Array, MapData};
use etherparse::PacketBuilder;
use overlay_common::{
    abi::map,
    address::Address,
    lane::{History, Lane, PEERS, state},
};
use overlay_model::PeerId;

use super::{
    Error, Pins,
    deadline::now,
    error::failed,
    maps::{open, visit},
};

const HOPS: u8 = 64;

/// How the lanes to a peer have fared since the maps were made.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct LaneHistory {
    pub offers: u64,
    pub lanes: u64,
    pub stalls: u64,
    /// What is left of a pause after stalls.
    pub pause: Option<Duration>,
    /// Whether several offers in a row have led to no lane.
    pub is_unanswered: bool,
}

/// A lane that has expired without a reset. A firewall between the nodes may remember it for days.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct AbandonedLane {
    pub peer: IpAddr,
    ports: u32,
    sent: u32,
    seen: u32,
}

#[derive(Debug, Default)]
pub struct Lanes {
    /// The number of open ones, by the peer's underlay address.
    pub open: BTreeMap<IpAddr, u64>,
    pub abandoned: BTreeSet<AbandonedLane>,
}

/// The histories of those of these peers that have had an offer or a lane.
pub fn lane_histories(
    pins: &Pins,
    peers: &BTreeMap<IpAddr, PeerId>,
) -> Result<BTreeMap<IpAddr, LaneHistory>, Error> {
    let (histories, now): (Array<MapData, History>, _) = (open(pins, map::LANE_PEER)?, now()?);
    let mut found = BTreeMap::new();
    for (peer, PeerId(id)) in peers {
        let history = histories
            .get(&(id % PEERS), 0)
            .map_err(failed("read", map::LANE_PEER))?;
        if history.peer == Address::from(*peer) && history.offers + history.lanes > 0 {
            let left = || Duration::from_nanos(history.paused_until - now);
            let described = LaneHistory {
                offers: history.offers,
                lanes: history.lanes,
                stalls: history.stalls,
                pause: history.is_paused(now).then(left),
                is_unanswered: history.is_unanswered(now),
            };
            found.insert(*peer, described);
        }
    }
    Ok(found)
}

pub fn lanes(pins: &Pins) -> Result<Lanes, Error> {
    let (mut lanes, mut used, now) = (Lanes::default(), BTreeSet::new(), now()?);
    visit(pins, map::LANE, |_: u32, lane: Lane| {
        let peer = lane.terms.peer.into();
        if lane.is_abandoned(now) {
            lanes.abandoned.insert(AbandonedLane {
                peer,
                ports: lane.ports,
                sent: lane.sent,
                seen: lane.seen,
            });
        } else if lane.is_live(now) {
            used.insert((peer, lane.ports));
            *lanes.open.entry(peer).or_default() +=
                u64::from(matches!(lane.state, state::READY | state::OPEN));
        }
    })?;
    lanes
        .abandoned
        .retain(|it| !used.contains(&(it.peer, it.ports)));
    Ok(lanes)
}

impl AbandonedLane {
    /// The IP packet that ends it, from this node's underlay address.
    pub fn reset(&self, this: IpAddr) -> Vec<u8> {
        let [from, to] = [this, self.peer].map(Address::from);
        let ip = if this.is_ipv4() {
            PacketBuilder::ipv4(from.last_four(), to.last_four(), HOPS)
        } else {
            PacketBuilder::ipv6(from.bytes(), to.bytes(), HOPS)
        };
        let tcp = ip.tcp((self.ports >> 16) as u16, self.ports as u16, self.sent, 0);
        let mut packet = Vec::new();
        // It only fails for a payload that fits no packet.
        drop(tcp.rst().ack(self.seen).write(&mut packet, &[]));
        packet
    }
}
