//! What makes traffic between hosts fast. The flow cache follows every change while packets flow.

use std::{fs, process::Command, thread, time::Duration};

use overlay_kernel::netlink::Socket;
use overlay_tests::{
    Container, Counters, Namespace, Pair, Wiring,
    cluster::{BLUE, Guest},
    eventually, link,
    process::Daemon,
    static_config::Encap,
    swarm::AGREED,
    traffic::Exchange,
    underlay::Families,
    words,
};

use crate::{
    scene::{pair, wire},
    torrent::Torrent,
};

fn torrents(pair: &Pair, size: usize) -> [Torrent; 2] {
    pair.targets()
        .map(|to| Torrent::start(pair.one.namespace(), pair.two.namespace(), to, size))
}

#[test]
fn a_busy_flow_follows_the_hosts_routes_neighbours_and_policies() {
    for families in [Families::V4, Families::V6] {
        let pair = pair(wire(families), Encap::Native);
        let (a, b) = (pair.a.machine().address(), pair.b.machine().address());
        let torrents = torrents(&pair, 100);
        let changes = [
            (
                format!("route add unreachable {b}"),
                format!("route del unreachable {b}"),
            ),
            (
                format!("neighbour replace {b} lladdr 02:00:00:00:00:99 dev eth0"),
                format!("neighbour del {b} dev eth0"),
            ),
            (
                format!("xfrm policy add src {a} dst {b} dir out tmpl proto esp"),
                format!("xfrm policy del src {a} dst {b} dir out"),
            ),
        ];

        for (change, undo) in changes {
            pair.a.namespace().ip(&[&change]).expect("a change");
            torrents[0].expect_stopped(&change);
            torrents[1].expect_stopped(&change);
            pair.a.namespace().ip(&[&undo]).expect("undone");
            torrents[0].expect_flowing(&undo);
            torrents[1].expect_flowing(&undo);
        }
    }
}

#[test]
fn a_new_port_of_dockers_bridge_empties_no_cache_and_lists_no_addresses() {
    /// Longer than the agent waits for further notifications.
    const BURST: Duration = Duration::from_millis(500);
    let pair = Pair::start().expect("a pair");
    let ip = |lines: &[String]| pair.a.namespace().ip(lines).expect("a change");
    let log = pair.a.run_dir().join("strace.log");
    fs::write(&log, "").expect("a log");
    let count = |text| {
        let traced = fs::read_to_string(&log).expect("a log");
        traced.matches(text).count()
    };
    let mut strace = Command::new("strace");
    strace.args(words("--follow-forks --trace=bpf,sendto --attach"));
    strace.arg(pair.a.agent_pid().expect("an agent").to_string());
    let _strace = Daemon::start("strace", &mut strace, &log).expect("strace");
    eventually(AGREED, "strace does not attach", || count("attached") > 0);
    // strace only decodes netlink within its own network namespace. 0x16 is `RTM_GETADDR`.
    let work = || {
        let listings = count("nlmsg_type=RTM_GETADDR") + count("nlmsg_type=0x16 ");
        [count("/CACHE_EPOCH"), listings]
    };
    ip(&["link add docker_gwbridge address 02:00:00:00:00:42 up type bridge".to_owned()]);

    // The first port gives the bridge its carrier, and an audit may come at any time.
    let mut number = 0;
    eventually(AGREED, "each port causes work", || {
        number += 1;
        let before = work();
        ip(&[
            format!("link add veth{number}h type veth peer name veth{number}c"),
            format!("link set veth{number}h master docker_gwbridge"),
            format!(
                "link set veth{number}c netns {}",
                pair.one.namespace().name()
            ),
            format!("link set veth{number}h up"),
        ]);
        let up = [format!("link set veth{number}c up")];
        pair.one.namespace().ip(&up).expect("a carrier");
        thread::sleep(BURST);
        work() == before
    });

    let before = work();
    ip(&["link set docker_gwbridge mtu 1400".to_owned()]);
    eventually(AGREED, "a real change is ignored", || {
        work().iter().zip(before).all(|(now, before)| *now > before)
    });
}

#[test]
fn a_busy_flow_learns_a_smaller_mtu() {
    let pair = Pair::start().expect("a pair");
    let torrents = torrents(&pair, 1400);

    for host in [&pair.a, &pair.b] {
        host.namespace()
            .ip(&["link set eth0 mtu 1400"])
            .expect("an MTU");
    }

    let is_told = || Counters::of(&pair.a).expect("counters").walk("mtu-told") >= 2;
    eventually(AGREED, "is told", is_told);
    torrents[0].expect_flowing("a smaller MTU");
    torrents[1].expect_flowing("a smaller MTU");
}

#[test]
fn a_busy_flow_reaches_the_next_holder_of_its_address() {
    let pair = Pair::start().expect("a pair");
    let address = pair.two.v4();
    let torrent = Torrent::start(
        pair.one.namespace(),
        pair.two.namespace(),
        address.into(),
        100,
    );

    pair.two.detach_at_once(&pair.b, BLUE).expect("detached");
    let next = Container::new(pair.session(), "next").expect("a namespace");
    next.attach(&pair.b, BLUE, &["--ip", &address.to_string()])
        .expect("attached");

    torrent.expect_stopped("the endpoint has gone");
    Torrent::start(pair.one.namespace(), next.namespace(), address.into(), 100);
}

#[test]
fn containers_leave_room_for_the_outer_headers() {
    let pair = Pair::start().expect("a pair");
    let end = pair.a.host_end().expect("a host end");
    let show = |arguments: &[&str]| pair.a.namespace().exec("ip", arguments).expect("links");

    let ports = show(&["-brief", "link", "show", "master", "ovl-headroom"]);

    assert!(
        ports.contains(&end) && ports.contains("ovl-headroom-vx"),
        "{ports}"
    );
    assert!(
        !link::find(pair.a.namespace(), "ovl-headroom")
            .expect("a bridge")
            .is_up()
    );
    show(&["link", "delete", "ovl-headroom"]);
    pair.check_reach().expect("no packet needs the bridge");
}

#[test]
fn containers_do_not_inherit_big_tcp_but_may_have_it() {
    const BIG: u32 = 192 << 10;
    let pair = pair(Wiring::direct(), Encap::Native);
    let eth0 = |namespace: &Namespace| {
        let mut socket = namespace
            .run(Socket::open)
            .expect("inside")
            .expect("a socket");
        (socket.link_by_name("eth0").expect("an interface"), socket)
    };
    for host in [&pair.a, &pair.b] {
        let (link, mut socket) = eth0(host.namespace());
        socket
            .set_ipv4_aggregate(link.ifindex, BIG)
            .expect("BIG TCP (Linux 6.3)");
    }

    let big = Guest::new(pair.session(), &pair.a, "big").expect("a container");

    // Any other card of the host would have to split larger packets.
    let (link, mut socket) = eth0(big.namespace());
    assert_eq!(link.ipv4_aggregate, 64 << 10);
    socket
        .set_ipv4_aggregate(link.ifindex, BIG)
        .expect("BIG TCP in the container");
    let (one, two) = (pair.one.v4().into(), pair.two.v4().into());
    let servers = [
        (pair.one.namespace(), one),
        (pair.two.namespace(), two),
        (pair.a.namespace(), pair.a.machine().address()),
        (pair.b.namespace(), pair.b.machine().address()),
    ];
    for (server, address) in servers {
        let client = big.namespace();
        let exchange = Exchange::new(client, server, address);
        let counted = Counters::during([&pair.a, &pair.b], || exchange.tcp(&[8 << 20, 8 << 20]));
        for counters in counted.expect("echoed") {
            assert_eq!(counters.losses(), [], "to {address}");
        }
    }
}
