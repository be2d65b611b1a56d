//! Packets as large as the underlay allows, and no larger.

use std::net::IpAddr;

use anyhow::Result;
use overlay_tests::{
    Counters, Namespace, Pair, Underlay, Wiring, cluster,
    static_config::Encap,
    traffic::{Capture, Exchange, Fragmentation, Ping, Pinged, segments::packets_for_a_write},
    underlay::{DEVICE, Families, Offloads},
};

use crate::scene::{addresses, expect_exactly, pair, set_mtu, walks_of, wire};

/// An Ethernet header, bytes.
const ETHERNET: u32 = 14;

#[test]
fn a_narrow_underlay_leaves_less_and_a_jumbo_one_more() {
    for mtu in [1400, 9000] {
        let pair = pair(
            Wiring {
                mtu,
                ..Wiring::direct()
            },
            Encap::Native,
        );
        fits_exactly(&pair, walks_of(Encap::Native), mtu - 50);
    }
}

#[test]
fn a_write_of_128_kib_takes_three_packets_instead_of_four() {
    let pair = Pair::start().expect("a pair");
    let (from, to) = (pair.one.namespace(), pair.two.namespace());
    let count = || {
        pair.targets()
            .map(|it| packets_for_a_write(from, to, it).expect("a count"))
    };

    assert_eq!(count(), [3, 3]);

    // A SYN with other options keeps its MSS.
    from.sysctl("net.ipv4.tcp_sack", "0").expect("no SACK");
    assert_eq!(count(), [4, 4]);
}

/// A packet of exactly `mtu` bytes arrives; the container's own kernel refuses one more byte.
pub(crate) fn fits_exactly(pair: &Pair, walks: [&str; 2], mtu: u32) {
    assert_eq!(pair.one.eth0.link.mtu, mtu);
    assert_eq!(pair.two.eth0.link.mtu, mtu);
    for to in addresses(&pair.two) {
        let count = |length| {
            Counters::during([&pair.a], || {
                let pinged = whole(pair, to, length)?;
                let fits = length <= mtu;
                assert_eq!(pinged.count.is_complete(), fits, "{}", pinged.output);
                assert_ne!(
                    pinged.output.contains("essage too long"),
                    fits,
                    "{}",
                    pinged.output
                );
                Ok(())
            })
            .expect("counters")
        };

        let [largest] = count(mtu);
        let [larger] = count(mtu + 1);

        expect_exactly(&largest, &walks.map(|walk| (walk, 2)));
        expect_exactly(&larger, &[]);
    }
}

/// Two requests of `length` bytes, IP header included, with fragmentation forbidden.
fn whole(pair: &Pair, to: IpAddr, length: u32) -> Result<Pinged> {
    let headers = if to.is_ipv4() { 28 } else { 48 };
    let ping = Ping {
        count: 2,
        payload: length - headers,
        fragmentation: Fragmentation::Forbidden,
        ..Ping::new(pair.one.namespace(), to)
    };
    ping.run()
}

pub(crate) fn a_container_with_too_large_an_mtu_learns(pair: &Pair, mtu: u32) {
    set_mtu(&pair.one, 1500).expect("a larger MTU");
    let [v4, v6] = addresses(&pair.two);
    let message_v4 = format!("Frag needed and DF set (mtu = {mtu})");
    let message_v6 = format!("Packet too big: mtu={mtu}");
    for (to, message) in [(v4, message_v4), (v6, message_v6)] {
        let [counted] = Counters::during([&pair.a], || {
            let pinged = whole(pair, to, 1500)?;
            assert!(pinged.output.contains(&message), "{}", pinged.output);
            Ok(())
        })
        .expect("counters");

        // The container's own kernel refuses the second request, as it has learned the MTU.
        expect_exactly(&counted, &[("mtu-told", 1)]);
        let pinged = whole(pair, to, mtu).expect("a count");
        assert!(pinged.count.is_complete(), "{}", pinged.output);
    }
}

/// Both ends assume an MTU of 1500 bytes.
pub(crate) fn tcp_finds_the_mtu(pair: &Pair) {
    for guest in [&pair.one, &pair.two] {
        set_mtu(guest, 1500).expect("a larger MTU");
    }
    for to in addresses(&pair.two) {
        let exchange = Exchange::new(pair.one.namespace(), pair.two.namespace(), to);

        let counted = Counters::during([&pair.a, &pair.b], || exchange.tcp(&[1_000_000]));

        for host in &counted.expect("a talk") {
            assert!(host.walk("mtu-told") > 0, "{to}: {host:?}");
            assert_eq!(host.losses(), [], "{to}: {host:?}");
        }
    }
}

#[test]
fn no_outer_packet_is_too_large_without_offloads() {
    stays_within(Families::V4, Encap::Native);
    stays_within(Families::V6, Encap::Native);
    stays_within(Families::V4, Encap::Device);
}

/// Without segmentation and aggregation offloads, a capture shows each packet as it is on the wire.
fn stays_within(families: Families, encap: Encap) {
    let wiring = Wiring {
        offloads: Offloads::Off,
        ..wire(families)
    };
    let pair = pair(wiring, encap);
    let targets = addresses(&pair.two).into_iter();
    for (to, sack) in targets.flat_map(|to| [(to, "1"), (to, "0")]) {
        let client = pair.one.namespace();
        client.sysctl("net.ipv4.tcp_sack", sack).expect("set");
        let exchange = Exchange::new(pair.one.namespace(), pair.two.namespace(), to);
        let directory = pair.session().directory();
        let capture =
            Capture::start(pair.a.namespace(), DEVICE, "udp", 5000, directory).expect("a capture");

        exchange.tcp(&[1_000_000]).expect("a talk");
        exchange.udp(&[1000, 60_000]).expect("datagrams");

        let lengths = capture.stop().expect("lengths");
        let largest = lengths.iter().max();
        assert!(lengths.len() > 1400, "only {} packets", lengths.len());
        let full = Some(&(wiring.mtu + ETHERNET));
        assert!(largest <= full, "{to}: {largest:?}");
        if sack == "0" {
            // Then the SYN keeps its MSS, and segments fill the MTU.
            assert_eq!(largest, full, "{to}");
        }
    }
}

/// The hosts reach each other through a router, whose way on is narrower than their own link. On IPv6 only the router's
/// ICMP errors tell them so.
#[test]
fn a_narrow_link_behind_a_router_stops_no_connection() {
    let wiring = Wiring {
        families: Families::V6,
        ..Wiring::default()
    };
    let (session, underlay) = Underlay::for_test(&["a", "b"], wiring).expect("an underlay");
    let router = underlay.switch().expect("a switch").clone();
    route_through(&router, &underlay, 1400).expect("routes");
    let config = cluster::config(underlay.machines()).encap(Encap::Native);
    let pair = Pair::on(session, underlay, &config).expect("a pair");

    for to in addresses(&pair.two) {
        let exchange = Exchange::new(pair.one.namespace(), pair.two.namespace(), to);
        let [counted] = Counters::during([&pair.a], || exchange.tcp(&[1_000_000])).expect("a talk");

        assert!(counted.walk("mtu-told") > 0, "{to}: {counted:?}");
    }
}

/// Makes the switch of an IPv6 underlay a router between the hosts, with this MTU behind it.
fn route_through(router: &Namespace, underlay: &Underlay, mtu: u32) -> Result<()> {
    const ROUTER: &str = "2001:db8:77::ff";
    router.sysctl("net.ipv6.conf.all.forwarding", "1")?;
    router.ip(&[format!("address add {ROUTER}/64 dev switch nodad")])?;
    for machine in underlay.machines() {
        let address = machine.address();
        router.ip(&[format!("route add {address}/128 dev switch mtu lock {mtu}")])?;
        for other in underlay.machines() {
            if other.address() != address {
                // Otherwise the router would send the hosts straight to each other.
                other
                    .namespace
                    .sysctl("net.ipv6.conf.eth0.accept_redirects", "0")?;
                other
                    .namespace
                    .ip(&[format!("route add {address}/128 via {ROUTER}")])?;
            }
        }
    }
    Ok(())
}
