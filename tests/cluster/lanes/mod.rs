//! Lanes: busy TCP connections leave the tunnel, and return to it wherever that fails.

mod protection;
mod routers;

use std::{
    net::{IpAddr, TcpListener},
    thread,
    time::Duration,
};

use overlay_tests::{
    Container, Counters, Namespace, Service, Swarm, Wiring, eventually,
    lanes::{BUSY, DIRECT, await_reason, carry, count},
    traffic::Connection,
    underlay::{Families, Offloads},
    words,
};

/// Long enough for an emulated machine.
const TIMEOUT: Duration = Duration::from_secs(30);

/// A container with both families on each of two hosts.
struct Scene {
    members: Vec<(Container, Vec<IpAddr>)>,
    swarm: Swarm,
}

impl Scene {
    /// The network asks for lanes, and the hosts' interfaces finish checksums and merge packets.
    fn asking(families: Families) -> Self {
        let wiring = Wiring {
            families,
            ..Wiring::default()
        };
        let scene = Self::new(wiring, "--opt direct-routing");
        await_reason(&scene.swarm[0], "b", DIRECT);
        await_reason(&scene.swarm[1], "a", DIRECT);
        scene
    }

    fn new(wiring: Wiring, options: &str) -> Self {
        let swarm = Swarm::start_on(wiring, &["a", "b"], 1).expect("a swarm");
        let options = format!("--ipv6 --subnet 10.1.0.0/24 --subnet fd00:1::/64 {options}");
        swarm.network("blue", &words(&options)).expect("a network");
        let members = ["on-a", "on-b"]
            .into_iter()
            .enumerate()
            .map(|(place, name)| {
                let (container, eth0) = swarm.guest(place, "blue", name).expect("an endpoint");
                (container, eth0.addresses())
            });
        Self {
            members: members.collect(),
            swarm,
        }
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

    /// From the first container to the second; 0 is IPv4, and 1 is IPv6.
    fn connect(&self, family: usize) -> Connection {
        let address = self.members[1].1[family];
        self.connect_to(
            address,
            &self.member(1).listen((address, 0)).expect("a server"),
        )
    }

    fn connect_to(&self, address: IpAddr, listener: &TcpListener) -> Connection {
        let port = listener.local_addr().expect("a port").port();
        let client = self
            .member(0)
            .connect((address, port), TIMEOUT)
            .expect("a connection");
        Connection::of(client, listener.accept().expect("a client")).expect("options")
    }

    /// Summed over both hosts.
    fn count(&self, key: &str) -> u64 {
        self.swarm
            .hosts()
            .iter()
            .map(|host| count(host, key).expect("a status"))
            .sum()
    }

    /// The share of the first host's packets to the other container that take lanes during an action, percent.
    fn share(&self, action: impl FnOnce()) -> u64 {
        let counted = Counters::during([&self.swarm[0]], || {
            action();
            Ok(())
        });
        let [counted] = counted.expect("counters");
        let in_lanes = counted.walk("direct-sent");
        let in_tunnel = ["encapsulated", "device", "balanced"].map(|it| counted.walk(it));
        100 * in_lanes / (in_lanes + in_tunnel.iter().sum::<u64>())
    }

    /// Sends until a connection's packets take a lane.
    #[track_caller]
    fn await_lane(&self, connection: &Connection) {
        eventually(TIMEOUT, "the connection has a lane", || {
            self.share(|| upload(connection)) > 90
        });
    }

    fn assert_no_bad_checksum(&self) {
        for place in 0..2 {
            let counters = self
                .member(place)
                .exec("nstat", &words("-asz TcpInCsumErrors"));
            let counters = counters.expect("counters");
            assert!(
                counters.split_whitespace().any(|it| it == "0"),
                "{counters}"
            );
        }
    }
}

fn upload(connection: &Connection) {
    carry(&connection.client, &connection.server, BUSY, || ()).expect("an upload");
}

/// Streams each way, both ways at once, and requests.
fn everything(Connection { client, server, .. }: &Connection) -> anyhow::Result<()> {
    carry(client, server, BUSY, || ())?;
    carry(server, client, BUSY, || ())?;
    thread::scope(|scope| {
        let other = scope.spawn(|| carry(server, client, BUSY, || ()));
        carry(client, server, BUSY, || ()).and(other.join().expect("no panic"))
    })?;
    (0..10).try_for_each(|_| {
        carry(client, server, 100, || ()).and(carry(server, client, 50_000, || ()))
    })
}

#[test]
fn a_nic_with_plain_tso_gets_lanes_by_default() {
    let wiring = Wiring {
        offloads: Offloads::PlainTso,
        ..Wiring::default()
    };
    let scene = Scene::new(wiring, "");
    let small = scene.connect(0);
    assert_eq!(
        scene.share(|| (0..100).for_each(|_| small.exchange_bytes(1000).expect("messages"))),
        0
    );
    assert!(!scene.output("status").contains("LANES"));

    both_families_and_their_vips_get_lanes(&scene);
    the_commands_show_lanes(&scene);
    the_option_is_the_switch(&scene);
    bad_options_are_refused(&scene);
}

#[test]
fn lanes_cross_an_ipv4_link() {
    both_families_and_their_vips_get_lanes(&Scene::asking(Families::V4));
}

#[test]
fn lanes_cross_an_ipv6_link() {
    both_families_and_their_vips_get_lanes(&Scene::asking(Families::V6));
}

#[test]
fn a_nic_that_offloads_the_tunnel_gets_no_lanes_by_default() {
    let scene = Scene::new(Wiring::default().at_full_speed(), "");

    assert_eq!(scene.share(|| upload(&scene.connect(0))), 0);
    assert!(!scene.output("explain on-a on-b:80").contains("lane"));
}

fn both_families_and_their_vips_get_lanes(scene: &Scene) {
    let service = Service::create(
        &scene.swarm,
        "web",
        &words("--network=blue --allow-from=on-a"),
    )
    .expect("a service");
    let (task, eth0) = scene
        .swarm
        .guest_with(1, "blue", "task", &["--service=web"])
        .expect("a task");
    service.await_running(1).expect("a task");
    let vips = service.vips(0, "blue").expect("VIPs");
    assert_eq!(vips.len(), 2);

    for (family, address) in eth0.addresses().into_iter().enumerate() {
        let listener = task.namespace().listen((address, 0)).expect("a server");
        let vip = vips
            .iter()
            .find(|it| it.is_ipv4() == address.is_ipv4())
            .expect("a VIP");
        for connection in [scene.connect(family), scene.connect_to(*vip, &listener)] {
            let before = Counters::of(&scene.swarm[0]).expect("counters");
            scene.await_lane(&connection);
            everything(&connection).expect("all data");
            let lost = Counters::of(&scene.swarm[0])
                .expect("counters")
                .since(&before);
            assert_eq!(lost.losses(), []);
        }
    }
    scene.assert_no_bad_checksum();
    eventually(TIMEOUT, "the lanes end with their connections", || {
        scene.count("open") == 0
    });
    task.detach_at_once(&scene.swarm[1], "blue")
        .expect("detached");
}

fn the_commands_show_lanes(scene: &Scene) {
    let connection = scene.connect(0);
    scene.await_lane(&connection);
    assert_eq!(scene.count("open"), 2);
    for (command, expected) in [
        ("status", "LANES TO"),
        (
            "explain on-a on-b:80",
            "leaves the tunnel for a lane to port 7946",
        ),
    ] {
        let output = scene.output(command);
        assert!(output.contains(expected), "{output}");
    }
    assert!(!scene.output("explain on-a on-b:80/udp").contains("lane"));
    let pairs = scene.output("top --once");
    assert!(!pairs.contains("192.0.2."), "{pairs}");
}

fn the_option_is_the_switch(scene: &Scene) {
    let connection = scene.connect(0);
    let update = |change| {
        scene.swarm[0]
            .overlay(&["network", "update", change, "blue"])
            .expect("an update");
    };
    scene.await_lane(&connection);

    carry(&connection.client, &connection.server, BUSY, || {
        update("--opt=direct-routing=false");
    })
    .expect("all data");
    eventually(TIMEOUT, "the tunnel is used", || {
        scene.share(|| upload(&connection)) == 0
    });
    assert_eq!(scene.share(|| upload(&scene.connect(0))), 0);

    update("--opt=direct-routing");
    scene.await_lane(&connection);
    assert!(
        scene
            .output("doctor --format json")
            .contains("in use on 2 of 2 paths")
    );
}

fn bad_options_are_refused(scene: &Scene) {
    scene
        .swarm
        .network("secret", &["--opt=encrypted"])
        .expect("a network");
    let encrypted = "an encrypted network cannot use direct routing";
    for (command, expected) in [
        (
            "create --opt direct-routing --opt encrypted other",
            encrypted,
        ),
        ("update --opt direct-routing secret", encrypted),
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

/// Puts the device `upper` above the NIC of the second host, and gives it that host's address.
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
fn a_lane_passes_a_bridge_that_shows_its_frames_to_the_hosts_firewall() {
    // Distributions' kernels have it as a module, which nothing loads on demand.
    if !std::path::Path::new("/proc/sys/net/bridge").exists() {
        overlay_tests::process::run(std::process::Command::new("modprobe").arg("br_netfilter"))
            .expect("br_netfilter");
    }
    let scene = Scene::asking(Families::V4);
    let host = scene.swarm[1].namespace();
    host.sysctl("net.bridge.bridge-nf-call-iptables", "1")
        .expect("br_netfilter");
    stack_on_the_nic(
        &scene,
        &["link add upper type bridge", "link set eth0 master upper"],
    );

    let connection = scene.connect(0);
    scene.await_lane(&connection);
    everything(&connection).expect("all data");
}

#[test]
fn the_programs_run_once_above_a_virtual_function() {
    let scene = Scene::asking(Families::V4);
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
    scene.await_lane(&scene.connect(0));
}
