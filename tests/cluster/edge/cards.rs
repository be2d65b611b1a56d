//! What only shows with network cards: batches of packets, unfinished checksums, and XDP.

use overlay_common::walk::Walk;
use overlay_tests::Counters;

use super::*;

fn finish_checksums(namespace: &Namespace, device: &str) {
    let switched = namespace.exec("ethtool", &["-K", device, "tx", "off"]);
    switched.expect("no offload");
}

#[test]
fn large_datagrams_arrive_and_refusals_are_valid() {
    let scene = Scene::new("").expect("a scene");
    large_datagrams_arrive(&scene);
    a_fragment_without_its_first_is_counted(&scene);
    refusals_are_valid(&scene);
}

fn large_datagrams_arrive(scene: &Scene) {
    scene.swarm.underlay().lengthen_batches().expect("batches");
    // So that a first fragment does not fit the tunnel.
    for end in [scene.host(), scene.outside.namespace()] {
        end.ip(&["link set wan0 mtu 1500"]).expect("a wide uplink");
    }
    let [ipv4, _] = FAMILIES;
    for subject in BRIDGED..=REMOTE {
        let way = scene.inbound(subject, ipv4.client(2), ipv4.host(0));
        for _ in 0..10 {
            assert!(way.ask([2000, 2000]).is_ok(), "{}", way.to);
        }
    }
}

/// VXLAN in the ingress network, with the end of a client's datagram.
fn later_fragment(family: Family) -> Vec<u8> {
    let vxlan = [8, 0, 0, 0, 0, 0x10, 0, 0];
    let macs = [[2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 2]].concat();
    let ip = match (family.client(2), family.host(0)) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let start = [8, 0, 0x45, 0, 0, 36, 0, 7, 0, 3, 64, 17, 0, 0];
            [&start[..], &from.octets(), &to.octets()].concat()
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            let start = [0x86, 0xdd, 0x60, 0, 0, 0, 0, 24, 44, 64];
            let fragment = [17, 0, 0, 24, 0, 0, 0, 7];
            [&start[..], &from.octets(), &to.octets(), &fragment].concat()
        }
        _ => unreachable!("one family"),
    };
    [&vxlan[..], &macs, &ip, &[7; 16]].concat()
}

fn a_fragment_without_its_first_is_counted(scene: &Scene) {
    let other = &scene.swarm[1];
    let to = scene.swarm.underlay().machines()[1].address();
    let socket = scene.host().udp(any(to, 0), QUIET).expect("a socket");
    for family in FAMILIES {
        let before = Counters::of(other).expect("counters");

        socket
            .send_to(&later_fragment(family), (to, 4789))
            .expect("sent");

        eventually(AGREED, format!("{family:?}"), || {
            let counters = Counters::of(other).expect("counters").since(&before);
            counters.drop("unknown-fragment") == 1
        });
    }
}

/// The client leaves its checksums unfinished, as another guest of the hypervisor does.
fn refusals_are_valid(scene: &Scene) {
    let ports = ["--publish=9003:80/tcp", "--publish=9003:80/udp"];
    let options = [&["--network=blue"], &ports[..]].concat();
    Service::create(&scene.swarm, "empty", &options).expect("a service without tasks");
    eventually(AGREED, "the programs refuse", || {
        let before = Counters::of(&scene.swarm[0]).expect("counters");
        refusals(scene, FAMILIES[0], 9003);
        let counters = Counters::of(&scene.swarm[0]).expect("counters");
        counters.since(&before).walk(Walk::Reset.label()) > 0
    });

    finish_checksums(scene.host(), "wan0");

    for family in FAMILIES {
        for port in [scene.subjects[BRIDGED].published, 9003] {
            let refused = Some(io::ErrorKind::ConnectionRefused);
            let seen = refusals(scene, family, port);
            assert_eq!(seen, [refused; 2], "port {port} of {}", family.host(0));
        }
    }
}

/// How a connection and a datagram to the port fail.
fn refusals(scene: &Scene, family: Family, port: u16) -> [Option<io::ErrorKind>; 2] {
    let mut way = scene.inbound(BRIDGED, family.client(2), family.host(0));
    way.to.set_port(port);
    [Type::STREAM, Type::DGRAM].map(|kind| {
        let [client, server] = way.sockets(kind);
        drop(server);
        let asked = client
            .connect_timeout(&way.to.into(), QUIET)
            .and_then(|()| client.send(&[1]))
            .and_then(|_| (&client).read(&mut [0]));
        asked.err().map(|error| error.kind())
    })
}

/// The other node is behind `eth0`, and the client behind `wan1`.
#[test]
fn xdp_serves_clients_of_a_second_card_once_the_first_takes_its_frames() {
    let mut scene = Scene::new("services: {xdp: on}\n").expect("a scene");
    scene.patience = super::PATIENT;
    let host = &scene.swarm[0];
    finish_checksums(scene.outside.namespace(), "wan1");
    let walks = || {
        let counted = Counters::during([host], || {
            for family in FAMILIES {
                let client = format!("{}2", family.uplinks[1]).parse()?;
                let way = scene.inbound(REMOTE, client, family.host(1));
                assert_eq!(way.ask([1000, 1000])?, client);
                way.connect()?;
            }
            Ok(())
        });
        let [counters] = counted.expect("answers");
        assert_eq!(counters.losses(), [], "{counters:?}");
        ["mesh-sent", "mesh-sent-early"].map(|walk| counters.walk(walk) > 0)
    };
    let report = || host.output(&["doctor"]).expect("a report");
    assert_eq!(walks(), [true, false]);
    assert!(
        report().contains("cannot forward from wan1"),
        "{}",
        report()
    );

    // A veth sends redirected frames if its peer has GRO.
    let switch = scene.swarm.underlay().switch().expect("a switch");
    switch
        .exec("ethtool", &["-K", "to-a", "gro", "on"])
        .expect("GRO");
    host.overlay(&["audit"]).expect("an audit");
    // So that none overtakes another, a client's datagrams stay on the slow path until it has paused for two seconds.
    std::thread::sleep(Duration::from_millis(2100));

    assert_eq!(walks(), [false, true]);
    let report = report();
    assert!(
        report.contains("in the driver of eth0, wan1 (XDP)"),
        "{report}"
    );
    assert!(
        report.contains("test packets pass to and from b"),
        "{report}"
    );
}
