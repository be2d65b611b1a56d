//! A host with the agent and a host with the kernel's own bridge and vxlan device in one network.

use std::net::IpAddr;

use anyhow::Result;
use overlay_tests::{
    Counters, Host, KernelHost, Machine, Session, StaticConfig, Underlay, Wiring,
    cluster::{self, BLUE, Guest},
    kernel_vxlan::{KernelContainer, KernelNetwork, mac_of_v4},
    static_config::{Encap, Node},
    traffic::{Exchange, Ping},
    underlay::Families,
};

use crate::scene::{addresses, answers, expect_only, walks_of};

const NETWORK: KernelNetwork = KernelNetwork {
    vni: 4096,
    port: 4789,
    underlay_mtu: 1500,
};

/// ICMP payloads around the protocol's minimum, a small and a full packet, and of several packets.
const PINGS: [u32; 10] = [1, 7, 8, 56, 512, 1372, 1399, 1400, 8000, 60_000];

/// Bytes of a message that takes more than one packet.
const LARGE: [usize; 2] = [8000, 60_000];

#[test]
fn every_size_crosses_natively_on_an_ipv4_underlay() {
    interoperate(Families::V4, Encap::Native);
}

#[test]
fn every_size_crosses_natively_on_an_ipv6_underlay() {
    interoperate(Families::V6, Encap::Native);
}

#[test]
fn every_size_crosses_by_the_device_on_an_ipv4_underlay() {
    interoperate(Families::V4, Encap::Device);
}

#[test]
fn every_size_crosses_by_the_device_on_an_ipv6_underlay() {
    interoperate(Families::V6, Encap::Device);
}

/// First with a kernel's host that has entries for the agent's container, then with one that floods its ARP requests.
fn interoperate(families: Families, encap: Encap) {
    let wiring = Wiring {
        families,
        ..Wiring::default()
    };
    let (session, underlay) = Underlay::for_test(&["a", "k", "f"], wiring).expect("an underlay");
    let [a, k, f] = underlay.machines() else {
        panic!("three machines")
    };
    let mut nodes = cluster::nodes(std::slice::from_ref(a));
    nodes.extend([node(k, 200), node(f, 201)]);
    let config = StaticConfig::new(nodes, cluster::networks()).audit_interval("1h");
    let host = Host::for_test(&session, a, &config.encap(encap)).expect("a host");
    let one = Guest::new(&session, &host, "one").expect("a container");

    let mut with_entries = KernelHost::new(k, NETWORK).expect("a kernel host");
    let known = container(&session, &mut with_entries, 200);
    for address in addresses(&one) {
        let added = with_entries.add_remote(address, &one.eth0.link.mac, a.address());
        added.expect("entries");
    }
    let [counted] = Counters::during([&host], || exchange_all(&one, &known)).expect("an exchange");
    expect_only(&counted, &walks_of(encap));

    let mut flooding = KernelHost::flooding(f, NETWORK, &[a.address()]).expect("a kernel host");
    let asking = container(&session, &mut flooding, 201);
    requests_for_another_address_get_none(&host, &asking);
    requests_get_replies(&host, &one, &asking);
    exchange_all(&one, &asking).expect("an exchange");
}

/// The addresses of a container on a kernel's host.
fn addresses_of(number: u8) -> ([u8; 4], [u16; 8]) {
    (
        [10, 1, 0, number],
        [0xfd00, 1, 0, 0, 0, 0, 0, 0xc00 + u16::from(number)],
    )
}

/// A machine without an agent, whose container is in the configuration.
fn node(machine: &Machine, number: u8) -> Node {
    let (v4, v6) = addresses_of(number);
    let mac = mac_of_v4(v4.into());
    let node = Node::on(machine).endpoint(BLUE, v4.into(), Some(&mac));
    node.endpoint(BLUE, v6.into(), Some(&mac))
}

fn container(session: &Session, host: &mut KernelHost, number: u8) -> KernelContainer {
    let (v4, v6) = addresses_of(number);
    let made = host.container(
        session,
        &format!("k{number}"),
        &[(v4.into(), 23), (v6.into(), 64)],
    );
    made.expect("a container")
}

/// Messages of every size, in both directions.
fn exchange_all(one: &Guest, other: &KernelContainer) -> Result<()> {
    let lengths: Vec<usize> = (1..=1400).chain(LARGE).collect();
    for (client, server, addresses) in [
        (one.namespace(), &other.namespace, &other.addresses[..]),
        (&other.namespace, one.namespace(), &addresses(one)),
    ] {
        for &address in addresses {
            for payload in PINGS {
                answers(Ping {
                    count: 2,
                    payload,
                    ..Ping::new(client, address)
                })?;
            }
            let exchange = Exchange::new(client, server, address);
            exchange.tcp(&lengths)?;
            exchange.udp(&lengths)?;
        }
    }
    Ok(())
}

fn requests_get_replies(host: &Host, one: &Guest, asking: &KernelContainer) {
    let ping = |address| answers(Ping::new(&asking.namespace, address)).map(drop);
    let ping_both = || addresses(one).into_iter().try_for_each(ping);
    let [counted] = Counters::during([host], ping_both).expect("answers");

    // The container resolves its peer too.
    assert_eq!(counted.walk("arp-answered"), 2, "{counted:?}");
    assert!(counted.walk("neighbour-answered") >= 2, "{counted:?}");
    // It also runs duplicate address detection for its link-local addresses.
    let mut losses = counted.losses();
    losses.retain(|(reason, _)| *reason != "no-endpoint");
    assert_eq!(losses, [], "{counted:?}");
    let known = asking
        .namespace
        .ip(&["neighbour show"])
        .expect("neighbours");
    assert_eq!(known.matches(&one.eth0.link.mac).count(), 2, "{known}");
}

fn requests_for_another_address_get_none(host: &Host, asking: &KernelContainer) {
    let nobody: IpAddr = cluster::BLUE_NOBODY.into();

    let [counted] = Counters::during([host], || {
        let pinged = Ping::new(&asking.namespace, nobody).run()?;
        assert_eq!(pinged.count.received, 0, "{}", pinged.output);
        Ok(())
    })
    .expect("counters");

    assert!(counted.drop("no-endpoint") > 0, "{counted:?}");
    assert_eq!(counted.walk("arp-answered"), 0, "{counted:?}");
}
