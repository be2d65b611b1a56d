//! Published ports whose tasks are in an encrypted network.

use std::net::IpAddr;

use overlay_common::{
    abi::program::{FROM_CONTAINER, FROM_UNDERLAY},
    flow::FLOW_ENCRYPTED,
    service::PORT_ENCRYPTED,
};

use super::*;
use crate::{
    fixture::PEER_VTEP,
    published::{
        ACK, FAR, SYN, TCP, encapsulated, from_client, from_entry_node, from_far_task, from_task,
    },
    services::{Family, families},
};

/// Outer packets are IPv4; not every kernel takes IPv6 out of them.
fn family() -> Family {
    let [v4, _] = families();
    assert!(matches!(v4.client, IpAddr::V4(_)));
    v4
}

/// The fixture of published ports, with encrypted ports.
fn published() -> Fixture {
    let mut fixture = crate::published::published();
    fixture.mark_ports(PORT_ENCRYPTED);
    fixture
}

#[test]
fn a_clients_packet_goes_to_another_nodes_task_encrypted() {
    let mut fixture = published();
    for family in families() {
        let packet = from_client(&family, TCP, FAR, SYN);

        let (outcome, mark) = fixture.run_marked(FROM_UNDERLAY, &packet, 0);

        expect(&outcome, Action::Redirect, Walk::Encrypted);
        assert_eq!(mark, outbound(MARK));
        assert_eq!(
            outcome.packet[12..],
            packet[12..],
            "nothing is around it yet"
        );
    }
}

#[test]
fn cleartext_for_an_encrypted_port_is_dropped() {
    let mut fixture = published();
    let family = family();
    let request = encapsulated(PEER_VTEP, &from_entry_node(&family, TCP, FAR, SYN));
    let answer = encapsulated(PEER_VTEP, &from_far_task(&family, TCP, SYN | ACK));

    expect_drop(&fixture.run(FROM_UNDERLAY, &request), Reason::Cleartext);
    let client = from_client(&family, TCP, FAR, SYN);
    expect(
        &fixture.run(FROM_UNDERLAY, &client),
        Action::Redirect,
        Walk::Encrypted,
    );
    expect_drop(&fixture.run(FROM_UNDERLAY, &answer), Reason::Cleartext);
    assert!(
        fixture.flows().values().all(|flow| flow.state >> 4 == 0),
        "nothing is believed of it"
    );
}

/// A client has reached a task of this host through another entry node, in cleartext.
fn delivered() -> (Fixture, Family) {
    let mut fixture = crate::published::published();
    fixture.send_as_server();
    let family = family();
    let request = encapsulated(PEER_VTEP, &from_entry_node(&family, TCP, FAR, SYN));
    let outcome = fixture.run(FROM_UNDERLAY, &request);
    expect(&outcome, Action::Redirect, Walk::MeshDelivered);
    (fixture, family)
}

#[test]
fn a_tasks_answers_go_back_to_the_entry_node_encrypted() {
    let (mut fixture, family) = delivered();
    fixture.mark_flows(FLOW_ENCRYPTED);

    let packet = from_task(&family, TCP, SYN | ACK);
    let (outcome, mark) = fixture.run_marked(FROM_CONTAINER, &packet, 0);

    expect(&outcome, Action::Redirect, Walk::Encrypted);
    assert_eq!(mark, outbound(MARK));
}

#[test]
fn an_encrypted_network_encrypts_its_tasks_answers_whatever_the_flow_says() {
    let (mut fixture, family) = delivered();
    let mut interfaces: HashMap<_, u32, Interface> = fixture.map(abi::map::INTERFACE);
    let mut interface = interfaces.get(&1, 0).expect("the server");
    interface.flags |= INTERFACE_ENCRYPTED;
    interfaces.insert(1, interface, 0).expect("insert");

    let packet = from_task(&family, TCP, SYN | ACK);
    let (outcome, mark) = fixture.run_marked(FROM_CONTAINER, &packet, 0);

    expect(&outcome, Action::Redirect, Walk::Encrypted);
    assert_eq!(mark, outbound(MARK));
}
