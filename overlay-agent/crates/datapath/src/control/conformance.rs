//! Conformance tests that both the kernel's data plane and the in-memory one must pass.

use std::{
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use ipnet::IpNet;
use overlay_model::{
    BackendEntry, BackendId, BridgePortEntry, ClientKey, Encap, EndpointEntry, IdentityEntry,
    InterfaceEntry, MacAddress, NamespaceEntry, NetworkEntry, NodeEntry, OverlayAddress,
    PeerDevice, PeerEntry, PeerId, PolicyEntry, PortEntry, PortKey, PortPrefix, PortsKey, Protocol,
    RangeEntry, Replier, ReplyPathEntry, RingSpan, RouteEntry, RuleKey, SLOTS, Target, VipEntry,
    Vni,
    switch::{List, ListenerKey, LocalMac},
};

use super::{Datapath, Hook, Key, Row, Table, Tables};

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn net(text: &str) -> IpNet {
    text.parse().unwrap()
}

fn vni(number: u32) -> Vni {
    Vni::try_from(number).unwrap()
}

fn mac(last: u8) -> MacAddress {
    MacAddress([2, 0, 0, 0, 0, last])
}

/// Two entries for every table, in an order that names nothing before it is there.
#[expect(clippy::too_many_lines, reason = "some entries of each table")]
pub(super) fn rows() -> Vec<Row> {
    let peer = |remote: &str, encap| PeerEntry {
        is_esp_in_udp: encap == Encap::Device,
        is_gso_by_device: encap == Encap::Native,
        lacks_offload: false,
        local: ip("192.0.2.1"),
        remote: ip(remote),
        next_hop: Some(ip("192.0.2.254")),
        ifindex: 7,
        mtu: 1500,
        encap,
    };
    let peer_device = |address: &str| PeerDevice {
        address: ip(address),
        ifindex: 7,
    };
    let network = |mtu| NetworkEntry {
        gateway_ipv4: Some(ip("10.1.0.1")),
        gateway_ipv6: None,
        mtu,
        is_internal: mtu == 1280,
        lanes: overlay_model::LaneUse::Always,
        is_encrypted: mtu == 1450,
    };
    let route = |peer, mac| RouteEntry {
        peer: PeerId(peer),
        mac,
    };
    let place = |number, address: &str| OverlayAddress {
        vni: vni(number),
        address: ip(address),
    };
    let interface = |last| InterfaceEntry {
        gateway: None,
        vni: vni(1),
        ipv4: Some(ip("10.1.0.5")),
        ipv6: None,
        mac: mac(last),
        transit_ipv4: Some(ip("100.127.0.1")),
        transit_ipv6: None,
        is_encrypted: last == 5,
        is_unchecked: last != 5,
        is_presumed_router: last == 6,
        has_policy: last == 5,
        has_shortcut: last == 5,
        has_docker_gateway: last != 5,
    };
    let node = NodeEntry {
        may_redirect: true,
        gateway_far: 12,
        gateway_near: 11,
        direct: [
            overlay_model::DirectPath::None,
            overlay_model::DirectPath::Open,
        ],
        gateway_mac: Some(mac(7)),
        front: Some([172, 18, 128, 0].into()),
        dns_ifindex: 13,
        ingress: None,
    };
    let endpoint = |ifindex| EndpointEntry {
        ifindex,
        mac: mac(5),
        mtu: 1450,
        balanced: ifindex % 2 == 0,
        is_encrypted: ifindex % 2 == 1,
        is_unchecked: ifindex % 2 == 0,
        passes_host_end: ifindex % 2 == 1,
    };
    let station = |last| LocalMac {
        vni: vni(1),
        mac: mac(last),
    };
    let listener = |group, list| ListenerKey {
        group: place(1, group),
        list,
        position: 3,
    };
    let backend = |peer: Option<PeerId>| BackendEntry {
        place: place(1, "10.1.0.200"),
        peer,
        service: 4,
        next: peer.map(|peer| BackendId(peer.0)),
    };
    let vip = |first| VipEntry {
        ring: RingSpan { first, size: 31 },
        service: 4,
        is_by_client: true,
    };
    let port = |address: &str, protocol| PortKey {
        address: ip(address),
        protocol,
        port: 8080,
        following: 0,
    };
    let range = PortKey {
        following: 100,
        ..port("0.0.0.0", Protocol::Udp)
    };
    let prefix = |port, length| PortPrefix {
        address: range.address,
        protocol: range.protocol,
        port,
        length,
    };
    let in_range = RangeEntry {
        first: 8080,
        following: 100,
    };
    let client = |port, clients| ClientKey {
        port,
        clients: net(clients),
    };
    vec![
        Row::Peer(PeerId(1), peer("192.0.2.2", Encap::Native)),
        Row::Peer(PeerId(2), peer("2001:db8::2", Encap::Device)),
        Row::PeerAddress(ip("192.0.2.2"), PeerId(1)),
        Row::PeerAddress(ip("2001:db8::2"), PeerId(2)),
        Row::PeerDevice(peer_device("192.0.2.2"), PeerId(1)),
        Row::PeerDevice(peer_device("2001:db8::2"), PeerId(2)),
        Row::Network(vni(1), network(1450)),
        Row::Network(vni(2), network(1280)),
        Row::Route(place(1, "10.1.0.200"), route(1, Some(mac(1)))),
        Row::Route(place(2, "10.1.0.200"), route(2, None)),
        Row::Block((vni(1), net("10.1.0.0/16")), route(1, None)),
        Row::Block((vni(1), net("10.1.0.64/26")), route(2, None)),
        Row::Interface(8, interface(5)),
        Row::Interface(9, interface(6)),
        Row::Endpoint(place(1, "10.1.0.5"), endpoint(8)),
        Row::Endpoint(place(1, "fd00::5"), endpoint(9)),
        Row::Backend(BackendId(3), backend(Some(PeerId(2)))),
        Row::Backend(BackendId(4), backend(None)),
        Row::BackendStamp(BackendId(3), 0x12_3456),
        Row::LocalTask(
            overlay_model::TaskKey {
                place: place(1, "10.1.0.5"),
                service: 7,
            },
            BackendId(4),
        ),
        Row::Ring(0, [3; SLOTS]),
        Row::Ring(1, [4; SLOTS]),
        Row::Vip(place(1, "10.1.0.9"), vip(32)),
        Row::Vip(place(1, "fd00::9"), vip(0)),
        Row::LocalMac(station(5), 8),
        Row::LocalMac(station(6), 9),
        Row::Listener(listener("239.1.1.1", List::Endpoints), 20),
        Row::Listener(listener("ff02::fb", List::Nodes), 1),
        Row::OwnAddress(ip("192.0.2.1"), 7),
        Row::OwnAddress(ip("fe80::1"), 0),
        Row::OwnRange(net("198.51.100.0/24"), ()),
        Row::OwnRange(net("2001:db8:5::/48"), ()),
        Row::Lan(net("2001:db8:6::/64"), ()),
        Row::Port(port("0.0.0.0", Protocol::Tcp), published(true)),
        Row::Port(port("::", Protocol::Sctp), published(false)),
        Row::Port(
            range,
            PortEntry {
                first: 8080,
                following: 100,
                is_restricted: true,
                ..published(false)
            },
        ),
        Row::PortRange(prefix(8080, 12), in_range),
        Row::PortRange(prefix(8180, 16), in_range),
        Row::Client(client(range, "10.0.0.0/8"), ()),
        Row::Client(client(range, "10.0.0.0/9"), ()),
        Row::Client(client(port("::", Protocol::Sctp), "::/0"), ()),
        Row::Transit(ip("100.127.0.1"), place(1, "10.1.0.5")),
        Row::Transit(ip("fd6f:7665:726c::1"), place(1, "fd00::5")),
        Row::Node((), node),
        Row::Namespace(4711, NamespaceEntry::new([vni(1), vni(2)])),
        Row::Namespace(1, NamespaceEntry::HOST),
    ]
    .into_iter()
    .chain(policy_rows())
    .chain(reply_rows())
    .collect()
}

fn reply_rows() -> [Row; 2] {
    let entry = ReplyPathEntry {
        ifindex: 8,
        name: *b"eth0\0\0\0\0\0\0\0\0\0\0\0\0",
    };
    [(Replier::Namespace(9), 0), (Replier::BridgePort(9), 1)].map(|key| Row::ReplyPath(key, entry))
}

fn policy_rows() -> [Row; 9] {
    let rule = |target, set| Row::Rule(RuleKey { list: 21, target }, set);
    let ports = |port, length| {
        Row::Ports(
            PortsKey {
                set: 22,
                protocol: 6,
                port,
                length,
            },
            (),
        )
    };
    let policy = PolicyEntry {
        from: [21, 0],
        to: [0, 21],
        name: 23,
        vni: vni(1),
        is_audited: true,
        is_pending: false,
    };
    let identity = IdentityEntry {
        name: 23,
        container: 24,
        stack: 25,
    };
    [
        ports(80, 16),
        ports(8000, 10),
        rule(Target::Name(23), 22),
        rule(Target::Addresses(net("0.0.0.0/0")), 0),
        rule(Target::Addresses(net("::/0")), 22),
        Row::Identity(
            OverlayAddress {
                vni: vni(1),
                address: ip("10.1.0.5"),
            },
            identity,
        ),
        Row::Holder(
            OverlayAddress {
                vni: vni(1),
                address: ip("10.1.0.5"),
            },
            26,
        ),
        Row::BridgePort(
            9,
            BridgePortEntry {
                endpoint: 8,
                published: 21,
                mac_end: [1, 2, 3, 4],
            },
        ),
        Row::Policy(8, policy),
    ]
}

fn published(is_host: bool) -> PortEntry {
    PortEntry {
        everywhere: RingSpan { first: 99, size: 7 },
        here: RingSpan::single(3),
        service: 4,
        vni: vni(1),
        first: 0,
        following: 0,
        target: 80,
        is_direct_return: !is_host,
        is_host,
        is_encrypted: !is_host,
        is_restricted: false,
        is_by_client: !is_host,
        is_dockers: !is_host,
        has_remote_tasks: !is_host,
    }
}

fn count(datapath: &impl Datapath) -> usize {
    let mut count = 0;
    for table in Table::ALL {
        datapath.rows(table, &mut |_| count += 1).unwrap();
    }
    count
}

/// What is written is read, alone and in lists, until it is removed.
pub fn tables_hold_what_is_written(datapath: &mut impl Datapath) {
    assert_eq!(count(datapath), 0, "the tables are empty at first");
    for row in rows() {
        assert_eq!(datapath.get(&row.key()).unwrap(), None, "{row:?}");
        datapath.put(&row).unwrap();
        datapath.put(&row).unwrap();
        assert_eq!(datapath.get(&row.key()).unwrap(), Some(row));
    }

    assert_eq!(count(datapath), rows().len());
    let read = Tables::read(datapath).unwrap();
    for row in rows() {
        assert_eq!(read.get(&row.key()), Some(row));
    }

    for row in rows().iter().rev() {
        datapath.remove(&row.key()).unwrap();
        datapath.remove(&row.key()).unwrap();
        assert_eq!(datapath.get(&row.key()).unwrap(), None, "{row:?}");
    }
    assert_eq!(count(datapath), 0);
}

/// A block that is not there is not mistaken for a wider one around it, whichever route that has.
pub fn blocks_are_distinguished(datapath: &mut impl Datapath) {
    let peer = rows()[0];
    datapath.put(&peer).unwrap();
    let route = RouteEntry {
        peer: PeerId(1),
        mac: None,
    };
    let wide = Row::Block((vni(1), net("10.1.0.0/16")), route);
    let narrow = Row::Block((vni(1), net("10.1.0.64/26")), route);

    datapath.put(&wide).unwrap();
    assert_eq!(datapath.get(&narrow.key()).unwrap(), None);
    datapath.put(&narrow).unwrap();
    assert_eq!(datapath.get(&narrow.key()).unwrap(), Some(narrow));
    datapath.remove(&narrow.key()).unwrap();

    assert_eq!(datapath.get(&narrow.key()).unwrap(), None);
    assert_eq!(
        datapath
            .get(&Key::Block((vni(2), net("10.1.0.0/16"))))
            .unwrap(),
        None
    );
    assert_eq!(datapath.get(&wide.key()).unwrap(), Some(wide));
    datapath.remove(&wide.key()).unwrap();
    datapath.remove(&peer.key()).unwrap();
}

/// A program is attached until it is detached, and can be both again.
pub fn hooks_come_and_go(datapath: &mut impl Datapath, hook: Hook) {
    assert!(!datapath.is_attached(hook).unwrap());
    assert_eq!(datapath.hooks().unwrap(), []);
    for _again in 0..2 {
        datapath.attach(hook).unwrap();
        datapath.attach(hook).unwrap();
        assert!(datapath.is_attached(hook).unwrap());
        assert_eq!(datapath.hooks().unwrap(), [hook]);

        datapath.detach(hook).unwrap();
        datapath.detach(hook).unwrap();
        assert!(is_detached_soon(datapath, hook));
        assert_eq!(datapath.hooks().unwrap(), []);
    }
}

/// The kernel lets go of a link in the background.
fn is_detached_soon(datapath: &impl Datapath, hook: Hook) -> bool {
    let deadline = Instant::now() + Duration::from_secs(5);
    while Instant::now() < deadline {
        if !datapath.is_attached(hook).unwrap() {
            return true;
        }
        thread::sleep(Duration::from_millis(1));
    }
    false
}
