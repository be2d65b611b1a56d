//! Single faults.

use super::*;

#[test]
fn three_rotations_leave_no_state_of_an_old_key() {
    let mut simulation = Simulation::new(2);
    simulation.converge();
    let mut earlier = Vec::new();
    for _ in 0..4 {
        earlier.push(simulation.nodes[0].kernel().states.clone());
        simulation.rings[0] += 1;
        simulation.converge();
    }

    let present = simulation.nodes[0].kernel().states.clone();

    assert!(earlier[0].keys().all(|old| !present.contains_key(old)));
    assert!(present.len() >= 2);
}

#[test]
fn a_node_that_was_away_for_three_rotations_agrees_on_new_keys_by_itself() {
    let mut simulation = Simulation::new(2);
    simulation.converge();
    let before = simulation.encrypting_spi(0, 1);
    // Node 1 receives nothing, and node 0 has dropped all keys that node 1 knows.
    for _ in 0..4 {
        simulation.rings[0] += 1;
        simulation.record_loss(0);
        simulation.update_ring(0);
        simulation.messages.clear();
        simulation.now += Duration::from_hours(12);
    }
    assert_eq!(
        simulation.encrypting_spi(0, 1),
        None,
        "an old key is still in use"
    );

    simulation.converge();

    assert!(simulation.encrypting_spi(0, 1).is_some());
    assert_ne!(simulation.encrypting_spi(0, 1), before);
    assert!(simulation.encrypting_spi(1, 0).is_some());
}

#[test]
fn a_node_with_a_new_address_agrees_on_new_keys() {
    let mut simulation = Simulation::new(2);
    simulation.converge();
    let before = simulation.encrypting_spi(0, 1);

    simulation.addresses[0] = address(99);
    for index in [1, 0] {
        simulation.record_loss(index);
    }
    for index in [0, 1] {
        simulation.restart(index, false);
    }
    simulation.converge();

    assert!(simulation.is_converged());
    assert_ne!(simulation.encrypting_spi(0, 1), before);
    for node in &mut simulation.nodes {
        assert_eq!(node.audit().unwrap(), []);
    }
}

#[test]
fn nothing_reaches_the_kernel_that_the_disk_did_not_take() {
    let mut simulation = Simulation::new(2);
    while let Some((from, to, message)) = simulation.messages.pop() {
        simulation.nodes[to].hear(node(from), &message.keys, simulation.now);
    }

    let failed = simulation.nodes[1].turn(simulation.now, |_kept| Err(io::Error::other("full")));

    assert!(matches!(failed, Err(XfrmControllerError::Disk(_))));
    assert!(simulation.nodes[1].kernel().states.is_empty());
    simulation.turn(1);
    assert!(!simulation.nodes[1].kernel().states.is_empty());
}

#[test]
fn an_spi_that_is_taken_is_left_alone_and_another_is_agreed_on() {
    let mut simulation = Simulation::new(2);
    let (_, _, message) = simulation
        .messages
        .iter()
        .find(|(from, ..)| *from == 0)
        .unwrap();
    let schedule = Schedule::new("test", ring(3));
    let material = schedule.material(node(0), node(1), message.keys.offered.unwrap());
    let taken = StateId {
        destination: address(1),
        spi: material.unwrap().spi,
    };
    let foreign = crate::xfrm::StateInfo {
        udp: None,
        source: address(0),
        mark: None,
    };
    simulation.nodes[1].kernel().states.insert(taken, foreign);

    simulation.converge();

    assert_ne!(simulation.encrypting_spi(0, 1), Some(taken.spi));
    assert!(simulation.encrypting_spi(0, 1).is_some());
}

#[test]
fn all_our_states_and_policies_can_be_removed() {
    let mut simulation = Simulation::new(2);
    simulation.converge();
    let kernel = simulation.nodes[0].kernel();
    assert!(!kernel.states.is_empty());

    let gone = clear(kernel).unwrap();

    assert!(gone >= 4);
    assert!(kernel.states.is_empty() && kernel.policies.is_empty());
}

#[test]
fn drift_is_reported_once_and_repaired() {
    let mut simulation = Simulation::new(2);
    simulation.converge();
    simulation.nodes[0].kernel().policies.clear();

    let drift = simulation.nodes[0].audit().unwrap();
    simulation.turn(0);

    assert_eq!(drift.len(), 3, "{drift:?}");
    assert_eq!(simulation.nodes[0].kernel().policies.len(), 3);
    assert_eq!(simulation.nodes[0].audit().unwrap(), []);
}

#[test]
fn a_node_that_misses_a_rotation_keeps_using_the_keys_it_has() {
    let mut simulation = Simulation::new(3);
    simulation.converge();
    // Node 1 does not get the new ring; the others encrypt with a key that is new to them and known to node 1.
    simulation.rings[0] += 1;
    simulation.update_ring(0);
    simulation.update_ring(2);

    simulation.advance(600);

    assert!(!simulation.is_converged());
    for (from, to) in simulation.directions() {
        assert!(
            simulation.encrypting_spi(from, to).is_some(),
            "{from} to {to}"
        );
    }
    simulation.converge();
    assert!(simulation.is_converged());
}
