//! Fragmented packets: those that a container fragments, and those whose outer packet is fragmented. `walks` runs these checks.

use overlay_tests::{
    Counters, Pair,
    cluster::Guest,
    static_config::Encap,
    traffic::{Exchange, Fragmentation, Ping},
    underlay::Families,
};

use crate::scene::{addresses, answers, expect_exactly, expect_only, set_mtu, walks_of};

/// Payloads of three packets and of more than forty.
const LARGE: [usize; 2] = [4000, 60_000];

pub(crate) fn large_datagrams_cross_whole(pair: &Pair, walks: [&str; 2]) {
    let counted = Counters::during([&pair.a, &pair.b], || large_datagrams(&pair.one, &pair.two));

    for host in &counted.expect("datagrams") {
        expect_only(host, &walks);
    }
}

pub(crate) fn large_datagrams(from: &Guest, to: &Guest) -> anyhow::Result<()> {
    addresses(to).into_iter().try_for_each(|address| {
        Exchange::new(from.namespace(), to.namespace(), address).udp(&LARGE)?;
        let ping = Ping::new(from.namespace(), address);
        answers(Ping {
            payload: 60_000,
            ..ping
        })
        .map(drop)
    })
}

pub(crate) fn what_may_be_fragmented_arrives(pair: &Pair, families: Families, encap: Encap) {
    const PAYLOAD: u32 = 2500 - 28;
    let by_kernel: &[_] = match (families, encap) {
        (Families::V6, Encap::Device) => return is_fragmented_inside(pair, encap, PAYLOAD),
        (Families::V6, _) => return is_fragmented_inside(pair, encap, 60_000),
        (_, Encap::Device) => &[("fallback", 3), ("tunnelled", 3)],
        _ => &[("fallback", 3), ("left-to-kernel", 3), ("tunnelled", 3)],
    };
    let ping = oversized_ping(pair, PAYLOAD);

    let counted = Counters::during([&pair.a, &pair.b], || answers(ping).map(drop));

    for host in &counted.expect("answers") {
        expect_exactly(host, by_kernel);
    }
}

/// Requests with too large a payload from a container that assumes an MTU of 3000 bytes. Any hop may fragment them.
fn oversized_ping(pair: &Pair, payload: u32) -> Ping<'_> {
    for guest in [&pair.one, &pair.two] {
        set_mtu(guest, 3000).expect("a larger MTU");
    }
    Ping {
        payload,
        fragmentation: Fragmentation::Allowed,
        ..Ping::new(pair.one.namespace(), pair.two.v4().into())
    }
}

pub(crate) fn fragments_of_fragments_are_put_together_again(pair: &Pair) {
    let ping = oversized_ping(pair, 60_000);

    let action = || answers(ping).map(drop);
    let counted = Counters::during([&pair.a, &pair.b], action).expect("answers");

    for host in &counted {
        assert!(host.walk("fallback") >= 60, "{host:?}");
        // The last fragment of each packet fits, but must not overtake the others.
        let sent = host.walk("fallback") + host.walk("encapsulated");
        assert_eq!(sent, host.walk("tunnelled"), "{host:?}");
        assert_eq!(host.losses(), [], "{host:?}");
    }
}

/// The kernel does not fragment outer IPv6 packets, so containers must fragment themselves.
fn is_fragmented_inside(pair: &Pair, encap: Encap, payload: u32) {
    let ping = oversized_ping(pair, payload);

    let learning = Counters::during([&pair.a, &pair.b], || ping.run().map(drop));
    let action = || answers(ping).map(drop);
    let knowing = Counters::during([&pair.a, &pair.b], action).expect("answers");

    for host in learning.expect("counters") {
        assert_eq!(host.walk("mtu-told"), 1, "{host:?}");
        assert_eq!(host.walk("fallback"), 0, "{host:?}");
    }
    for host in knowing {
        expect_only(&host, &walks_of(encap));
    }
}
