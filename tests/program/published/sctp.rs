//! SCTP at published ports: its own checksum, and the address lists, which are hidden from both ends.

use super::{refusals::transport_at, *};
use crate::packet::{sctp, sctp_beginning};

/// Forty bytes of data.
pub(super) fn data(ports: [u16; 2]) -> Vec<u8> {
    sctp(ports, 3, &[&[0, 3, 0, 40][..], &[9; 36]].concat())
}

#[test]
fn sctp_keeps_its_checksum_right_and_its_fragments_are_refused() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families() {
        let (client, node) = outside(&family);
        let macs = (ROUTER_MAC, HOST_MAC);
        let packet = between(macs, client, node, SCTP, &data([CLIENT_PORT, NEAR]));
        let delivered = fixture.run(FROM_UNDERLAY, &packet);
        let answer = data([TARGET, CLIENT_PORT]);
        let macs = (SERVER_MAC, GATEWAY_MAC);
        let answer = between(macs, family.server, client, SCTP, &answer);
        let answered = fixture.run(FROM_CONTAINER, &answer);

        expect(&delivered, Walk::Published);
        let arrived = data([CLIENT_PORT, TARGET]);
        let at = transport_at(&family);
        assert_eq!(delivered.packet[at..], arrived);
        expect(&answered, Walk::PublishedReply);
        assert_eq!(answered.packet[at..], data([NEAR, CLIENT_PORT]));
    }
    let first = Ipv4 {
        flags_offset: 0x2000,
        protocol: SCTP,
        ..Ipv4::udp()
    };
    let part = first.around([198, 51, 100, 8], LOCAL_VTEP, &data([CLIENT_PORT, NEAR]));
    let outcome = fixture.run(
        FROM_UNDERLAY,
        &ethernet(ROUTER_MAC, HOST_MAC, 0x0800, &part),
    );
    expect_drop(&outcome, Reason::SctpFragment);
}

#[test]
fn a_checksum_of_sctp_that_a_device_is_to_make_is_left_to_it() {
    let mut fixture = published();
    for family in families() {
        let (client, node) = outside(&family);
        let macs = (ROUTER_MAC, HOST_MAC);
        let mut unsummed = data([CLIENT_PORT, NEAR]);
        unsummed[8..12].fill(0);
        let packet = between(macs, client, node, SCTP, &unsummed);

        let delivered = fixture.run(FROM_UNDERLAY, &packet);

        expect(&delivered, Walk::Published);
        unsummed[2..4].copy_from_slice(&TARGET.to_be_bytes());
        assert_eq!(delivered.packet[transport_at(&family)..], unsummed);
    }
}

#[test]
fn the_ends_of_an_association_learn_no_other_addresses() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families() {
        let (client, node) = outside(&family);
        let at = transport_at(&family);
        let begins = |ports, kind, other: &[u8]| sctp(ports, 3, &sctp_beginning(kind, other));
        let addresses = [&[0, 5, 0, 8, 10, 0, 0, 1, 0, 6, 0, 20][..], &[2; 16]].concat();
        let listed = [&[0x80, 0, 0, 4][..], &addresses, &[0, 7, 0, 7, 1, 2, 3, 0]].concat();
        let mut hidden = listed.clone();
        hidden[4..8].copy_from_slice(&[0x80, 5, 0, 28]);

        let asking = begins([CLIENT_PORT, NEAR], 1, &listed);
        let packet = between((ROUTER_MAC, HOST_MAC), client, node, SCTP, &asking);
        let delivered = fixture.run(FROM_UNDERLAY, &packet);
        let answer = begins([TARGET, CLIENT_PORT], 2, &listed);
        let macs = (SERVER_MAC, GATEWAY_MAC);
        let answer = between(macs, family.server, client, SCTP, &answer);
        let answered = fixture.run(FROM_CONTAINER, &answer);

        expect(&delivered, Walk::Published);
        assert_eq!(
            delivered.packet[at..],
            begins([CLIENT_PORT, TARGET], 1, &hidden)
        );
        expect(&answered, Walk::PublishedReply);
        assert_eq!(
            answered.packet[at..],
            begins([NEAR, CLIENT_PORT], 2, &hidden)
        );
    }
}
