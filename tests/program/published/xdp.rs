//! The XDP program beside `from_underlay`: both do the same with the packets that XDP does not let pass.

use std::collections::BTreeMap;

use overlay_common::{
    flow::{Flow, FlowKey},
    service::PORT_ENCRYPTED,
};

use super::*;
use crate::{
    fixture::{CLIENT, CLIENT_MAC, OTHER_VNI, REMOTE, TUNNEL_IFINDEX},
    packet::vxlan,
};

const CARD_MAC: [u8; 6] = [2, 7, 7, 7, 7, 7];
/// Towards the other nodes.
const NEXT_MAC: [u8; 6] = [2, 6, 6, 6, 6, 6];

/// A client's packet as the underlay device receives it.
fn received(family: &Family, protocol: u8, port: u16, flags: u8) -> Vec<u8> {
    let mut packet = from_client(family, protocol, port, flags);
    packet[..6].copy_from_slice(&CARD_MAC);
    packet
}

/// An encapsulated packet behind its Ethernet header, without the fields that are random or come from the kernel's
/// own hash: the identification of IPv4 with the checksum, the flow label of IPv6, and the source port.
fn lasting(packet: &[u8]) -> Vec<u8> {
    let mut packet = packet[14..].to_vec();
    let source_port = if packet[0] == 0x45 {
        packet[4..6].fill(0);
        packet[10..12].fill(0);
        20
    } else {
        packet[1] &= 0xf0;
        packet[2..4].fill(0);
        40
    };
    let port = u16::from_be_bytes([packet[source_port], packet[source_port + 1]]);
    assert!((32768..=60999).contains(&port), "{port}");
    packet[source_port..source_port + 2].fill(0);
    packet
}

/// The secret number in the flow label of a packet on an IPv6 underlay.
fn label_secret(packet: &[u8]) -> u32 {
    let label = u32::from_be_bytes([0, packet[15] & 0x0f, packet[16], packet[17]]);
    label ^ u32::from(u16::from_be_bytes([packet[54], packet[55]]))
}

/// The stored flows, without the time.
fn flows(fixture: &mut Fixture) -> BTreeMap<FlowKey, Flow> {
    let mut flows = fixture.flows();
    for flow in flows.values_mut() {
        flow.last_seen = 0;
    }
    flows
}

fn expect_pass(outcome: &Outcome, packet: &[u8]) {
    assert_eq!(
        (&outcome.walks[..], &outcome.reasons[..]),
        (&[][..], &[][..])
    );
    assert_eq!(outcome.action, Action::Pass);
    assert_eq!(outcome.packet, packet);
}

#[test]
fn packets_for_another_node_leave_as_from_underlay_sends_it() {
    let (mut early, mut late) = (published(), published());
    for (peer, ethertype) in [(1, [8, 0]), (2, [0x86, 0xdd])] {
        for family in families() {
            for fixture in [&mut early, &mut late] {
                fixture.set_backend(family.backend + 1, family.remote, peer);
            }
            let ports = [(TCP, FAR), (UDP, FAR), (SCTP, FAR), (TCP, DIRECT)];
            for (protocol, port) in ports {
                for flags in [SYN, ACK, ACK] {
                    let packet = received(&family, protocol, port, flags);

                    let sent = early.run_xdp(CARD, &packet);
                    let expected =
                        late.run(FROM_UNDERLAY, &from_client(&family, protocol, port, flags));

                    expect(&expected, Walk::MeshSent);
                    assert_eq!(sent.reasons, []);
                    assert_eq!(sent.walks, [(Walk::MeshSentEarly, 1)]);
                    assert_eq!(sent.action, Action::Back);
                    assert_eq!(sent.packet[..6], NEXT_MAC);
                    assert_eq!(sent.packet[6..12], CARD_MAC);
                    assert_eq!(sent.packet[12..14], ethertype);
                    assert_eq!(lasting(&sent.packet), lasting(&expected.packet));
                    assert_eq!(flows(&mut early), flows(&mut late));
                }
            }
            early.forget_flows();
            late.forget_flows();
        }
    }
}

#[test]
fn flow_labels_have_the_same_secret_whichever_program_writes_them() {
    let mut fixture = published();
    for family in families() {
        fixture.set_backend(family.backend + 1, family.remote, 2);

        let early = fixture.run_xdp(CARD, &received(&family, TCP, FAR, SYN));
        let late = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, SYN));

        assert_eq!(
            (early.action, late.action),
            (Action::Back, Action::Redirect)
        );
        assert_eq!(label_secret(&early.packet), label_secret(&late.packet));
    }
}

#[test]
fn a_flow_stays_with_its_task_whichever_program_handles_it() {
    let mut fixture = published();
    for family in families() {
        let sent = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, SYN));
        // New flows would go elsewhere now.
        let near = Ring {
            first: family.backend,
            size: RING_SINGLE,
        };
        fixture.publish(&family, (FAR, TCP), near, near, 0);

        let next = fixture.run_xdp(CARD, &received(&family, TCP, FAR, ACK));

        assert_eq!(next.action, Action::Back);
        assert_eq!(next.packet[50..62], sent.packet[50..62], "the task's name");
    }
}

#[test]
fn a_syn_leaves_a_task_that_has_not_replied_and_is_out_of_the_ring() {
    let mut fixture = published();
    for family in families() {
        let syn = from_client(&family, TCP, FAR, SYN);
        fixture.run(FROM_UNDERLAY, &syn);
        let near = Ring {
            first: family.backend,
            size: RING_SINGLE,
        };
        fixture.publish(&family, (FAR, TCP), near, near, 0);

        let early = fixture.run_xdp(CARD, &received(&family, TCP, FAR, SYN));
        let late = fixture.run(FROM_UNDERLAY, &syn);

        assert_eq!(early.action, Action::Pass);
        expect(&late, Walk::Published);
    }
}

#[test]
fn what_takes_more_than_sending_it_on_passes_untouched() {
    let mut fixture = published();
    for family in families() {
        let mut packets: Vec<Vec<u8>> = [
            (TCP, NEAR),
            (UDP, EMPTY),
            (TCP, EMPTY),
            (TCP, HOST),
            (TCP, 22),
        ]
        .map(|(protocol, port)| received(&family, protocol, port, SYN))
        .into();
        let mut of_another = received(&family, TCP, FAR, SYN);
        of_another[5] ^= 1;
        let (client, node) = outside(&family);
        let long = udp(CLIENT_PORT, FAR, &[7; 1440]);
        let long = between((ROUTER_MAC, CARD_MAC), client, node, UDP, &long);
        let echo = between(
            (ROUTER_MAC, CARD_MAC),
            client,
            node,
            1,
            &[8, 0, 0, 0, 0, 1, 0, 1],
        );
        packets.extend([of_another, long, echo]);
        if family.client.is_ipv4() {
            let mut first = received(&family, UDP, FAR, 0);
            first[20] = 0x20;
            let mut later = first.clone();
            later[21] = 9;
            let mut options = received(&family, UDP, FAR, 0);
            options[14] = 0x46;
            options.splice(34..34, [1, 1, 1, 0]);
            packets.extend([first, later, options]);
        }
        for packet in packets {
            expect_pass(&fixture.run_xdp(CARD, &packet), &packet);
        }
        let packet = received(&family, TCP, FAR, SYN);
        for length in 14..packet.len() {
            let short = &packet[..length];
            let outcome = fixture.run_xdp(CARD, short);
            let has_ends = length >= refusals::transport_at(&family) + 18;
            assert_eq!(outcome.action == Action::Back, has_ends, "{length}");
            fixture.forget_flows();
        }
        // By another device than the one that received it.
        expect_pass(&fixture.run_xdp(TUNNEL_IFINDEX, &packet), &packet);
        fixture.set_backend(family.backend + 1, family.remote, 3);
        expect_pass(&fixture.run_xdp(CARD, &packet), &packet);
    }
    assert_eq!(flows(&mut fixture), BTreeMap::new());

    fixture.mark_ports(PORT_ENCRYPTED);
    let packet = received(&families()[0], TCP, DIRECT, SYN);
    expect_pass(&fixture.run_xdp(CARD, &packet), &packet);
}

#[test]
fn an_ended_flow_is_left_to_from_underlay_which_resets_it() {
    let mut fixture = published();
    let family = families()[0];
    fixture.run_xdp(CARD, &received(&family, TCP, FAR, SYN));
    fixture.remove_backend(family.backend + 1);
    let packet = received(&family, TCP, FAR, ACK);

    expect_pass(&fixture.run_xdp(CARD, &packet), &packet);

    let reset = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, ACK));
    expect(&reset, Walk::Reset);
}

#[test]
fn vxlan_is_left_to_tc() {
    let mut fixture = published();
    let ip = Ipv4::udp().around(REMOTE, CLIENT, &udp(1, 2, &[7; 20]));
    let inner = ethernet(ROUTER_MAC, CLIENT_MAC, 0x0800, &ip);
    let from = |source, vni| {
        let ip = Ipv4::udp().around(source, LOCAL_VTEP, &udp(40000, PORT, &vxlan(vni, &inner)));
        ethernet(ROUTER_MAC, HOST_MAC, 0x0800, &ip)
    };
    for (packet, reason) in [
        (from([192, 0, 2, 99], VNI), Reason::UnknownPeer),
        (from(PEER_VTEP, OTHER_VNI), Reason::UnknownNetwork),
    ] {
        expect_pass(&fixture.run_xdp(1, &packet), &packet);
        expect_drop(&fixture.run(FROM_UNDERLAY, &packet), reason);
    }
    for vni in [VNI, INGRESS] {
        let packet = from(PEER_VTEP, vni);
        expect_pass(&fixture.run_xdp(1, &packet), &packet);
    }
}
