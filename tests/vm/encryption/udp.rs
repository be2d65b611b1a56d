//! ESP in UDP: behind address translation, and where a firewall drops IP protocol 50.

use std::{thread::sleep, time::Duration};

use overlay_tests::{
    Counters, Host, Namespace, Swarm, Wiring, eventually, interrupt, link,
    swarm::Role,
    traffic::{Capture, Exchange, ping},
    underlay::Families,
};

use super::{AGREED, LIMIT, SECRET, Scene, states, wire};
use crate::kernel;

/// How long the NAT devices remember an unused mapping, seconds.
const NAT_TIMEOUT: u64 = 15;

const PATHS_WORK: &str = "test packets pass to and from";

/// Puts a NAT device between a host and the underlay. It takes the host's address, and forwards the swarm's ports and
/// `forwarded`. Other connections of the host leave from random ports.
fn put_behind_nat(swarm: &Swarm, place: usize, forwarded: &str) -> Namespace {
    let (host, public) = (swarm[place].namespace(), swarm[place].machine().address());
    let nat = swarm
        .session()
        .namespace(&format!("nat{place}"))
        .expect("a namespace");
    let inside = [
        format!("link set eth0 netns {}", nat.name()),
        format!("link add eth0 type veth peer name lan netns {}", nat.name()),
        "address add 10.200.0.2/24 dev eth0".to_owned(),
        "link set eth0 up".to_owned(),
        "route add default via 10.200.0.1".to_owned(),
    ];
    host.ip(&inside).expect("a private address");
    let outside = [
        &format!("address add {public}/24 dev eth0"),
        "address add 10.200.0.1/24 dev lan",
        "link set eth0 up",
        "link set lan up",
    ];
    nat.ip(&outside).expect("a public address");
    // As the underlay does it.
    nat.exec("ethtool", &["-K", "lan", "tx", "off"])
        .expect("single frames");
    host.exec("ethtool", &["-K", "eth0", "gro", "on"])
        .expect("GRO");
    let rules = format!(
        "table ip nat {{
            chain in {{ type nat hook prerouting priority -100; iifname eth0 meta l4proto {{ tcp, udp }} \
                th dport {{ 2377, 7946, 4789, {forwarded} }} dnat to 10.200.0.2; }}
            chain out {{ type nat hook postrouting priority 100; oifname eth0 udp sport {{ 7946, {forwarded} }} masquerade;
                oifname eth0 masquerade fully-random; }}
            chain own {{ type filter hook input priority 0; meta l4proto != icmp drop; }}
            chain through {{ type filter hook forward priority 0; meta l4proto esp drop; }}
        }}"
    );
    nat.exec("nft", &[&rules]).expect("NAT");
    nat.sysctl("net.ipv4.ip_forward", "1").expect("a router");
    for timeout in ["timeout", "timeout_stream"] {
        let key = format!("net.netfilter.nf_conntrack_udp_{timeout}");
        nat.sysctl(&key, &NAT_TIMEOUT.to_string())
            .expect("a timeout");
    }
    nat
}

fn joined(swarm: Swarm) -> Swarm {
    swarm.init(0).expect("a swarm");
    swarm.join(1, Role::Worker).expect("a worker");
    swarm.await_members(2).expect("two nodes");
    swarm
}

/// What `doctor` says about encryption.
fn diagnosis(host: &Host) -> String {
    let report = host
        .cli(&["doctor", "--format", "json"])
        .output()
        .expect("a report");
    String::from_utf8_lossy(&report.stdout).into_owned()
}

pub(super) fn await_diagnosis(host: &Host, expected: &str) {
    let is_told = interrupt::wait_until(AGREED, || diagnosis(host).contains(expected));
    assert!(is_told.expect("no interruption"), "{}", diagnosis(host));
}

/// Sets `force_udp` on the second host, and waits until both use it.
pub(super) fn force(scene: &mut Scene) {
    let forced = "encryption: {force_udp: true}\n";
    scene.swarm[1]
        .write_swarm_config(forced)
        .expect("a setting");
    scene.swarm.host_mut(1).restart_agent().expect("restarted");
    scene.await_replies();
    await_diagnosis(&scene.swarm[0], "(1 by ESP in UDP)");
}

fn has_port(host: &Host) -> bool {
    let sockets = host.namespace().exec("ss", &["-Hlun", "sport", "4500"]);
    !sockets.expect("sockets").trim().is_empty()
}

/// Rotates the keys and stays silent for longer than the NAT remembers. Everything on `wire` is encrypted meanwhile.
fn assert_lasts(scene: &Scene, wire: &Namespace) {
    let directory = scene.swarm.session().directory();
    let filter = "ip and not icmp and not tcp and not udp port 7946";
    let capture = Capture::whole(wire, "eth0", filter, LIMIT, directory).expect("a capture");
    scene.exchange_messages();
    let (before, floods) = (states(&scene.swarm[0]), scene.flood());

    for _ in 0..2 {
        scene.rotate();
        scene.await_settled();
    }
    let is_new = || {
        states(&scene.swarm[0])
            .iter()
            .any(|spi| !before.contains(spi))
    };
    eventually(AGREED, "is new", is_new);
    scene.await_settled();
    for flood in floods {
        let count = flood.stop().expect("a count");
        assert!(count.is_complete(), "{count:?}");
    }

    sleep(Duration::from_secs(NAT_TIMEOUT + 10));
    // Towards the NAT device, and at the first attempt.
    let count = ping(scene.one.namespace(), scene.targets[0], 1).expect("a ping");
    assert!(count.is_complete(), "{count:?}");
    let pings = [
        "-c",
        "2",
        "-p",
        wire::PATTERN,
        &scene.targets[0].to_string(),
    ];
    scene.one.exec("ping", &pings).expect("pings");

    let packets = capture.packets().expect("packets");
    assert!(packets.len() > 100, "{}", packets.len());
    for packet in &packets {
        let is_whole = matches!(packet[20..22], [0 | 0x40, 0]);
        let has_port = packet[34..38]
            .chunks(2)
            .any(|port| port == 4500_u16.to_be_bytes());
        assert!(
            wire::carried(packet) == wire::UDP && has_port && is_whole,
            "{packet:02x?}"
        );
        assert!(
            !wire::holds(packet, &wire::KNOWN),
            "readable: {packet:02x?}"
        );
    }
}

/// The vxlan device only gets the packets that GRO has not decrypted.
fn decrypts_in_gro(scene: &Scene, host: &Host) -> bool {
    let by_device = || link::received(host.namespace(), "ovl-vxlan").expect("a device");
    let before = by_device();
    let counted = Counters::during([host], || {
        scene.exchange_messages();
        Ok(())
    });
    let [counters] = counted.expect("counters");
    by_device() - before < counters.walk("decrypted") / 2
}

/// The port of ESP in UDP is not even forwarded.
#[test]
fn an_encrypted_network_works_with_one_node_behind_nat() {
    kernel::load("esp4_offload");
    let swarm = Swarm::apart(&["a", "b"]).expect("hosts");
    let nat = put_behind_nat(&swarm, 1, "7946");
    let mut scene = Scene::on(joined(swarm));

    let mtu = scene
        .two
        .exec("ip", &["link", "show", "eth0"])
        .expect("a link");
    assert!(mtu.contains("mtu 1408"), "{mtu}");
    assert_lasts(&scene, &nat);
    for host in scene.swarm.hosts() {
        assert_eq!(decrypts_in_gro(&scene, host), kernel::release() >= (6, 7));
    }
    for host in scene.swarm.hosts() {
        await_diagnosis(host, "(1 by ESP in UDP)");
        await_diagnosis(host, PATHS_WORK);
    }

    // The NAT device forgets its mappings.
    let forget = ["link set eth0 down", "link set eth0 up"];
    nat.ip(&forget).expect("a restart");
    scene.await_replies();

    for place in [0, 1] {
        scene.swarm.host_mut(place).kill_agent().expect("killed");
    }
    scene.exchange_messages();

    let host = &scene.swarm[1];
    assert!(has_port(host));
    host.uninstall().expect("uninstalled");
    assert!(interrupt::wait_until(AGREED, || !has_port(host)).expect("no interruption"));
}

#[test]
fn an_encrypted_network_works_with_both_nodes_behind_nat() {
    let swarm = Swarm::apart(&["a", "b"]).expect("hosts");
    let nats = [0, 1].map(|place| put_behind_nat(&swarm, place, "4500"));
    let mut scene = Scene::on(joined(swarm));

    assert_lasts(&scene, &nats[1]);
    await_diagnosis(&scene.swarm[0], PATHS_WORK);

    let before = states(&scene.swarm[0]);
    scene.swarm.host_mut(0).restart_agent().expect("restarted");
    scene.await_settled();
    let after = states(&scene.swarm[0]);
    assert!(after.iter().all(|spi| before.contains(spi)), "{after:?}");
    scene.exchange_messages();

    let block = "insert rule ip nat through iifname eth0 udp dport 4500 drop";
    nats[1].exec("nft", &[block]).expect("a firewall");
    await_diagnosis(&scene.swarm[1], "ESP in UDP does not get through from a");
    await_diagnosis(&scene.swarm[0], "ESP in UDP does not get through to b");
}

#[test]
fn doctor_notices_a_firewall_that_drops_esp_and_udp_gets_through_it() {
    let wiring = Wiring {
        families: Families::V6,
        ..Wiring::default()
    };
    let mut scene = Scene::on(Swarm::start_on(wiring, &["a", "b"], 1).expect("a swarm"));
    assert!(!has_port(&scene.swarm[0]));
    let switch = scene.swarm.underlay().switch().expect("a switch");
    let rule = "table bridge firewall { chain through { type filter hook forward priority 0; ip6 nexthdr esp drop; }; }";
    switch.exec("nft", &[rule]).expect("a firewall");

    await_diagnosis(&scene.swarm[0], "ESP does not get through to and from b");
    assert!(diagnosis(&scene.swarm[0]).contains("encryption.force_udp"));
    await_diagnosis(&scene.swarm[0], "ESP (IP protocol 50) is blocked between");

    force(&mut scene);
    // The first containers have an MTU from before, and learn that of the path.
    scene.exchange_messages();
    let (later, _) = scene.swarm.guest(0, SECRET, "later").expect("a container");
    let mtu = later.exec("ip", &["link", "show", "eth0"]).expect("a link");
    assert!(mtu.contains("mtu 1388"), "{mtu}");
    let exchange = Exchange::new(later.namespace(), scene.two.namespace(), scene.targets[0]);
    exchange.udp(&[1360]).expect("UDP");
}
