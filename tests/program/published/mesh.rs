//! What nodes send each other in the ingress network.

use std::time::Duration;

use overlay_common::{
    flow::{FLOW_REVERSE, Flow, FlowKey},
    interface::Interface,
    service::{Backend, TaskKey},
};
use overlay_tests::interrupt;

use super::{
    refusals::{datagram, expect_errors_to_pass, transport_at},
    *,
};
use crate::fixture::{CLIENT_MAC, can_mix_families};

const OTHER_PEER: [u8; 4] = [192, 0, 2, 3];

/// A client's packet as the other node, which is its entry node, sends it here.
pub(crate) fn from_entry_node(family: &Family, protocol: u8, port: u16, flags: u8) -> Vec<u8> {
    let (client, _) = outside(family);
    let message = message(protocol, [CLIENT_PORT, port], flags);
    let macs = (ROUTER_MAC, ROUTER_MAC);
    between(macs, client, other_node(family), protocol, &message)
}

/// What a task of another node answers in this node's name.
pub(crate) fn from_far_task(family: &Family, protocol: u8, flags: u8) -> Vec<u8> {
    let (client, node) = outside(family);
    let message = message(protocol, [FAR, CLIENT_PORT], flags);
    between((ROUTER_MAC, ROUTER_MAC), node, client, protocol, &message)
}

/// Families that this kernel can decapsulate from an IPv4 underlay.
pub(super) fn families_here() -> impl Iterator<Item = Family> {
    families()
        .into_iter()
        .filter(|family| family.client.is_ipv4() || can_mix_families())
}

#[test]
fn the_entry_node_sends_the_packet_on_as_it_is_and_names_the_task() {
    let mut fixture = published();
    for family in families() {
        for protocol in [TCP, UDP] {
            let packet = from_client(&family, protocol, FAR, SYN);

            let outcome = fixture.run(FROM_UNDERLAY, &packet);

            expect(&outcome, Walk::MeshSent);
            let inner = decapsulated(&outcome);
            assert_eq!(inner[12..], packet[12..]);
            let task = Address::from(family.remote).bytes();
            assert_eq!(inner[..2], [2, 0x42]);
            assert_eq!(inner[2..6], task[12..]);
            assert_eq!(inner[8..12], task[8..12]);
        }
    }
}

#[test]
fn only_answers_of_known_flows_leave_the_entry_node() {
    let mut fixture = published();
    for family in families_here() {
        let answer = from_far_task(&family, TCP, SYN | ACK);
        let before = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &answer));
        expect_drop(&before, Reason::UnexpectedMeshFrame);

        fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, SYN));
        let from_other = fixture.run(FROM_UNDERLAY, &encapsulated(OTHER_PEER, &answer));
        let outcome = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &answer));

        expect_drop(&from_other, Reason::UnexpectedMeshFrame);
        expect(&outcome, Walk::MeshReturned);
        assert_eq!(outcome.packet, answer);
        let from_unknown_peer = fixture.run(FROM_UNDERLAY, &encapsulated([192, 0, 2, 99], &answer));
        expect_drop(&from_unknown_peer, Reason::UnknownPeer);
    }
}

#[test]
fn the_tasks_node_delivers_and_answers_through_the_entry_node() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families_here() {
        let (client, _) = outside(&family);
        for protocol in [TCP, UDP] {
            let packet = encapsulated(PEER_VTEP, &from_entry_node(&family, protocol, FAR, SYN));
            let delivered = fixture.run(FROM_UNDERLAY, &packet);
            let answered = fixture.run(FROM_CONTAINER, &from_task(&family, protocol, SYN | ACK));

            expect(&delivered, Walk::MeshDelivered);
            let arrived = message(protocol, [CLIENT_PORT, TARGET], SYN);
            let macs = (ROUTER_MAC, SERVER_MAC);
            let arrived = between(macs, client, family.server, protocol, &arrived);
            assert_eq!(delivered.packet, arrived);
            expect(&answered, Walk::MeshReplied);
            let at_client = message(protocol, [FAR, CLIENT_PORT], SYN | ACK);
            let node = other_node(&family);
            let at_client = between(macs, node, client, protocol, &at_client);
            assert_eq!(decapsulated(&answered)[12..], at_client[12..]);
        }
    }
}

#[test]
fn answers_follow_an_address_that_moves_to_another_entry_node() {
    let mut fixture = published();
    fixture.send_as_server();
    let flows = || families_here().flat_map(|family| [(family, TCP), (family, UDP)]);
    for (family, protocol) in flows() {
        let packet = from_entry_node(&family, protocol, FAR, SYN);
        fixture.run(FROM_UNDERLAY, &encapsulated(OTHER_PEER, &packet));
    }
    // The programs read a clock of whole seconds, which is some milliseconds late.
    interrupt::pause(Duration::from_millis(1100)).expect("no interruption");

    for (family, protocol) in flows() {
        let packet = from_entry_node(&family, protocol, FAR, ACK);
        let delivered = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &packet));
        let answered = fixture.run(FROM_CONTAINER, &from_task(&family, protocol, ACK));

        expect(&delivered, Walk::MeshDelivered);
        expect(&answered, Walk::MeshReplied);
        assert_eq!(answered.packet[30..34], PEER_VTEP);
    }
}

/// A client's packet, or with `macs` reversed the task's, with any ports.
fn with_ports(
    macs: ([u8; 6], [u8; 6]),
    ends: (IpAddr, IpAddr),
    protocol: u8,
    ports: [u16; 2],
) -> Vec<u8> {
    let message = match protocol {
        SCTP => sctp::data(ports),
        _ => message(protocol, ports, SYN | ACK),
    };
    between(macs, ends.0, ends.1, protocol, &message)
}

#[test]
fn a_client_that_connects_to_two_nodes_from_one_port_has_two_flows() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families_here() {
        let (client, node) = outside(&family);
        let at = transport_at(&family);
        for protocol in [TCP, UDP, SCTP] {
            let to_task = (SERVER_MAC, GATEWAY_MAC);
            let answer =
                |port| with_ports(to_task, (family.server, client), protocol, [TARGET, port]);
            let request = |node, port| {
                let ports = [CLIENT_PORT, port];
                with_ports((ROUTER_MAC, HOST_MAC), (client, node), protocol, ports)
            };
            let one = request(other_node(&family), FAR);
            let one = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &one));
            let two = fixture.run(FROM_UNDERLAY, &request(node, NEAR));

            expect(&one, Walk::MeshDelivered);
            expect(&two, Walk::Published);
            let seen = u16::from_be_bytes([two.packet[at], two.packet[at + 1]]);
            assert_ne!(seen, CLIENT_PORT);
            assert!(seen >= 1024, "{seen}");
            let macs = (ROUTER_MAC, SERVER_MAC);
            let ports = [seen, TARGET];
            let arrived = with_ports(macs, (client, family.server), protocol, ports);
            assert_eq!(two.packet, arrived);

            let of_one = fixture.run(FROM_CONTAINER, &answer(CLIENT_PORT));
            let of_two = fixture.run(FROM_CONTAINER, &answer(seen));
            expect(&of_one, Walk::MeshReplied);
            expect(&of_two, Walk::PublishedReply);
            let ports = [NEAR, CLIENT_PORT];
            let at_client = with_ports(to_task, (node, client), protocol, ports);
            assert_eq!(of_two.packet, at_client);
            // The next packet of the second goes the same way as its first.
            let again = fixture.run(FROM_UNDERLAY, &request(node, NEAR));
            assert_eq!(again.packet, arrived);
        }
    }
}

#[test]
fn an_error_about_a_client_under_another_port_quotes_its_own() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families_here() {
        let (client, node) = outside(&family);
        let at = transport_at(&family);
        let one = datagram(client, other_node(&family), [CLIENT_PORT, FAR]);
        let request = datagram(client, node, [CLIENT_PORT, NEAR]);
        fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &one));
        let two = fixture.run(FROM_UNDERLAY, &request);
        let seen = u16::from_be_bytes([two.packet[at], two.packet[at + 1]]);

        assert_ne!(seen, CLIENT_PORT);
        expect_errors_to_pass(&mut fixture, &family, seen);
    }
}

#[test]
fn with_direct_return_the_tasks_node_answers_the_client_itself() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families_here() {
        let (client, _) = outside(&family);
        let packet = encapsulated(PEER_VTEP, &from_entry_node(&family, TCP, DIRECT, SYN));
        expect(&fixture.run(FROM_UNDERLAY, &packet), Walk::MeshDelivered);

        let answered = fixture.run(FROM_CONTAINER, &from_task(&family, TCP, SYN | ACK));

        expect(&answered, Walk::PublishedReply);
        let at_client = message(TCP, [DIRECT, CLIENT_PORT], SYN | ACK);
        let macs = (SERVER_MAC, GATEWAY_MAC);
        let at_client = between(macs, other_node(&family), client, TCP, &at_client);
        assert_eq!(answered.packet, at_client);
    }
}

fn name_task(frame: &mut [u8], task: IpAddr) {
    let task = Address::from(task).bytes();
    frame[..6].copy_from_slice(&[2, 0x42, task[12], task[13], task[14], task[15]]);
    frame[6..12].copy_from_slice(&[2, 0x42, task[8], task[9], task[10], task[11]]);
}

#[test]
fn a_connection_that_another_task_has_taken_outlives_the_task_that_was_named() {
    let mut fixture = published();
    fixture.send_as_server();
    for family in families_here() {
        // As the task's node, which does not have the named task, and although the port has direct server return.
        let mut frame = from_entry_node(&family, TCP, DIRECT, SYN);
        name_task(&mut frame, family.remote);
        fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &frame));
        let answered = fixture.run(FROM_CONTAINER, &from_task(&family, TCP, SYN | ACK));
        expect(&answered, Walk::MeshReplied);

        // As the entry node, which gets such a reply, and then hears that the named task is gone.
        fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, SYN));
        let mut answer = from_far_task(&family, TCP, SYN | ACK);
        answer[..6].copy_from_slice(&decapsulated(&answered)[..6]);
        fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &answer));
        let mut backends: HashMap<_, u32, Backend> = fixture.map(abi::map::BACKEND);
        backends.remove(&(family.backend + 1)).expect("a backend");

        let outcome = fixture.run(FROM_UNDERLAY, &from_client(&family, TCP, FAR, ACK));

        expect(&outcome, Walk::MeshSent);
    }
}

#[test]
fn the_flags_that_0_3_0_has_left_mark_no_reply() {
    let mut fixture = published();
    fixture.send_as_server();
    let family = families()[0];
    fixture.run(
        FROM_UNDERLAY,
        &encapsulated(PEER_VTEP, &from_entry_node(&family, TCP, FAR, SYN)),
    );
    fixture.mark_flows(0xf0);

    let answered = fixture.run(FROM_CONTAINER, &from_task(&family, TCP, SYN | ACK));

    assert_eq!(decapsulated(&answered)[..2], [2, 0x42]);
}

#[test]
fn the_task_that_the_entry_node_chose_gets_the_packet() {
    let mut fixture = published();
    for family in families_here() {
        let mut frame = from_entry_node(&family, TCP, FAR, SYN);
        // The ring of this node has the server only; the client is a task, too.
        name_task(&mut frame, family.client);

        let outcome = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &frame));

        expect(&outcome, Walk::MeshDelivered);
        assert_eq!(outcome.packet[..6], CLIENT_MAC);
    }
}

#[test]
fn another_container_at_the_named_address_gets_nothing() {
    let mut fixture = published();
    for family in families_here() {
        let mut tasks: HashMap<_, TaskKey, u32> = fixture.map(abi::map::LOCAL_TASK);
        let task = TaskKey {
            address: family.client.into(),
            vni: VNI,
            service: 1,
        };
        tasks.remove(&task).expect("a task");
        let of_other_service = TaskKey { service: 2, ..task };
        (tasks.insert(of_other_service, family.backend + 2, 0)).expect("insert");
        let mut frame = from_entry_node(&family, UDP, FAR, 0);
        name_task(&mut frame, family.client);

        let outcome = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &frame));

        expect(&outcome, Walk::MeshDelivered);
        assert_eq!(outcome.packet[..6], SERVER_MAC);
    }
}

#[test]
fn what_is_for_no_published_port_is_dropped() {
    let mut fixture = published();
    for family in families_here() {
        for port in [22, HOST] {
            let packet = encapsulated(PEER_VTEP, &from_entry_node(&family, TCP, port, SYN));

            expect_drop(
                &fixture.run(FROM_UNDERLAY, &packet),
                Reason::UnexpectedMeshFrame,
            );
        }
    }
}

#[test]
fn a_reply_on_the_slow_path_is_followed_by_its_own_connection_alone() {
    let mut fixture = published();
    for family in families_here() {
        let (client, node) = outside(&family);
        let [large, other] = [CLIENT_PORT, CLIENT_PORT + 1].map(|port| {
            let request = message(TCP, [port, FAR], SYN);
            fixture.run(
                FROM_UNDERLAY,
                &between((ROUTER_MAC, HOST_MAC), client, node, TCP, &request),
            );
            let reply = message(TCP, [FAR, port], ACK);
            encapsulated(
                PEER_VTEP,
                &between((ROUTER_MAC, ROUTER_MAC), node, client, TCP, &reply),
            )
        });
        // Until the flow cache has them.
        for reply in [&large, &other].repeat(4) {
            expect(&fixture.run(FROM_UNDERLAY, reply), Walk::MeshReturned);
        }
        let mut first_fragment = large.clone();
        first_fragment[20] = 0x20;

        for reply in [&first_fragment, &large] {
            assert_eq!(
                fixture.run(FROM_UNDERLAY, reply).walks,
                [(Walk::LeftToKernel, 1)]
            );
        }

        expect(&fixture.run(FROM_UNDERLAY, &other), Walk::MeshReturned);
    }
}

#[test]
fn a_process_of_the_entry_node_keeps_its_address_if_the_gateways_ports_are_in_use() {
    let mut fixture = published();
    fixture.send_as_server();
    let mut node: Array<_, Node> = fixture.map(abi::map::NODE);
    let entry = node.get(&0, 0).expect("the node");
    node.set(
        0,
        Node {
            has_front: 1,
            ..entry
        },
        0,
    )
    .expect("set the node");
    let mut interfaces: HashMap<_, u32, Interface> = fixture.map(abi::map::INTERFACE);
    let server = interfaces.get(&1, 0).expect("the interface");
    interfaces.insert(2, server, 0).expect("insert");
    let family = families_here().next().expect("IPv4");
    let client = IpAddr::from(PEER_VTEP);
    let open = |fixture: &mut Fixture, destination| {
        let mut send = |flags| {
            let message = message(TCP, [CLIENT_PORT, FAR], flags);
            let request = between((ROUTER_MAC, ROUTER_MAC), client, destination, TCP, &message);
            let delivered = fixture.run(FROM_UNDERLAY, &encapsulated(PEER_VTEP, &request));
            expect(&delivered, Walk::MeshDelivered);
            <[u8; 4]>::try_from(&delivered.packet[26..30]).expect("an address")
        };
        send(SYN);
        let seen = IpAddr::from(send(ACK));
        let message = message(TCP, [TARGET, CLIENT_PORT], ACK);
        let answer = between(
            (SERVER_MAC, GATEWAY_MAC),
            family.server,
            seen,
            TCP,
            &message,
        );
        expect(&fixture.run(FROM_CONTAINER, &answer), Walk::MeshReplied);
        seen
    };
    assert_ne!(open(&mut fixture, client), client);
    let mut flows: HashMap<_, FlowKey, Flow> = fixture.map(abi::map::FLOW);
    let mut entries = flows.iter().map(|entry| entry.expect("an entry"));
    let (mut key, flow) = entries
        .find(|(_, it)| it.kind == FLOW_REVERSE)
        .expect("a reverse entry");
    // These ports can replace a client's own.
    for port in 1024..32_768_u16 {
        key.destination_port = port.to_be_bytes();
        flows.insert(key, flow, 0).expect("insert");
    }

    assert_eq!(open(&mut fixture, [127, 0, 0, 1].into()), client);
}
