//! `overlay explain` in a swarm: names, free addresses, dead hosts, blocked paths, other nodes' tasks, published ports and rules of the host.

use std::net::Ipv4Addr;

use overlay_tests::{
    Container, Host, Service, Swarm, interrupt, process,
    service::{self, refusal},
    swarm::AGREED,
};

/// Waits until `overlay explain` gives this verdict about `SOURCE DESTINATION`, with these words.
fn expect(host: &Host, query: &str, arrives: bool, words: &str) {
    let mut said = String::new();
    let is_right = interrupt::wait_until(AGREED, || {
        let finished = process::capture(host.cli(&["explain"]).args(query.split(' ')));
        let finished = finished.expect("it runs");
        said = finished.stdout + &finished.stderr;
        finished.status.success() == arrives && said.contains(words)
    });
    assert!(is_right.expect("no interruption"), "{query}: {said}");
}

/// Two nodes: `client` on the first, and the task `far` of the service `web` on the second, with this address.
fn scene() -> (Swarm, [Container; 2], Ipv4Addr) {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    let subnet = ["--subnet", "10.9.0.0/24"];
    swarm.network("blue", &subnet).expect("a network");
    let (client, _) = swarm.guest(0, "blue", "client").expect("a container");
    let options = ["--network", "blue", "--publish", "8080:80"];
    Service::create(&swarm, "web", &options).expect("a service");
    expect(
        &swarm[0],
        "client web",
        false,
        "no task is accepting connections",
    );
    let far = Container::new(swarm.session(), "far").expect("a container");
    let eth0 = far.attach(&swarm[1], "blue", &["--service", "web", "--alias", "db"]);
    let address = eth0.expect("a task").need_v4().expect("an address");
    (swarm, [client, far], address)
}

#[test]
fn names_free_addresses_and_dead_hosts_are_explained() {
    let (mut swarm, containers, far) = scene();
    let free = Ipv4Addr::from_bits(far.to_bits() ^ 1);

    let a = &swarm[0];
    for name in ["far", "FAR.blue.", "db", "tasks.web", "far:80"] {
        expect(
            a,
            &format!("client {name}"),
            true,
            &format!("{far} belongs to far on that node"),
        );
    }
    expect(a, "client web", true, &format!("load balanced to {far}"));
    expect(a, "far client", true, "is on node b");
    expect(
        a,
        &format!("client {free}"),
        false,
        "is not in use, so node b drops",
    );
    let refused = refusal(a, &["explain", "client", "web:http"]).expect("refused");
    assert!(
        refused.contains("invalid port `http` in web:http"),
        "{refused}"
    );

    swarm.network("azure", &[]).expect("a network");
    let [client, far_one] = &containers;
    client.attach(a, "azure", &[]).expect("attached");
    far_one.attach(&swarm[1], "azure", &[]).expect("attached");
    expect(a, "client far", false, "in this order: blue, azure");

    service::cut_off(&swarm, 1).expect("a switch");
    swarm.host_mut(1).kill_agent().expect("a kill");
    expect(
        &swarm[0],
        &format!("client {far}"),
        false,
        "node b, which is unreachable",
    );
}

#[test]
fn a_manager_explains_for_a_worker_and_names_what_stops_a_connection() {
    const TASK: &str = "shop_db.1.0123456789abcdefghijklmno";
    let swarm = Swarm::start(&["a", "b", "c"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    Service::create(
        &swarm,
        "shop_db",
        &["--network", "blue", "--publish", "8080:80"],
    )
    .expect("a service");
    let (_near, _) = swarm.guest(1, "blue", "near").expect("a container");
    let (_far, _) = swarm.guest(2, "blue", "far").expect("a container");
    let db = Container::new(swarm.session(), "db").expect("a container");
    let path = db.namespace().path().to_string_lossy();
    swarm[1]
        .overlay(&[
            "attach",
            "--service",
            "shop_db",
            "--netns",
            &path,
            "--name",
            TASK,
        ])
        .expect("a task");
    let published = format!("192.0.2.3 {}:8080", swarm[1].machine().address());
    let (manager, ways) = (
        &swarm[0],
        ["near shop_db.1:80", "near shop_db:80/TCP", &published],
    );

    for way in ways {
        expect(
            manager,
            way,
            false,
            "nothing listens on port 80/tcp in shop_db.1",
        );
    }
    let _server = db.namespace().listen("[::]:80").expect("a server");
    for way in ways {
        expect(manager, way, true, "node b has answered");
    }
    expect(manager, "shop_db.1 far", true, "belongs to far");
    expect(&swarm[2], "far shop_db.1:80", true, "belongs to shop_db.1");
    expect(&swarm[2], "near shop_db.1", false, "is on this node");
    expect(manager, "nobody far", false, "nobody not found");

    let rules = "table netdev cut { chain in { type filter hook ingress device to-b priority 0; udp dport 4789 drop; }; }";
    let switch = swarm.underlay().switch().expect("a switch");
    switch.exec("nft", &[rules]).expect("rules");
    let is_noticed = swarm[2].doctor_fails_with("is blocked from b to c");
    assert!(is_noticed.expect("a test of the paths"));
    for way in ["far shop_db:80", "far near", "near far"] {
        expect(&swarm[2], way, false, "VXLAN (port 4789/udp) is blocked");
    }
}

#[test]
fn routes_and_rules_of_the_host_are_explained() {
    let (swarm, _containers, _) = scene();
    let a = &swarm[0];
    expect(a, "198.51.100.9 192.0.2.1:8080", false, "no-way-back");
    let route = "route add default via 192.0.2.2";
    a.namespace().ip(&[route]).expect("a route");
    let rules = "table inet theirs { \
                 chain their_in { type filter hook input priority 0; tcp dport { 22, 8080 } drop; }; \
                 chain their_out { type filter hook forward priority 0; udp dport 123 drop; }; }";
    a.namespace().exec("nft", &[rules]).expect("rules");

    for (query, arrives, words) in [
        ("198.51.100.9 192.0.2.1:8080", true, "on eth0 via 192.0.2.2"),
        (
            "198.51.100.9 192.0.2.77:8080",
            false,
            "not a local address of this host",
        ),
        ("198.51.100.9 192.0.2.1:8080/udp", false, "is not published"),
        (
            "10.9.0.200 192.0.2.1:8080",
            true,
            "the task sees 169.254.53.55",
        ),
        ("client 192.0.2.1:8080", true, "port 80 of a task"),
        (
            "client 192.0.2.1:22",
            false,
            "chain their_in of table inet theirs",
        ),
        ("client 203.0.113.1:123", true, "masqueraded"),
        ("client 203.0.113.1:123/udp", false, "`udp dport 123 drop`"),
        ("client 169.254.53.53:53/udp", true, "DNS server"),
    ] {
        expect(a, query, arrives, words);
    }
}
