//! A service in the eBPF maps of a host.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use aya::maps::{HashMap, Map, MapData};
use overlay_common::{
    abi::map,
    address::Address,
    endpoint::{ENDPOINT_REVERSE_NAT, Endpoint, EndpointKey},
    flow::{Flow, FlowKey},
    service::{Backend, RING_SINGLE, Ring, Vip},
};
use overlay_tests::{Pair, cluster::Guest};

use crate::{pinned::Pinned, scene::addresses};

const VNI: u32 = 4096;
/// Addresses that no node has, outside all blocks.
pub(super) const VIPS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(10, 1, 1, 240)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 1, 0, 0, 0, 0, 0, 0xff00)),
];

/// A service in the tables of a host; the container `one` of that host is its client.
pub(super) struct Service {
    pinned: Pinned,
}

impl Service {
    /// A service without tasks.
    pub(super) fn of(pair: &Pair) -> Self {
        let service = Self {
            pinned: Pinned::of(&pair.a),
        };
        let mut endpoints: HashMap<MapData, EndpointKey, Endpoint> = service.table(map::ENDPOINT);
        for address in addresses(&pair.one) {
            let key = EndpointKey::new(VNI, address.into());
            let mut endpoint = endpoints.get(&key, 0).expect("the client");
            endpoint.flags |= ENDPOINT_REVERSE_NAT;
            endpoints.insert(key, endpoint, 0).expect("insert");
        }
        service.choose([0; 2]);
        service
    }

    /// Adds containers as tasks; those of other hosts by the peer's address.
    pub(super) fn lead_to(&self, first: u32, task: &Guest, host: Option<IpAddr>) {
        let peer = host.map_or(0, |host| {
            let peers: HashMap<MapData, Address, u32> = self.table(map::PEER_BY_ADDR);
            peers.get(&host.into(), 0).expect("the peer")
        });
        let mut backends: HashMap<MapData, u32, Backend> = self.table(map::BACKEND);
        for (number, address) in (first..).zip(addresses(task)) {
            let backend = Backend {
                address: address.into(),
                vni: VNI,
                peer,
                service: 1,
                next: 0,
            };
            backends.insert(number, backend, 0).expect("insert");
        }
        self.choose([first, first + 1]);
    }

    /// Sets the backend of each family for new flows; 0: none.
    fn choose(&self, numbers: [u32; 2]) {
        let mut vips: HashMap<MapData, EndpointKey, Vip> = self.table(map::VIP);
        for (address, number) in VIPS.into_iter().zip(numbers) {
            let vip = Vip {
                ring: Ring {
                    first: number,
                    size: if number == 0 { 0 } else { RING_SINGLE },
                },
                service: 1,
                flags: 0,
            };
            let key = EndpointKey::new(VNI, address.into());
            vips.insert(key, vip, 0).expect("insert");
        }
    }

    pub(super) fn end(&self, numbers: [u32; 2]) {
        let mut backends: HashMap<MapData, u32, Backend> = self.table(map::BACKEND);
        for number in numbers {
            backends.remove(&number).expect("remove");
        }
    }

    /// Makes all flows idle for this long.
    pub(super) fn age(&self, silence: Duration) {
        let mut flows: HashMap<MapData, FlowKey, Flow> = self.table(map::FLOW);
        let entries: Vec<(FlowKey, Flow)> =
            flows.iter().map(|entry| entry.expect("a flow")).collect();
        let seconds = u32::try_from(silence.as_secs()).expect("a short time");
        for (key, mut flow) in entries {
            // The flows' clock starts when the machine boots.
            flow.last_seen = flow.last_seen.saturating_sub(seconds);
            flows.insert(key, flow, 0).expect("insert");
        }
    }

    /// Flows by IP protocol.
    pub(super) fn flows(&self, table: &str) -> Vec<u32> {
        let flows: HashMap<MapData, FlowKey, Flow> = self.table(table);
        let keys = flows.keys().map(|key| key.expect("a key").scope >> 24);
        keys.collect()
    }

    fn table<T>(&self, name: &str) -> T
    where
        T: TryFrom<Map, Error = aya::maps::MapError>,
    {
        let path = self.pinned.map(name).expect(name);
        let data = MapData::from_pin(path).expect(name);
        T::try_from(Map::from_map_data(data).expect(name)).expect(name)
    }
}
