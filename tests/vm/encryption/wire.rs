//! The packets between the hosts.

use std::{
    collections::BTreeMap,
    iter,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    process::Command,
    time::Duration,
};

use nix::sys::socket::{setsockopt, sockopt};
use overlay_tests::{
    Container, Counters, Service, Swarm, Wiring, eventually, interrupt, names, process,
    service::published,
    swarm::await_reply,
    traffic::{Exchange, Target, raw},
    underlay::{Families, Offloads},
};

use super::{AGREED, SECRET, Scene, failures, repair, udp};

const ESP: u8 = 50;
pub(super) const UDP: u8 = 17;

/// The filter for all packets between containers.
const TUNNELLED: &str = "esp or udp port 4789";

/// The payload of pings.
pub(super) const PATTERN: &str = "feedc0ffee";
pub(super) const KNOWN: [u8; 10] = [0xfe, 0xed, 0xc0, 0xff, 0xee, 0xfe, 0xed, 0xc0, 0xff, 0xee];

/// Behind an Ethernet header without tags.
const ETHERNET: usize = 14;

/// Offsets after an IPv4 header without options: the SPI and the ESP sequence number.
const SPI: usize = 20;
const NUMBER: usize = 24;

/// The protocol of an IP packet, Ethernet header included.
pub(super) fn carried(packet: &[u8]) -> u8 {
    let is_ipv6 = packet[12..14] == [0x86, 0xdd];
    packet[ETHERNET + if is_ipv6 { 6 } else { 9 }]
}

pub(super) fn holds(packet: &[u8], known: &[u8]) -> bool {
    packet.windows(known.len()).any(|window| window == known)
}

/// All packets between containers are ESP, and contain no known plaintext.
fn assert_sealed(scene: &Scene) {
    let captures = [0, 1].map(|place| scene.catch_sent(place, TUNNELLED));
    scene.exchange_messages();
    for target in &scene.targets {
        let pings = ["-c", "3", "-p", PATTERN, &target.to_string()];
        scene.one.exec("ping", &pings).expect("pings");
    }
    let sealed = captures
        .map(|capture| capture.packets().expect("packets"))
        .concat();
    assert!(sealed.len() > 20, "{}", sealed.len());
    for packet in &sealed {
        assert_eq!(carried(packet), ESP, "no ESP: {packet:02x?}");
        assert!(!holds(packet, &KNOWN), "readable: {packet:02x?}");
    }
}

/// What a user does first, for machines on which few other tests run.
#[test]
fn a_swarm_serves_names_and_a_virtual_ip_on_an_encrypted_network() {
    let scene = Scene::start();
    let (swarm, client) = (&scene.swarm, scene.one.namespace());
    let web = Service::create(swarm, "web", &["--network", SECRET]).expect("a service");
    let task = Container::new(swarm.session(), "task").expect("a container");
    let eth0 = task.attach(&swarm[1], SECRET, &["--service", "web"]);
    let address = eth0.and_then(|eth0| eth0.need_v4()).expect("a task");
    web.await_running(1).expect("it runs");
    let template = "{{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}";
    let vips = swarm[0].overlay(&["service", "inspect", "--format", template, "web"]);
    let vips = vips.expect("virtual addresses");
    let vip = vips.split([' ', '/']).find_map(|word| word.parse().ok());
    let vip: Ipv4Addr = vip.expect("one of IPv4");

    names::await_address(client, "task", address).expect("the container's name");
    names::await_address(client, "web", vip).expect("the service's name");
    let exchange = Exchange::new(client, task.namespace(), address.into());
    eventually(AGREED, "is served", || {
        exchange.udp_by(vip.into(), &[1]).is_ok()
    });
    exchange.tcp_by(vip.into(), &[1, 300_000]).expect("TCP");
    assert_sealed(&scene);
    let explained = swarm[0].overlay(&["explain", "one", "web"]);
    let explained = explained.expect("an explanation");
    assert!(explained.contains("encryption"), "{explained}");
}

pub(super) fn an_encrypted_network_shows_esp_alone_and_another_one_stays_plain(scene: &Scene) {
    let plain = &["--subnet", "10.8.0.0/24"];
    scene.swarm.network("plain", plain).expect("a network");
    let (three, _) = scene.swarm.guest(0, "plain", "three").expect("a container");
    let (_four, eth0) = scene.swarm.guest(1, "plain", "four").expect("a container");
    let open = eth0.need_v4().expect("an address").into();
    await_reply(&three, open, AGREED).expect("a reply");

    // The unencrypted network is not used meanwhile.
    assert_sealed(scene);
    let capture = scene.catch(TUNNELLED);
    let ping = three.exec("ping", &["-c", "3", "-p", PATTERN, &open.to_string()]);
    ping.expect("pings");
    let plain = capture.packets().expect("packets");

    let readable = plain
        .iter()
        .filter(|packet| carried(packet) == UDP && holds(packet, &KNOWN));
    assert_eq!(readable.count(), 6, "{plain:02x?}");
    let inspected = scene.swarm[0].overlay_json(&["network", "inspect", SECRET]);
    let inspected = inspected.expect("inspect")[0].clone();
    assert_eq!(inspected["encrypted"], true, "{inspected}");
    let checks = scene.swarm[0]
        .overlay_json(&["doctor"])
        .expect("no failure");
    let mut checks = checks.as_array().expect("a list").iter();
    let check = checks
        .find(|check| check["name"] == "encryption")
        .expect("a check");
    assert_eq!(check["verdict"], "ok", "{check}");
}

pub(super) fn multicast_and_floating_addresses_are_sealed_too(scene: &Scene) {
    const SHARED: &str = "shared";
    const PORT: u16 = 7000;
    let options = "--opt encrypted --opt multicast --opt source-check=off --ipv6 --subnet 10.7.0.0/24 \
        --aux-address float=10.7.0.200";
    let swarm = &scene.swarm;
    swarm
        .network(SHARED, &options.split(' ').collect::<Vec<_>>())
        .expect("a network");
    let (sender, _) = swarm.guest(0, SHARED, "sender").expect("a container");
    let (listener, eth0) = swarm.guest(1, SHARED, "listener").expect("a container");
    let open = |container: &Container| {
        let socket = container.namespace().run(|| UdpSocket::bind(("::", PORT)));
        socket.expect("the namespace").expect("a socket")
    };
    let (from, to) = (open(&sender), open(&listener));
    let groups = (
        Ipv4Addr::new(239, 9, 9, 9),
        Ipv6Addr::new(0xff05, 0, 0, 0, 0, 0, 0, 9),
    );
    to.join_multicast_v4(&groups.0, &Ipv4Addr::UNSPECIFIED)
        .expect("a membership");
    to.join_multicast_v6(&groups.1, eth0.link.index)
        .expect("a membership");
    to.set_read_timeout(Some(Duration::from_secs(1)))
        .expect("a timeout");
    from.set_broadcast(true).expect("broadcasts");
    listener
        .namespace()
        .ip(&["address add 10.7.0.200/24 dev eth0"])
        .expect("an address");
    let captures = [0, 1].map(|place| scene.catch_sent(place, TUNNELLED));

    let [broadcast, floating] = [255, 200].map(|last| IpAddr::from([10, 7, 0, last]));
    for address in [groups.0.into(), groups.1.into(), broadcast, floating] {
        let message = [&KNOWN, address.to_string().as_bytes()].concat();
        eventually(AGREED, address, || {
            from.send_to(&message, (address, PORT)).expect("a datagram");
            let mut room = [0; 64];
            iter::from_fn(|| {
                to.recv(&mut room)
                    .ok()
                    .map(|length| room[..length] == message)
            })
            .any(|it| it)
        });
    }

    let sent = captures
        .map(|capture| capture.packets().expect("packets"))
        .concat();
    assert!(sent.len() >= 4, "{}", sent.len());
    for packet in &sent {
        assert!(
            carried(packet) == ESP && !holds(packet, &KNOWN),
            "readable: {packet:02x?}"
        );
    }
    sender.detach(&swarm[0], SHARED).expect("detached");
    listener.detach(&swarm[1], SHARED).expect("detached");
    eventually(AGREED, "is removed", || {
        swarm[0].overlay(&["network", "rm", SHARED]).is_ok()
    });
}

/// Two thousand packets wait in a queue that hardly moves, and a later one passes them.
pub(super) fn overtaken_packets_are_accepted(scene: &Scene) {
    let tc = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        scene.swarm[0].namespace().exec("tc", &words).expect(line)
    };
    let set_rate = |rate| {
        tc(&format!(
            "class replace dev eth0 parent 1: classid 1:1 htb rate {rate} quantum 1514"
        ))
    };
    let waiting = || {
        let queues: serde_json::Value =
            serde_json::from_str(&tc("-s -json qdisc show dev eth0")).expect("JSON");
        queues[0]["qlen"].as_u64().expect("a length")
    };
    let send = |count: u32| {
        let socket = scene.one.namespace().run(|| UdpSocket::bind("0.0.0.0:0"));
        let socket = socket.expect("the namespace").expect("a socket");
        setsockopt(&socket, sockopt::SndBufForce, &(1 << 24)).expect("a buffer");
        for _ in 0..count {
            socket
                .send_to(&[0; 64], (scene.targets[0], 9))
                .expect("sent");
        }
    };
    // What no filter chooses leaves at once.
    tc("qdisc add dev eth0 root handle 1: htb");
    set_rate("1kbit");
    tc("qdisc add dev eth0 parent 1:1 pfifo limit 4096");
    tc("filter add dev eth0 parent 1: protocol ip u32 match ip protocol 50 0xff flowid 1:1");

    send(2000);
    tc("filter del dev eth0 parent 1:");
    send(1);
    let overtaken = waiting();
    set_rate("10mbit");
    assert!(interrupt::wait_until(AGREED, || waiting() == 0).expect("no interruption"));
    tc("qdisc del dev eth0 root");

    assert!(overtaken > 1024, "{overtaken}");
    assert_eq!(failures(&scene.swarm[1]), BTreeMap::new());
}

pub(super) fn what_is_replayed_forged_or_sealed_with_another_key_is_refused(scene: &Scene) {
    let capture = scene.catch_sent(0, "esp");
    let flood = ["-c", "50", "-i", "0.02", &scene.targets[0].to_string()];
    scene.one.exec("ping", &flood).expect("pings");
    let caught = capture.packets().expect("packets");
    let caught: Vec<Vec<u8>> = caught
        .iter()
        .map(|packet| packet[ETHERNET..].to_vec())
        .collect();
    assert!(caught.len() >= 50, "{}", caught.len());
    let changed = |change: fn(&mut [u8])| {
        let mut packets = caught.clone();
        for packet in &mut packets {
            change(packet);
        }
        packets
    };
    let receiver = &scene.swarm[1];
    let before = failures(receiver);
    assert_eq!(before, BTreeMap::new());

    let pings = || {
        scene
            .two
            .exec("nstat", &["-asz", "IcmpInEchos"])
            .expect("a counter")
    };
    let pinged = pings();

    let counted = Counters::during([receiver], || {
        raw::send(scene.swarm[0].namespace(), &caught)?;
        raw::send(
            scene.swarm[0].namespace(),
            &changed(|packet| packet[SPI..NUMBER].fill(0x77)),
        )?;
        // With the right SPI and a new sequence number, which is all that an attacker without the key can do.
        raw::send(
            scene.swarm[0].namespace(),
            &changed(|packet| packet[NUMBER] = 0x10),
        )
    });

    let [counters] = counted.expect("counters");
    assert_eq!(pings(), pinged, "{counters:?}");
    let expected = [
        "XfrmInNoStates",
        "XfrmInStateProtoError",
        "XfrmInStateSeqError",
    ];
    let expected = expected.map(|name| (name.to_owned(), caught.len()));
    assert_eq!(failures(receiver), BTreeMap::from(expected));
    let is_reported = || {
        receiver.overlay(&["audit"]).expect("an audit");
        let status = super::encryption(receiver);
        ["replay", "integrity"].map(|it| status[format!("rejected_{it}_total")] == caught.len())
            == [true; 2]
    };
    let is_reported = interrupt::wait_until(AGREED, is_reported).expect("no interruption");
    assert!(is_reported, "{}", super::encryption(receiver));
    scene.exchange_messages();
}

#[test]
fn an_underlay_of_ipv6_carries_esp_too() {
    let wiring = Wiring {
        families: Families::V6,
        ..Wiring::default()
    };
    let swarm = Swarm::start_on(wiring, &["a", "b"], 1).expect("a swarm");
    let scene = Scene::on(swarm);

    assert_sealed(&scene);
    for host in scene.swarm.hosts() {
        assert_eq!(failures(host), BTreeMap::new());
    }
}

#[test]
fn with_gro_of_esp_a_network_is_sealed_too() {
    for families in [Families::V4, Families::V6] {
        let scene = sealed_with_gro(families);
        repair::what_was_flushed_is_back_by_itself_and_nothing_leaves_readable_meanwhile(&scene);
    }
}

/// The package switches GRO of ESP on.
#[test]
fn gro_of_esp_and_forced_udp_carry_a_network_over_ipv6() {
    let mut scene = sealed_with_gro(Families::V6);

    udp::force(&mut scene);

    let captures =
        [0, 1].map(|place| scene.catch_sent(place, "esp or udp port 4789 or udp port 4500"));
    scene.exchange_messages();
    for capture in captures {
        let packets = capture.packets().expect("packets");
        assert!(packets.len() > 20, "{}", packets.len());
        for packet in &packets {
            let port = &packet[ETHERNET + 42..][..2];
            assert!(
                carried(packet) == UDP && port == 4500_u16.to_be_bytes(),
                "{packet:02x?}"
            );
        }
    }
}

fn sealed_with_gro(families: Families) -> Scene {
    let modules = ["-a", "esp4_offload", "esp6_offload"];
    process::run(Command::new("modprobe").args(modules)).expect("loaded");
    let wiring = Wiring {
        families,
        offloads: Offloads::Gro,
        ..Wiring::direct()
    };
    let scene = Scene::on(Swarm::start_on(wiring, &["a", "b"], 1).expect("a swarm"));

    assert_sealed(&scene);

    for host in scene.swarm.hosts() {
        assert_eq!(failures(host), BTreeMap::new());
        let counters = Counters::of(host).expect("counters");
        let by_device =
            overlay_tests::link::received(host.namespace(), "ovl-vxlan").expect("a device");
        // Before Linux 6.3, `from_underlay` leaves packets of the other family to the device.
        let is_left = families == Families::V6 && counters.walk("left-to-kernel") > 0;
        assert!(
            is_left || by_device < counters.walk("decrypted"),
            "{by_device}, {counters:?}"
        );
    }
    scene
}

/// The host that the client addresses has no task, so it forwards to the host that has one.
pub(super) fn a_published_port_of_an_encrypted_network_is_reached_by_esp(scene: &Scene) {
    let options = ["--network", SECRET, "--publish", "8080:80"];
    let mut service = Service::create(&scene.swarm, "web", &options).expect("a service");
    service.start_task(1).expect("a task");
    let to: SocketAddr = published(&scene.swarm[0], 8080);
    let target = Target {
        timeout: Duration::from_secs(10),
        ..Target::http(scene.swarm[2].namespace(), to)
    };
    target.await_answer(AGREED).expect("an answer");

    let capture = scene.catch(TUNNELLED);
    let record = target.request_many(10).expect("requests");
    let between = capture.packets().expect("packets");

    assert_eq!(record.answers().get("web.1"), Some(&10), "{record:?}");
    assert!(between.len() > 20, "{}", between.len());
    assert!(between.iter().all(|packet| carried(packet) == ESP));
}
