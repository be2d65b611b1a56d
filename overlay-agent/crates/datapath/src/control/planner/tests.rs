use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_model::{
    ClusterNetwork, Desired, Encap, Exact, HostPolicy, MacAddress, Network, Node, OverlayAddress,
    PeerId, UnderlayRoute, Vni, Xdp,
};

use super::*;
use crate::control::{Hook, Program, UnderlayDevice, numbers};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn blue() -> Vni {
    Vni::try_from(4096).unwrap()
}

fn node(name: &str, address: &str, block: &str) -> Node {
    Node {
        name: name.to_owned(),
        address: ip(address),
        blocks: BTreeMap::from([(blue(), vec![block.parse().unwrap()])]),
    }
}

fn three_nodes() -> Desired {
    Desired {
        ingress: None,
        this: ip("192.0.2.1"),
        nodes: vec![
            node("a", "192.0.2.1", "10.1.0.0/26"),
            node("b", "192.0.2.2", "10.1.0.64/26"),
            node("k", "192.0.2.3", "10.1.0.128/26"),
        ],
        networks: vec![ClusterNetwork::configured(
            Network {
                name: "blue".to_owned(),
                vni: blue(),
                subnets: vec!["10.1.0.0/24".parse().unwrap(), "fd00::/64".parse().unwrap()],
                gateways: vec![ip("10.1.0.1"), ip("fd00::1")],
                mtu: None,
            },
            false,
            false,
        )],
    }
}

fn place(address: &str) -> OverlayAddress {
    OverlayAddress {
        vni: blue(),
        address: ip(address),
    }
}

fn way(ifindex: u32, next_hop: &str, mtu: u32, is_ethernet: bool) -> UnderlayRoute {
    UnderlayRoute {
        is_esp_in_udp: false,
        only_offloads_device: false,
        lacks_offload: false,
        ifindex,
        next_hop: ip(next_hop),
        mtu,
        is_ethernet,
        other_devices: [0; 3],
        outbound: HostPolicy::None,
        inbound: HostPolicy::None,
    }
}

struct Scene {
    desired: Desired,
    exact: BTreeMap<OverlayAddress, Exact>,
    numbers: BTreeMap<IpAddr, PeerId>,
    underlay_routes: BTreeMap<IpAddr, UnderlayRoute>,
    own_device: Option<UnderlayDevice>,
    own_addresses: BTreeMap<IpAddr, u32>,
    own_ranges: BTreeSet<IpNet>,
    client_devices: Vec<UnderlayDevice>,
}

fn card(ifindex: u32) -> UnderlayDevice {
    UnderlayDevice {
        ifindex,
        mtu: 1500,
        is_ethernet: true,
        is_virtual: false,
    }
}

impl Scene {
    fn new() -> Self {
        let desired = three_nodes();
        let others = desired.others().map(|node| node.address);
        let numbers = numbers::assign(&BTreeMap::new(), others);
        Self {
            desired,
            exact: BTreeMap::new(),
            numbers,
            underlay_routes: BTreeMap::from([
                (ip("192.0.2.2"), way(2, "192.0.2.2", 1500, true)),
                (ip("192.0.2.3"), way(3, "198.51.100.1", 1400, true)),
            ]),
            own_device: Some(card(2)),
            own_addresses: BTreeMap::from([(ip("192.0.2.1"), 2)]),
            own_ranges: BTreeSet::new(),
            client_devices: vec![card(2)],
        }
    }

    fn facts(&self, encap: Encap) -> Facts<'_> {
        Facts {
            desired: &self.desired,
            exact: &self.exact,
            encap,
            numbers: &self.numbers,
            underlay_routes: &self.underlay_routes,
            own_device: self.own_device,
            own_addresses: &self.own_addresses,
            own_ranges: &self.own_ranges,
            client_devices: &self.client_devices,
            has_probes: false,
        }
    }

    /// The largest packet inside the network.
    fn mtu(&self) -> u32 {
        underlay_tables(self.facts(Encap::Auto)).networks[&blue()].mtu
    }
}

#[test]
fn others_are_routed_and_this_node_is_not() {
    let mut scene = Scene::new();
    let exact = |node| Exact {
        node: ip(node),
        mac: Some(MacAddress([2, 2, 2, 2, 2, 2])),
    };
    scene.exact = BTreeMap::from([
        (place("10.1.0.200"), exact("192.0.2.3")),
        (place("10.1.0.201"), exact("192.0.2.1")),
    ]);

    let tables = remote_tables(scene.facts(Encap::Auto));

    let of_nodes = tables
        .blocks
        .iter()
        .filter(|(_, route)| route.peer != PeerId::NOBODY);
    let blocks: Vec<String> = of_nodes.map(|((_, block), _)| block.to_string()).collect();
    assert_eq!(blocks, ["10.1.0.64/26", "10.1.0.128/26"]);
    assert_eq!(tables.routes.len(), 1);
    let route = tables.routes[&place("10.1.0.200")];
    assert_eq!(route.mac, Some(MacAddress([2, 2, 2, 2, 2, 2])));
    assert_eq!(tables.peers[&route.peer].remote, ip("192.0.2.3"));
    assert_eq!(tables.peers[&route.peer].local, ip("192.0.2.1"));
    assert_eq!(tables.peers[&route.peer].next_hop, Some(ip("198.51.100.1")));
    assert_eq!(tables.peers.len(), 2);
}

#[test]
fn unused_addresses_of_a_subnet_have_no_peer() {
    let scene = Scene::new();
    let subnet = scene.desired.networks[0].network.subnets[0];

    let tables = remote_tables(scene.facts(Encap::Auto));

    assert_eq!(tables.blocks[&(blue(), subnet)].peer, PeerId::NOBODY);
}

#[test]
fn the_narrowest_path_decides_the_mtu_unless_one_is_configured() {
    let mut scene = Scene::new();

    assert_eq!(scene.mtu(), 1350);

    scene.desired.networks[0].network.mtu = Some(1280);
    assert_eq!(scene.mtu(), 1280);
}

#[test]
fn without_any_route_the_own_device_decides_the_mtu() {
    let mut scene = Scene::new();
    scene.underlay_routes.clear();
    scene.own_device = Some(UnderlayDevice {
        ifindex: 2,
        mtu: 9000,
        is_ethernet: true,
        is_virtual: false,
    });

    assert_eq!(scene.mtu(), 8950);
}

#[test]
fn an_ipv6_underlay_costs_twenty_bytes_more() {
    let mut scene = Scene::new();
    scene.desired.this = ip("2001:db8::1");
    scene.desired.nodes[0].address = ip("2001:db8::1");
    scene.desired.nodes[1].address = ip("2001:db8::2");
    scene.desired.nodes.truncate(2);
    scene.numbers = numbers::assign(&BTreeMap::new(), [ip("2001:db8::2")]);
    scene.underlay_routes =
        BTreeMap::from([(ip("2001:db8::2"), way(2, "2001:db8::2", 1500, true))]);

    assert_eq!(scene.mtu(), 1430);
}

/// The addresses and devices at which the programs decapsulate.
fn peer_devices(scene: &Scene, encap: Encap) -> Vec<(IpAddr, u32)> {
    let peer_devices = underlay_tables(scene.facts(encap)).peer_devices;
    peer_devices
        .keys()
        .map(|at| (at.address, at.ifindex))
        .collect()
}

#[test]
fn a_peer_is_accepted_on_the_devices_of_its_route_only() {
    let mut scene = Scene::new();
    let (b, k) = (ip("192.0.2.2"), ip("192.0.2.3"));
    assert_eq!(peer_devices(&scene, Encap::Auto), [(b, 2), (k, 3)]);
    assert_eq!(peer_devices(&scene, Encap::Device), []);

    scene.underlay_routes.remove(&b);
    scene.underlay_routes.get_mut(&k).unwrap().other_devices = [5, 0, 0];

    assert_eq!(peer_devices(&scene, Encap::Auto), [(k, 3), (k, 5)]);
}

#[test]
fn a_policy_of_the_host_in_either_direction_leaves_both_to_the_kernel() {
    let (b, k) = (ip("192.0.2.2"), ip("192.0.2.3"));
    for (outbound, inbound) in [
        (HostPolicy::Selects, HostPolicy::None),
        (HostPolicy::None, HostPolicy::Blocks),
    ] {
        let mut scene = Scene::new();
        let route = scene.underlay_routes.get_mut(&b).unwrap();
        (route.outbound, route.inbound) = (outbound, inbound);

        let peers = underlay_tables(scene.facts(Encap::Native)).peers;

        assert_eq!(peers[&scene.numbers[&b]].encap, Encap::Device);
        assert_eq!(peers[&scene.numbers[&k]].encap, Encap::Native);
        assert_eq!(peer_devices(&scene, Encap::Native), [(k, 3)]);
    }
}

#[test]
fn a_device_without_ethernet_is_left_to_the_kernel() {
    let mut scene = Scene::new();
    scene
        .underlay_routes
        .insert(ip("192.0.2.3"), way(3, "192.0.2.3", 1420, false));

    let peers = underlay_tables(scene.facts(Encap::Auto)).peers;
    let hooks = underlay_hooks(scene.facts(Encap::Auto));

    let encap = |address| peers[&scene.numbers[&ip(address)]].encap;
    assert_eq!(encap("192.0.2.2"), Encap::Native);
    assert_eq!(encap("192.0.2.3"), Encap::Device);
    let hook = Hook {
        program: Program::FromUnderlay,
        ifindex: 2,
    };
    assert_eq!(hooks, BTreeSet::from([hook]));
}

#[test]
fn xdp_is_used_on_network_cards_and_elsewhere_if_requested() {
    let mut scene = Scene::new();
    scene.client_devices = [2, 3, 4, 5].map(card).into();
    scene.client_devices[2].is_virtual = true;
    let addresses = [("198.18.0.1", 3), ("198.18.1.1", 4), ("fe80::1", 5)];
    let addresses = addresses.map(|(address, ifindex)| (ip(address), ifindex));
    scene.own_addresses.extend(addresses);

    for (mode, devices) in [
        (Xdp::Auto, &[2, 3][..]),
        (Xdp::On, &[2, 3, 4]),
        (Xdp::Off, &[]),
    ] {
        let hooks = xdp_hooks(scene.facts(Encap::Auto), mode);

        let attached: Vec<u32> = hooks.iter().map(|hook| hook.ifindex).collect();
        assert_eq!(attached, devices, "{mode:?}");
        assert!(xdp_hooks(scene.facts(Encap::Device), mode).is_empty());
    }
}

#[test]
fn device_mode_leaves_vxlan_to_the_kernel_and_serves_clients() {
    let mut scene = Scene::new();
    scene.client_devices = vec![card(7), card(9)];
    scene.client_devices[1].is_ethernet = false;

    let hooks = underlay_hooks(scene.facts(Encap::Device));

    let hook = |program, ifindex| Hook { program, ifindex };
    let expected = [hook(Program::FromUnderlay, 7), hook(Program::FromLayer3, 9)];
    assert_eq!(hooks, BTreeSet::from(expected));
    let peers = underlay_tables(scene.facts(Encap::Device)).peers;
    assert!(peers.values().all(|peer| peer.encap == Encap::Device));
}

#[test]
fn a_peer_without_a_route_stays_known() {
    let mut scene = Scene::new();
    scene.underlay_routes.remove(&ip("192.0.2.3"));

    let peers = underlay_tables(scene.facts(Encap::Auto)).peers;

    let peer = peers[&scene.numbers[&ip("192.0.2.3")]];
    assert_eq!((peer.ifindex, peer.next_hop), (0, None));
}

#[test]
fn an_address_outside_all_blocks_is_routed_to_its_node() {
    let mut scene = Scene::new();
    let exact = |node| Exact {
        node: ip(node),
        mac: None,
    };
    scene.exact.insert(place("10.1.0.5"), exact("192.0.2.2"));
    scene.exact.insert(place("10.1.0.6"), exact("192.0.2.99"));

    let routes = remote_tables(scene.facts(Encap::Auto)).routes;

    let route = routes[&place("10.1.0.5")];
    assert_eq!(route.peer, scene.numbers[&ip("192.0.2.2")]);
    assert!(
        !routes.contains_key(&place("10.1.0.6")),
        "nobody is there to send it to"
    );
}
