//! The data paths of packets: on one host and between hosts, over both families, with both kinds of encapsulation.

use std::net::IpAddr;

use overlay_tests::{
    Binaries, Container, Counters, Host, Pair, Underlay, Wiring,
    cluster::{self, Guest, RED},
    static_config::Encap,
    traffic::{Ping, ping},
    underlay::Families,
};

use crate::{
    fragments, mtu,
    scene::{
        addresses, answers, exchange_all, exchange_messages, expect_exactly, expect_only,
        neighbour, pair, ping_both_families, renew, walks_of, wire,
    },
};

#[test]
fn the_program_encapsulates_on_an_ipv4_underlay() {
    let mut pair = crosses(Families::V4, Encap::Native, 1450);
    renew(&mut pair);
    fragments::fragments_of_fragments_are_put_together_again(&pair);
}

#[test]
fn the_program_encapsulates_on_an_ipv6_underlay() {
    crosses(Families::V6, Encap::Native, 1430);
}

#[test]
fn the_kernels_device_encapsulates_on_an_ipv4_underlay() {
    crosses(Families::V4, Encap::Device, 1450);
}

#[test]
fn the_kernels_device_encapsulates_on_an_ipv6_underlay() {
    crosses(Families::V6, Encap::Device, 1430);
}

/// All checks of traffic between two hosts, each with new containers. `mtu` is what the underlay leaves them.
fn crosses(families: Families, encap: Encap, mtu: u32) -> Pair {
    let (mut pair, walks) = (pair(wire(families), encap), walks_of(encap));
    let checks: [&dyn Fn(&Pair); 6] = [
        &|pair| both_directions_take(pair, walks),
        &|pair| mtu::fits_exactly(pair, walks, mtu),
        &|pair| mtu::a_container_with_too_large_an_mtu_learns(pair, mtu),
        &mtu::tcp_finds_the_mtu,
        &|pair| fragments::large_datagrams_cross_whole(pair, walks),
        &|pair| fragments::what_may_be_fragmented_arrives(pair, families, encap),
    ];
    for check in checks {
        renew(&mut pair);
        check(&pair);
    }
    pair
}

fn both_directions_take(pair: &Pair, walks: [&str; 2]) {
    let hosts = [&pair.a, &pair.b];

    let greeting =
        Counters::during(hosts, || ping_both_families(&pair.one, &pair.two)).expect("a greeting");
    let talking = Counters::during(hosts, || exchange_all(&pair.one, &pair.two)).expect("a talk");
    let answering =
        Counters::during(hosts, || exchange_all(&pair.two, &pair.one)).expect("a talk back");

    for counted in &greeting {
        // Each node replies to ARP and neighbour solicitations itself, so only the pings cross.
        assert!(counted.walk("arp-answered") > 0, "{counted:?}");
        assert!(counted.walk("neighbour-answered") > 0, "{counted:?}");
        expect_exactly(counted, &walks.map(|walk| (walk, 6)));
    }
    for counted in talking.iter().chain(&answering) {
        expect_only(counted, &walks);
    }
}

#[test]
fn containers_of_one_host_talk_without_the_underlay() {
    let pair = pair(wire(Families::V4), Encap::Native);
    let near = neighbour(&pair);

    let [greeting, silent] =
        Counters::during([&pair.a, &pair.b], || ping_both_families(&pair.one, &near))
            .expect("a greeting");
    let talk = || {
        exchange_all(&pair.one, &near).and_then(|()| fragments::large_datagrams(&pair.one, &near))
    };
    let [talking] = Counters::during([&pair.a], talk).expect("a talk");

    expect_exactly(&greeting, &[("local", 12)]);
    expect_exactly(&silent, &[]);
    expect_only(&talking, &["local"]);
    a_container_on_two_networks_talks_on_both(&pair, &near);
}

fn a_container_on_two_networks_talks_on_both(pair: &Pair, blue: &Guest) {
    let red = Container::new(pair.session(), "red").expect("a container");
    let red_address: IpAddr = red
        .attach(&pair.b, RED, &[])
        .expect("attached")
        .need_v4()
        .expect("an address")
        .into();

    let second = pair
        .one
        .attach(&pair.a, RED, &[])
        .expect("attached to both");

    assert_eq!(second.link.name, "eth1");
    exchange_all(&pair.one, blue).expect("a talk on blue, near");
    exchange_all(&pair.one, &pair.two).expect("a talk on blue, far");
    answers(Ping::new(pair.one.namespace(), red_address)).expect("an answer on red");
    exchange_messages(pair.one.namespace(), red.namespace(), red_address).expect("a talk on red");
    let back = second.need_v4().expect("an address").into();
    answers(Ping::new(red.namespace(), back)).expect("an answer on red, backwards");
}

#[test]
fn every_container_of_three_hosts_reaches_every_other() {
    let (session, underlay) =
        Underlay::for_test(&["a", "b", "c"], Wiring::default()).expect("an underlay of three");
    let config = cluster::config(underlay.machines());
    let binaries = Binaries::find().expect("binaries");
    let hosts: Vec<Host> = underlay
        .machines()
        .iter()
        .map(|machine| Host::start(&session, "host", machine, &config, &binaries).expect("a host"))
        .collect();
    let guests: Vec<Guest> = hosts
        .iter()
        .flat_map(|host| [1, 2].map(|number| (host, format!("{}{number}", host.name()))))
        .map(|(host, name)| Guest::new(&session, host, &name).expect("a container"))
        .collect();

    for from in &guests {
        for to in guests.iter().filter(|to| to.name() != from.name()) {
            for address in addresses(to) {
                let count = ping(from.namespace(), address, 1).expect("a count");
                assert!(
                    count.is_complete(),
                    "{} to {}: {count:?}",
                    from.name(),
                    to.name()
                );
            }
        }
    }
    for host in &hosts {
        let counted = Counters::of(host).expect("counters");
        expect_only(&counted, &["decapsulated", "encapsulated", "local"]);
    }
}
