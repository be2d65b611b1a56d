//! Operations and failures of a swarm.

use std::time::Duration;

use overlay_model::Role;
use tokio::time::sleep;

use super::world::World;

pub(super) async fn of_three() -> World {
    let mut world = World::new();
    for number in 1..=3 {
        world.host(number);
    }
    world.init(1).await;
    world.join(2, Role::Manager).await.unwrap();
    world.join(3, Role::Manager).await.unwrap();
    world.converged().await.unwrap();
    world
}

#[tokio::test(start_paused = true)]
async fn a_worker_becomes_a_manager_and_a_worker_again() {
    let mut world = World::new();
    world.host(1);
    world.host(2);
    world.init(1).await;
    world.join(2, Role::Worker).await.unwrap();

    for pause in [0, 50, 100, 500, 3_000] {
        world.set_role(2, Role::Manager).await.unwrap();
        sleep(Duration::from_millis(pause)).await;
        world.set_role(2, Role::Worker).await.unwrap();
        let view = world.converged().await.unwrap();
        assert_eq!(view.members.len(), 2);
        world
            .create_network(&format!("after-{pause}"))
            .await
            .unwrap();
    }
    assert!(!world.disk(2).has_log());
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_swarm_that_was_off_for_a_year_comes_back() {
    let mut world = of_three().await;
    world.host(4);
    world.join(4, Role::Worker).await.unwrap();
    world.create_network("precious").await.unwrap();
    for number in 1..=4 {
        world.stop(number).await;
    }
    world.skip(365);

    for number in 1..=4 {
        world.start(number).await;
    }

    let view = world.converged().await.unwrap();
    assert!(view.network("precious").is_some());
    world.create_network("new").await.unwrap();
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn all_managers_may_have_other_addresses_one_after_the_other() {
    let mut world = of_three().await;
    world.host(4);
    world.join(4, Role::Worker).await.unwrap();
    for number in 1..=4 {
        world.relocate(number).await;
        world.converged().await.unwrap();
    }
    world.create_network("new").await.unwrap();
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_change_of_managers_is_finished_after_a_year_off_and_at_other_addresses() {
    let mut world = World::new();
    for number in 1..=2 {
        world.host(number);
    }
    world.init(1).await;
    world.join(2, Role::Worker).await.unwrap();
    world.set_role(2, Role::Manager).await.unwrap();
    // The new manager has no log yet, so the old one still leads.
    world.set_role(1, Role::Worker).await.unwrap();

    world.skip(365);
    world.relocate(1).await;

    let view = world.converged().await.unwrap();
    let role = |number| view.members[&world.id(number).unwrap()].role;
    assert_eq!([role(1), role(2)], [Role::Worker, Role::Manager]);
    world.create_network("new").await.unwrap();
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn nodes_stay_in_the_swarm_when_they_get_each_others_addresses() {
    for are_started_together in [false, true] {
        let mut world = of_three().await;
        world.host(4);
        world.join(4, Role::Worker).await.unwrap();
        let before = world.converged().await.unwrap();
        world.stop(3).await;
        world.stop(4).await;
        world.exchange_addresses([3, 4]);

        world.start(4).await;
        if !are_started_together {
            world.converged().await.unwrap();
        }
        world.start(3).await;

        let after = world.converged().await.unwrap();
        let [manager, worker] = [3, 4].map(|number| world.id(number).unwrap());
        for (node, other) in [(manager, worker), (worker, manager)] {
            assert_eq!(after.members[&node].role, before.members[&node].role);
            let address = before.members[&other].data_path;
            assert_eq!(after.members[&node].data_path, address);
        }
        world.end().await;
    }
}
