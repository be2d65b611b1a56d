//! Cleartext from the underlay for an encrypted network: forgeries.

use overlay_common::{abi::program::FROM_UNDERLAY, address::Address};

use super::*;
use crate::fixture::{
    FAR, LOCAL_VTEP, LOCAL_VTEP_V6, PEER_VTEP, PEER_VTEP_V6, PORT, REMOTE, REMOTE_V6,
    can_mix_families,
};

const REMOTE_MAC: [u8; 6] = [2, 0x42, 10, 1, 0, 70];
const NEXT_MAC: [u8; 6] = [2, 5, 5, 5, 5, 5];
/// Test packets enter through the loopback device, whose Ethernet address is zero.
const HOST_MAC: [u8; 6] = [0; 6];

/// Everything that a forger may put inside.
fn inner() -> Vec<Vec<u8>> {
    let v4 = |to| Ipv4::udp().around(REMOTE, to, &packet::udp(1, 2, &[7; 20]));
    let v6 = |to| packet::ipv6(REMOTE_V6, to, 17, &packet::udp(1, 2, &[7; 20]));
    vec![
        ethernet(REMOTE_MAC, CLIENT_MAC, 0x0800, &v4(CLIENT)),
        ethernet(REMOTE_MAC, CLIENT_MAC, 0x0800, &v4(SERVER)),
        ethernet(REMOTE_MAC, CLIENT_MAC, 0x86dd, &v6(CLIENT_V6)),
        ethernet(REMOTE_MAC, CLIENT_MAC, 0x86dd, &v6(SERVER_V6)),
        packet::arp(1, REMOTE_MAC, REMOTE, CLIENT),
        packet::solicitation(REMOTE_MAC, REMOTE_V6, CLIENT_V6),
    ]
}

fn over_v4(ip: Ipv4, frame: &[u8]) -> Vec<u8> {
    let udp = packet::udp(40000, PORT, &packet::vxlan(VNI, frame));
    let ip = ip.around(PEER_VTEP, LOCAL_VTEP, &udp);
    ethernet(NEXT_MAC, HOST_MAC, 0x0800, &ip)
}

fn over_v6(frame: &[u8]) -> Vec<u8> {
    let udp = packet::udp(40000, PORT, &packet::vxlan(VNI, frame));
    let ip = packet::ipv6(PEER_VTEP_V6, LOCAL_VTEP_V6, 17, &udp);
    ethernet(NEXT_MAC, HOST_MAC, 0x86dd, &ip)
}

#[test]
fn cleartext_is_dropped_and_counted_in_every_form() {
    let mut fixture = encrypted();
    let mut plain = Fixture::new();
    for frame in inner() {
        for packet in [over_v4(Ipv4::udp(), &frame), over_v6(&frame)] {
            for mark in [0, FOREIGN, outbound(MARK)] {
                let (outcome, _) = fixture.run_marked(FROM_UNDERLAY, &packet, mark);

                expect_drop(&outcome, Reason::Cleartext);
            }
            let delivered = plain.run(FROM_UNDERLAY, &packet);
            assert_eq!(delivered.reasons, [], "it is the encryption that refuses");
        }
    }
}

#[test]
fn what_hides_its_network_is_left_to_the_device_behind_which_it_is_dropped() {
    let mut fixture = encrypted();
    for frame in inner() {
        let part = |flags_offset| Ipv4 {
            flags_offset,
            ..Ipv4::udp()
        };
        let first = over_v4(part(0x2000), &frame);
        let later = over_v4(part(0x0010), &frame);
        let mut options = over_v4(Ipv4::udp(), &frame);
        options[14] = 0x46;
        options.splice(34..34, [1, 1, 1, 0]);

        for packet in [first, options] {
            let outcome = fixture.run(FROM_UNDERLAY, &packet);

            expect(&outcome, Action::Pass, Walk::LeftToKernel);
            assert_eq!(outcome.packet, packet);
        }
        expect_pass(&fixture.run(FROM_UNDERLAY, &later), &later);
        // The kernel takes the tag off before a program of this device sees the frame; two tags are another device's.
        let mut tagged = over_v4(Ipv4::udp(), &frame);
        tagged.splice(12..12, [0x81, 0, 0, 7]);
        expect_pass(&fixture.run(FROM_UNDERLAY, &tagged), &tagged);
    }
}

#[test]
fn decrypted_packets_are_delivered_without_their_mark() {
    let mut fixture = encrypted();
    for frame in [&inner()[0], &inner()[2]] {
        let packet = over_v4(Ipv4::udp(), frame);

        let (outcome, mark) = fixture.run_marked(FROM_UNDERLAY, &packet, inbound(MARK, 1));

        if frame[12] == 8 || can_mix_families() {
            expect(&outcome, Action::Redirect, Walk::Decrypted);
            assert_eq!((&outcome.packet, mark), (frame, 0));
        } else {
            expect(&outcome, Action::Pass, Walk::LeftToKernel);
        }
    }
}

#[test]
fn a_peer_cannot_encrypt_for_the_containers_of_another() {
    let mut fixture = encrypted();
    let ip = Ipv4::udp().around(FAR, CLIENT, &packet::udp(1, 2, &[7; 20]));
    let packet = over_v4(Ipv4::udp(), &ethernet(REMOTE_MAC, CLIENT_MAC, 0x0800, &ip));

    let (outcome, _) = fixture.run_marked(FROM_UNDERLAY, &packet, inbound(MARK, 1));

    expect_drop(&outcome, Reason::ForeignSender);
}

#[test]
fn other_decrypted_frames_go_the_kernels_way_with_their_mark() {
    let mut fixture = encrypted();
    for (number, frame) in inner().iter().enumerate() {
        // The packets for the client come from another peer than their mark says.
        let given = inbound(MARK, if matches!(number, 0 | 2) { 3 } else { 1 });
        for packet in [over_v4(Ipv4::udp(), frame), over_v6(frame)] {
            let (outcome, mark) = fixture.run_marked(FROM_UNDERLAY, &packet, given);

            expect(&outcome, Action::Pass, Walk::LeftToKernel);
            assert_eq!((outcome.packet, mark), (packet, given));
        }
    }
}

#[test]
fn the_cache_only_repeats_a_packet_that_the_same_peer_has_encrypted() {
    crate::cache::stay_on_this_cpu();
    let mut fixture = encrypted();
    let family = crate::services::families()[0];
    let query = packet::between(
        (CLIENT_MAC, overlay_common::network::GATEWAY_MAC),
        family.client,
        family.far,
        17,
        &packet::udp(4000, 80, &[7; 20]),
    );
    fixture.run(abi::program::FROM_CONTAINER, &query);
    let answer = Ipv4::udp().around(REMOTE, CLIENT, &packet::udp(80, 4000, &[7; 20]));
    let answer = ethernet(REMOTE_MAC, CLIENT_MAC, 0x0800, &answer);

    for (frame, walk) in [
        (&answer, Walk::BalancedReply),
        (&inner()[0], Walk::Decrypted),
    ] {
        let packet = over_v4(Ipv4::udp(), frame);
        let first = fixture.run_marked(FROM_UNDERLAY, &packet, inbound(MARK, 1));
        expect(&first.0, Action::Redirect, walk);
        // The second packet makes the entry, and the third asks no table.
        fixture.run_marked(FROM_UNDERLAY, &packet, inbound(MARK, 1));
        let key = EndpointKey::new(VNI, Address::from_v4(CLIENT));
        let mut endpoints: HashMap<_, _, Endpoint> = fixture.map_unnoticed(abi::map::ENDPOINT);
        let client = endpoints.get(&key, 0).expect("the client");
        endpoints.remove(&key).expect("removed");
        let third = fixture.run_marked(FROM_UNDERLAY, &packet, inbound(MARK, 1));
        assert_eq!(format!("{third:?}"), format!("{first:?}"));
        let mut endpoints: HashMap<_, _, Endpoint> = fixture.map_unnoticed(abi::map::ENDPOINT);
        endpoints.insert(key, client, 0).expect("inserted");

        let mut run = |mark| fixture.run_marked(FROM_UNDERLAY, &packet, mark);
        expect_drop(&run(0).0, Reason::Cleartext);
        expect(&run(inbound(MARK, 3)).0, Action::Pass, Walk::LeftToKernel);
    }
}
