//! External access: traffic between containers and the outside, and between containers and their own host.

mod addresses;
mod answers;
mod busy;
mod forwarding;
mod host;
mod ports;
mod upkeep;

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    time::Duration,
};

use anyhow::{Result, ensure};
use overlay_tests::{
    Binaries, Container, Counters, Host, Machine, Namespace, Session, StaticConfig, Underlay,
    cluster::{BLUE, Guest, RED},
    interrupt,
    static_config::{Attach, Network, Node},
    traffic::{
        Connection, Exchange, Fragmentation, Ping, PingCount, any,
        sockets::{self, TIMEOUT},
    },
    underlay::Families,
};

use crate::{
    scene::{answers, both, exchange_messages, wire},
    traces::Traces,
};

/// An internal network.
const DARK: &str = "dark";

const POOL: &str = "250.111.0.0/16";
const DNS: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 53);

/// A host with an agent, and a machine outside the cluster.
struct Scene {
    host: Host,
    outside: Machine,
    own: Machine,
    session: Session,
    _underlay: Underlay,
}

impl Scene {
    fn new() -> Self {
        Self::with(|config| config)
    }

    fn with(change: impl FnOnce(StaticConfig) -> StaticConfig) -> Self {
        let mut scene = Self::idle(change);
        scene.host.start_agent().expect("started");
        scene
    }

    /// The agent does not run yet. Forwarding is forbidden by two firewalls of different kinds and by the kernel.
    fn idle(change: impl FnOnce(StaticConfig) -> StaticConfig) -> Self {
        let (session, underlay) =
            Underlay::for_test(&["a", "x"], wire(Families::Dual)).expect("an underlay");
        let [own, outside] = underlay.machines() else {
            panic!("two machines");
        };
        let (own, outside) = (own.clone(), outside.clone());
        let node = Node::on(&own)
            .blocks(BLUE, &["10.1.0.0/26", "fd00:1::/120"])
            .blocks(RED, &["10.1.0.0/26"])
            .blocks(DARK, &["10.3.0.0/26", "fd00:3::/120"]);
        let networks = vec![
            Network::new(BLUE, 4096, &["10.1.0.0/24", "fd00:1::/64"]),
            Network::new(RED, 4097, &["10.1.0.0/24"]),
            Network::new(DARK, 4098, &["10.3.0.0/24", "fd00:3::/64"]).internal(),
        ];
        let config = StaticConfig::new(vec![node], networks).audit_interval("1h");
        forbid_forwarding(&own.namespace).expect("firewalls");
        let binaries = Binaries::find().expect("binaries");
        let config = change(config);
        let host = Host::prepare(&session, "host", &own, &config, &binaries).expect("a host");
        Self {
            host,
            outside,
            own,
            session,
            _underlay: underlay,
        }
    }

    fn guest(&self, name: &str) -> Guest {
        Guest::new(&self.session, &self.host, name).expect("a container")
    }

    /// A container in another network, or at a chosen address.
    fn container(&self, name: &str, network: &str, options: &[&str]) -> Container {
        let container = Container::new(&self.session, name).expect("a namespace");
        container
            .attach(&self.host, network, options)
            .expect("attached");
        container
    }

    /// The transit addresses of an endpoint, IPv4 first.
    fn transit(&self, name: &str) -> Vec<IpAddr> {
        let found = self.host.overlay_json(&["endpoint", "inspect", name]);
        let found = found.expect("an endpoint");
        let addresses = found[0]["transit"].as_array().expect("transit addresses");
        let addresses = addresses.iter().filter_map(|address| address.as_str());
        addresses
            .map(|address| address.parse().expect("an address"))
            .collect()
    }

    /// Runs an audit and returns the kinds of its repairs. A second audit has nothing to repair.
    fn audit(&self) -> Vec<String> {
        let repaired = || {
            let report = self.host.overlay_json(&["audit"]).expect("an audit");
            let list = report["repaired"].as_array().expect("a list").clone();
            let kinds = list
                .iter()
                .map(|repair| repair["kind"].as_str().expect("a kind").to_owned());
            kinds.collect::<Vec<_>>()
        };
        let first = repaired();
        assert_eq!(repaired(), [""; 0], "after {first:?}");
        first
    }

    /// Exchanges ICMP, TCP and UDP in both families with the machine outside.
    fn exchange_all(&self, namespace: &Namespace) -> Result<()> {
        for address in both(&self.outside) {
            answers(Ping::new(namespace, address)).map(drop)?;
            exchange_messages(namespace, &self.outside.namespace, address)?;
        }
        Ok(())
    }
}

fn forbid_forwarding(namespace: &Namespace) -> Result<()> {
    namespace.sysctl("net.ipv4.ip_forward", "0")?;
    namespace.sysctl("net.ipv6.conf.all.forwarding", "0")?;
    for tool in ["iptables", "ip6tables"] {
        namespace.exec(tool, &["-P", "FORWARD", "DROP"])?;
    }
    nft(
        namespace,
        "table inet theirs { chain f { type filter hook forward priority filter; policy drop; \
         iifname { ovgw, docker_gwbridge } accept; oifname { ovgw, docker_gwbridge } accept; }; }",
    )
}

fn nft(namespace: &Namespace, rule: &str) -> Result<()> {
    namespace.exec("nft", &[rule]).map(drop)
}

fn lost(namespace: &Namespace, to: IpAddr) -> PingCount {
    let ping = Ping {
        count: 1,
        timeout: Duration::from_millis(300),
        ..Ping::new(namespace, to)
    };
    ping.run().expect("a ping").count
}

#[test]
fn containers_reach_the_outside_where_nothing_is_forwarded() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    for check in [
        only_the_way_out_is_taken,
        a_host_and_its_containers_reach_each_other,
        a_container_cannot_send_vxlan_in_the_hosts_name,
        large_packets_are_fragmented_and_put_together,
        link_local_ipv4_addresses_are_reached_on_the_host_and_beyond,
        bridged_packets_that_pass_iptables_change_nothing,
        the_first_network_keeps_the_default_route,
    ] {
        check(&scene, &guest);
    }
    two_tenants_with_one_address_and_port_talk_at_once(&scene);
}

fn only_the_way_out_is_taken(scene: &Scene, guest: &Guest) {
    let [counted] = Counters::during([&scene.host], || scene.exchange_all(guest.namespace()))
        .expect("containers reach the outside");

    let walks: Vec<&str> = counted.carried().iter().map(|(walk, _)| *walk).collect();
    assert_eq!(walks, ["from-outside", "outside"], "{counted:?}");
    assert_eq!(counted.losses(), [], "{counted:?}");
}

#[test]
fn containers_reach_the_outside_by_filters_of_a_discipline() {
    let scene = Scene::with(|config| config.attach(Attach::Clsact));
    let guest = scene.guest("one");

    scene.exchange_all(guest.namespace()).expect("reached");

    assert_eq!(scene.audit(), [""; 0]);
}

fn bridged_packets_that_pass_iptables_change_nothing(scene: &Scene, guest: &Guest) {
    let namespace = scene.host.namespace();
    let knob = "net.bridge.bridge-nf-call-iptables";
    if namespace.exec("sysctl", &["-n", knob]).is_ok() {
        namespace.sysctl(knob, "1").expect("set");
    }
    scene.exchange_all(guest.namespace()).expect("reached");
}

fn large_packets_are_fragmented_and_put_together(scene: &Scene, guest: &Guest) {
    for address in both(&scene.outside) {
        // The first request may be lost while the sender learns the path MTU.
        let ping = |count| Ping {
            count,
            payload: 4000,
            ..Ping::new(guest.namespace(), address)
        };
        ping(1).run().expect("a ping");
        answers(ping(3)).expect("fragments arrive");
    }
    let v4 = both(&scene.outside)[0];
    let allowed = Ping {
        payload: 3000,
        fragmentation: Fragmentation::Allowed,
        ..Ping::new(guest.namespace(), v4)
    };
    answers(allowed).expect("fragments without the bit against them arrive");
}

fn link_local_ipv4_addresses_are_reached_on_the_host_and_beyond(scene: &Scene, guest: &Guest) {
    let (host, outside) = (scene.host.namespace(), &scene.outside.namespace);
    host.ip(&[
        "address add 169.254.77.7/32 dev lo",
        "route add 169.254.77.8 dev eth0",
    ])
    .expect("a service of the host");
    outside
        .ip(&["address add 169.254.77.8/32 dev eth0"])
        .expect("one beyond");

    for (server, last) in [(host, 7), (outside, 8)] {
        exchange_messages(guest.namespace(), server, [169, 254, 77, last].into()).expect("reached");
    }
}

#[test]
fn containers_in_a_second_subnet_reach_the_outside() {
    let scene = Scene::with(|config| {
        config.networks(vec![
            Network::new(
                BLUE,
                4096,
                &["10.9.0.0/24", "10.1.0.0/24", "fd00:9::/64", "fd00:1::/64"],
            ),
            Network::new(RED, 4097, &["10.1.0.0/24"]),
            Network::new(DARK, 4098, &["10.3.0.0/24", "fd00:3::/64"]),
        ])
    });

    let guest = scene.guest("one");

    scene.exchange_all(guest.namespace()).expect("answers");
    answers(Ping::new(guest.namespace(), [10, 1, 0, 1].into())).expect("its gateway");
}

fn two_tenants_with_one_address_and_port_talk_at_once(scene: &Scene) {
    let tenants = [BLUE, RED].map(|it| scene.container(it, it, &["--ip", "10.1.0.9"]));
    let ([own, _], [outside, _]) = (both(&scene.own), both(&scene.outside));
    let listener = listen(&scene.outside.namespace, outside);
    let server = udp(&scene.outside.namespace, (outside, 5353).into());

    let connections = tenants
        .each_ref()
        .map(|it| open(it.namespace(), 40_000, &listener));
    let sockets = tenants
        .each_ref()
        .map(|it| udp(it.namespace(), any(outside, 40_001)));

    // Both have sent before either gets its reply, which goes to the same address and port.
    connections.iter().for_each(exchange);
    for round in 0..100 {
        let senders = [0, 1].map(|tenant| {
            sockets[tenant]
                .send_to(b"?", (outside, 5353))
                .expect("sent");
            server.recv_from(&mut [0]).expect("received").1
        });
        for ((tenant, sender), socket) in (0..).zip(senders).zip(&sockets) {
            let mut reply = [0; 2];
            server.send_to(&[tenant, round], sender).expect("sent");
            socket.recv(&mut reply).expect("received");
            assert_eq!((sender.ip(), reply), (own, [tenant, round]));
        }
    }
}

#[test]
fn an_internal_network_has_no_external_access_but_dns() {
    let scene = Scene::with(StaticConfig::without_dns);
    let dark = scene.container("dark-one", DARK, &[]);
    let routes = dark.exec("ip", &["route"]).expect("routes");
    assert!(!routes.contains("default"), "{routes}");
    let listed = scene.host.overlay(&["network", "inspect", DARK]);
    let listed = listed.expect("a network");
    assert!(listed.contains("\"internal\": true"), "{listed}");
    // A privileged container can do this.
    dark.namespace()
        .ip(&["route add default via 10.3.0.1"])
        .expect("a route");
    let [outside, _] = both(&scene.outside);
    let [own, _] = both(&scene.own);

    let [counted] = Counters::during([&scene.host], || {
        ensure!(lost(dark.namespace(), outside).received == 0);
        ensure!(lost(dark.namespace(), own).received == 0);
        ensure!(lost(dark.namespace(), DNS.into()).received == 0);
        Ok(())
    })
    .expect("nothing leaves");

    assert_eq!(counted.losses(), [("internal", 3)], "{counted:?}");
    let [transit, _] = scene.transit("dark-one")[..] else {
        panic!("no transit addresses");
    };
    assert_eq!(lost(scene.host.namespace(), transit).received, 0);
    let server = udp(scene.host.namespace(), (DNS, 53).into());
    let client = udp(dark.namespace(), any(outside, 0));
    assert_eq!(source_of(&client, &server).ip(), transit);
}

fn a_host_and_its_containers_reach_each_other(scene: &Scene, guest: &Guest) {
    let transit = scene.transit("one");
    assert_eq!(transit[0].to_string(), "250.111.0.1");

    for (own, transit) in both(&scene.own).into_iter().zip(transit) {
        answers(Ping::new(scene.host.namespace(), transit))
            .expect("the host reaches the container");
        answers(Ping::new(guest.namespace(), own)).expect("the container reaches the host");
        exchange_messages(guest.namespace(), scene.host.namespace(), own)
            .expect("TCP and UDP to the host");
        let inside = guest.eth0.addresses().into_iter();
        let mut inside = inside.filter(|address| address.is_ipv4() == own.is_ipv4());
        let inside = inside.next().expect("an address");
        let server = listen(guest.namespace(), inside);
        let port = server.local_addr().expect("an address").port();
        scene
            .host
            .namespace()
            .connect((transit, port), TIMEOUT)
            .expect("TCP to the container");
    }
}

#[test]
fn nobody_else_uses_transit_addresses() {
    let scene = Scene::new();
    let (one, two) = (scene.guest("one"), scene.guest("two"));
    let transit = scene.transit("two")[0];
    let [own, _] = both(&scene.own);
    let outside = &scene.outside.namespace;
    outside
        .ip(&[
            format!("route add {POOL} via {own}"),
            format!("route add {DNS} via {own}"),
        ])
        .expect("routes");

    assert_eq!(lost(outside, transit).received, 0, "from outside");
    assert_eq!(lost(outside, DNS.into()).received, 0, "DNS from outside");
    let [counted] = Counters::during([&scene.host], || {
        ensure!(lost(one.namespace(), transit).received == 0);
        Ok(())
    })
    .expect("a container does not reach it");
    assert_eq!(counted.drop("transit-destination"), 1, "{counted:?}");

    one.namespace()
        .ip(&[format!("address add {transit}/32 dev eth0")])
        .expect("an address");
    let spoofed = Ping {
        source: Some(transit),
        count: 1,
        ..Ping::new(one.namespace(), both(&scene.outside)[0])
    };
    let [counted] = Counters::during([&scene.host], || {
        ensure!(spoofed.run()?.count.received == 0);
        Ok(())
    })
    .expect("a container does not send from it");
    assert_eq!(counted.drop("spoofed-address"), 1, "{counted:?}");
    drop(two);
}

fn a_container_cannot_send_vxlan_in_the_hosts_name(scene: &Scene, guest: &Guest) {
    let [outside, _] = both(&scene.outside);
    let victim = scene
        .outside
        .namespace
        .udp((outside, 4789), Duration::from_millis(300));
    let victim = victim.expect("a socket");
    let sender = udp(guest.namespace(), any(outside, 0));

    let [counted] = Counters::during([&scene.host], || {
        sender.send_to(&[8; 100], (outside, 4789))?;
        // In fragments, in which the program cannot see the ports.
        sender.send_to(&[8; 4000], (outside, 4789))?;
        Ok(())
    })
    .expect("sent");

    assert_eq!(counted.drop("tunnel-port"), 1, "{counted:?}");
    assert!(victim.recv_from(&mut [0; 1]).is_err());
}

#[test]
fn a_sender_learns_of_narrow_paths_and_used_up_hops() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let [v4, v6] = both(&scene.outside);
    scene
        .host
        .namespace()
        .ip(&[
            format!("route add {v4} dev eth0 mtu 1300"),
            format!("route add {v6} dev eth0 mtu 1300"),
        ])
        .expect("narrow routes");

    for (address, message) in [(v4, "mtu = 1300"), (v6, "mtu=1300")] {
        let ping = Ping {
            count: 2,
            payload: 1372,
            fragmentation: Fragmentation::Forbidden,
            ..Ping::new(guest.namespace(), address)
        };
        let pinged = ping.run().expect("a ping");
        let has_learned = pinged.output.contains(message) || pinged.output.contains("mtu: 1300");
        assert!(has_learned, "{}", pinged.output);
    }
    let gateways = ["10.1.0.1", "fd00:1::1"];
    for (address, gateway) in both(&scene.outside).into_iter().zip(gateways) {
        let text = address.to_string();
        let arguments = ["-n", "-c", "1", "-W", "1", "-t", "1", &text];
        let mut command = guest.namespace().command("ping");
        let output = overlay_tests::process::capture(command.args(arguments))
            .expect("a ping")
            .stdout;
        assert!(
            output.contains(gateway) && output.contains("exceeded"),
            "{output}"
        );
    }
}

#[test]
fn nothing_of_the_external_access_is_left() {
    let mut scene = Scene::idle(|config| config);
    let namespace = scene.host.namespace().clone();
    let state = || {
        let show =
            |program: &str, arguments: &[&str]| namespace.exec(program, arguments).expect("a list");
        [
            show("nft", &["list", "ruleset"]),
            show("ip", &["-o", "address"]).replace("dynamic", ""),
            show("ip", &["route", "show", "table", "all"]),
            show("ip", &["-6", "route", "show", "table", "all"]),
            show("ip", &["rule"]),
            show("ip", &["neighbour", "show", "nud", "permanent"]),
        ]
    };
    let before = (state(), Traces::of(&scene.host).expect("traces"));
    scene.host.start_agent().expect("started");
    let guest = scene.guest("one");
    scene.exchange_all(guest.namespace()).expect("reached");
    assert_ne!(state(), before.0);
    scene.host.stop_agent().expect("stopped");

    let message = scene.host.uninstall().expect("uninstalled");

    assert!(message.contains("nftables table ip overlay"), "{message}");
    assert_eq!((state(), Traces::of(&scene.host).expect("traces")), before);
}

#[test]
fn the_commands_show_the_external_access() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let _dark = scene.container("dark-one", DARK, &[]);
    let [outside, _] = both(&scene.outside).map(|address| address.to_string());

    let explained = scene
        .host
        .overlay(&["explain", "one", &outside])
        .expect("an explanation");
    assert!(
        explained.contains("translated to transit address 250.111.0.1"),
        "{explained}"
    );
    let refused = scene
        .host
        .output(&["explain", "dark-one", &outside])
        .expect("an explanation");
    assert!(refused.contains("internal"), "{refused}");
    let healthy = scene.host.overlay(&["doctor"]).expect("a diagnosis");
    assert!(healthy.contains("way out"), "{healthy}");
    assert!(healthy.contains(POOL), "{healthy}");
    scene
        .host
        .namespace()
        .exec("iptables", &["-P", "OUTPUT", "DROP"])
        .expect("a policy");
    assert!(
        scene
            .host
            .output(&["doctor"])
            .expect("a diagnosis")
            .contains("OUTPUT")
    );
    drop(guest);
}

fn the_first_network_keeps_the_default_route(scene: &Scene, guest: &Guest) {
    guest.attach(&scene.host, DARK, &[]).expect("attached");

    let routes = guest.exec("ip", &["route"]).expect("routes");

    assert_eq!(
        routes.matches("default via 10.1.0.1").count(),
        1,
        "{routes}"
    );
    assert_eq!(routes.matches("default").count(), 1, "{routes}");
    scene.exchange_all(guest.namespace()).expect("reached");
}

/// Ends the test if the kernel lacks a feature that not all have. Any other error fails the test.
fn require_feature<T, E: std::fmt::Debug>(
    feature: &str,
    tried: Result<T, E>,
    is_missing: impl Fn(&E) -> bool,
) {
    let is_there = !tried.as_ref().is_err_and(is_missing);
    overlay_tests::require(is_there, &format!("a kernel with {feature}"));
    tried.expect(feature);
}

fn require_conntrack_netlink() {
    let drops = overlay_kernel::netlink::Conntrack::open().and_then(|mut table| table.drops());
    // The answer of nfnetlink for a subsystem that it does not have.
    require_feature("nf_conntrack_netlink", drops, |error| {
        error.errno() == Some(nix::libc::EINVAL)
    });
}

fn listen(namespace: &Namespace, address: IpAddr) -> TcpListener {
    namespace.listen((address, 0)).expect("a server")
}

fn udp(namespace: &Namespace, at: SocketAddr) -> UdpSocket {
    namespace.udp(at, TIMEOUT).expect("a socket")
}

/// A connection from this source port, or from any for 0.
fn open(client: &Namespace, port: u16, listener: &TcpListener) -> Connection {
    let to = listener.local_addr().expect("an address");
    let client = client.connect_from(port, to, TIMEOUT).expect("connected");
    Connection::of(client, listener.accept().expect("a client")).expect("a connection")
}

#[track_caller]
fn exchange(connection: &Connection) {
    connection.exchange().expect("an open connection");
}

/// Exchanges a datagram; returns the client as the server sees it.
fn source_of(client: &UdpSocket, server: &UdpSocket) -> SocketAddr {
    sockets::echo(client, server.local_addr().expect("an address"), server).expect("a reply")
}
