//! The option `direct-routing`: TCP without a tunnel between the nodes of one link, and VXLAN wherever that fails.

use std::{
    net::IpAddr,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use etherparse::PacketBuilder;
use overlay_tests::{
    Container, Counters, Namespace, Service, Swarm, Wiring,
    direct_routing::{DIRECT, await_reason, reasons},
    eventually, link,
    traffic::{Capture, Connection, Exchange, raw},
    underlay::Families,
    words,
};

const TIMEOUT: Duration = Duration::from_secs(30);
const LENGTHS: [usize; 3] = [1, 1400, 300_000];
const NO_REPLY: &str = "probes do not return";
const UNANSWERED: &str = "got no answer without the tunnel";
const SWITCH: &str = "192.0.2.200";

/// A container with both families on each host.
struct Scene {
    members: Vec<(Container, Vec<IpAddr>)>,
    swarm: Swarm,
}

impl Scene {
    fn new(families: Families, hosts: &[&str]) -> Self {
        let wiring = Wiring {
            families,
            ..Wiring::default()
        };
        let swarm = Swarm::start_on(wiring, hosts, 1).expect("a swarm");
        let options =
            words("--opt direct-routing --ipv6 --subnet 10.1.0.0/24 --subnet fd00:1::/64");
        swarm.network("blue", &options).expect("a network");
        let members = hosts.iter().enumerate().map(|(place, host)| {
            let (container, eth0) = swarm
                .guest(place, "blue", &format!("on-{host}"))
                .expect("an endpoint");
            (container, eth0.addresses())
        });
        let scene = Self {
            members: members.collect(),
            swarm,
        };
        scene.await_paths(DIRECT);
        scene
    }

    /// Those between the first two hosts.
    #[track_caller]
    fn await_paths(&self, reason: &str) {
        await_reason(&self.swarm[0], "b", reason);
        await_reason(&self.swarm[1], "a", reason);
    }

    fn member(&self, place: usize) -> &Namespace {
        self.members[place].0.namespace()
    }

    fn switch(&self) -> &Namespace {
        self.swarm.underlay().switch().expect("a switch")
    }

    fn output(&self, line: &str) -> String {
        self.swarm[0].output(&words(line)).expect("an end")
    }

    /// Whether the first host sends TCP to another one's container without a tunnel.
    fn is_direct(&self, place: usize) -> bool {
        let talk =
            |to: &IpAddr| Exchange::new(self.member(0), self.member(place), *to).tcp(&LENGTHS);
        let [counted] = Counters::during([&self.swarm[place]], || {
            self.members[place].1.iter().try_for_each(talk)
        })
        .expect("messages");
        counted.walk("direct-received") > 0
    }

    /// Keeps a connection to the second host busy in each family. Returns their longest pause.
    fn under_traffic(&self, action: impl FnOnce() + Send) -> Duration {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let start = |to: &IpAddr| {
                let listener = self.member(1).listen((*to, 0)).expect("a server");
                let connection = Connection::open(
                    self.member(0),
                    listener.local_addr().expect("a port"),
                    &listener,
                )
                .expect("a connection");
                for end in [&connection.client, &connection.server] {
                    end.set_read_timeout(Some(TIMEOUT)).expect("a limit");
                }
                scope.spawn(move || {
                    let mut longest = Duration::ZERO;
                    while !is_over.load(Ordering::Relaxed) {
                        thread::sleep(Duration::from_millis(20));
                        let began = Instant::now();
                        connection
                            .exchange_bytes(10_000)
                            .expect("an open connection");
                        longest = longest.max(began.elapsed());
                    }
                    longest
                })
            };
            let talkers: Vec<_> = self.members[1].1.iter().map(start).collect();
            let acted = scope.spawn(action).join();
            is_over.store(true, Ordering::Relaxed);
            acted.expect("no panic");
            talkers
                .into_iter()
                .map(|it| it.join().expect("no panic"))
                .max()
                .expect("two")
        })
    }
}

#[test]
fn tcp_crosses_an_ipv4_link_without_a_tunnel() {
    let scene = Scene::new(Families::V4, &["a", "b"]);
    crosses_without_a_tunnel(&scene);
    the_commands_show_the_path(&scene);
    only_a_peers_address_is_accepted_and_only_at_its_device(&scene);
    bad_options_are_refused(&scene);
    the_hosts_own_addresses_stay_its_own(&scene);
}

#[test]
fn tcp_crosses_an_ipv6_link_without_a_tunnel() {
    crosses_without_a_tunnel(&Scene::new(Families::V6, &["a", "b"]));
}

fn crosses_without_a_tunnel(scene: &Scene) {
    let swarm = &scene.swarm;
    let service = Service::create(swarm, "web", &["--network=blue"]).expect("a service");
    let (task, eth0) = swarm
        .guest_with(1, "blue", "task", &["--service=web"])
        .expect("a task");
    service.await_running(1).expect("a task");
    let inspected = swarm[0]
        .overlay_json(&["service", "inspect", "web"])
        .expect("JSON");
    let vip = |at: usize| {
        inspected[0]["endpoint"]["virtual_ips"][at]["addr"]
            .as_str()?
            .split('/')
            .next()?
            .parse()
            .ok()
    };
    let exchanges = eth0
        .addresses()
        .into_iter()
        .map(|it| Exchange::new(scene.member(0), task.namespace(), it));
    // VXLAN with any VNI but that of the agents' own tests.
    let filter = "udp dst port 4789 and (udp[12:4] != 0 or ip6[52:4] != 0)";
    let tunnelled = |action: &dyn Fn()| {
        let capture = Capture::start(
            scene.switch(),
            "to-a",
            filter,
            1000,
            swarm.session().directory(),
        )
        .expect("a capture");
        action();
        capture.stop().expect("packets").len()
    };

    for (at, exchange) in exchanges.enumerate() {
        let tcp = || {
            for asked in [exchange.address, vip(at).expect("a VIP")] {
                assert_eq!(
                    exchange.tcp_by(asked, &LENGTHS).expect("messages"),
                    scene.members[0].1[at]
                );
            }
        };
        assert_eq!(tunnelled(&tcp), 0);
        assert!(tunnelled(&|| exchange.udp(&[1, 5000]).expect("datagrams")) > 0);
    }
    for host in swarm.hosts() {
        assert_eq!(Counters::of(host).expect("counters").losses(), []);
        let routes = host
            .namespace()
            .ip(&["route show table all"])
            .expect("routes");
        assert!(
            !routes.contains("10.1.0.") && !routes.contains("fd00:1:"),
            "{routes}"
        );
    }
}

fn the_commands_show_the_path(scene: &Scene) {
    assert_eq!(link::find(scene.member(0), "eth0").expect("eth0").mtu, 1450);
    for (command, expected) in [
        ("status", DIRECT),
        ("doctor --format json", "in use on 2 of 2 paths"),
        (
            "explain on-a on-b:80",
            "none: sent to the node's MAC address",
        ),
        ("explain on-a on-b:80/udp", "done by the eBPF program"),
    ] {
        let output = scene.output(command);
        assert!(output.contains(expected), "{output}");
    }
}

fn only_a_peers_address_is_accepted_and_only_at_its_device(scene: &Scene) {
    let (swarm, [peers, own]) = (&scene.swarm, [0, 1].map(|it| scene.members[it].1[0]));
    swarm
        .network("red", &words("--opt direct-routing --subnet 10.2.0.0/24"))
        .expect("a network");
    let reds = [0, 1].map(|it| {
        swarm
            .guest(it, "red", &format!("red{it}"))
            .expect("an endpoint")
    });
    let (neighbour, stranger) = (
        scene.switch(),
        swarm.session().namespace("stranger").expect("a host"),
    );
    neighbour
        .ip(&[
            &format!("address add {SWITCH}/24 dev switch"),
            "route add 10.1.0.0/24 via 192.0.2.2",
        ])
        .expect("a route");
    let lines = [
        &format!(
            "link add eth1 up type veth peer name eth0 netns {}",
            stranger.name()
        ),
        "address add 198.51.100.1/24 dev eth1",
    ];
    swarm[1].namespace().ip(&lines).expect("a second link");
    stranger
        .ip(&[
            "link set eth0 up",
            "address add 198.51.100.2/24 dev eth0",
            "route add default via 198.51.100.1",
        ])
        .expect("a route");
    // No host answers a reset.
    let send = |from: &Namespace, source: IpAddr| {
        let mut packet = Vec::new();
        let builder = PacketBuilder::ip(raw::ip_header(source, own).expect("a header"))
            .tcp(1, 2, 3, 0)
            .rst();
        builder.write(&mut packet, &[]).expect("a packet");
        raw::send(from, &[packet]).expect("sent");
    };
    let received = || link::received(scene.member(1), "eth0").expect("a count");
    let before = received();

    let red = reds[0].1.addresses()[0];
    for (from, source) in [
        (neighbour, red),
        (reds[0].0.namespace(), red),
        (reds[0].0.namespace(), peers),
    ] {
        send(from, source);
    }
    let refused = || {
        Counters::of(&swarm[1])
            .expect("counters")
            .drop("direct-refused")
    };
    for (from, source) in [
        (neighbour, own),
        (neighbour, [10, 1, 0, 250].into()),
        (neighbour, [10, 1, 0, 1].into()),
    ] {
        let count = refused();
        send(from, source);
        eventually(TIMEOUT, format!("{source} is refused"), || {
            refused() == count + 1
        });
    }
    // The agent first has to see the new interface.
    eventually(TIMEOUT, "another device is refused", || {
        send(&stranger, peers);
        refused() > 3
    });
    assert_eq!(received(), before);

    // As with VXLAN, a neighbour on the link can pose as a peer.
    send(neighbour, peers);
    eventually(TIMEOUT, "the control arrives", || received() == before + 1);
    for (place, (red, _)) in reds.iter().enumerate() {
        red.detach(&swarm[place], "red").expect("detached");
    }
}

fn bad_options_are_refused(scene: &Scene) {
    scene
        .swarm
        .network("secret", &["--opt=encrypted"])
        .expect("a network");
    for (command, expected) in [
        (
            "create --opt direct-routing --opt encrypted other",
            "an encrypted network cannot use direct routing",
        ),
        (
            "update --opt direct-routing secret",
            "an encrypted network cannot use direct routing",
        ),
        (
            "update --opt direct-routing ingress",
            "the ingress network cannot use direct routing",
        ),
        (
            "update --opt direct-routing=maybe blue",
            "expected `true`, `false` or no value",
        ),
    ] {
        let refusal = scene.swarm[0]
            .overlay(&words(&format!("network {command}")))
            .expect_err(command);
        assert!(format!("{refusal:#}").contains(expected), "{refusal:#}");
    }
}

/// The link gets the addresses of the two containers.
fn the_hosts_own_addresses_stay_its_own(scene: &Scene) {
    let ([client, server], host) = ([0, 1].map(|it| scene.members[it].1[0]), &scene.swarm[1]);
    scene
        .switch()
        .ip(&[
            "route delete 10.1.0.0/24",
            &format!("address add {client}/24 dev switch"),
        ])
        .expect("an address");
    host.namespace()
        .ip(&[format!("address add {server}/24 dev eth0")])
        .expect("an address");
    eventually(TIMEOUT, "the overlap is named", || {
        reasons(host, "a")
            .concat()
            .contains("overlaps the host's route to 10.1.0.")
    });

    Exchange::new(scene.switch(), host.namespace(), server)
        .tcp(&LENGTHS)
        .expect("the host");
    eventually(TIMEOUT, "the peer follows", || {
        reasons(&scene.swarm[0], "b").concat().contains(NO_REPLY)
    });
    Exchange::new(scene.member(0), scene.member(1), server)
        .tcp(&LENGTHS)
        .expect("the container");
}

#[test]
fn a_router_and_a_source_check_get_the_tunnel() {
    let scene = Scene::new(Families::V4, &["a", "b", "c"]);
    let switch = scene.switch();
    switch
        .ip(&[format!("address add {SWITCH}/24 dev switch")])
        .expect("an address");
    for (key, value) in [
        ("ip_forward", "1"),
        ("conf.all.send_redirects", "0"),
        ("conf.switch.send_redirects", "0"),
    ] {
        switch
            .sysctl(&format!("net.ipv4.{key}"), value)
            .expect("a router");
    }
    for (from, to) in [(0, 2), (1, 2), (2, 0), (2, 1)] {
        let route = format!(
            "route add {} via {SWITCH}",
            scene.swarm[to].machine().address()
        );
        scene.swarm[from].namespace().ip(&[route]).expect("a route");
        await_reason(
            &scene.swarm[from],
            scene.swarm[to].name(),
            "behind router 192.0.2.200",
        );
    }
    assert_eq!([1, 2].map(|it| scene.is_direct(it)), [true, false]);

    let check = "table netdev cloud { chain a { type filter hook ingress device to-a priority 0; ip saddr != 192.0.2.1 drop; meta protocol ip6 drop; }; }";
    let pause = scene.under_traffic(|| {
        switch.exec("nft", &[check]).expect("a source check");
        scene.await_paths(NO_REPLY);
    });
    // The path lasts three seconds. TCP's next attempt is due after at most as many again.
    assert!(pause < Duration::from_secs(15), "{pause:?}");
    assert_eq!([1, 2].map(|it| scene.is_direct(it)), [false, false]);
    let findings = scene.swarm[0].findings(&[]).expect("checks").concat();
    assert!(
        findings.contains("VXLAN is used to b in blue") && !findings.contains("c in blue"),
        "{findings}"
    );

    scene.under_traffic(|| {
        switch
            .exec("nft", &["delete table netdev cloud"])
            .expect("no check");
        scene.await_paths(DIRECT);
    });
    assert!(scene.is_direct(1));
}

#[test]
fn connections_outlast_the_option_and_the_agent() {
    let mut scene = Scene::new(Families::V4, &["a", "b"]);
    let update = |change| {
        scene.swarm[0]
            .overlay(&["network", "update", change, "blue"])
            .expect("an update")
    };
    scene.under_traffic(|| {
        update("--opt-rm=direct-routing");
        eventually(TIMEOUT, "the tunnel is used", || {
            !scene.is_direct(1) && reasons(&scene.swarm[1], "a").is_empty()
        });
        update("--opt=direct-routing");
        scene.await_paths(DIRECT);
        assert!(scene.is_direct(1));
    });

    scene.swarm.host_mut(0).kill_agent().expect("killed");
    scene.under_traffic(|| eventually(TIMEOUT, "the path expires", || !scene.is_direct(1)));
    // Only packets in the tunnel show whether their sender is the one that the node without an agent knows.
    eventually(TIMEOUT, "the peer takes the tunnel, too", || {
        reasons(&scene.swarm[1], "a")
            .iter()
            .any(|it| it.contains(NO_REPLY))
    });
    scene.swarm.host_mut(0).start_agent().expect("started");
    scene.await_paths(DIRECT);

    for host in scene.swarm.hosts() {
        assert_eq!(Counters::of(host).expect("counters").losses(), []);
    }
}

#[test]
fn nothing_bypasses_the_hosts_ipsec_policy() {
    let scene = Scene::new(Families::V4, &["a", "b"]);
    let policy =
        "xfrm policy add src 192.0.2.1 dst 192.0.2.2 proto udp dport 4789 dir out action block";
    scene.swarm[0].namespace().ip(&[policy]).expect("a policy");
    await_reason(&scene.swarm[0], "b", "IPsec");
    await_reason(&scene.swarm[1], "a", NO_REPLY);

    let before = link::received(scene.member(1), "eth0").expect("a count");
    scene
        .member(0)
        .connect((scene.members[1].1[0], 80), Duration::from_secs(1))
        .expect_err("blocked");
    assert_eq!(
        link::received(scene.member(1), "eth0").expect("a count"),
        before
    );
}

/// Distributions' kernels have it as a module, which nothing loads on demand.
fn load_br_netfilter() {
    if !std::path::Path::new("/proc/sys/net/bridge").exists() {
        overlay_tests::process::run(std::process::Command::new("modprobe").arg("br_netfilter"))
            .expect("br_netfilter");
    }
}

/// A hypervisor's firewall with these rules. The probes pass it.
fn filter_the_link(scene: &Scene, chain: &str) {
    load_br_netfilter();
    let switch = scene.switch();
    switch
        .sysctl("net.bridge.bridge-nf-call-iptables", "1")
        .expect("br_netfilter");
    switch
        .exec(
            "nft",
            &[&format!(
                "table ip hypervisor {{ chain vms {{ {chain}; }}; }}"
            )],
        )
        .expect("a firewall");
}

fn a_connection_gets_the_tunnel(chain: &str) {
    let scene = Scene::new(Families::V4, &["a", "b"]);
    let server = (scene.members[1].1[0], 5432);
    let listener = scene.member(1).listen(server).expect("a server");

    // Other traffic keeps the pair of containers in the flow cache.
    scene.under_traffic(|| {
        filter_the_link(&scene, chain);
        let client = scene
            .member(0)
            .connect(server, TIMEOUT)
            .expect("a connection");
        let (server, source) = listener.accept().expect("a client");
        Connection {
            client,
            server,
            source,
        }
        .exchange_bytes(10_000)
        .expect("an exchange");
    });

    let said = [reasons(&scene.swarm[0], "b"), reasons(&scene.swarm[1], "a")];
    let place = said.iter().position(|it| it.concat().contains(UNANSWERED));
    let findings = scene.swarm[place.expect("a reason")]
        .findings(&[])
        .expect("checks");
    assert!(
        findings.concat().contains("port rules and NAT"),
        "{findings:?}"
    );
    scene
        .switch()
        .exec("nft", &["delete table ip hypervisor"])
        .expect("no firewall");
    // A busy machine may have reached the second pause.
    eventually(3 * TIMEOUT, "the pause ends", || scene.is_direct(1));
}

#[test]
fn a_port_rule_on_the_link_gets_the_tunnel() {
    a_connection_gets_the_tunnel(
        "type filter hook forward priority 0; ct state established accept; tcp dport 5432 drop",
    );
}

#[test]
fn a_rule_for_the_replies_gets_the_tunnel() {
    a_connection_gets_the_tunnel("type filter hook forward priority 0; tcp sport 5432 drop");
}

#[test]
fn nat_on_the_link_gets_the_tunnel() {
    a_connection_gets_the_tunnel(
        "type nat hook postrouting priority 100; ip saddr 10.1.0.0/24 snat to 192.0.2.200",
    );
}

#[test]
fn a_container_that_does_not_answer_is_no_fault_of_the_path() {
    let scene = Scene::new(Families::V4, &["a", "b"]);
    let closed =
        "table ip own { chain input { type filter hook input priority 0; tcp dport 81 drop; }; }";
    scene.member(1).exec("nft", &[closed]).expect("a firewall");
    let attempt = |address: IpAddr| {
        let connected = scene
            .member(0)
            .connect((address, 81), Duration::from_millis(1200));
        connected.expect_err("no answer");
        reasons(&scene.swarm[0], "b").concat().contains(DIRECT)
    };
    let server = scene.members[1].1[0];

    assert!((0..4).all(|_| attempt([10, 1, 0, 200].into())));
    eventually(TIMEOUT, "the tunnel is tried", || !attempt(server));
    eventually(TIMEOUT, "the path is cleared", || attempt(server));
    assert!((0..6).all(|_| attempt(server)));
}

/// Puts `upper` above the NIC of the second host, and gives it that host's addresses.
fn stack_on_the_nic(scene: &Scene, commands: &[&str]) {
    let host = scene.swarm[1].namespace();
    host.ip(commands).expect("an upper device");
    let moved = [
        "address flush dev eth0",
        "address add 192.0.2.2/24 dev upper",
        "link set upper up",
    ];
    host.ip(&moved).expect("an address");
}

#[test]
fn a_bridge_that_shows_its_frames_to_the_hosts_firewall_gets_the_tunnel() {
    load_br_netfilter();
    let scene = Scene::new(Families::V4, &["a", "b"]);
    let host = scene.swarm[1].namespace();
    let filter = |value| {
        for family in ["iptables", "ip6tables"] {
            host.sysctl(&format!("net.bridge.bridge-nf-call-{family}"), value)
                .expect("br_netfilter");
        }
    };
    filter("1");
    stack_on_the_nic(
        &scene,
        &["link add upper type bridge", "link set eth0 master upper"],
    );

    await_reason(&scene.swarm[1], "a", "bridge upper passes them to iptables");
    await_reason(&scene.swarm[0], "b", NO_REPLY);
    assert!(!scene.is_direct(1));

    filter("0");
    scene.await_paths(DIRECT);
    assert!(scene.is_direct(1));
}

#[test]
fn the_programs_run_once_above_a_virtual_function() {
    let scene = Scene::new(Families::V4, &["a", "b"]);
    stack_on_the_nic(
        &scene,
        &["link add upper link eth0 type macvlan mode passthru nopromisc"],
    );

    let filters = || {
        scene.swarm[1]
            .namespace()
            .exec("bpftool", &words("net show dev eth0"))
            .expect("a list")
    };
    eventually(TIMEOUT, "the lower device has no program", || {
        !filters().contains("from_underlay")
    });
    eventually(TIMEOUT, "direct routing works", || scene.is_direct(1));
}
