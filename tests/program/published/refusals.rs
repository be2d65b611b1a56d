//! Packets that no task gets, or that cannot go on as they are.

use aya::maps::lpm_trie::{Key, LpmTrie};
use overlay_common::{
    flow::{Flow, FlowKey, SNAT_IPV4},
    marks::{MARK_PUBLISHED, REASSEMBLE, REASSEMBLED},
    route::{BlockKey, NOBODY, Route},
};

use super::*;
use crate::{
    packet::{ipv6, sctp, sctp_beginning},
    service::fragments::parts,
};

const RST: u8 = 4;

impl Fixture {
    /// Removes every flow.
    pub(super) fn forget_flows(&mut self) {
        let keys: Vec<FlowKey> = self.flows().into_keys().collect();
        let mut flows: HashMap<_, FlowKey, Flow> = self.map(abi::map::FLOW);
        for key in keys {
            flows.remove(&key).expect("remove");
        }
    }
}

/// Offset of the transport header.
pub(super) fn transport_at(family: &Family) -> usize {
    if family.client.is_ipv4() { 34 } else { 54 }
}

#[test]
fn without_a_task_the_client_is_refused_at_once() {
    let mut fixture = published();
    for family in families() {
        let at = transport_at(&family);
        let reset = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, EMPTY, SYN));
        let icmp_error = fixture.run(FROM_UNDERLAY, &from_client(&family, UDP, EMPTY, 0));

        expect(&reset, Walk::Reset);
        assert_eq!(reset.packet[..12], [ROUTER_MAC, HOST_MAC].concat());
        assert_eq!(reset.packet[at..at + 2], EMPTY.to_be_bytes());
        assert_eq!(reset.packet[at + 2..at + 4], CLIENT_PORT.to_be_bytes());
        assert_eq!(reset.packet[at + 13] & RST, RST);
        expect(&icmp_error, Walk::Unreachable);
        let kind = if family.client.is_ipv4() {
            [3, 3]
        } else {
            [1, 4]
        };
        assert_eq!(icmp_error.packet[at..at + 2], kind);
        let (client, node) = outside(&family);
        let start = sctp([CLIENT_PORT, EMPTY], 0, &sctp_beginning(1, &[]));
        let start = between((ROUTER_MAC, HOST_MAC), client, node, SCTP, &start);
        let aborted = fixture.run(FROM_UNDERLAY, &start);
        expect(&aborted, Walk::Unreachable);
        let abort = sctp([EMPTY, CLIENT_PORT], 7, &[6, 0, 0, 4]);
        assert_eq!(aborted.packet[at..], abort);

        let silent = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, EMPTY, RST));
        expect_drop(&silent, Reason::NoBackend);
    }
}

#[test]
fn through_the_entry_node_the_client_is_refused_too() {
    let mut fixture = published();
    let family = families()[0];
    let (client, _) = outside(&family);
    let message = message(TCP, [CLIENT_PORT, EMPTY], SYN);
    let macs = (ROUTER_MAC, ROUTER_MAC);
    let frame = between(macs, client, other_node(&family), TCP, &message);

    let outcome = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &frame));

    expect(&outcome, Walk::Reset);
    let inner = decapsulated(&outcome);
    assert_eq!(inner[26..30], PEER_VTEP);
    assert_eq!(inner[34 + 13] & RST, RST);
}

#[test]
fn a_connection_whose_task_is_gone_is_reset_and_a_new_one_goes_to_another() {
    let mut fixture = published();
    for family in families() {
        fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, SYN));
        fixture.remove_backend(family.backend + 1);

        let ended = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, ACK));
        fixture.set_backend(family.backend + 1, family.server, 0);
        let new = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, SYN));

        expect(&ended, Walk::Reset);
        expect(&new, Walk::Published);
    }
}

#[test]
fn a_packet_that_does_not_fit_the_tunnel_is_answered_with_the_mtu() {
    let mut fixture = published();
    for family in families() {
        let (client, node) = outside(&family);
        let at = transport_at(&family);
        let message = udp(CLIENT_PORT, FAR, &vec![7; 1500 - (at - 14) - 8]);
        let packet = between((ROUTER_MAC, HOST_MAC), client, node, UDP, &message);

        let outcome = fixture.run(FROM_UNDERLAY, &packet);

        expect(&outcome, Walk::MtuReported);
        let kind = if family.client.is_ipv4() {
            [3, 4]
        } else {
            [2, 0]
        };
        assert_eq!(outcome.packet[..6], ROUTER_MAC);
        assert_eq!(outcome.packet[at..at + 2], kind);
        assert_eq!(outcome.packet[at + 6..at + 8], 1450_u16.to_be_bytes());
    }
}

#[test]
fn fragments_reach_their_task_in_any_order() {
    let mut fixture = published();
    let first = Ipv4 {
        flags_offset: 0x2000,
        ..Ipv4::udp()
    };
    let later = Ipv4 {
        flags_offset: 3,
        ..Ipv4::udp()
    };
    let client = [198, 51, 100, 7];
    let frame = |ip: Ipv4, payload: &[u8]| {
        let ip = ip.around(client, LOCAL_VTEP, payload);
        ethernet(ROUTER_MAC, HOST_MAC, 0x0800, &ip)
    };
    let start = frame(first, &udp(CLIENT_PORT, NEAR, &[7; 16]));
    let rest = frame(later, &[7; 16]);

    let begin = fixture.run(FROM_UNDERLAY, &start);
    let end = fixture.run(FROM_UNDERLAY, &rest);

    for outcome in [&begin, &end] {
        expect(outcome, Walk::Published);
        assert_eq!(IpAddr::from([10, 1, 0, 3]), families()[0].server);
        assert_eq!(outcome.packet[30..34], [10, 1, 0, 3]);
    }
    assert_eq!(begin.packet[36..38], TARGET.to_be_bytes());
    assert_eq!(end.packet[34..], [7; 16]);

    let mut fixture = published();
    let early = fixture.run(FROM_UNDERLAY, &rest);
    let (late, mark) = fixture.run_marked(FROM_UNDERLAY, &start, 0);
    // The kernel puts them together, and sends them back in order.
    assert_eq!((early.action, early.packet), (Action::Pass, rest.clone()));
    assert_eq!((late.action, late.packet), (Action::Pass, start.clone()));
    assert_eq!(mark, REASSEMBLE);
    for packet in [start, rest] {
        let (back, mark) = fixture.run_marked(FROM_UNDERLAY, &packet, REASSEMBLED);
        expect(&back, Walk::Published);
        // A packet that no device has received goes through the host end, which clears this mark.
        assert_eq!(mark, MARK_PUBLISHED);
    }
}

#[test]
fn the_tasks_node_leaves_all_fragments_to_the_vxlan_device() {
    let mut fixture = published();
    for family in mesh::families_here() {
        let (client, _) = outside(&family);
        let macs = (ROUTER_MAC, SERVER_MAC);
        for part in parts(macs, client, other_node(&family), [CLIENT_PORT, FAR]) {
            let packet = encapsulated(PEER_VTEP, &part);

            let outcome = fixture.run(FROM_UNDERLAY, &packet);

            assert_eq!(outcome.walks, [(Walk::LeftToKernel, 1)]);
            assert_eq!((outcome.action, outcome.packet), (Action::Pass, packet));
        }
    }
}

#[test]
fn fragments_of_an_answer_only_follow_their_own_first_one() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families() {
        let (client, _) = outside(&family);
        fixture.run(FROM_UNDERLAY, &from_client(&family, UDP, NEAR, 0));
        let macs = (SERVER_MAC, GATEWAY_MAC);
        let from = |port| parts(macs, family.server, client, [port, CLIENT_PORT]);
        let mut send = |part: &[u8]| fixture.run(FROM_CONTAINER, part);
        let [first, later] = from(TARGET);

        // The container has no outside access, so all but answers find no route.
        expect_drop(&send(&later), Reason::NoRoute);
        expect_drop(&send(&first), Reason::UnknownFragment);
        for part in from(TARGET) {
            expect(&send(&part), Walk::PublishedReply);
        }
        for part in from(TARGET + 1) {
            expect_drop(&send(&part), Reason::NoRoute);
        }
    }
}

#[test]
fn a_client_whose_address_is_in_the_tasks_network_gets_another_one_there() {
    let mut fixture = published();
    fixture.send_as_server();
    let mut blocks: LpmTrie<_, BlockKey, Route> = fixture.map(abi::map::BLOCK);
    let unused = Route {
        peer: NOBODY,
        mac: [0; 6],
        _reserved: [0; 2],
    };
    let subnet = BlockKey::new(VNI, Address::from_v4([10, 1, 0, 0]));
    let subnet = Key::new(BlockKey::VNI_BITS + 96 + 24, subnet);
    blocks.insert(&subnet, unused, 0).expect("insert");
    let server = families()[0].server;
    let stand_in = IpAddr::from(SNAT_IPV4);

    for (number, port) in [(50, CLIENT_PORT), (51, CLIENT_PORT)] {
        let client = IpAddr::from([10, 1, 0, number]);
        let asked = tcp([port, NEAR], SYN, &[]);
        let asked = between(
            (ROUTER_MAC, HOST_MAC),
            client,
            LOCAL_VTEP.into(),
            TCP,
            &asked,
        );
        let delivered = fixture.run(FROM_UNDERLAY, &asked);

        expect(&delivered, Walk::Published);
        let seen: [u8; 2] = delivered.packet[34..36].try_into().expect("a port");
        let seen = u16::from_be_bytes(seen);
        let arrived = tcp([seen, TARGET], SYN, &[]);
        let macs = (ROUTER_MAC, SERVER_MAC);
        assert_eq!(
            delivered.packet,
            between(macs, stand_in, server, TCP, &arrived)
        );

        let answer = tcp([TARGET, seen], SYN | ACK, &[]);
        let macs = (SERVER_MAC, GATEWAY_MAC);
        let answered = fixture.run(
            FROM_CONTAINER,
            &between(macs, server, stand_in, TCP, &answer),
        );

        expect(&answered, Walk::PublishedReply);
        let at_client = tcp([NEAR, port], SYN | ACK, &[]);
        assert_eq!(
            answered.packet,
            between(macs, LOCAL_VTEP.into(), client, TCP, &at_client)
        );
    }
}

/// An ICMP error about `quoted`, with as much of it as is needed for the ports.
pub(super) fn error(
    macs: ([u8; 6], [u8; 6]),
    source: IpAddr,
    destination: IpAddr,
    quoted: &[u8],
) -> Vec<u8> {
    let (protocol, kind, length) = if source.is_ipv4() {
        (1, [3, 3], 28)
    } else {
        (58, [1, 4], 48)
    };
    let message = [&kind[..], &[0; 6], &quoted[14..14 + length]].concat();
    between(macs, source, destination, protocol, &message)
}

/// A datagram without a checksum of its own, which nobody corrects in a quote.
pub(super) fn datagram(source: IpAddr, destination: IpAddr, ports: [u16; 2]) -> Vec<u8> {
    let message = udp(ports[0], ports[1], &[7; 20]);
    match (source, destination) {
        (IpAddr::V4(source), IpAddr::V4(destination)) => {
            let ip = Ipv4::udp().around(source.octets(), destination.octets(), &message);
            ethernet(ROUTER_MAC, HOST_MAC, 0x0800, &ip)
        }
        (IpAddr::V6(source), IpAddr::V6(destination)) => {
            let ip = ipv6(source.octets(), destination.octets(), UDP, &message);
            ethernet(ROUTER_MAC, HOST_MAC, 0x86dd, &ip)
        }
        _ => panic!("two families"),
    }
}

/// Errors of the task and of the client quote what their receivers have sent. The client has connected to [`NEAR`],
/// and the task sees it at the port `seen`.
pub(super) fn expect_errors_to_pass(fixture: &mut Fixture, family: &Family, seen: u16) {
    let (client, node) = outside(family);
    // The task has no such port.
    let arrived = datagram(client, family.server, [seen, TARGET]);
    let macs = (SERVER_MAC, GATEWAY_MAC);
    let from_task = error(macs, family.server, client, &arrived);
    let icmp_error = fixture.run(FROM_CONTAINER, &from_task);
    // The client has closed its own.
    let answer = datagram(node, client, [NEAR, CLIENT_PORT]);
    let from_client = error((ROUTER_MAC, HOST_MAC), client, node, &answer);
    let at_client = fixture.run(FROM_UNDERLAY, &from_client);

    expect(&icmp_error, Walk::PublishedReply);
    let request = datagram(client, node, [CLIENT_PORT, NEAR]);
    assert_eq!(icmp_error.packet, error(macs, node, client, &request));
    expect(&at_client, Walk::Published);
    let answer = datagram(family.server, client, [TARGET, seen]);
    let macs = (ROUTER_MAC, SERVER_MAC);
    assert_eq!(
        at_client.packet,
        error(macs, client, family.server, &answer)
    );
}

#[test]
fn errors_reach_both_sides_and_quote_what_each_has_sent() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families() {
        let (client, node) = outside(&family);
        let request = datagram(client, node, [CLIENT_PORT, NEAR]);
        expect(&fixture.run(FROM_UNDERLAY, &request), Walk::Published);

        expect_errors_to_pass(&mut fixture, &family, CLIENT_PORT);
    }
}
