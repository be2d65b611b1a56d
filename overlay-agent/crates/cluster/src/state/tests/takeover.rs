//! One manager continues without the others.

use overlay_model::{Lease, Role};

use super::world::{World, join, node, secret};
use crate::state::{Change, ChangeRefusal, Join, Maintenance, Schedule, State, ViewUpdate};

const LATER: u64 = 1 << 40;

fn managers(state: &State) -> Vec<String> {
    let managers = state.managers();
    managers
        .map(|manager| manager.member.hostname.clone())
        .collect()
}

/// The state with which node 9 continues.
fn taken_over(world: &World, join: Join) -> World {
    World {
        state: world.state.taken_over(LATER, world.now, join).unwrap(),
        index: LATER,
        now: world.now,
    }
}

#[test]
fn a_new_host_becomes_the_only_manager_of_all_that_there_was() {
    let mut world = World::with_nodes(3);
    world.promote(2);
    world.network(1, &["10.1.0.0/24"]);
    let held = world.lease(3, 1).unwrap();
    let before = world.state.view();

    let mut restored = taken_over(&world, join(9, Role::Worker));

    assert_eq!(managers(&restored.state), ["host-9"]);
    let mut view = before.clone();
    let update = restored.state.update_since(before.index);
    assert!(matches!(update, ViewUpdate::Whole(_)));
    update.apply_to(&mut view).unwrap();
    assert_eq!(view.index, LATER);
    assert_eq!(view.members.len(), 4);
    assert_eq!(view.networks, before.networks);
    assert_eq!(view.keys, before.keys, "nobody is cut off");
    assert!(view.leases.contains(&held));
    assert!(restored.lease(3, 1).unwrap().index > LATER);
    assert_eq!(restored.state.cluster_id(), world.state.cluster_id());
}

#[test]
fn it_may_have_the_address_of_a_manager_that_is_lost_even_of_the_only_one() {
    let world = World::with_nodes(2);
    let reborn = Join {
        node: node(9),
        ..join(1, Role::Manager)
    };

    let restored = taken_over(&world, reborn);

    let present = restored.state.view().members;
    assert_eq!(present.into_keys().collect::<Vec<_>>(), [node(2), node(9)]);
}

#[test]
fn a_worker_that_takes_over_stays_who_it_is() {
    let mut world = World::with_nodes(2);
    world.network(1, &["10.1.0.0/24"]);
    let held = world.lease(2, 1).unwrap();

    let restored = taken_over(&world, join(2, Role::Worker));

    assert_eq!(managers(&restored.state), ["host-2"]);
    assert!(restored.state.view().leases.contains(&held));
}

/// The lost managers leased more addresses after the backup, and only the backup is left.
#[test]
fn addresses_that_were_given_since_are_not_given_again() {
    let mut world = World::with_nodes(5);
    world.network(1, &["10.1.0.0/24", "fd00:1::/64"]);
    world.lease(1, 1).unwrap();
    let backup = world.clone();
    let mut since: Vec<Lease> = Vec::new();
    for number in [2, 3, 4, 5, 2, 3] {
        since.push(world.lease(number, 1).unwrap());
    }

    let mut restored = taken_over(&backup, join(9, Role::Manager));
    let mut given: Vec<Lease> = Vec::new();
    for number in [9, 2, 3, 9, 4] {
        given.push(restored.lease(number, 1).unwrap());
    }

    for lease in &since {
        let is_apart = |other: &Lease| {
            !other.block.contains(&lease.block) && !lease.block.contains(&other.block)
        };
        assert!(given.iter().all(is_apart), "{lease:?} in {given:?}");
        let address = lease.block.addr();
        let regained = restored.lease_address(5, 1, &address.to_string());
        assert_eq!(regained.unwrap().block.addr(), address);
    }
    // After a day the rest is free again.
    let schedule = Schedule {
        rotate_keys: u64::MAX,
        retire_keys: u64::MAX,
        reap: 3600,
    };
    let reap = Maintenance::Reap {
        after: 3600,
        at: None,
    };
    let due = |after| {
        restored
            .state
            .due_maintenance(restored.now + after, &schedule)
    };
    assert!(!due(80_000).contains(&reap));
    assert!(due(90_000).contains(&reap));
}

#[test]
fn keys_that_are_made_later_have_numbers_that_no_lost_one_had() {
    let mut world = World::with_nodes(1);
    let mut restored = taken_over(&world, join(9, Role::Manager));
    for byte in 2..20 {
        world.make(Change::RotateKeys {
            secret: secret(byte),
        });
    }
    restored.make(Change::RotateKeys { secret: secret(99) });

    let lost = world.state.view().keys;
    let keys = restored.state.view().keys;
    assert!(keys.keys.last().unwrap().number > lost.keys.last().unwrap().number);
    assert_eq!(keys.keys.len(), 2);
}

#[test]
fn one_that_is_no_node_or_does_not_fit_is_refused() {
    let mut world = World::with_nodes(2);
    let before = world.state.clone();
    assert!(matches!(
        world.state.continue_alone(LATER, node(9)),
        Err(ChangeRefusal::NoNode { .. })
    ));
    assert_eq!(world.state, before);
    let mut empty = State::default();
    assert_eq!(
        empty.continue_alone(LATER, node(1)),
        Err(ChangeRefusal::NoCluster)
    );

    let of_other_family = Join {
        data_path: "2001:db8::9".parse().unwrap(),
        ..join(9, Role::Manager)
    };
    let refused = world.state.taken_over(LATER, world.now, of_other_family);
    assert!(matches!(refused, Err(ChangeRefusal::MixedFamilies { .. })));
}

#[test]
fn a_forced_manager_says_only_what_is_new() {
    let mut world = World::with_nodes(3);
    world.promote(2);
    let heard = world.state.view_index() + 5;

    world.state.continue_alone(LATER, node(2)).unwrap();

    assert_eq!(managers(&world.state), ["host-2"]);
    assert_eq!(world.state.view_index(), LATER);
    let update = world.state.update_since(heard);
    assert!(matches!(update, ViewUpdate::Whole(view) if view.index == LATER));
    world.index = LATER;
    world.promote(1);
}
