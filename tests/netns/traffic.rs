//! `GET /traffic`: who sends how much.

use std::net::IpAddr;

use overlay_tests::{
    Host, Pair, Single,
    cluster::{BLUE, Guest},
    traffic::{Exchange, Ping},
};
use serde_json::Value;

use crate::scene::{answers, neighbour};

/// Ethernet, IPv4 and UDP.
const HEADERS: u64 = 42;

/// Packets and bytes.
type Volume = (u64, u64);

fn traffic(host: &Host) -> Value {
    host.api().get("/traffic").expect("the traffic")
}

/// What an entry has sent and received.
fn counted(traffic: &Value, list: &str, name: &str) -> [Volume; 2] {
    let entries = traffic[list].as_array().expect("a list");
    let found = entries.iter().find(|entry| entry["name"] == name);
    let found = found.unwrap_or_else(|| panic!("{list} without {name}: {traffic}"));
    ["sent", "received"].map(|key| {
        let number = |unit: &str| found[key][unit].as_u64().expect("a number");
        (number("packets"), number("bytes"))
    })
}

/// Sends datagrams of so many bytes and their echoes.
fn exchange(client: &Guest, server: &Guest, lengths: &[usize]) {
    let exchange = Exchange::new(client.namespace(), server.namespace(), server.v4().into());
    exchange.udp(lengths).expect("echoes");
}

#[test]
fn counters_equal_what_was_sent() {
    let mut pair = Pair::start().expect("a pair");
    let near = neighbour(&pair);

    answers(Ping::new(pair.one.namespace(), pair.two.v4().into())).expect("replies");
    exchange(&pair.one, &pair.two, &[1, 1000]);
    exchange(&pair.one, &near, &[100]);

    // Three echo requests with 56 bytes each, and the datagrams.
    let far = (5, 3 * 98 + 2 * HEADERS + 1001);
    let to_near = (1, HEADERS + 100);
    let both = (far.0 + to_near.0, far.1 + to_near.1);
    let all = (both.0 + to_near.0, both.1 + to_near.1);
    let a = traffic(&pair.a);
    assert_eq!(counted(&a, "endpoints", pair.one.name()), [both, both]);
    assert_eq!(counted(&a, "endpoints", near.name()), [to_near, to_near]);
    assert_eq!(counted(&a, "networks", BLUE), [all, all]);
    let b = traffic(&pair.b);
    assert_eq!(counted(&b, "endpoints", pair.two.name()), [far, far]);
    assert_eq!(counted(&b, "networks", BLUE), [far, far]);

    pair.a.restart_agent().expect("restarted");
    assert_eq!(traffic(&pair.a)["endpoints"], a["endpoints"]);
    let detached = pair.a.overlay(&["detach", near.name()]);
    detached.expect("detached");
    let later = traffic(&pair.a);
    assert_eq!(later["endpoints"].as_array().map(Vec::len), Some(1));
    assert_eq!(later["networks"], a["networks"]);
}

#[test]
fn busy_pairs_are_estimated() {
    const DATAGRAMS: u32 = 4000;
    let pair = Pair::start().expect("a pair");

    exchange(&pair.one, &pair.two, &vec![500; DATAGRAMS as usize]);

    let ends: [IpAddr; 2] = [pair.one.v4().into(), pair.two.v4().into()];
    for host in [&pair.a, &pair.b] {
        let traffic = traffic(host);
        for [source, destination] in [ends, [ends[1], ends[0]]] {
            let talks = traffic["talks"].as_array().expect("a list");
            let talk = talks.iter().find(|talk| {
                talk["source"] == source.to_string()
                    && talk["destination"] == destination.to_string()
            });
            let talk = talk.unwrap_or_else(|| panic!("nothing from {source}: {traffic}"));
            let packets = talk["packets"].as_u64().expect("a number");
            let expected = u64::from(DATAGRAMS);
            assert!((expected / 2..expected * 2).contains(&packets), "{talk}");
            assert_eq!(talk["bytes"], packets * (HEADERS + 500), "{talk}");
            assert_eq!(talk["network"], BLUE);
        }
    }
}

#[test]
fn many_endpoints_are_counted() {
    const MANY: usize = 40;
    let single = Single::start().expect("a host");
    let guest = |number| Guest::new(single.session(), &single.a, &format!("n{number}"));
    let crowd: Vec<Guest> = (0..MANY)
        .map(|number| guest(number).expect("a container"))
        .collect();

    exchange(&crowd[0], &crowd[MANY - 1], &[100]);

    let traffic = traffic(&single.a);
    let once = (1, HEADERS + 100);
    for busy in [&crowd[0], &crowd[MANY - 1]] {
        assert_eq!(counted(&traffic, "endpoints", busy.name()), [once, once]);
    }
    assert_eq!(
        counted(&traffic, "endpoints", crowd[1].name()),
        [(0, 0), (0, 0)]
    );
    assert_eq!(
        counted(&traffic, "networks", BLUE),
        [(2, 2 * once.1), (2, 2 * once.1)]
    );
}
