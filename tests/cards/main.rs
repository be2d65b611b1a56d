//! A node with the driver of a real network card. `cargo xtask test cards` runs each test in a virtual machine with emulated
//! cards, and names their driver in `OVERLAY_CARD`.

use std::{env, process::Command, time::Duration};

use overlay_tests::{
    Container, Counters, Swarm, Wiring,
    beside_bridge::Comparison,
    container::Attached,
    interrupt,
    lanes::{BUSY, carry},
    process,
    swarm::await_reply,
    traffic::{Connection, Exchange},
};

/// Longer than any step here takes on an emulated machine.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Names and options.
const NETWORKS: &[(&str, &[&str])] = &[("plain", &[]), ("sealed", &["--opt=encrypted"])];

fn load_drivers() {
    let card = env::var("OVERLAY_CARD").expect("a machine of `cargo xtask test cards`");
    let modules = ["virtio_net", &card, "bridge", "bonding"];
    process::run(Command::new("modprobe").arg("--all").args(modules)).expect("drivers");
}

/// The first host has the card. Each network has a container on both hosts.
struct Scene {
    networks: Vec<[(Container, Attached); 2]>,
    swarm: Swarm,
}

impl Scene {
    fn new(mtu: u32, networks: &[(&str, &[&str])]) -> Self {
        load_drivers();
        let wiring = Wiring {
            cards: true,
            mtu,
            ..Wiring::default()
        };
        let swarm = Swarm::start_on(wiring, &["a", "b"], 1).expect("a swarm");
        let create = |(name, options): &(&str, &[&str])| {
            swarm.network(name, options).expect("a network");
            [0, 1].map(|place| {
                let container = swarm.guest(place, name, &format!("{name}{place}"));
                container.expect("a container")
            })
        };
        let networks = networks.iter().map(create).collect();
        Self { networks, swarm }
    }

    fn expect_traffic(&self, when: &str) {
        for [(near, _), (far, eth0)] in &self.networks {
            let address = eth0.addresses()[0];
            await_reply(near, address, TIMEOUT).expect(when);
            let exchange = Exchange::new(near.namespace(), far.namespace(), address);
            let full = eth0.link.mtu as usize - 28;
            let sizes = [1, full, 3 * full];
            if let Err(error) = exchange
                .tcp(&[1, 300_000])
                .and_then(|()| exchange.udp(&sizes))
            {
                let counters: Vec<_> = self.swarm.hosts().iter().map(Counters::of).collect();
                let card = self.swarm[0].namespace().exec("ip", &["-stats", "link"]);
                panic!("{when}: {error:#}\n{counters:?}\n{card:?}");
            }
        }
        let is_content = interrupt::wait_until(TIMEOUT, || self.path_findings().is_empty());
        let is_content = is_content.expect("no interruption");
        assert!(is_content, "{when}: {:#?}", self.path_findings());
    }

    /// Of both nodes.
    fn path_findings(&self) -> Vec<String> {
        let hosts = self.swarm.hosts().iter();
        let findings = hosts.flat_map(|host| host.findings(&[]).expect("a report"));
        let of_paths = findings.filter(|it| it.contains(r#""name":"paths""#));
        of_paths.collect()
    }
}

#[test]
fn sound_card_carries_traffic_as_on_a_bridge() {
    load_drivers();
    let comparison = Comparison {
        cards: true,
        ..Comparison::default()
    };
    comparison.run(1, 60).expect("no difference");
}

#[test]
fn sound_card_carries_jumbo_frames_plain_and_encrypted() {
    let scene = Scene::new(9000, NETWORKS);

    assert_eq!(scene.networks[0][0].1.link.mtu, 8950);
    scene.expect_traffic("with jumbo frames");
}

/// Without jumbo frames: QEMU's `vmxnet3` drops those as receive errors after a reload.
#[test]
fn sound_card_works_after_a_reload_of_its_driver_and_in_a_bond() {
    let scene = Scene::new(1500, NETWORKS);
    let (underlay, host) = (scene.swarm.underlay(), scene.swarm[0].namespace());
    scene.expect_traffic("at first");

    underlay.reload_card().expect("a new interface");
    scene.expect_traffic("after the driver's reload");

    underlay.add_card("eth1").expect("a second card");
    let address = format!("{}/24", scene.swarm[0].machine().address());
    host.ip(&[
        // A virtual card only receives frames for its own Ethernet address.
        "link add bond0 up type bond mode active-backup miimon 100 fail_over_mac active",
        &format!("address del {address} dev eth0"),
        "link set eth0 down",
        "link set eth0 master bond0",
        "link set eth1 master bond0",
        &format!("address add {address} dev bond0"),
        "link set bond0 type bond primary eth0",
    ])
    .expect("a bond");
    scene.expect_traffic("in a bond");

    host.ip(&["link set eth0 down"]).expect("a failure");
    scene.expect_traffic("after the failover");
}

/// QEMU's `igb` does not finish the checksums inside of tunnels.
#[test]
fn faulty_card_is_named_by_the_doctor_with_a_remedy_that_works() {
    const REMEDY: &str = "on a, run `ethtool -K eth0 tx off`";
    let scene = Scene::new(1500, &NETWORKS[..1]);
    let is_named = || {
        let findings = scene.path_findings();
        findings.len() == 2 && findings.iter().all(|it| it.contains(REMEDY))
    };
    let is_named = interrupt::wait_until(TIMEOUT, is_named).expect("no interruption");
    assert!(is_named, "{:#?}", scene.path_findings());

    let command = REMEDY.split('`').nth(1).expect("a command");
    let host = scene.swarm[0].namespace();
    host.exec("sh", &["-c", command]).expect("no offload");

    scene.expect_traffic("with the remedy");
}

/// These cards offload TCP, but not this driver's tunnel.
#[test]
fn sound_card_carries_a_stream_in_a_lane_by_default() {
    let scene = Scene::new(1500, &NETWORKS[..1]);
    scene.expect_traffic("at first");
    let [(near, _), (far, eth0)] = &scene.networks[0];
    let to = (eth0.addresses()[0], 80);
    let listener = far.namespace().listen(to).expect("a listener");
    let stream = near.namespace().connect(to, TIMEOUT).expect("a connection");
    let Connection { client, server, .. } =
        &Connection::of(stream, listener.accept().expect("a client")).expect("options");

    for (from, to, walk) in [
        (client, server, "direct-sent"),
        (server, client, "direct-received"),
    ] {
        let counted = Counters::during([&scene.swarm[0]], || carry(from, to, 2 * BUSY, || ()));
        let [counted] = counted.expect("all data");
        assert!(counted.walk(walk) > 100, "{counted:?}");
    }
}
