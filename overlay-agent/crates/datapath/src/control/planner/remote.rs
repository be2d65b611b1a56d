//! Tables derived from the cluster and the underlay.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use ipnet::IpNet;
use overlay_common::policy::{INTERNET, class_of};
use overlay_model::{
    ClusterNetwork, Desired, Encap, Exact, NetworkEntry, Node, OverlayAddress, PeerDevice,
    PeerEntry, PeerId, RouteEntry, UnderlayRoute, Vni, Xdp, is_link_local,
};

use super::probes;
use crate::control::{Hook, Program, Tables, UnderlayDevice};

/// Bytes that VXLAN adds to a packet on an IPv4 underlay: outer IPv4, UDP, VXLAN and inner Ethernet
/// (RFC 7348).
pub const OVERHEAD_V4: u32 = 20 + 8 + 8 + 14;

/// The same on an IPv6 underlay.
pub const OVERHEAD_V6: u32 = 40 + 8 + 8 + 14;

/// The MTU that is assumed while the underlay is unknown.
const USUAL_MTU: u32 = 1500;

/// All inputs of the tables.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// What the cluster wants.
    pub desired: &'a Desired,
    /// Single addresses whose block's route is wrong or incomplete for them.
    pub exact: &'a BTreeMap<OverlayAddress, Exact>,
    pub encap: Encap,
    /// The numbers of the other nodes, by underlay address.
    pub numbers: &'a BTreeMap<IpAddr, PeerId>,
    /// The underlay routes to the other nodes, by underlay address.
    pub underlay_routes: &'a BTreeMap<IpAddr, UnderlayRoute>,
    /// The device that has this node's underlay address.
    pub own_device: Option<UnderlayDevice>,
    /// This node's own addresses, each with the Ethernet device that has it, or 0.
    pub own_addresses: &'a BTreeMap<IpAddr, u32>,
    /// Its own addresses that are not among these.
    pub own_ranges: &'a BTreeSet<IpNet>,
    /// The devices by which clients of published ports may come.
    pub client_devices: &'a [UnderlayDevice],
    /// Whether this node has endpoints for [`probes`].
    pub has_probes: bool,
}

impl<'a> Facts<'a> {
    /// The other nodes with their numbers.
    fn peers(self) -> impl Iterator<Item = (PeerId, &'a Node)> {
        let others = self.desired.others();
        others.filter_map(move |node| Some((*self.numbers.get(&node.address)?, node)))
    }

    /// The largest packet that the underlay can carry inside encrypted networks, or inside the others, bytes.
    pub fn inner_mtu(self, is_encrypted: bool) -> u32 {
        let inner = |address: IpAddr, mtu: u32, is_in_udp: bool| {
            let mtu = if is_encrypted {
                within_esp(address, mtu, is_in_udp)
            } else {
                mtu
            };
            mtu.saturating_sub(overhead(address))
        };
        let underlay_routes = self.peers().filter_map(|(_, node)| {
            let way = self.underlay_routes.get(&node.address)?;
            Some(inner(node.address, way.mtu, way.is_esp_in_udp))
        });
        underlay_routes.min().unwrap_or_else(|| {
            let outer = self.own_device.map_or(USUAL_MTU, |device| device.mtu);
            inner(self.desired.this, outer, false)
        })
    }
}

/// The tables that depend on the cluster.
pub fn remote_tables(facts: Facts<'_>) -> Tables {
    Tables {
        routes: routes(facts).into(),
        blocks: blocks(facts).into(),
        ..underlay_tables(facts)
    }
}

/// Those that also depend on the underlay's routes.
pub fn underlay_tables(facts: Facts<'_>) -> Tables {
    let peers = peers(facts);
    let addresses = peers.iter().map(|(id, peer)| (peer.remote, *id));
    Tables {
        peer_addresses: Arc::new(addresses.collect()),
        peer_devices: peer_devices(facts).into(),
        peers: peers.into(),
        networks: networks(facts).into(),
        own_addresses: facts.own_addresses.clone().into(),
        own_ranges: Arc::new(facts.own_ranges.iter().map(|range| (*range, ())).collect()),
        lans: Arc::new(lans(facts.own_addresses).map(|lan| (lan, ())).collect()),
        ..Tables::default()
    }
}

/// An IPv6 link has a /64, also if `DHCPv6` gives the host only one address of it.
fn lans(own: &BTreeMap<IpAddr, u32>) -> impl Iterator<Item = IpNet> {
    let global = own
        .keys()
        .filter(|it| it.is_ipv6() && class_of(&(**it).into()) == INTERNET);
    global.map(|address| IpNet::new_assert(*address, 64).trunc())
}

/// How each peer is reached.
fn peers(facts: Facts<'_>) -> BTreeMap<PeerId, PeerEntry> {
    let entry = |(id, node): (PeerId, &Node)| {
        let way = facts.underlay_routes.get(&node.address);
        let fallback_mtu = facts.own_device.map_or(USUAL_MTU, |device| device.mtu);
        let is_native = encap(facts.encap, way) == Encap::Native;
        let is_gso_by_device = facts.encap == Encap::Auto
            && is_native
            && way.is_some_and(|way| way.only_offloads_device);
        let entry = PeerEntry {
            local: facts.desired.this,
            remote: node.address,
            next_hop: way.map(|way| way.next_hop),
            ifindex: way.map_or(0, |way| way.ifindex),
            mtu: way.map_or(fallback_mtu, |way| way.mtu),
            encap: encap(facts.encap, way),
            is_esp_in_udp: way.is_some_and(|way| way.is_esp_in_udp),
            is_gso_by_device,
            lacks_offload: is_native
                && !is_gso_by_device
                && way.is_some_and(|way| way.lacks_offload),
        };
        (id, entry)
    };
    facts.peers().map(entry).collect()
}

/// Where the programs decapsulate: at the devices that lead to a peer to which they also send by themselves.
fn peer_devices(facts: Facts<'_>) -> BTreeMap<PeerDevice, PeerId> {
    let mut peer_devices = BTreeMap::new();
    for (id, node) in facts.peers() {
        let address = node.address;
        let route = facts.underlay_routes.get(&address);
        if encap(facts.encap, route) == Encap::Native {
            let devices = route.into_iter().flat_map(UnderlayRoute::devices);
            peer_devices.extend(devices.map(|ifindex| (PeerDevice { address, ifindex }, id)));
        }
    }
    peer_devices
}

/// Networks with the MTU that was configured, else with the one that the narrowest path allows.
fn networks(facts: Facts<'_>) -> BTreeMap<Vni, NetworkEntry> {
    let [plain, encrypted] = [false, true].map(|is_encrypted| facts.inner_mtu(is_encrypted));
    let networks = facts.desired.networks.iter();
    let entry = |known: &ClusterNetwork| {
        let network = &known.network;
        let gateways = &network.gateways;
        let is_encrypted = known.encrypted;
        let narrowest = if is_encrypted { encrypted } else { plain };
        let entry = NetworkEntry {
            gateway_ipv4: gateways.iter().copied().find(IpAddr::is_ipv4),
            gateway_ipv6: gateways.iter().copied().find(IpAddr::is_ipv6),
            mtu: network.mtu.unwrap_or(narrowest),
            is_internal: known.internal,
            lanes: known.lanes(),
            is_encrypted,
        };
        (network.vni, entry)
    };
    networks.map(entry).collect()
}

/// Single addresses of the other nodes.
fn routes(facts: Facts<'_>) -> BTreeMap<OverlayAddress, RouteEntry> {
    let routes = facts.exact.iter().filter_map(|(place, exact)| {
        let entry = route_entry(facts.numbers, exact)?;
        Some((*place, entry))
    });
    routes.collect()
}

/// The route to a single address; none while its node has no number, which this one never has.
pub fn route_entry(numbers: &BTreeMap<IpAddr, PeerId>, exact: &Exact) -> Option<RouteEntry> {
    let peer = *numbers.get(&exact.node)?;
    let mac = exact.mac;
    Some(RouteEntry { peer, mac })
}

/// Address blocks of the other nodes. This node's own blocks have no route: packets for their unused addresses, and
/// for those of a subnet that are in no block, go nowhere.
pub fn blocks(facts: Facts<'_>) -> BTreeMap<(Vni, IpNet), RouteEntry> {
    let of_node = |(peer, node): (PeerId, &Node)| {
        let blocks = node.blocks.iter();
        let keys = blocks.flat_map(|(vni, blocks)| blocks.iter().map(|block| (*vni, *block)));
        let of_probes = [false, true].map(|it| IpAddr::V4(probes::address(node.address, it)));
        let of_probes = of_probes.map(|address| (Vni::PROBES, address.into()));
        keys.chain(of_probes.into_iter().filter(|_| facts.has_probes))
            .map(|key| (key, RouteEntry { peer, mac: None }))
            .collect::<Vec<_>>()
    };
    let whole_subnets = facts.desired.networks.iter().flat_map(|known| {
        let network = &known.network;
        let subnets = network.subnets.iter();
        subnets.map(|subnet| ((network.vni, subnet.trunc()), UNUSED))
    });
    // A node that has a whole subnet as its block comes later, and wins.
    whole_subnets
        .chain(facts.peers().flat_map(of_node))
        .collect()
}

/// The route of unused addresses, which keeps packets for them from leaving the network.
const UNUSED: RouteEntry = RouteEntry {
    peer: PeerId::NOBODY,
    mac: None,
};

/// Largest layer-3 packet that every network takes from outside, bytes.
pub fn gateway_mtu(networks: &BTreeMap<Vni, NetworkEntry>) -> u32 {
    let least = networks.values().map(|network| network.mtu).min();
    least.unwrap_or(USUAL_MTU - OVERHEAD_V6)
}

/// Where VXLAN arrives: every Ethernet device on the path to a peer; and where clients of published ports come from. On
/// other devices, and if the kernel's device does all the work, VXLAN reaches the vxlan device without these programs.
pub fn underlay_hooks(facts: Facts<'_>) -> BTreeSet<Hook> {
    let mut hooks = match facts.encap {
        Encap::Device => BTreeSet::new(),
        Encap::Native | Encap::Auto => on_underlay(facts, Program::FromUnderlay),
    };
    let devices = facts.client_devices.iter();
    hooks.extend(devices.map(|device| Hook {
        program: if device.is_ethernet {
            Program::FromUnderlay
        } else {
            Program::FromLayer3
        },
        ifindex: device.ifindex,
    }));
    hooks
}

/// Where VXLAN leaves, or may after a change of routes, to drop it if it should be encrypted and the kernel's policies are gone.
pub fn guard_hooks(facts: Facts<'_>) -> BTreeSet<Hook> {
    let program = Program::ToUnderlay;
    let others = facts.client_devices.iter().filter(|it| it.is_ethernet);
    let mut hooks = on_underlay(facts, program);
    hooks.extend(others.map(|&UnderlayDevice { ifindex, .. }| Hook { program, ifindex }));
    hooks
}

/// The XDP program, at the devices that have an address for clients of published ports. On virtual devices only if that is
/// requested: a veth with XDP takes no aggregates.
pub fn xdp_hooks(facts: Facts<'_>, mode: Xdp) -> BTreeSet<Hook> {
    if mode == Xdp::Off || facts.encap == Encap::Device {
        return BTreeSet::new();
    }
    let addresses = facts.own_addresses.iter();
    let addresses = addresses.filter(|(address, _)| !is_link_local(**address));
    let reachable: BTreeSet<u32> = addresses.map(|(_, ifindex)| *ifindex).collect();
    let devices = facts.client_devices.iter().filter(|device| {
        device.is_ethernet
            && reachable.contains(&device.ifindex)
            && (mode == Xdp::On || !device.is_virtual)
    });
    let program = Program::XdpUnderlay;
    devices
        .map(|&UnderlayDevice { ifindex, .. }| Hook { program, ifindex })
        .collect()
}

fn on_underlay(facts: Facts<'_>, program: Program) -> BTreeSet<Hook> {
    let underlay_routes = facts
        .peers()
        .filter_map(|(_, node)| facts.underlay_routes.get(&node.address));
    let devices = underlay_routes
        .filter(|way| way.is_ethernet)
        .map(|way| way.ifindex);
    let own = facts.own_device.filter(|device| device.is_ethernet);
    devices
        .chain(own.map(|device| device.ifindex))
        .map(|ifindex| Hook { program, ifindex })
        .collect()
}

fn encap(requested: Encap, way: Option<&UnderlayRoute>) -> Encap {
    match requested {
        Encap::Device => Encap::Device,
        Encap::Native | Encap::Auto => match way {
            Some(way) if !way.is_ethernet || way.has_host_policy() => Encap::Device,
            Some(_) | None => Encap::Native,
        },
    }
}

/// The largest packet to this underlay address that ESP in transport mode makes one of at most `mtu` bytes: it adds
/// SPI and sequence number, an initialisation vector, padding to four bytes, two bytes about it, and a check value
/// (RFC 4303; RFC 4106), and perhaps a UDP header (RFC 3948).
pub fn within_esp(address: IpAddr, mtu: u32, is_in_udp: bool) -> u32 {
    let udp = if is_in_udp { 8 } else { 0 };
    let header = match address {
        IpAddr::V4(_) => 20,
        IpAddr::V6(_) => 40,
    };
    let encrypted = mtu.saturating_sub(header + udp + 8 + 8 + 16) & !3;
    match encrypted.checked_sub(2) {
        Some(payload) => header + payload,
        None => 0,
    }
}

/// Bytes that VXLAN adds to a packet on the path to this underlay address.
pub fn overhead(address: IpAddr) -> u32 {
    match address {
        IpAddr::V4(_) => OVERHEAD_V4,
        IpAddr::V6(_) => OVERHEAD_V6,
    }
}
