//! The host's kernel sees every packet of a connection, however busy or idle it is.

use overlay_tests::{eventually, traffic::raw};

use super::*;
use crate::torrent::Torrent;

/// Packets that have passed the host's forward rules, and those that have passed its prerouting rules.
fn seen_by_rules(host: &Namespace) -> [u64; 2] {
    ["forward", "prerouting"].map(|hook| {
        let chain = format!(
            "chain {hook} {{ type filter hook {hook} priority 0; ct status snat counter; }}"
        );
        let listed = host.exec("nft", &[&format!("list chain inet count {hook}")]);
        let Ok(listed) = listed else {
            nft(host, &format!("table inet count {{ {chain}; }}")).expect("a counter");
            return 0;
        };
        let mut words = listed
            .split_whitespace()
            .skip_while(|word| *word != "packets");
        words.nth(1).expect("a count").parse().expect("a number")
    })
}

#[test]
fn all_packets_of_a_busy_connection_pass_the_hosts_rules() {
    const MESSAGES: u64 = 1000;
    let scene = Scene::new();
    let guest = scene.guest("one");
    let outside = &scene.outside.namespace;

    for address in both(&scene.outside) {
        let listener = listen(outside, address);
        let connection = open(guest.namespace(), 0, &listener);
        let (client, server) = (
            udp(guest.namespace(), any(address, 0)),
            udp(outside, (address, 0).into()),
        );
        let datagrams = || _ = source_of(&client, &server);

        let exchanges = [&datagrams as &dyn Fn(), &|| exchange(&connection)];
        for exchange in exchanges {
            let before = seen_by_rules(scene.host.namespace());
            (0..MESSAGES).for_each(|_| exchange());
            let after = seen_by_rules(scene.host.namespace());
            assert!(
                (0..2).all(|hook| after[hook] - before[hook] >= 2 * MESSAGES - 1),
                "{before:?} {after:?}"
            );
        }
    }
}

#[test]
fn a_busy_flow_follows_the_hosts_rules_routes_neighbours_and_policies() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let host = scene.host.namespace();

    for (own, to) in both(&scene.own).into_iter().zip(both(&scene.outside)) {
        let torrent = Torrent::start(guest.namespace(), &scene.outside.namespace, to, 100);
        let rule = "table inet stop { chain out { type filter hook forward priority 0; meta l4proto udp drop; }; }";
        let changes = [
            ("nft", rule.to_owned(), "delete table inet stop".to_owned()),
            (
                "ip",
                format!("route add unreachable {to}"),
                format!("route del unreachable {to}"),
            ),
            (
                "ip",
                format!("neighbour replace {to} lladdr 02:00:00:00:00:99 dev eth0"),
                format!("neighbour del {to} dev eth0"),
            ),
            (
                "ip",
                format!("xfrm policy add src {own} dst {to} proto udp dir out tmpl proto esp"),
                format!("xfrm policy del src {own} dst {to} proto udp dir out"),
            ),
        ];
        for (program, change, undo) in changes {
            let run = |line: &str| {
                host.exec(program, &line.split(' ').collect::<Vec<_>>())
                    .expect("changed")
            };

            run(&change);
            torrent.expect_stopped(&change);
            run(&undo);
            torrent.expect_flowing(&undo);
        }
    }
}

/// If connection tracking missed acknowledgements, it would give the connection the short timeout of a troubled one.
#[test]
fn a_connection_that_was_busy_may_be_idle() {
    const TROUBLED: u64 = 6;
    let scene = Scene::new();
    let guest = scene.guest("one");
    for (state, seconds) in [
        ("unacknowledged", TROUBLED),
        ("max_retrans", TROUBLED),
        ("close", 1),
    ] {
        let key = format!("net.netfilter.nf_conntrack_tcp_timeout_{state}");
        scene
            .host
            .namespace()
            .sysctl(&key, &seconds.to_string())
            .expect("a timeout");
    }
    let listeners = both(&scene.outside).map(|at| listen(&scene.outside.namespace, at));
    let busy = |listener| {
        let connection = open(guest.namespace(), 0, listener);
        (0..2000).for_each(|_| exchange(&connection));
        connection
    };
    let connections: Vec<Connection> = listeners.iter().cycle().take(8).map(busy).collect();

    interrupt::pause(Duration::from_secs(TROUBLED + 1)).expect("not interrupted");

    connections.iter().for_each(exchange);
}

#[test]
fn an_idle_connection_keeps_its_port() {
    require_conntrack_netlink();
    let scene = Scene::with(|config| config.timeouts(&[("other", "2s")]));
    let (one, two) = (scene.guest("one"), scene.guest("two"));
    let key = "net.netfilter.nf_conntrack_tcp_timeout_syn_recv";
    scene.host.namespace().sysctl(key, "1").expect("a timeout");
    let listeners = both(&scene.outside).map(|at| listen(&scene.outside.namespace, at));
    let open_both = |guest: &Guest| {
        listeners
            .each_ref()
            .map(|to| open(guest.namespace(), 20_000, to))
    };
    let idle = open_both(&one);

    eventually(6 * TIMEOUT, "are kept", || kept(&scene, 20_000) == 2);
    for (first, second) in idle.iter().zip(open_both(&two)) {
        assert_ne!(first.source, second.source);
        exchange(first);
        exchange(&second);
    }
}

/// Established connections from a port that the host tracks.
fn kept(scene: &Scene, port: u16) -> usize {
    let arguments = ["-L", "-p", "tcp", "--state", "ESTABLISHED"];
    let tracked = scene.host.namespace().exec("conntrack", &arguments);
    tracked
        .expect("a list")
        .matches(&format!("sport={port}"))
        .count()
}

#[test]
fn ports_are_kept_while_the_agent_is_stopped() {
    require_conntrack_netlink();
    let mut scene = Scene::new();
    let guest = scene.guest("one");
    let listeners = both(&scene.outside).map(|at| listen(&scene.outside.namespace, at));
    let open_both = |port| {
        listeners
            .each_ref()
            .map(|to| open(guest.namespace(), port, to))
    };

    let before = open_both(20_000);
    scene.host.stop_agent().expect("stopped");
    let meanwhile = open_both(20_001);

    assert_eq!([20_000, 20_001].map(|port| kept(&scene, port)), [2, 2]);
    before.iter().chain(&meanwhile).for_each(exchange);
}

#[test]
fn a_new_policy_holds_for_open_connections_at_once() {
    let scene = Scene::new();
    let guest = scene.guest("one");
    let inbox = crate::scene::Inbox::of(&scene.outside.namespace);
    let ([own, _], [to, _]) = (both(&scene.own), both(&scene.outside));
    let client = udp(guest.namespace(), any(to, 0));
    let is_delivered = || {
        client
            .send_to(b"?", (to, crate::scene::Inbox::PORT))
            .expect("sent");
        inbox.count() == 1
    };
    assert!(is_delivered());

    let policy = format!("xfrm policy add src {own} dst {to} proto udp dir out tmpl proto esp");
    scene.host.namespace().ip(&[policy]).expect("a policy");
    // The agent has read the notification when it has answered.
    scene.host.overlay(&["audit"]).expect("an audit");

    assert!(!is_delivered());
}

#[test]
fn a_stale_reset_ends_no_connection_however_long_the_silence() {
    require_conntrack_netlink();
    let scene = Scene::with(|config| config.timeouts(&[("tcp_closing", "1s")]));
    let guest = scene.guest("one");
    let (outside, [server, _]) = (&scene.outside.namespace, both(&scene.outside));
    let listener = listen(outside, server);
    let connection = open(guest.namespace(), 0, &listener);
    exchange(&connection);
    let (from, to) = (listener.local_addr().expect("a port"), connection.source);

    scene
        .host
        .namespace()
        .sysctl("net.netfilter.nf_conntrack_tcp_timeout_close", "1")
        .expect("a timeout");
    send_reset(outside, from, to).expect("a reset");
    interrupt::pause(Duration::from_secs(5)).expect("not interrupted");

    exchange(&connection);
}

/// Its sequence number is 0.
fn send_reset(namespace: &Namespace, from: SocketAddr, to: SocketAddr) -> Result<()> {
    let ip = etherparse::PacketBuilder::ip(raw::ip_header(from.ip(), to.ip())?);
    let mut packet = Vec::new();
    ip.tcp(from.port(), to.port(), 0, 0)
        .rst()
        .write(&mut packet, &[])?;
    raw::send(namespace, &[packet])
}
