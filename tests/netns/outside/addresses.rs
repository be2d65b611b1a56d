//! The addresses by which a host and its containers know each other.

use std::fs;

use overlay_tests::{eventually, swarm::AGREED};

use super::*;

const GATEWAYS: [&str; 2] = ["10.1.0.1", "fd00:1::1"];

const LEGACY_BAN: &str = "iptables -I FORWARD -s 172.30.255.254 -p icmp -j DROP";

fn ip(text: &str) -> IpAddr {
    text.parse().expect("an address")
}

impl Scene {
    fn script(&self, script: &str) -> String {
        self.host
            .namespace()
            .exec("sh", &["-ec", script])
            .expect(script)
    }

    fn add_bridge(&self, name: &str, address: &str) {
        self.script(&format!(
            "for program in iptables ip6tables; do $program -P FORWARD ACCEPT; done
            ip link add {name} up type bridge; ip address add {address} dev {name}"
        ));
    }

    fn doctor_says(&self, text: &str) -> bool {
        self.host
            .findings(&[])
            .expect("a report")
            .iter()
            .any(|it| it.contains(text))
    }
}

/// The address that a server at port 80 sees, the same over TCP and UDP.
fn seen_by(server: &Namespace, client: &Namespace, to: (IpAddr, u16)) -> IpAddr {
    let listener = server.listen("[::]:80").expect("a listener");
    let connection = Connection::open(client, to, &listener).expect("a connection");
    connection.exchange_bytes(20_000).expect("an exchange");
    let source = sockets::echo(
        &udp(client, any(to.0, 0)),
        to.into(),
        &udp(server, any(to.0, 80)),
    );
    assert_eq!(source.expect("a reply").ip(), connection.source.ip());
    connection.source.ip()
}

#[test]
fn transit_addresses_follow_dockers_bridges() {
    let scene = Scene::new();
    let ports = ["-p", "8080:80", "-p", "8080:80/udp", "-p", "8443:443"];
    let one = scene.container("one", BLUE, &ports);
    let attach_again = || {
        one.detach(&scene.host, BLUE).expect("detached");
        one.attach(&scene.host, BLUE, &ports).expect("attached");
    };
    let (host, inside) = (scene.host.namespace(), one.namespace());
    let expect = |transit: &str, own: &str| {
        let is_routed = || {
            host.ip(&[format!("route get {transit}")])
                .is_ok_and(|it| it.contains(own) || own == GATEWAYS[0])
        };
        eventually(AGREED, transit, || {
            scene.transit("one")[0] == ip(transit) && is_routed()
        });
        assert_eq!(scene.audit(), [""; 0]);
        scene.exchange_all(inside).expect("outside access");
        assert_eq!(seen_by(host, inside, (ip(GATEWAYS[0]), 80)), ip(transit));
        assert_eq!(seen_by(inside, host, (ip("127.0.0.1"), 8080)), ip(own));
        let client = seen_by(
            inside,
            &scene.outside.namespace,
            (both(&scene.own)[0], 8080),
        );
        assert_eq!(client, both(&scene.outside)[0]);
        let routes = scene.script("ip -4 route show proto static");
        let has_bridge = scene.script("ip link").contains("docker_gwbridge");
        // On the bridge, the route to the pool also serves its first address.
        let count = routes.lines().count();
        assert!(count == 2 || has_bridge && count == 1, "{routes}");
        assert_eq!(routes.contains("ovgw"), !has_bridge, "{routes}");
    };
    expect("250.111.0.1", GATEWAYS[0]);

    scene.add_bridge("docker0", "172.17.0.1/16");
    expect("250.111.0.1", "172.17.0.1");
    attach_again();
    expect("172.17.128.1", "172.17.0.1");
    scene.add_bridge("docker_gwbridge", "10.99.0.1/24");
    expect("172.17.128.1", "10.99.0.1");
    assert!(scene.doctor_says("too small"));
    scene.script("ip link delete docker_gwbridge");
    scene.add_bridge("docker_gwbridge", "172.18.0.1/16");
    expect("172.17.128.1", "172.18.0.1");
    assert!(scene.doctor_says("did not exist when"));
    attach_again();
    expect("172.18.128.1", "172.18.0.1");
    assert!(!scene.doctor_says("transit"));
    assert!(!scene.script("nft list ruleset").contains("172.30.255.254"));

    scene.script("ip link delete docker_gwbridge; ip link delete docker0");
    expect("250.111.0.1", GATEWAYS[0]);
}

#[test]
fn a_pool_with_endpoints_only_moves_for_a_conflict() {
    let mut scene = Scene::idle(|config| config);
    scene.add_bridge("docker0", "172.17.0.1/16");
    scene.host.start_agent().expect("started");
    let one = scene.container("one", BLUE, &[]);
    scene.script("ip route add 172.17.200.0/24 dev eth0");
    eventually(AGREED, "the move", || {
        scene.transit("one")[0] == ip("250.111.0.1")
    });
    let listener = scene
        .outside
        .namespace
        .listen("[::]:80")
        .expect("a listener");
    let open = Connection::open(one.namespace(), (both(&scene.outside)[0], 80), &listener)
        .expect("a connection");

    scene.script("ip route delete 172.17.200.0/24");
    scene.add_bridge("docker_gwbridge", "172.18.0.1/16");
    eventually(AGREED, "the bridge", || {
        scene.script("ip address show ovgw").contains("172.18.0.1")
    });
    open.exchange().expect("the connection");
    scene.host.restart_agent().expect("restarted");

    open.exchange().expect("the connection");
    assert_eq!(scene.transit("one")[0], ip("250.111.0.1"));
}

#[test]
fn a_container_on_a_bridge_cannot_send_vxlan_in_the_hosts_name() {
    let mut scene = Scene::idle(|config| config);
    let bridged = Container::new(&scene.session, "bridged").expect("a namespace");
    let inside = bridged.namespace();
    scene.add_bridge("shop", "172.25.0.1/16");
    scene.script(&format!(
        "nft delete table inet theirs; sysctl net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1
        ip address add fd25::1/64 dev shop nodad; ip link add port up master shop type veth peer eth0 netns {}
        iptables -t nat -A POSTROUTING -s 172.25.0.0/16 -j MASQUERADE; ip6tables -t nat -A POSTROUTING -s fd25::2 -o eth0 -j MASQUERADE",
        inside.name()
    ));
    inside
        .ip(&[
            "link set eth0 up",
            "address add 172.25.0.2/16 dev eth0",
            "address add fd25::2/64 dev eth0 nodad",
            "route add default via 172.25.0.1",
            "route add default via fd25::1",
        ])
        .expect("addresses");
    scene.host.start_agent().expect("started");

    for peer in both(&scene.outside) {
        let [tunnel, other] =
            [4789, 4790].map(|port| udp(&scene.outside.namespace, any(peer, port)));
        let send = |from, to, length| {
            udp(inside, any(peer, from))
                .send_to(&vec![8; length], (peer, to))
                .expect("sent");
        };
        send(0, 4789, 100);
        send(0, 4789, 4000);
        send(4789, 4790, 100);
        send(0, 4790, 7);

        assert_eq!(other.recv(&mut [0; 100]).expect("the last one"), 7);
        tunnel.set_nonblocking(true).expect("set");
        assert!(tunnel.recv(&mut [0]).is_err());
    }
}

#[test]
fn rules_for_the_alias_fail_the_doctor_until_the_setting_keeps_it() {
    let mut scene = Scene::idle(|config| config);
    scene.add_bridge("docker_gwbridge", "172.18.0.1/16");
    scene.script(LEGACY_BAN);
    let refused = scene.host.start_agent().expect_err("a refusal");
    let said = format!("{refused:#}");
    assert!(said.contains("saddr 172.30.255.254"), "{said}");
    assert!(said.contains("set `outside.legacy_addresses`"), "{said}");

    scene.script("iptables -F FORWARD");
    scene.host.start_agent().expect("started");
    let one = scene.container("one", BLUE, &[]);
    scene.script(LEGACY_BAN);
    scene.host.restart_agent().expect("restarted");
    assert!(scene.doctor_says("rules for release 0.4.0"));
    assert_eq!(scene.transit("one")[0], ip("172.18.128.1"));

    let usual = keep_legacy_addresses(&scene);
    scene.host.restart_agent().expect("restarted");
    assert_eq!(lost(one.namespace(), both(&scene.outside)[0]).received, 0);
    scene.script("iptables -F FORWARD");
    fs::write(scene.host.config_file(), usual).expect("written");
    scene.host.restart_agent().expect("restarted");
    assert_eq!(scene.transit("one")[0], ip("250.111.0.1"));
    scene.exchange_all(one.namespace()).expect("outside access");
}

#[test]
fn a_data_directory_from_before_0_5_0_waits_for_the_setting() {
    let mut scene = Scene::idle(|config| config);
    scene.add_bridge("docker_gwbridge", "172.18.0.1/16");
    let data_dir = scene.host.data_dir();
    fs::create_dir_all(data_dir.join("endpoints")).expect("a directory");

    let refused = scene.host.start_agent().expect_err("a refusal");

    let said = format!("{refused:#}");
    assert!(said.contains("is from a release before 0.5.0"), "{said}");
    assert_eq!(fs::read_dir(&data_dir).expect("a listing").count(), 1);
    keep_legacy_addresses(&scene);
    scene.host.start_agent().expect("started");
    let _one = scene.container("one", BLUE, &[]);
    assert_eq!(scene.transit("one")[0], ip("250.111.0.1"));
}

/// Sets `outside.legacy_addresses`, and returns the configuration without it.
fn keep_legacy_addresses(scene: &Scene) -> String {
    let file = scene.host.config_file();
    let usual = fs::read_to_string(&file).expect("the configuration");
    fs::write(file, format!("{usual}\noutside.legacy_addresses: true\n")).expect("written");
    usual
}

#[test]
fn the_gateway_is_the_host_unless_the_network_or_a_rule_says_no() {
    let scene = Scene::new();
    let host = scene.host.namespace();
    let open = scene.container("open", BLUE, &["--allow-to", "host"]);
    let closed = scene.container(
        "closed",
        BLUE,
        &["--allow-to", "10.1.0.0/24 fd00:1::/64 internet"],
    );
    let dark = scene.container("dark", DARK, &["-p", "8080:80", "-p", "8080:80/udp"]);

    for (gateway, transit) in GATEWAYS.map(ip).into_iter().zip(scene.transit("open")) {
        assert_eq!(seen_by(host, open.namespace(), (gateway, 80)), transit);
        answers(Ping::new(open.namespace(), gateway)).expect("a reply");
        assert_eq!(lost(closed.namespace(), gateway).received, 0);
    }
    for (gateway, loopback) in [("10.3.0.1", "127.0.0.1"), ("fd00:3::1", "::1")] {
        assert_eq!(lost(dark.namespace(), ip(gateway)).received, 0);
        assert_eq!(
            seen_by(dark.namespace(), host, (ip(loopback), 8080)),
            ip(gateway)
        );
    }
}

#[test]
fn no_container_reaches_the_hosts_loopback_addresses() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let inside = guest.namespace();
    inside
        .sysctl("net.ipv4.conf.all.route_localnet", "1")
        .expect("set");
    inside
        .ip(&["address delete 127.0.0.1/8 dev lo"])
        .expect("deleted");

    let [counted] = Counters::during([&scene.host], || {
        ensure!(lost(inside, ip("127.0.0.1")).received == 0);
        Ok(())
    })
    .expect("no reply");

    assert_eq!(counted.losses(), [("no-route", 1)]);
}
