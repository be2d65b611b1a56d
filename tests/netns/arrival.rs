//! Who can put VXLAN into a network: at which devices a node's address is believed, and what containers can send.

use std::{
    net::{Ipv4Addr, SocketAddr},
    time::Duration,
};

use overlay_tests::{
    Counters, Namespace, Pair, Underlay, Wiring,
    cluster::{self, RED},
    eventually,
    static_config::Encap,
    traffic::{Cleartext, Exchange, Form, Ping},
    underlay::Families,
};

use crate::scene::{Inbox, addresses, answers, expect_only, pair, wire};

const A: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 1);
const B: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);

const TIMEOUT: Duration = Duration::from_secs(20);

/// What `b` would send to `one`.
fn as_node_b(pair: &Pair) -> Cleartext {
    Cleartext {
        hosts: (B, A),
        vni: 4096,
        inner: (pair.two.v4().into(), pair.one.v4().into()),
        port: Inbox::PORT,
    }
}

/// Joins two namespaces by a second wire, `eth1`, with the addresses 1 and 2 of 198.51.100.0/24 and `2001:db8:78::/64`.
fn second_wire(first: &Namespace, second: &Namespace) {
    let add = format!(
        "link add eth1 type veth peer name eth1 netns {}",
        second.name()
    );
    first.ip(&[add]).expect("a wire");
    for (number, namespace) in [(1, first), (2, second)] {
        let lines = [
            format!("address add 198.51.100.{number}/24 dev eth1"),
            format!("address add 2001:db8:78::{number}/64 dev eth1 nodad"),
            "link set eth1 up".to_owned(),
        ];
        namespace.ip(&lines).expect("an address");
        for device in ["all", "eth0", "eth1"] {
            // A machine outside the cluster has no `eth0`.
            drop(namespace.sysctl(&format!("net.ipv4.conf.{device}.rp_filter"), "0"));
        }
    }
    for address in ["198.51.100.2", "2001:db8:78::2"] {
        let is_up = || answers(Ping::new(first, address.parse().expect("an address"))).is_ok();
        eventually(TIMEOUT, "is up", is_up);
    }
}

/// An audit reads the routes and devices at once.
fn settle(pair: &Pair) {
    for host in [&pair.a, &pair.b] {
        host.overlay(&["audit"]).expect("an audit");
    }
}

#[test]
fn at_another_device_the_hosts_rules_decide_about_a_nodes_address() {
    let pair = Pair::start().expect("a pair");
    let (host, stranger) = (pair.a.namespace(), pair.session().namespace("stranger"));
    let stranger = stranger.expect("a namespace");
    second_wire(host, &stranger);
    let route = format!("route add {A} via 198.51.100.1");
    stranger.ip(&[route]).expect("a route");
    settle(&pair);
    let inbox = Inbox::of(pair.one.namespace());
    let delivered = || {
        let send = || as_node_b(&pair).send(&stranger, Form::Whole, 3);
        let [counted] = Counters::during([&pair.a], send).expect("counters");
        assert_eq!(counted.walk("left-to-kernel"), 3, "{counted:?}");
        inbox.count()
    };
    assert_eq!(delivered(), 3, "no rule is against it");

    host.sysctl("net.ipv4.conf.eth1.rp_filter", "1")
        .expect("set");
    assert_eq!(delivered(), 0, "rp_filter");

    host.sysctl("net.ipv4.conf.eth1.rp_filter", "0")
        .expect("set");
    let closed =
        "table inet own { chain in { type filter hook input priority 0; udp dport 4789 drop; }; }";
    host.exec("nft", &[closed]).expect("a firewall");
    assert_eq!(delivered(), 0, "the firewall");
    pair.check_reach()
        .expect("the firewall does not see the device that leads to b");
}

#[test]
fn on_the_underlay_a_stranger_with_a_nodes_address_can_send_into_a_plain_network() {
    let names = ["a", "b", "stranger"];
    let (session, underlay) = Underlay::for_test(&names, Wiring::default()).expect("an underlay");
    let config = cluster::config(&underlay.machines()[..2]);
    let pair = Pair::on(session, underlay, &config).expect("a pair");
    let inbox = Inbox::of(pair.one.namespace());

    let stranger = &pair.machines()[2].namespace;
    as_node_b(&pair)
        .send(stranger, Form::Whole, 3)
        .expect("sent");

    assert_eq!(inbox.count(), 3);
}

#[test]
fn packets_arrive_by_another_path_than_they_leave_and_by_every_path_of_a_route() {
    let pair = Pair::start().expect("a pair");
    second_wire(pair.a.namespace(), pair.b.namespace());
    let counted = || {
        settle(&pair);
        let ping = || answers(Ping::new(pair.one.namespace(), pair.two.v4().into())).map(drop);
        Counters::during([&pair.a, &pair.b], ping).expect("it reaches")
    };

    let detour = format!("route add {A} via 198.51.100.1");
    pair.b.namespace().ip(&[detour]).expect("a route");
    for counters in counted() {
        expect_only(&counters, &["encapsulated", "left-to-kernel", "tunnelled"]);
    }

    // Whichever path `a` chooses, `b` sends by the other one once.
    let both = format!("route add {B} nexthop via {B} dev eth0 nexthop via 198.51.100.2 dev eth1");
    pair.a.namespace().ip(&[both]).expect("a route");
    expect_only(&counted()[0], &["decapsulated", "encapsulated"]);
    pair.b
        .namespace()
        .ip(&[format!("route del {A}")])
        .expect("no detour");
    expect_only(&counted()[0], &["decapsulated", "encapsulated"]);
}

#[test]
fn a_narrow_path_is_learned_from_a_report_that_arrives_at_another_device() {
    const ROUTER: &str = "2001:db8:77::ff";
    let wiring = Wiring {
        families: Families::V6,
        ..Wiring::default()
    };
    let (session, underlay) = Underlay::for_test(&["a", "b"], wiring).expect("an underlay");
    let router = underlay.switch().expect("a switch").clone();
    let config = cluster::config(underlay.machines());
    let pair = Pair::on(session, underlay, &config).expect("a pair");
    let [a, b] = [0, 1].map(|place| pair.machines()[place].address());
    second_wire(pair.a.namespace(), &router);
    router
        .sysctl("net.ipv6.conf.all.forwarding", "1")
        .expect("set");
    let lines = [
        format!("address add {ROUTER}/64 dev switch nodad"),
        format!("route add {b}/128 dev switch mtu lock 1400"),
        format!("route add {a}/128 via 2001:db8:78::1"),
    ];
    router.ip(&lines).expect("routes");
    let host = pair.a.namespace();
    host.sysctl("net.ipv6.conf.eth0.accept_redirects", "0")
        .expect("set");
    host.ip(&[format!("route add {b}/128 via {ROUTER}")])
        .expect("a route");
    settle(&pair);

    let exchange = Exchange::new(
        pair.one.namespace(),
        pair.two.namespace(),
        addresses(&pair.two)[0],
    );
    let [counted] = Counters::during([&pair.a], || exchange.tcp(&[1_000_000])).expect("a talk");

    assert!(counted.walk("mtu-told") > 0, "{counted:?}");
}

#[test]
fn a_container_cannot_send_vxlan_to_its_own_node_or_another_one() {
    let pair = pair(wire(Families::V4), Encap::Native);
    let red = [(&pair.one, &pair.a), (&pair.two, &pair.b)].map(|(guest, host)| {
        let attached = guest.attach(host, RED, &[]).expect("attached");
        attached.need_v4().expect("an address")
    });
    let intruder = crate::scene::neighbour(&pair);
    let inboxes = [&pair.one, &pair.two].map(|guest| Inbox::of(guest.namespace()));
    let into_red = |source, node, (from, to): (Ipv4Addr, Ipv4Addr)| Cleartext {
        hosts: (source, node),
        vni: 4097,
        inner: (from.into(), to.into()),
        port: Inbox::PORT,
    };
    let targets = [(A, B, (red[1], red[0])), (B, A, (red[0], red[1]))];

    let [a, b] = Counters::during([&pair.a, &pair.b], || {
        for (node, other, inner) in targets {
            for source in [intruder.v4(), other] {
                for form in [Form::Whole, Form::Options, Form::Parts] {
                    into_red(source, node, inner).send(intruder.namespace(), form, 1)?;
                }
            }
            // As a container without raw sockets would.
            let socket = intruder.namespace().udp("0.0.0.0:0", TIMEOUT)?;
            socket.send_to(&[8; 4000], SocketAddr::from((node, 4789)))?;
        }
        assert_eq!(inboxes.each_ref().map(Inbox::count), [0, 0]);
        Ok(())
    })
    .expect("counters");

    assert!(
        a.drop("tunnel-port") >= 2 && a.drop("spoofed-address") >= 6,
        "{a:?}"
    );
    assert_eq!(a.walk("tunnelled") + a.drop("unknown-peer"), 0, "{a:?}");
    assert_eq!((b.carried(), b.losses()), (vec![], vec![]), "{b:?}");
    // From the other node itself, the same packets arrive.
    for ((node, other, inner), host) in targets.into_iter().zip([&pair.b, &pair.a]) {
        let sent = into_red(other, node, inner).send(host.namespace(), Form::Whole, 1);
        sent.expect("sent");
    }
    assert_eq!(inboxes.each_ref().map(Inbox::count), [1, 1]);
}
