//! A change that was reported as failed is not made later.

use std::time::Duration;

use overlay_model::NetworkId;
use tokio::time::sleep;

use super::{
    swarm::of_three,
    world::{World, ask},
};
use crate::{
    manager::ManagerRequest,
    state::{Change, CreateNetwork},
};

/// Host `asking` fails to create a network while these hosts are cut off.
async fn fails_for_good(world: &World, asking: u64, cut: &[u64]) {
    let node = world.node(asking).unwrap();
    let create = |name| {
        let spec = CreateNetwork::new(NetworkId::from_random(rand::random()), name);
        ask(
            &node,
            ManagerRequest::Change(Box::new(Change::CreateNetwork(Box::new(spec)))),
        )
    };
    // The next request finds an open connection.
    create("before").await.unwrap();
    for number in cut {
        world.lab.cable(*number, false);
    }

    create("failed").await.unwrap_err();

    for number in cut {
        world.lab.cable(*number, true);
    }
    sleep(Duration::from_secs(30)).await;
    let view = world.converged().await.unwrap();
    assert!(view.network("before").is_some());
    assert!(view.network("failed").is_none());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_arrives_after_its_deadline_is_not_executed() {
    let mut world = World::new();
    world.host(1);
    world.host(2);
    world.init(1).await;
    world.join(2, overlay_model::Role::Worker).await.unwrap();
    let worker = world.node(2).unwrap();
    let leave = ManagerRequest::Leave { force: true };
    worker.client().sealed_backup(0).await.unwrap();
    world.lab.cable(2, false);

    ask(&worker, leave).await.unwrap_err();

    world.lab.cable(2, true);
    sleep(Duration::from_secs(30)).await;
    let view = world.converged().await.unwrap();
    assert!(view.members.contains_key(&worker.id()));
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_has_just_lost_its_majority_leaves_nothing_in_its_log() {
    let world = of_three().await;
    fails_for_good(&world, 1, &[2, 3]).await;
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn the_request_of_a_manager_that_was_cut_off_is_not_executed_at_its_return() {
    let world = of_three().await;
    fails_for_good(&world, 2, &[2]).await;
    world.end().await;
}
