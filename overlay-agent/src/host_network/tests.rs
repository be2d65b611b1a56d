//! Tests with real devices; needs root. The namespaces are anonymous, so that a failed test leaves nothing behind.

use std::net::{IpAddr, UdpSocket};

use overlay_kernel::netlink::{Namespace, Route, VethPair, VxlanDevice, VxlanSettings};

use super::*;

const RUN_DIR: &str = "/run/overlay-test";

fn namespace() -> Namespace {
    Namespace::create().expect("creating a network namespace requires root")
}

fn host_network_in(host: &Namespace, port: u16) -> KernelHostNetwork {
    let open = || KernelHostNetwork::open(port, Path::new(RUN_DIR));
    host.run(open).unwrap().unwrap()
}

fn spec() -> PairSpec {
    PairSpec {
        host_interface: host_interface("0123456789abcdef"),
        mac: "02:42:0a:01:00:05".parse().unwrap(),
        mtu: 1400,
        interface: None,
    }
}

fn config() -> InterfaceConfig {
    InterfaceConfig {
        ipv4: Some(([10, 1, 0, 5].into(), 24)),
        ipv6: Some(("fd00:1::5".parse().unwrap(), 64)),
        on_link: vec!["10.9.0.0/24".parse().unwrap()],
        via: vec![("0.0.0.0/0".parse().unwrap(), [10, 1, 0, 1].into())],
        reply_routes: Vec::new(),
        has_default_from_docker: false,
        silent_gateways: Vec::new(),
    }
}

/// Creates a pair with its container end in `container`, and configures it.
fn create(
    host_network: &mut KernelHostNetwork,
    host: &Namespace,
    container: &Namespace,
    spec: &PairSpec,
    config: &InterfaceConfig,
) -> Pair {
    let created = host.run(|| {
        let mut pair = host_network.create_pair(spec, container)?;
        host_network
            .configure_pair(&mut pair, container, config)
            .map(|()| pair)
    });
    created.unwrap().unwrap()
}

#[test]
#[ignore = "needs root"]
fn an_interface_is_ready_for_use_wherever_it_was_made() {
    for is_moved in [false, true] {
        let (host, container) = (namespace(), namespace());
        let mut host_network = host_network_in(&host, 4789);
        let first = if is_moved { &host } else { &container };

        let created = host.run(|| {
            let mut pair = host_network.create_pair(&spec(), first).unwrap();
            assert_eq!(pair.namespace, first.id());
            host_network
                .configure_pair(&mut pair, &container, &config())
                .unwrap();
            pair
        });

        assert_ready(&mut host_network, &container, &created.unwrap());
    }
}

fn assert_ready(host_network: &mut KernelHostNetwork, container: &Namespace, pair: &Pair) {
    assert_eq!(pair.interface, "eth0");
    assert_eq!(pair.namespace, container.id());
    let mut inside = Socket::open_in(container).unwrap();
    let link = inside.link_by_name("eth0").unwrap();
    assert_eq!((link.mac, link.mtu), (Some(spec().mac), 1400));
    assert!(link.is_up() && link.has_carrier);
    assert!(inside.link_by_name("lo").unwrap().is_up());
    let addresses: Vec<IpAddr> = inside
        .addresses(link.ifindex)
        .unwrap()
        .iter()
        .map(|found| found.address)
        .collect();
    for address in ["10.1.0.5", "fd00:1::5"] {
        assert!(
            addresses.contains(&address.parse().unwrap()),
            "{addresses:?}"
        );
    }
    let other_subnet = inside.lookup("10.9.0.7".parse().unwrap(), None).unwrap();
    assert_eq!(
        (other_subnet.ifindex, other_subnet.gateway),
        (link.ifindex, None)
    );
    let ends = host_network.host_ends().unwrap();
    assert_eq!(ends.len(), 1);
    assert_eq!((ends[0].ifindex, ends[0].is_up), (pair.host_ifindex, true));
    let host_end = host_network
        .socket
        .link_by_index(pair.host_ifindex)
        .unwrap();
    assert_eq!(
        host_end.mtu, 65_535,
        "the program sees what the container sends"
    );
    let own = host_network.socket.addresses(pair.host_ifindex).unwrap();
    assert!(own.is_empty(), "the host end needs no address: {own:?}");
}

#[test]
#[ignore = "needs root"]
fn the_next_free_name_is_taken() {
    let (host, container) = (namespace(), namespace());
    let mut host_network = host_network_in(&host, 4789);
    let second = PairSpec {
        host_interface: host_interface("ffffffffffffffff"),
        ..spec()
    };
    let elsewhere = InterfaceConfig {
        ipv4: Some(([10, 2, 0, 5].into(), 24)),
        via: vec![("0.0.0.0/0".parse().unwrap(), [10, 2, 0, 1].into())],
        ..InterfaceConfig::default()
    };

    create(&mut host_network, &host, &container, &spec(), &config());
    let created = create(&mut host_network, &host, &container, &second, &elsewhere);

    assert_eq!(created.interface, "eth1");
}

#[test]
#[ignore = "needs root"]
fn replies_stay_on_their_interface_when_the_default_route_leaves_it() {
    let (host, container) = (namespace(), namespace());
    let mut host_network = host_network_in(&host, 4789);
    create(&mut host_network, &host, &container, &spec(), &config());
    let mut inside = Socket::open_in(&container).unwrap();
    let [eth0, other] = ["eth0", "lo"].map(|name| inside.link_by_name(name).unwrap().ifindex);
    let mut next_hop_after = |default: Route| {
        inside.replace_route(&default).unwrap();
        routes::add_replies(&mut inside, &config(), "eth0", eth0).unwrap();
        let found = inside.lookup([198, 51, 100, 7].into(), Some([10, 1, 0, 5].into()));
        found.unwrap().gateway
    };
    let [all, gateway, router] = [[0; 4], [10, 1, 0, 1], [10, 1, 0, 9]].map(IpAddr::from);

    assert_eq!(
        next_hop_after(Route::via(all, 0, eth0, router)),
        Some(router)
    );
    assert_eq!(next_hop_after(Route::on_link(all, 0, other)), Some(gateway));
}

#[test]
#[ignore = "needs root"]
fn a_route_for_replies_is_none_for_new_connections() {
    let (host, container) = (namespace(), namespace());
    let mut host_network = host_network_in(&host, 4789);
    let internal = InterfaceConfig {
        via: Vec::new(),
        reply_routes: config().via,
        ..config()
    };

    create(&mut host_network, &host, &container, &spec(), &internal);

    let mut inside = Socket::open_in(&container).unwrap();
    let outside = [203, 0, 113, 7].into();
    assert!(inside.lookup(outside, None).is_err());
    let bound = container.run(|| {
        let socket = UdpSocket::bind("10.1.0.5:0").unwrap();
        socket.connect((outside, 9)).map(|()| socket.local_addr())
    });
    assert!(bound.unwrap().is_ok());
}

#[test]
#[ignore = "needs root"]
fn an_interface_is_removed_once_and_never_another_one() {
    let (host, container) = (namespace(), namespace());
    let mut host_network = host_network_in(&host, 4789);
    let created = create(&mut host_network, &host, &container, &spec(), &config());
    let mut remove = |ifindex| {
        host_network
            .remove(&created.host_interface, ifindex)
            .unwrap();
    };

    remove(created.host_ifindex + 1);
    assert!(
        Socket::open_in(&container)
            .unwrap()
            .find_link("eth0")
            .unwrap()
            .is_some()
    );

    remove(created.host_ifindex);
    remove(created.host_ifindex);
    assert!(host_network.host_ends().unwrap().is_empty());
}

#[test]
#[ignore = "needs root"]
fn more_pairs_than_a_bridge_has_ports_get_headroom() {
    let (host, container) = (namespace(), namespace());
    let mut host_network = host_network_in(&host, 4789);
    let socket = &mut host_network.socket;
    headroom::ensure(socket);

    let mut bridges = (0..1030).map(|number| {
        let name = format!("end{number}");
        let pair = VethPair {
            name: &name,
            mac: None,
            peer_name: &name,
            peer_mac: None,
            peer_namespace: &container,
            mtu: 1450,
        };
        let end = socket.create_veth(&pair).unwrap();
        headroom::give(socket, end.ifindex);
        socket.link_by_name(&name).unwrap().port_of
    });

    assert_eq!(bridges.position(|bridge| bridge.is_none()), None);
    let removed = headroom::remove(socket).unwrap();
    assert_eq!(removed[2..], ["ovl-headroom1", "ovl-headroom1v"]);
    assert!(removed.iter().all(|name| is_our_name(name)));
}

#[test]
#[ignore = "needs root"]
fn the_tunnel_is_created_once_and_restored_with_its_index() {
    let host = namespace();
    let mut host_network = host_network_in(&host, 4789);

    let outcomes = host.run(|| {
        let created = host_network.tunnel().unwrap();
        let kept = host_network.tunnel().unwrap();
        host_network.socket.delete_link(created.0).unwrap();
        let restored = host_network.tunnel().unwrap();
        host_network.socket.set_down(created.0).unwrap();
        (created, kept, restored, host_network.tunnel().unwrap())
    });

    let (created, kept, restored, raised) = outcomes.unwrap();
    assert_eq!(created.1, Some(Action::Added));
    assert_eq!(kept, (created.0, None));
    assert_eq!(restored, created);
    assert_eq!(raised, (created.0, Some(Action::Changed)));
    assert_eq!(
        host_network.remove_tunnel().unwrap(),
        [TUNNEL_NAME, "ovl-headroom", "ovl-headroom-vx"]
    );
    assert!(host_network.remove_tunnel().unwrap().is_empty());
}

#[test]
#[ignore = "needs root"]
fn a_port_that_another_has_is_refused_by_name() {
    let host = namespace();
    let mut host_network = host_network_in(&host, 4789);
    let settings = VxlanSettings {
        vni: 7,
        is_external: false,
        ..VxlanSettings::external(4789)
    };
    let other_device = VxlanDevice {
        name: "vx7",
        mac: None,
        mtu: None,
        settings,
    };

    let (by_device, by_process) = host
        .run(|| {
            let link = host_network.socket.create_vxlan(&other_device).unwrap();
            host_network.socket.set_up(link.ifindex).unwrap();
            let by_device = host_network.tunnel().unwrap_err();
            host_network.socket.delete_link(link.ifindex).unwrap();
            let _socket = UdpSocket::bind("0.0.0.0:4789").unwrap();
            (by_device, host_network.tunnel().unwrap_err())
        })
        .unwrap();

    assert!(
        by_device.to_string().contains("vxlan device vx7"),
        "{by_device}"
    );
    let process = format!("process {}", std::process::id());
    assert!(by_process.to_string().contains(&process), "{by_process}");
    assert!(
        host_network
            .socket
            .find_link(TUNNEL_NAME)
            .unwrap()
            .is_none()
    );
}

#[test]
#[ignore = "needs root"]
fn devices_of_others_are_left_alone() {
    let (host, elsewhere) = (namespace(), namespace());
    let mut host_network = host_network_in(&host, 4789);
    let foreign = VethPair {
        name: TUNNEL_NAME,
        mac: None,
        peer_name: "x",
        peer_mac: None,
        peer_namespace: &elsewhere,
        mtu: 1500,
    };
    let link = host_network.socket.create_veth(&foreign).unwrap();

    assert!(matches!(host_network.tunnel(), Err(TunnelError::Foreign)));
    assert!(matches!(
        host_network.remove_tunnel(),
        Err(TunnelError::Foreign)
    ));
    host_network.socket.delete_link(link.ifindex).unwrap();

    let mut other = host
        .run(|| KernelHostNetwork::open(4789, Path::new("/run/other")).unwrap())
        .unwrap();
    host.run(|| other.tunnel().unwrap()).unwrap();
    assert!(matches!(
        host_network.tunnel(),
        Err(TunnelError::OtherAgent { .. })
    ));
    assert!(matches!(
        host_network.remove_tunnel(),
        Err(TunnelError::OtherAgent { .. })
    ));
}

#[test]
fn an_interface_that_is_gone_has_no_name() {
    assert_eq!(super::name_of(1).as_deref(), Some("lo"));
    assert_eq!(super::name_of(u32::MAX), None);
}
