//! Long ranges of published ports.

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr},
};

use super::{Scene, TIMEOUT};

const VOICE: &str = "10000-20000:10000-20000/udp";
/// Also at ports that the kernel gives to connections of the host.
const WEB: &str = "30001-40000:1-10000";

#[test]
fn every_port_of_a_long_range_answers() {
    let scene = Scene::new().expect("a scene");
    scene.attach(&[VOICE, WEB]).expect("attached");

    for (node, client) in scene.addresses.clone() {
        for port in [10_000, 15_001, 20_000] {
            scene.request(node, client, (port, port)).expect("a reply");
        }
        for (port, target) in [(30_001, 1), (35_000, 5000), (40_000, 10_000)] {
            scene
                .exchange(node, client, (port, target))
                .expect("a reply");
        }
        for port in [30_000, 40_001] {
            scene.expect_refused(node, port);
        }
    }
    let shown = scene.host.overlay(&["endpoint", "inspect", "web"]);
    assert!(shown.expect("shown").contains("10000"));
    processes_of_the_host_use_a_range_and_cannot_take_its_ports(&scene);
    a_range_with_a_port_that_somebody_has_is_refused_with_the_holders_name(&scene);
}

fn processes_of_the_host_use_a_range_and_cannot_take_its_ports(scene: &Scene) {
    let _server = scene
        .web
        .namespace()
        .listen("0.0.0.0:5000")
        .expect("a listener");
    let (node, _) = scene.addresses[0];

    for address in [IpAddr::V4(Ipv4Addr::LOCALHOST), node] {
        let connected = scene.host.namespace().connect((address, 35_000), TIMEOUT);
        connected.expect("a connection");
    }
    let bind = |at: &str| {
        scene
            .host
            .namespace()
            .udp(at, TIMEOUT)
            .map_err(|error| error.kind())
    };
    for taken in ["0.0.0.0:10000", "127.0.0.1:15000", "[::]:20000"] {
        assert_eq!(
            bind(taken).expect_err("in use"),
            ErrorKind::AddrInUse,
            "{taken}"
        );
    }
    let free = bind("0.0.0.0:20001").expect("no port of the range");
    assert_eq!(free.local_addr().expect("its address").port(), 20_001);
    for _ in 0..200 {
        let chosen = bind("0.0.0.0:0").expect("any port");
        let chosen = chosen.local_addr().expect("its address").port();
        assert!(!(30_001..=40_000).contains(&chosen), "{chosen}");
    }
    scene.host.overlay(&["detach", "web"]).expect("detached");
    bind("0.0.0.0:10000").expect("free again");
}

fn a_range_with_a_port_that_somebody_has_is_refused_with_the_holders_name(scene: &Scene) {
    let _socket = scene
        .host
        .namespace()
        .udp("127.0.0.1:12345", TIMEOUT)
        .expect("a socket");

    let error = scene.attach(&[VOICE]).expect_err("in use");

    let error = format!("{error:#}");
    let holder = format!("in use by process {}", std::process::id());
    assert!(
        error.contains("12345") && error.contains(&holder),
        "{error}"
    );
}
