//! Queries to 127.0.0.11 stay on the container's loopback device, as with Docker's resolver.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    time::Duration,
};

use overlay_tests::{Pair, Single, cluster::Guest, eventually, link, names, namespace};

const UPSTREAM: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5300);

/// Where the agent listens in a container.
const AGENTS_PORT: u16 = 47_053;
const FALLBACK_PORT: u16 = 253;

const SERVER_FAILURE: u8 = 2;

const TIMEOUT: Duration = Duration::from_secs(10);

fn find_itself(guest: &Guest) {
    names::await_address(guest.namespace(), "one", guest.v4()).expect("its address");
}

fn has_sockets(guest: &Guest) -> bool {
    let listed = guest.namespace().exec("ss", &["-Htuln"]);
    !listed.expect("a list").is_empty()
}

#[test]
fn names_resolve_behind_a_containers_firewall_and_no_other_query_gets_past_it() {
    let mut pair = Pair::with(|config| config.upstream(UPSTREAM)).expect("a pair");
    let upstream = pair.a.namespace().run(|| UdpSocket::bind(UPSTREAM));
    let upstream = upstream.expect("the namespace").expect("a socket");
    upstream.set_nonblocking(true).expect("a socket");
    names::shut_in(pair.one.namespace()).expect("rules");

    find_itself(&pair.one);
    let (reply, _) = names::query(pair.one.namespace(), "example", false).expect("a reply");
    assert_eq!(reply[3] & 15, SERVER_FAILURE);
    let leaked = upstream.recv(&mut [0; 512]).map_err(|error| error.kind());
    assert_eq!(leaked, Err(io::ErrorKind::WouldBlock));

    pair.a.restart_agent().expect("restarted");
    find_itself(&pair.one);

    pair.one
        .namespace()
        .exec("nft", &["flush", "ruleset"])
        .expect("no rules");
    names::query(pair.one.namespace(), "example", false).expect("a reply");
    upstream.recv(&mut [0; 512]).expect("the query");
}

#[test]
fn names_resolve_in_a_container_that_uses_the_agents_ports_itself() {
    let single = Single::start().expect("a host");
    let [_own, fallback] = [AGENTS_PORT, FALLBACK_PORT].map(|port| {
        single
            .one
            .namespace()
            .udp(("0.0.0.0", port), TIMEOUT)
            .expect("a socket")
    });
    let is_reported = || {
        let findings = single.a.findings(&[]).expect("findings");
        findings
            .concat()
            .contains("could not listen for DNS queries in one")
    };

    for _ in 0..3 {
        find_itself(&single.one);
    }
    eventually(TIMEOUT, "a finding", is_reported);

    drop(fallback);
    eventually(TIMEOUT * 2, "no finding", || !is_reported());
    names::shut_in(single.one.namespace()).expect("rules");
    find_itself(&single.one);
}

#[test]
fn the_agents_sockets_neither_outlive_an_endpoint_nor_keep_a_namespace() {
    let pair = Pair::start().expect("a pair");
    for (guest, name) in [(&pair.one, "one"), (&pair.two, "two")] {
        assert!(!has_sockets(guest));
        names::query(guest.namespace(), name, false).expect("a reply");
        eventually(TIMEOUT, "sockets after a query", || has_sockets(guest));
    }
    let host_end = pair.b.host_end().expect("a host end");

    pair.a.overlay(&["detach", "one"]).expect("detached");
    namespace::remove(pair.two.namespace().name()).expect("removed");

    eventually(TIMEOUT, "no sockets", || !has_sockets(&pair.one));
    eventually(TIMEOUT, "no host end", || {
        link::find(pair.b.namespace(), &host_end).is_err()
    });
}
