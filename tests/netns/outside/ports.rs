//! The source ports that the outside sees.

use std::{collections::BTreeSet, ops::Range};

use socket2::{Domain, Socket, Type};

use super::*;

#[test]
fn the_outside_sees_the_source_port_of_a_container_where_that_is_free() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    a_container_gives_way_to_the_hosts_connections_and_to_vxlan(&scene, &guest);
    a_container_keeps_its_source_port_even_if_that_is_published(&scene, &guest);
}

fn a_container_keeps_its_source_port_even_if_that_is_published(scene: &Scene, guest: &Guest) {
    let outside = &scene.outside.namespace;
    let all = [
        "--publish=8080:80",
        "--publish=8080:80/udp",
        "--publish=61000-65535:61000-65535",
    ];
    let broker = scene.container("broker", BLUE, &all);
    let _web = broker.namespace().listen("[::]:80").expect("a server");

    for (own, address) in both(&scene.own).into_iter().zip(both(&scene.outside)) {
        let listener = listen(outside, address);
        let server = udp(outside, (address, 0).into());
        for port in [871, 8080, 40_000, 65_000] {
            let connection = open(guest.namespace(), port, &listener);
            let client = udp(guest.namespace(), any(address, port));

            assert_eq!(connection.source, (own, port).into());
            assert_eq!(source_of(&client, &server), (own, port).into());
            outside
                .connect((own, 8080), TIMEOUT)
                .expect("the published port answers");
            exchange(&connection);
        }
    }
    assert_eq!(scene.audit(), [""; 0]);
}

fn a_container_gives_way_to_the_hosts_connections_and_to_vxlan(scene: &Scene, guest: &Guest) {
    let outside = &scene.outside.namespace;

    for address in both(&scene.outside) {
        let listener = listen(outside, address);
        let [of_host, of_guest] = [scene.host.namespace(), guest.namespace()]
            .map(|client| open(client, 20_000, &listener));
        let (client, server) = (
            udp(guest.namespace(), any(address, 4789)),
            udp(outside, (address, 0).into()),
        );

        assert_ne!(of_host.source, of_guest.source);
        exchange(&of_host);
        exchange(&of_guest);
        assert_ne!(source_of(&client, &server).port(), 4789);
    }
}

#[test]
fn the_hosts_snat_rule_chooses_the_address_but_not_the_port_of_vxlan() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let (host, outside) = (scene.host.namespace(), &scene.outside.namespace);
    let (address, second) = (both(&scene.outside)[0], IpAddr::from([192, 0, 2, 25]));
    host.ip(&[format!("address add {second}/24 dev eth0")])
        .expect("an address");
    let chain =
        format!("type nat hook postrouting priority 100; ip daddr {address} snat to {second};");
    nft(
        host,
        &format!("table ip nat {{ chain POSTROUTING {{ {chain} }}; }}"),
    )
    .expect("a rule");
    let listener = listen(outside, address);
    let server = udp(outside, (address, 0).into());

    let connection = open(guest.namespace(), 20_000, &listener);
    let client = udp(guest.namespace(), any(address, 4789));

    assert_eq!(connection.source, (second, 20_000).into());
    exchange(&connection);
    assert_ne!(source_of(&client, &server).port(), 4789);
}

#[test]
fn one_server_gets_28_000_connections() {
    const PORTS: Range<u16> = 10_000..38_000;
    let scene = Scene::new();
    let guest = scene.guest("one");
    let [address, _] = both(&scene.outside);
    let listener = listen(&scene.outside.namespace, address);
    let server = udp(&scene.outside.namespace, (address, 0).into());

    // The host keeps each port for a while after its socket is closed.
    let sources = |port| -> Result<_> {
        let stream = Socket::new(Domain::IPV4, Type::STREAM, None)?;
        stream.bind(&any(address, port).into())?;
        stream.connect_timeout(&listener.local_addr()?.into(), TIMEOUT)?;
        let client = UdpSocket::bind(any(address, port))?;
        client.set_read_timeout(Some(TIMEOUT))?;
        Ok((listener.accept()?.1, source_of(&client, &server)))
    };
    let seen = guest
        .namespace()
        .run(|| PORTS.map(sources).collect::<Result<_>>());

    let (tcp, udp): (BTreeSet<_>, BTreeSet<_>) = seen.expect("inside").expect("all connect");
    assert_eq!((tcp.len(), udp.len()), (PORTS.len(), PORTS.len()));
}

#[test]
fn doctor_says_when_no_source_port_is_left() {
    require_conntrack_netlink();
    let scene = Scene::new();
    let (one, two) = (scene.guest("one"), scene.guest("two"));
    let [address, _] = both(&scene.outside);
    let listener = listen(&scene.outside.namespace, address);
    let is_named = || {
        scene
            .host
            .doctor_fails_with("no source port was free")
            .expect("a report")
    };
    // The kernel replaces a port below 512 by another such one.
    let take = |port| open(one.namespace(), port, &listener).client;
    let _taken: Vec<TcpStream> = (1..512).map(take).collect();
    let healthy = scene.host.overlay(&["doctor"]).expect("a diagnosis");
    assert!(!healthy.contains("no source port"));

    let refused = two
        .namespace()
        .connect_from(100, listener.local_addr().unwrap(), TIMEOUT);

    assert!(refused.is_err());
    assert!(is_named());
    let stats = scene.host.overlay_json(&["stats"]).expect("counters");
    assert!(stats["conntrack_drops"].as_u64() > Some(0), "{stats}");
}

#[test]
fn idle_connections_outlive_a_renewal_of_the_hosts_address() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let ([own, _], [address, _]) = (both(&scene.own), both(&scene.outside));
    let listener = listen(&scene.outside.namespace, address);
    let connection = open(guest.namespace(), 0, &listener);

    for change in ["del", "add"] {
        let line = format!("address {change} {own}/24 dev eth0");
        scene.host.namespace().ip(&[line]).expect("changed");
        interrupt::pause(Duration::from_millis(500)).expect("not interrupted");
    }

    // The kernel has forgotten the connection, and gives it the same port again.
    sockets::pass(&connection.client, &connection.server, 1).expect("received");
    exchange(&connection);
}
