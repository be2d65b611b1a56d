//! The agent repairs the external access, which also works while no agent runs.

use std::collections::BTreeSet;

use overlay_tests::eventually;

use super::*;

/// A change that another program makes on a host.
type Damage<'a> = &'a dyn Fn() -> Result<()>;

fn repairs(scene: &Scene) -> Option<u64> {
    scene.host.status().expect("a status")["audit"]["repaired_total"].as_u64()
}

#[test]
fn what_others_remove_is_back_without_an_audit() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let namespace = scene.host.namespace();
    let device = |line: &str| namespace.ip(&[line]).map(drop);
    let cases: [(&str, Damage<'_>); 8] = [
        ("an address", &|| {
            device("address del 169.254.53.53/32 dev ovgw")
        }),
        ("a route", &|| device(&format!("route del {POOL}"))),
        ("the near end's state", &|| device("link set ovgw down")),
        (
            "IPv6, as `net.ipv6.conf.all.disable_ipv6` removes it",
            &|| {
                let setting = "net.ipv6.conf.ovgw.disable_ipv6=1";
                namespace.exec("sysctl", &["-w", setting]).map(drop)
            },
        ),
        ("the gateway", &|| device("link del ovgw")),
        ("the table", &|| nft(namespace, "delete table ip overlay")),
        ("IPv6's table", &|| {
            nft(namespace, "delete table ip6 overlay")
        }),
        ("a chain's rules", &|| {
            nft(namespace, "flush chain ip overlay hide")
        }),
    ];
    for (what, take) in cases {
        let before = repairs(&scene);
        take().unwrap_or_else(|error| panic!("{what}: {error:#}"));

        eventually(TIMEOUT, what, || repairs(&scene) > before);
        scene
            .exchange_all(guest.namespace())
            .unwrap_or_else(|error| panic!("{what}: {error:#}"));
    }
}

#[test]
fn a_repair_that_fails_is_tried_again_soon() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let namespace = scene.host.namespace();
    for device in ["ovgw", "ovdns"] {
        // With another MAC address, the agent takes the device for somebody else's.
        let disguise = format!("link set {device} address 02:00:00:00:00:01");
        namespace.ip(&[disguise]).expect("changed");
        scene.host.overlay(&["audit"]).expect("an audit");
        let before = repairs(&scene);

        namespace.ip(&[format!("link del {device}")]).expect("gone");

        eventually(6 * TIMEOUT, device, || repairs(&scene) > before);
        namespace
            .ip(&[format!("link show {device}")])
            .expect("back");
        scene.exchange_all(guest.namespace()).expect("reached");
    }
}

#[test]
fn deleted_rules_are_back_by_themselves() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let namespace = scene.host.namespace();
    // After an attachment, the agent writes its tables once more. A flush in between would leave only the last of them.
    scene.exchange_all(guest.namespace()).expect("reached");
    assert_eq!(scene.audit(), [""; 0]);

    // As `systemctl restart nftables` does.
    nft(namespace, "flush ruleset").expect("flushed");

    // This table is written last.
    let is_back = || nft(namespace, "list chain ip6 overlay hide").is_ok();
    eventually(TIMEOUT, "is back", is_back);
    scene.exchange_all(guest.namespace()).expect("reached");
}

#[test]
fn rules_that_are_deleted_again_during_their_repair_are_back_by_themselves() {
    // The agent writes one table after the other, so the second flush nearly always falls between two of them.
    const INTERRUPT: &str = "nft flush ruleset; until nft list table ip overlay >/dev/null 2>&1; do :; done; nft flush ruleset";
    let scene = Scene::new();
    let guest = scene.guest("one");
    let namespace = scene.host.namespace();
    let tables = || {
        let listing = namespace.exec("nft", &["list", "tables"]).expect("a list");
        let own = listing.lines().filter(|it| it.contains("overlay"));
        own.map(str::to_owned).collect::<BTreeSet<_>>()
    };
    assert_eq!(scene.audit(), [""; 0]);
    let (all, limit) = (tables(), TIMEOUT.as_secs().to_string());

    for _ in 0..8 {
        namespace
            .exec("timeout", &[&limit, "sh", "-ec", INTERRUPT])
            .expect("flushed twice");

        eventually(TIMEOUT, "all tables are back", || tables() == all);
    }

    scene.exchange_all(guest.namespace()).expect("reached");
    assert_eq!(scene.audit(), [""; 0]);
}

#[test]
fn rules_that_others_changed_are_repaired() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let namespace = scene.host.namespace();
    // After an attachment, the agent looks at the firewall once more, and would repair the rule before the audit does.
    scene.exchange_all(guest.namespace()).expect("reached");
    assert_eq!(scene.audit(), [""; 0]);
    nft(namespace, "insert rule ip overlay before_firewall drop").expect("a rule");
    assert!(scene.exchange_all(guest.namespace()).is_err());

    assert_eq!(scene.audit(), ["nftables"]);

    scene.exchange_all(guest.namespace()).expect("reached");
}

#[test]
fn connections_go_on_without_the_agent() {
    let mut scene = Scene::new();
    let guest = scene.guest("one");
    let listeners = both(&scene.outside).map(|at| listen(&scene.outside.namespace, at));
    let connections = listeners.map(|listener| open(guest.namespace(), 0, &listener));
    connections.iter().cycle().take(20).for_each(exchange);

    scene.host.kill_agent().expect("killed");
    interrupt::pause(Duration::from_secs(3)).expect("not interrupted");
    connections.iter().cycle().take(200).for_each(exchange);
    scene
        .exchange_all(guest.namespace())
        .expect("new connections too");

    scene.host.start_agent().expect("started");
    assert_eq!(scene.audit(), [""; 0]);
    connections.iter().for_each(exchange);
    assert_eq!(scene.transit("one")[0].to_string(), "250.111.0.1");
}

#[test]
fn a_pool_that_the_host_uses_is_refused_and_the_rest_works() {
    const POOL: &str = "100.127.0.0/16";
    let mut scene = Scene::idle(|config| config.transit_pools(&[POOL]));
    scene
        .host
        .namespace()
        .ip(&[format!("route add {POOL} via {}", both(&scene.outside)[0])])
        .expect("a route");
    scene.host.start_agent().expect("started");
    let (one, two) = (scene.guest("one"), scene.guest("two"));

    answers(Ping::new(one.namespace(), two.v4().into())).expect("the network works");
    assert_eq!(lost(one.namespace(), both(&scene.outside)[0]).received, 0);
    let output = scene.host.output(&["doctor"]).expect("a diagnosis");
    assert!(
        output.contains("overlaps") && output.contains(POOL),
        "{output}"
    );
}

#[test]
fn switched_off_there_is_no_external_access() {
    let scene = Scene::with(StaticConfig::without_outside);
    let guest = scene.guest("one");

    let host = scene.host.namespace();
    let links = host.exec("ip", &["-o", "link"]).expect("links");
    assert!(!links.contains("ovgw"), "{links}");
    let tables = host.exec("nft", &["list", "tables"]).expect("tables");
    assert!(!tables.contains("overlay"), "{tables}");
    let routes = guest.exec("ip", &["route"]).expect("routes");
    assert!(!routes.contains("default"), "{routes}");
    let report = scene.host.overlay(&["doctor"]).expect("no failure");
    assert!(report.contains("containers have no DNS server"), "{report}");
    let status = scene.host.overlay(&["status"]).expect("a status");
    assert!(status.contains("needs outside access"), "{status}");
}

/// A device like that of a VPN, with an address.
fn vpn(scene: &Scene, address: &str) {
    let lines = [
        "link add vpn0 type veth peer name vpn1".to_owned(),
        "link set vpn0 up".to_owned(),
        "link set vpn1 up".to_owned(),
        format!("address add {address} dev vpn0"),
    ];
    scene.host.namespace().ip(&lines).expect("a VPN");
}

/// Waits until an endpoint has this IPv4 transit address.
fn await_transit(scene: &Scene, name: &str, expected: &str) {
    let has_moved = || scene.transit(name)[0].to_string() == expected;
    let moved = interrupt::wait_until(TIMEOUT, has_moved).expect("not interrupted");
    assert!(moved, "{:?}, not {expected}", scene.transit(name));
}

#[test]
fn transit_addresses_make_way_for_a_vpn() {
    let scene = Scene::new();
    let (one, two) = (scene.guest("one"), scene.guest("two"));
    let namespace = scene.host.namespace();

    // As Tailscale does, whose table the kernel asks before the main one.
    vpn(&scene, "100.101.102.103/32");
    namespace
        .ip(&[
            "rule add pref 5270 lookup 52",
            "route add 250.111.0.1 dev vpn0 table 52",
        ])
        .expect("a peer");

    await_transit(&scene, "one", "251.111.0.1");
    await_transit(&scene, "two", "251.111.0.2");
    for guest in [&one, &two] {
        scene.exchange_all(guest.namespace()).expect("reached");
        let transit = scene.transit(guest.name())[0];
        answers(Ping::new(namespace, transit)).expect("the host reaches it");
    }
    assert_eq!(scene.audit(), [""; 0]);
    let routes = namespace.exec("ip", &["route"]).expect("routes");
    assert!(!routes.contains(POOL), "{routes}");
    let three = scene.guest("three");
    assert_eq!(scene.transit("three")[0].to_string(), "251.111.0.3");
    scene.exchange_all(three.namespace()).expect("reached");
}

#[test]
fn the_pool_of_an_earlier_release_stays_until_somebody_else_is_there() {
    let mut scene = Scene::new();
    let guest = scene.guest("one");
    scene.host.stop_agent().expect("stopped");
    let namespace = scene.host.namespace().clone();
    namespace
        .ip(&[
            format!("route del {POOL}"),
            "route add 100.127.0.0/16 via 169.254.53.54 dev ovgw onlink".to_owned(),
        ])
        .expect("its pool");

    scene.host.start_agent().expect("started");

    assert_eq!(scene.transit("one")[0].to_string(), "100.127.0.1");
    scene.exchange_all(guest.namespace()).expect("reached");
    vpn(&scene, "100.101.102.103/32");
    await_transit(&scene, "one", "250.111.0.1");
    scene.exchange_all(guest.namespace()).expect("reached");
}

#[test]
fn a_host_that_sends_everything_into_a_vpn_still_reaches_its_containers() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    vpn(&scene, "10.99.0.1/24");
    let namespace = scene.host.namespace();
    namespace
        .ip(&["route add default dev vpn0 table 52"])
        .expect("an exit node");
    // Until the agent has followed the device and the route.
    interrupt::pause(Duration::from_secs(3)).expect("not interrupted");

    namespace
        .ip(&["rule add pref 5270 lookup 52"])
        .expect("a rule");

    let transit = scene.transit("one")[0];
    eventually(TIMEOUT, "follows the rule", || {
        lost(namespace, transit).received == 1
    });
    answers(Ping::new(namespace, transit)).expect("the host reaches it");
    drop(guest);
}

#[test]
fn tracked_connections_go_soon_after_their_endpoint_and_before_the_next_one_comes() {
    let scene = Scene::new();
    let stays = scene.guest("stays");
    scene.exchange_all(stays.namespace()).expect("reached");
    let is_tracked = |addresses: &[IpAddr]| {
        let entries = scene
            .host
            .namespace()
            .exec("sh", &["-c", "conntrack -L; conntrack -L -f ipv6"]);
        let entries = entries.expect("entries");
        addresses
            .iter()
            .any(|it| entries.contains(&format!("={it} ")))
    };
    for (name, next) in [("one", None), ("two", Some("three"))] {
        let (guest, transit) = (scene.guest(name), scene.transit(name));
        scene.exchange_all(guest.namespace()).expect("reached");
        assert!(is_tracked(&transit));

        scene.host.overlay(&["detach", name]).expect("detached");

        if let Some(_next) = next.map(|name| scene.guest(name)) {
            assert!(!is_tracked(&transit));
        }
        eventually(TIMEOUT, "are gone", || !is_tracked(&transit));
    }
    assert!(is_tracked(&scene.transit("stays")));
}
