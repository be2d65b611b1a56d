//! The maps and the probes of [direct routing](overlay_common::direct_routing).

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use aya::maps::{HashMap, LpmTrie, MapData, RingBuf};
use etherparse::PacketBuilder;
use ipnet::IpNet;
use overlay_common::{
    abi::map,
    address::Address,
    direct_routing::{self, LEASE, Path, PathKey, REQUEST, Subnet},
    route::BlockKey,
};
use overlay_model::MacAddress;
use zerocopy::FromBytes as _;

use super::{
    Error, Pins, clear_cache, codec::Codec, error::failed, flows::now, maps::open,
    table_map::TableMap as _,
};
use crate::control::{fallback::Stall, planner::direct_routing::DirectSubnet};

const HOPS: u8 = 64;

/// As many as the ring holds. The programs may fill it as fast as it is read.
const MAX_STALLS: usize = 2048;

/// How the packets of a subnet reach a peer.
#[derive(Clone, Copy, Debug)]
pub struct DirectRoute {
    pub subnet: DirectSubnet,
    /// The underlay addresses of this node and of the peer.
    pub nodes: [IpAddr; 2],
    /// Their Ethernet addresses.
    pub macs: [MacAddress; 2],
    pub ifindex: u32,
}

#[derive(Debug)]
pub struct DirectRoutes {
    pins: Pins,
    subnets: LpmTrie<MapData, BlockKey, Subnet>,
    paths: HashMap<MapData, PathKey, Path>,
}

impl DirectRoutes {
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        Ok(Self {
            pins: pins.clone(),
            subnets: open(pins, map::DIRECT_SUBNET)?,
            paths: open(pins, map::DIRECT_ROUTE)?,
        })
    }

    /// Opens the subnets in `wanted`. Closes the others, and removes them once the peers have stopped sending. Returns
    /// whether the map had or has any.
    pub fn set_subnets(&mut self, wanted: &[DirectSubnet]) -> Result<bool, Error> {
        let (now, unwritable) = (now()?, || failed("write", map::DIRECT_SUBNET));
        let present: Result<Vec<_>, _> = self.subnets.entries().collect();
        let present = present.map_err(failed("read", map::DIRECT_SUBNET))?;
        let mut is_changed = false;
        for &(key, entry) in &present {
            if wanted
                .iter()
                .any(|it| Some(it.subnet) == IpNet::decode(key))
            {
                continue;
            }
            if entry.closed == 0 {
                self.subnets
                    .write(
                        &key,
                        &Subnet {
                            closed: now,
                            ..entry
                        },
                    )
                    .map_err(unwritable())?;
                is_changed = true;
            } else if now > entry.closed.saturating_add(LEASE) {
                self.subnets.clear(&key).map_err(unwritable())?;
            }
        }
        for one in wanted {
            let entry = Subnet {
                gateway: one.gateway.into(),
                mask: one.subnet.netmask().into(),
                vni: one.vni.into(),
                closed: 0,
            };
            if !present.iter().any(|(_, it)| *it == entry) {
                self.subnets
                    .write(&one.subnet.encode(), &entry)
                    .map_err(unwritable())?;
                is_changed = true;
            }
        }
        if is_changed {
            clear_cache(&self.pins)?;
        }
        Ok(!present.is_empty() || !wanted.is_empty())
    }

    /// Removes all other paths.
    pub fn retain<'a>(
        &mut self,
        wanted: impl IntoIterator<Item = &'a DirectRoute>,
    ) -> Result<(), Error> {
        let wanted: BTreeSet<PathKey> = wanted.into_iter().map(DirectRoute::key).collect();
        let present: Result<BTreeSet<_>, _> = self.paths.keys().collect();
        let present = present.map_err(failed("read", map::DIRECT_ROUTE))?;
        present
            .difference(&wanted)
            .try_for_each(|key| self.paths.clear(key))
            .map_err(failed("clear", map::DIRECT_ROUTE))
    }

    /// Takes the stalls that the programs have reported, each with the underlay address of its peer.
    pub fn stalls(&self) -> Result<Vec<(IpAddr, Stall)>, Error> {
        let mut ring: RingBuf<MapData> = open(&self.pins, map::DIRECT_STALL)?;
        let mut stalls = Vec::new();
        while stalls.len() < MAX_STALLS
            && let Some(record) = ring.next()
        {
            stalls.extend(direct_routing::Stall::read_from_bytes(&record).map(|it| stall_of(&it)));
        }
        Ok(stalls)
    }

    /// Makes both directions of a path take the tunnel, until it is [prepared](Self::prepare) again.
    pub fn suspend(&mut self, route: &DirectRoute, nonce: [u8; 4]) -> Result<(), Error> {
        let suspended = Path {
            macs: Default::default(),
            ifindex: 0,
            nonce,
            until: 0,
        };
        self.paths
            .write(&route.key(), &suspended)
            .map_err(failed("write", map::DIRECT_ROUTE))
    }

    /// Adds a path with this nonce, unless it exists. Returns whether packets take it, and the frame of its next probe.
    pub fn prepare(
        &mut self,
        route: &DirectRoute,
        nonce: [u8; 4],
    ) -> Result<(bool, Vec<u8>), Error> {
        let (key, [own, peer], ifindex) = (route.key(), route.macs, route.ifindex);
        let new = Path {
            macs: [peer.0, own.0],
            ifindex,
            nonce,
            until: 0,
        };
        let path = match self
            .paths
            .lookup(&key)
            .map_err(failed("read", map::DIRECT_ROUTE))?
        {
            Some(path) if (path.macs, path.ifindex) == (new.macs, ifindex) => path,
            Some(_) | None => {
                self.paths
                    .write(&key, &new)
                    .map_err(failed("write", map::DIRECT_ROUTE))?;
                new
            }
        };
        Ok((now()? < path.until, route.probe(path.nonce)))
    }
}

fn stall_of(record: &direct_routing::Stall) -> (IpAddr, Stall) {
    let ports = u32::from_be_bytes(record.ports);
    let stall = Stall {
        source: SocketAddr::new(record.source.into(), (ports >> 16) as u16),
        destination: SocketAddr::new(record.destination.into(), ports as u16),
        timeouts: record.timeouts,
    };
    (record.peer.into(), stall)
}

impl DirectRoute {
    fn key(&self) -> PathKey {
        PathKey {
            gateway: self.subnet.gateway.into(),
            peer: self.nodes[1].into(),
        }
    }

    /// A reset that belongs to no connection. No host answers it, and a stateful firewall drops it. That is intended: such a
    /// firewall would also drop the connections that change their path.
    fn probe(&self, nonce: [u8; 4]) -> Vec<u8> {
        let ethernet = PacketBuilder::ethernet2(self.macs[0].0, self.macs[1].0);
        let [from, to] = [self.subnet.gateway, self.subnet.subnet.network()].map(Address::from);
        let ip = if from.is_v4() {
            ethernet.ipv4(from.last_four(), to.last_four(), HOPS)
        } else {
            ethernet.ipv6(from.bytes(), to.bytes(), HOPS)
        };
        let ports = u32::from_be_bytes(REQUEST);
        let tcp = ip
            .tcp(
                (ports >> 16) as u16,
                ports as u16,
                u32::from_be_bytes(nonce),
                0,
            )
            .rst();
        let [own, peer] = self.nodes.map(|it| Address::from(it).bytes());
        let mut frame = Vec::new();
        // It only fails for a payload that fits no packet.
        drop(tcp.write(&mut frame, &[&[0; 4][..], &own, &peer].concat()));
        frame
    }
}
