//! Replies at a task's port of Docker's bridge. That is interface 1 here, and the task's endpoints are the interfaces 2 and 3.

use overlay_common::{
    abi::program::{FROM_BRIDGED, TO_BRIDGED},
    interface::Interface,
    policy::BridgePort,
    reply::{ReplyKey, ReplyPath},
};

use super::*;
use crate::fixture::{OTHER_VNI, SERVER};

/// The task's address on the bridge.
const BRIDGED: [u8; 4] = [172, 18, 0, 3];

/// Clients reach the second endpoint.
fn bridged() -> (Fixture, Family) {
    let mut fixture = published();
    fixture.send_as_server();
    let mut interfaces: HashMap<_, u32, Interface> = fixture.map(abi::map::INTERFACE);
    let serving = interfaces.get(&1, 0).expect("the task");
    interfaces
        .insert(
            2,
            Interface {
                vni: OTHER_VNI,
                ..serving
            },
            0,
        )
        .expect("insert");
    interfaces.insert(3, serving, 0).expect("insert");
    let port = BridgePort {
        published: 0,
        endpoint: 2,
        mac_end: [0; 4],
    };
    let mut ports: HashMap<_, u32, BridgePort> = fixture.map(abi::map::BRIDGE_PORT);
    ports.insert(1, port, 0).expect("insert");
    let mut paths: HashMap<_, ReplyKey, ReplyPath> = fixture.map(abi::map::REPLY_PATH);
    for (position, ifindex) in [(0, 2), (1, 3)] {
        let key = ReplyKey {
            position,
            ..ReplyKey::of_bridge_port(1)
        };
        paths
            .insert(
                key,
                ReplyPath {
                    ifindex,
                    name: [0; 16],
                },
                0,
            )
            .expect("insert");
    }
    (fixture, families()[0])
}

fn reply(family: &Family, source: impl Into<IpAddr>, protocol: u8) -> Vec<u8> {
    let server = source.into();
    from_task(&Family { server, ..*family }, protocol, SYN | ACK)
}

#[track_caller]
fn expect_unchanged(fixture: &mut Fixture, program: &str, packet: &[u8]) {
    let outcome = fixture.run(program, packet);
    assert_eq!(
        (outcome.action, &outcome.reasons[..]),
        (Action::Pass, &[][..])
    );
    assert_eq!(outcome.packet, packet);
}

#[test]
fn a_reply_at_the_bridge_becomes_what_it_would_at_the_endpoint() {
    let (mut fixture, family) = bridged();
    for (source, protocol) in [(BRIDGED, UDP), (SERVER, UDP), (SERVER, TCP)] {
        let packet = reply(&family, source, protocol);
        expect_unchanged(&mut fixture, FROM_BRIDGED, &packet);
        fixture.run(FROM_UNDERLAY, &from_client(&family, protocol, NEAR, SYN));

        let outcome = fixture.run(FROM_BRIDGED, &packet);

        expect(&outcome, Walk::PublishedReply);
        let usual = fixture.run(FROM_CONTAINER, &reply(&family, SERVER, protocol));
        assert_eq!(outcome.packet, usual.packet);
        fixture.forget_flows();
    }
}

#[test]
fn a_reply_to_an_ipv6_client_is_found_by_the_endpoints_ipv6_address() {
    let (mut fixture, family) = (bridged().0, families()[1]);
    let packet = reply(&family, [0xfd00_u16, 18, 0, 0, 0, 0, 0, 3], UDP);
    expect_unchanged(&mut fixture, FROM_BRIDGED, &packet);
    fixture.run(FROM_UNDERLAY, &from_client(&family, UDP, NEAR, 0));

    let outcome = fixture.run(FROM_BRIDGED, &packet);

    expect(&outcome, Walk::PublishedReply);
    let usual = fixture.run(FROM_CONTAINER, &reply(&family, family.server, UDP));
    assert_eq!(outcome.packet, usual.packet);
}

#[test]
fn a_tcp_connection_from_the_bridges_address_is_the_containers_own() {
    let (mut fixture, family) = bridged();
    fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, NEAR, SYN));

    expect_unchanged(&mut fixture, FROM_BRIDGED, &reply(&family, BRIDGED, TCP));
}

#[test]
fn a_forwarding_task_can_report_its_mtu_to_the_client() {
    let (mut fixture, family) = bridged();
    let request = fixture
        .run(FROM_UNDERLAY, &from_client(&family, UDP, NEAR, 0))
        .packet;
    let message = [&[3, 4, 0, 0, 0, 0, 5, 0], &request[14..42]].concat();
    let to = |client| {
        between(
            (SERVER_MAC, GATEWAY_MAC),
            family.server,
            client,
            1,
            &message,
        )
    };
    let error = to(outside(&family).0);
    expect_unchanged(&mut fixture, FROM_BRIDGED, &to([203, 0, 113, 99].into()));

    let outcome = fixture.run(FROM_BRIDGED, &error);

    expect(&outcome, Walk::PublishedReply);
    assert_eq!(outcome.packet, fixture.run(FROM_CONTAINER, &error).packet);
}

#[test]
fn replies_follow_the_latest_request_of_a_client_that_uses_both_ways() {
    let (mut fixture, family) = bridged();
    let by_mesh = from_client(&family, UDP, NEAR, 0);
    let request = message(UDP, [CLIENT_PORT, TARGET], 0);
    let by_bridge = between(
        (ROUTER_MAC, SERVER_MAC),
        outside(&family).0,
        BRIDGED.into(),
        UDP,
        &request,
    );
    let answer = reply(&family, BRIDGED, UDP);

    for _ in 0..4 {
        expect(&fixture.run(FROM_UNDERLAY, &by_mesh), Walk::Published);
        expect(&fixture.run(FROM_BRIDGED, &answer), Walk::PublishedReply);
        expect_unchanged(&mut fixture, TO_BRIDGED, &by_bridge);
        expect_unchanged(&mut fixture, FROM_BRIDGED, &answer);
    }
}
