//! A host that only forwards for its containers' sake stays a host.

use overlay_tests::eventually;
use socket2::{Domain, Protocol, Socket, Type};

use super::*;

/// A machine with the addresses `10.8.LINK.NUMBER` and `fd08:LINK::NUMBER` behind a bridge of the host.
fn neighbour(scene: &Scene, link: u8, number: u8) -> (Container, [IpAddr; 2]) {
    let name = format!("n{link}{number}");
    let (machine, host) = (
        Container::new(&scene.session, &name).expect("a machine"),
        scene.host.namespace(),
    );
    let add = |number, device: &str| {
        [
            format!("address add 10.8.{link}.{number}/24 dev {device}"),
            format!("address add fd08:{link}::{number}/64 dev {device} nodad"),
        ]
    };
    if number == 2 {
        host.ip(&[format!("link add br{link} up type bridge")])
            .expect("a bridge");
        host.ip(&add(1, &format!("br{link}"))).expect("addresses");
    }
    let inside = machine.namespace();
    host.ip(&[format!(
        "link add {name} up master br{link} type veth peer eth0 netns {}",
        inside.name()
    )])
    .expect("a pair");
    inside.ip(&["link set eth0 up"]).expect("up");
    inside.ip(&add(number, "eth0")).expect("addresses");
    inside
        .ip(&[
            format!("route add default via 10.8.{link}.1"),
            format!("route add default via fd08:{link}::1"),
        ])
        .expect("routes");
    let addresses = [
        format!("10.8.{link}.{number}"),
        format!("fd08:{link}::{number}"),
    ];
    (machine, addresses.map(|it| it.parse().expect("an address")))
}

#[test]
fn the_host_routes_for_others_only_when_its_administrator_says_so() {
    let mut scene = Scene::idle(|config| config);
    nft(scene.host.namespace(), "flush ruleset").expect("no firewall");
    scene
        .host
        .namespace()
        .sysctl("net.ipv6.conf.default.accept_dad", "0")
        .expect("set");
    scene.host.start_agent().expect("started");
    let [(one, _), (_two, bridged), (_three, beyond)] =
        [(1, 2), (1, 3), (2, 2)].map(|(link, number)| neighbour(&scene, link, number));
    let routes = ["10.8.0.0/16", "fd08::/16"]
        .into_iter()
        .zip(both(&scene.own));
    let routes: Vec<String> = routes
        .map(|(to, via)| format!("route add {to} via {via}"))
        .collect();
    scene.outside.namespace.ip(&routes).expect("routes");
    let guest = scene.guest("one");
    let others = [beyond, both(&scene.outside)].concat();
    let await_reply = |from, to| {
        eventually(TIMEOUT, to, || lost(from, to).received == 1);
    };

    for address in bridged {
        await_reply(one.namespace(), address);
    }
    for &address in &others {
        await_reply(guest.namespace(), address);
        assert_eq!(lost(one.namespace(), address).received, 0, "{address}");
    }

    let host = scene.host.namespace();
    for key in ["net.ipv4.ip_forward", "net.ipv6.conf.default.forwarding"] {
        assert_eq!(
            host.exec("sysctl", &["-n", key]).expect("a value").trim(),
            "0",
            "Docker would not close FORWARD"
        );
        host.sysctl(key, "1").expect("set");
    }
    for &address in &others {
        await_reply(one.namespace(), address);
    }
    scene.host.stop_agent().expect("stopped");
    scene.host.uninstall().expect("uninstalled");
    for &address in &others {
        await_reply(one.namespace(), address);
    }
}

#[test]
fn advertised_routes_stay_and_a_removal_restores_every_setting() {
    let mut scene = Scene::idle(|config| config);
    let (host, router) = (scene.own.namespace.clone(), scene.outside.namespace.clone());
    host.sysctl("net.ipv6.conf.eth0.accept_ra", "1")
        .expect("set");
    router
        .ip(&["address add fe80::1/64 dev eth0 nodad"])
        .expect("a router");
    let has_route = || {
        host.exec("ip", &["-6", "route"])
            .expect("routes")
            .contains("proto ra")
    };
    let advertise = |lifetime: u8| {
        let send = || {
            let socket = Socket::new(Domain::IPV6, Type::RAW, Some(Protocol::ICMPV6))?;
            socket.bind_device(Some(b"eth0"))?;
            socket.bind(&SocketAddr::from(([0xfe80, 0, 0, 0, 0, 0, 0, 1], 0)).into())?;
            socket.set_multicast_hops_v6(255)?;
            let all = SocketAddr::from(([0xff02, 0, 0, 0, 0, 0, 0, 1], 0));
            socket.send_to(
                &[134, 0, 0, 0, 64, 0, lifetime, 0, 0, 0, 0, 0, 0, 0, 0, 0],
                &all.into(),
            )
        };
        router.run(send).expect("inside").expect("sent");
        assert!(
            interrupt::wait_until(TIMEOUT, || has_route() == (lifetime != 0))
                .expect("not interrupted")
        );
    };
    let settings = || {
        host.exec("sysctl", &["-a", "-r", "forward|accept_ra$"])
            .expect("sysctls")
    };
    advertise(9);
    let before = settings();

    scene.host.start_agent().expect("started");

    scene
        .exchange_all(scene.guest("one").namespace())
        .expect("reached");
    assert!(has_route());
    advertise(0);
    advertise(9);
    scene.host.stop_agent().expect("stopped");
    scene.host.uninstall().expect("uninstalled");
    assert!(has_route());
    assert_eq!(settings(), before);
}

#[test]
fn a_kill_switch_gets_no_rule_that_lets_containers_out() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let chains = ["output", "forward"].map(|hook| format!("chain {hook} {{ type filter hook {hook} priority 0; policy drop; oifname wg0 accept; }};"));

    nft(
        scene.host.namespace(),
        &format!("table inet vpn {{ {} }}", chains.concat()),
    )
    .expect("rules");
    scene.audit();

    for address in both(&scene.outside) {
        assert_eq!(lost(guest.namespace(), address).received, 0);
    }
    let findings = scene.host.findings(&[]).expect("a diagnosis").concat();
    assert!(
        findings.contains("chain forward of table inet vpn"),
        "{findings}"
    );
}
