//! Which flows are stored, and how long they count.

use aya::maps::{Array, PerCpuArray};
use overlay_common::{
    abi::map,
    flow::{
        FLOW_FORWARD,
        progress::{self, ConnState},
        quota::Pending,
    },
};

use super::*;
use crate::fixture::Outcome;

fn tcp_to(family: &Family, vip: IpAddr, port: u16, flags: u8) -> Vec<u8> {
    from_client(family, vip, 6, &tcp([port, 80], flags, &[]))
}

fn tcp_back(family: &Family, port: u16, flags: u8) -> Vec<u8> {
    let macs = (REMOTE_MAC, CLIENT_MAC);
    let answer = tcp([80, port], flags, &[]);
    encapsulated(&between(macs, family.remote, family.client, 6, &answer))
}

/// That of the connection from this port to a VIP.
fn conn_state(fixture: &mut Fixture, port: u16) -> Option<ConnState> {
    let flows = fixture.flows();
    let mut forward = flows.iter().filter(|(_, flow)| flow.kind == FLOW_FORWARD);
    let (key, flow) = forward.find(|(key, _)| key.source_port == port.to_be_bytes())?;
    Some(progress::conn_state(
        flow.state,
        flows[&flow.reverse_key(key)].state,
    ))
}

fn connect(fixture: &mut Fixture, family: &Family, port: u16) -> Outcome {
    let first = fixture.run(FROM_CONTAINER, &tcp_to(family, family.far, port, SYN));
    if first.walks == [(Walk::Balanced, 1)] {
        fixture.run(FROM_UNDERLAY, &tcp_back(family, port, SYN_ACK));
        fixture.run(FROM_CONTAINER, &tcp_to(family, family.far, port, ACK));
    }
    first
}

#[test]
fn each_direction_closes_by_itself_with_and_without_the_cache() {
    for (family, mut fixture) in families()
        .into_iter()
        .zip([Fixture::new(), Fixture::uncached()])
    {
        for port in [4000, 4001] {
            for (is_client, flags, expected) in [
                (true, SYN, ConnState::Opening),
                (false, SYN_ACK, ConnState::Opening),
                (true, ACK, ConnState::Established),
                (true, FIN_ACK, ConnState::HalfClosed),
                (false, ACK, ConnState::HalfClosed),
                (false, FIN_ACK, ConnState::Ended),
                (true, ACK, ConnState::Ended),
            ] {
                if is_client {
                    fixture.run(FROM_CONTAINER, &tcp_to(&family, family.far, port, flags));
                } else {
                    fixture.run(FROM_UNDERLAY, &tcp_back(&family, port, flags));
                }

                assert_eq!(
                    conn_state(&mut fixture, port),
                    Some(expected),
                    "{is_client} {flags}"
                );
            }
        }
    }
}

#[test]
fn floods_and_churn_take_half_of_the_table_and_no_established_connection() {
    let [family, _] = families();
    let mut fixture = Fixture::with_flows(256);
    connect(&mut fixture, &family, 4000);
    connect(&mut fixture, &family, 4001);
    fixture.run(FROM_CONTAINER, &tcp_to(&family, family.far, 4001, FIN_ACK));

    for port in 5000..6000 {
        let first = fixture.run(FROM_CONTAINER, &tcp_to(&family, family.far, port, SYN));
        assert_eq!(first.walks, [(Walk::Balanced, 1)], "{port}");
        fixture.run(FROM_UNDERLAY, &tcp_back(&family, port, SYN_ACK));
    }

    assert_eq!(fixture.flows().len(), 128 + 4);
    assert_eq!(conn_state(&mut fixture, 4000), Some(ConnState::Established));
    assert_eq!(conn_state(&mut fixture, 4001), Some(ConnState::HalfClosed));
}

#[test]
fn churn_fills_the_whole_queue_from_one_cpu_and_then_leaves_the_shared_counter_alone() {
    const QUEUE: u16 = 8192;
    crate::cache::stay_on_this_cpu();
    let [family, _] = families();
    let mut fixture = Fixture::with_flows(4 * u32::from(QUEUE));
    let mut open = |port| {
        fixture.run_uncounted(FROM_CONTAINER, &tcp_to(&family, family.far, port, SYN));
        let counters: Array<_, u32> = fixture.map_unnoticed(map::FLOW_USE);
        counters.get(&0, 0).expect("the count of all entries")
    };

    let mut counts: Vec<u32> = (10_000..10_000 + QUEUE + 1001).map(&mut open).collect();

    let pending: PerCpuArray<_, Pending> = fixture.map_unnoticed(map::FLOW_PENDING);
    let pending = pending.get(&0, 0).expect("what is gathered");
    let pending: i32 = pending.iter().map(|it| i32::from(it[0])).sum();
    let entries = fixture.flows().len() as u32;
    assert_eq!(entries, 2 * u32::from(QUEUE));
    let mut churning = counts.split_off(QUEUE.into());
    churning.dedup();
    assert_eq!(churning, [entries.wrapping_add_signed(-pending)]);
    counts.dedup();
    assert!(counts.len() < usize::from(QUEUE / 16), "{}", counts.len());
}

#[test]
fn a_flow_stays_with_its_task_while_new_ones_go_elsewhere() {
    for family in families() {
        let mut fixture = Fixture::new();
        let packet = from_client(&family, family.near, 17, &udp(4000, 80, &[1; 8]));
        fixture.run(FROM_CONTAINER, &packet);
        fixture.set_slots(family.backend, &[family.backend + 1]);

        let same = fixture.run(FROM_CONTAINER, &packet);
        let other = from_client(&family, family.near, 17, &udp(4001, 80, &[1; 8]));
        let other = fixture.run(FROM_CONTAINER, &other);

        assert_eq!(same.packet.len(), packet.len());
        assert_eq!(other.packet.len(), packet.len() + 50);
    }
}

#[test]
fn a_port_used_again_after_its_connection_has_ended_chooses_anew() {
    let [family, _] = families();
    let mut fixture = Fixture::new();
    for flags in [SYN, RST] {
        fixture.run(FROM_CONTAINER, &tcp_to(&family, family.near, 4000, flags));
    }
    fixture.set_slots(family.backend, &[family.backend + 1]);

    let late = fixture.run(FROM_CONTAINER, &tcp_to(&family, family.near, 4000, ACK));
    let again = fixture.run(FROM_CONTAINER, &tcp_to(&family, family.near, 4000, SYN));

    assert_eq!(late.packet.len(), 54, "still to the first task");
    assert_eq!(again.packet.len(), 104, "to the second one, far away");
}

#[test]
fn a_syn_leaves_a_task_that_has_not_replied_and_is_out_of_the_ring() {
    let [family, _] = families();
    let mut fixture = Fixture::new();
    connect(&mut fixture, &family, 4000);
    fixture.run(FROM_CONTAINER, &tcp_to(&family, family.far, 4001, SYN));
    fixture.set_slots(family.backend + 1, &[family.backend]);

    let [established, unanswered] = [4000, 4001]
        .map(|port| fixture.run(FROM_CONTAINER, &tcp_to(&family, family.far, port, SYN)));

    assert_eq!(established.packet.len(), 104, "still to the task far away");
    assert_eq!(unanswered.packet.len(), 54, "to the task of this node");
}

/// The source port of an encapsulated IPv4 packet.
fn source_port(outcome: &Outcome) -> u16 {
    u16::from_be_bytes([outcome.packet[84], outcome.packet[85]])
}

#[test]
fn a_direct_connection_gets_another_port_if_a_service_has_its_own() {
    let [family, _] = families();
    let mut fixture = Fixture::new();
    connect(&mut fixture, &family, 4000);

    let direct = fixture.run(FROM_CONTAINER, &tcp_to(&family, family.remote, 4000, SYN));
    let answer = fixture.run(
        FROM_UNDERLAY,
        &tcp_back(&family, source_port(&direct), SYN_ACK),
    );
    let next = fixture.run(FROM_CONTAINER, &tcp_to(&family, family.remote, 4000, ACK));
    let balanced = fixture.run(FROM_UNDERLAY, &tcp_back(&family, 4000, ACK));

    let from = |source, flags| {
        between(
            (REMOTE_MAC, CLIENT_MAC),
            source,
            family.client,
            6,
            &tcp([80, 4000], flags, &[]),
        )
    };
    assert_ne!(source_port(&direct), 4000);
    assert_eq!(source_port(&next), source_port(&direct));
    assert_eq!(answer.packet, from(family.remote, SYN_ACK));
    assert_eq!(balanced.packet, from(family.far, ACK));
}

#[test]
fn datagrams_to_a_task_and_to_its_service_keep_apart_in_either_order() {
    let [family, _] = families();
    let mut fixture = Fixture::new();
    for (port, order) in [
        (4000, [family.far, family.remote]),
        (4001, [family.remote, family.far]),
    ] {
        let mut ask = |to| {
            source_port(&fixture.run(
                FROM_CONTAINER,
                &from_client(&family, to, 17, &udp(port, 80, &[1; 8])),
            ))
        };
        let seen = order.map(&mut ask);
        assert_eq!(order.map(&mut ask), seen);
        assert!(seen[0] == port && seen[1] != port, "{seen:?}");

        for (asked, seen) in order.into_iter().zip(seen) {
            let from = |source, port| {
                between(
                    (REMOTE_MAC, CLIENT_MAC),
                    source,
                    family.client,
                    17,
                    &udp(80, port, &[1; 8]),
                )
            };
            let answer = fixture.run(FROM_UNDERLAY, &encapsulated(&from(family.remote, seen)));
            assert_eq!(answer.packet, from(asked, port));
        }
    }
}

#[test]
fn whoever_fills_the_table_is_refused_at_once_and_others_are_not() {
    let [family, other] = families();
    let mut fixture = Fixture::with_flows(100);

    let outcomes: Vec<Outcome> = (4000..4041)
        .map(|port| connect(&mut fixture, &family, port))
        .collect();

    assert_eq!(outcomes[40].walks, [(Walk::Reset, 1)]);
    assert_eq!(outcomes[40].reasons, [(Reason::TableFull, 1)]);
    assert_eq!(fixture.flows().len(), 80);
    assert_eq!(
        connect(&mut fixture, &other, 5000).walks,
        [(Walk::Balanced, 1)]
    );
    for port in 4000..4040 {
        assert_eq!(conn_state(&mut fixture, port), Some(ConnState::Established));
    }
}

#[test]
fn a_udp_flow_moves_at_once_when_its_task_is_gone() {
    for family in families() {
        let mut fixture = Fixture::new();
        let packet = from_client(&family, family.near, 17, &udp(4000, 80, &[1; 8]));
        fixture.run(FROM_CONTAINER, &packet);
        fixture.set_slots(family.backend, &[family.backend + 1]);
        fixture.remove_backend(family.backend);

        let moved = fixture.run(FROM_CONTAINER, &packet);

        assert_eq!(moved.walks, [(Walk::Balanced, 1)]);
        assert_eq!(moved.packet.len(), packet.len() + 50);
        let backends: Vec<u32> = (fixture.flows().values())
            .map(|flow| flow.backend)
            .collect();
        assert_eq!(backends, [family.backend + 1; 2], "the old ones are gone");
    }
}

#[test]
fn slots_of_dead_tasks_are_stepped_over() {
    let [family, _] = families();
    let mut fixture = Fixture::new();
    fixture.set_slots(100, &[77, family.backend, 77]);
    fixture.set_vip(family.near, 100, 3);
    for port in 4000..4050 {
        let outcome = fixture.run(FROM_CONTAINER, &tcp_to(&family, family.near, port, SYN));

        assert_eq!(outcome.walks, [(Walk::Balanced, 1)], "{port}");
    }
}

#[test]
fn two_services_of_one_task_keep_a_clients_flows_apart() {
    let [family, _] = families();
    let mut fixture = Fixture::new();
    fixture.set_vip(family.near, family.backend + 1, 1);

    let ports = [family.near, family.far]
        .map(|vip| source_port(&fixture.run(FROM_CONTAINER, &tcp_to(&family, vip, 4000, SYN))));

    for (vip, port) in [family.near, family.far].into_iter().zip(ports) {
        let answer = fixture.run(FROM_UNDERLAY, &tcp_back(&family, port, SYN_ACK));
        let restored = between(
            (REMOTE_MAC, CLIENT_MAC),
            vip,
            family.client,
            6,
            &tcp([80, 4000], SYN_ACK, &[]),
        );
        assert_eq!(answer.packet, restored);
    }
}
