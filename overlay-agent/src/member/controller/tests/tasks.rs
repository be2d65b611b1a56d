//! Tasks of services.

use super::{super::paused::PAUSE_TIME, *};

/// The endpoint of this number as a task.
fn own_task(number: u8) -> Attachment {
    Attachment {
        service: Some(services::id(1)),
        ..attachment(number)
    }
}

fn with_service(mut view: ClusterView, service: ClusterService) -> ClusterView {
    view.services.insert(service.id, Arc::new(service));
    view
}

fn remote(address: &str, node: u8, state: TaskState) -> (OverlayAddress, Option<(NodeId, Claim)>) {
    let claim = services::claim(blue(), ip(address), Some((services::id(1), state)));
    (place(address), Some((id(node), claim)))
}

#[tokio::test(start_paused = true)]
async fn tasks_are_announced_and_balanced_and_their_nodes_watched() {
    let view = with_service(view(5), services::service(1, blue(), "10.1.0.250"));
    let world = World::new(view, &[own_task(1)]);
    world.run_until_idle().await;
    assert_eq!(
        world.announce.take(),
        ["subscribe 4096", "claim 4096 10.1.0.2 for c1 by 0, Running"]
    );

    world.send(SwarmEvent::Claims(vec![remote(
        "10.1.0.9",
        2,
        TaskState::Running,
    )]));
    world.run_until_idle().await;

    let (_, balanced) = world.owner.lock().balanced.pop().unwrap();
    let balanced = balanced.unwrap();
    assert_eq!(balanced.vips, BTreeSet::from([place("10.1.0.250")]));
    let nodes: Vec<_> = balanced.tasks.values().map(|task| task.node).collect();
    assert_eq!(nodes, [None, Some(ip("192.0.2.2"))]);
    assert_eq!(world.announce.take(), ["watch 1"]);

    world.send(SwarmEvent::Suspects(BTreeSet::from([id(2)])));
    world.run_until_idle().await;
    let (_, balanced) = world.owner.lock().balanced.pop().unwrap();
    assert!(!balanced.unwrap().tasks[&place("10.1.0.9")].is_open);
}

fn of_docker(ending: &str) -> ClusterService {
    let labels = [
        (ClusterService::OF_DOCKER, "s"),
        (ClusterService::ENDING, ending),
    ];
    ClusterService {
        labels: labels
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        ..services::service(1, blue(), "10.1.0.250")
    }
}

/// A service has a task here, and the task `t2` on node 2, which has just failed.
fn with_failed_node(service: ClusterService) -> World {
    let world = World::new(with_service(view(5), service), &[own_task(1)]);
    let (place, mut winner) = remote("10.1.0.9", 2, TaskState::Running);
    winner.as_mut().unwrap().1.name = "web.2.t2".to_owned();
    world.send(SwarmEvent::Claims(vec![(place, winner)]));
    world.send(SwarmEvent::Failed(BTreeSet::from([id(2)])));
    world.send(SwarmEvent::Claims(vec![(place, None)]));
    world
}

/// Whether each task of the service gets new connections.
async fn open_tasks(world: &World) -> Vec<bool> {
    world.run_until_idle().await;
    let mut changes = world.owner.lock().balanced.clone();
    changes.retain(|(id, _)| *id != overlay_model::ServiceId::RELEASED);
    let (_, balanced) = changes.pop().unwrap();
    balanced
        .unwrap()
        .tasks
        .values()
        .map(|it| it.is_open)
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_failed_node_keeps_its_open_connections_for_a_while() {
    let world = with_failed_node(services::service(1, blue(), "10.1.0.250"));

    assert_eq!(open_tasks(&world).await, [true, false]);
    time::sleep(PAUSE_TIME).await;
    assert_eq!(open_tasks(&world).await, [true]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_node_keeps_its_open_connections_as_long_as_docker_keeps_the_task() {
    let world = with_failed_node(of_docker(""));

    time::sleep(4 * PAUSE_TIME).await;
    assert_eq!(open_tasks(&world).await, [true, false]);
    world.send(SwarmEvent::View(Arc::new(with_service(
        view(6),
        of_docker("t2"),
    ))));
    assert_eq!(open_tasks(&world).await, [true]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_returns_has_the_tasks_that_it_claims_again() {
    let back = remote("10.1.0.9", 2, TaskState::Running);
    for (claims, expected) in [(vec![back], &[true, true][..]), (Vec::new(), &[true])] {
        let world = with_failed_node(of_docker(""));

        world.send(SwarmEvent::Failed(BTreeSet::new()));
        world.send(SwarmEvent::Claims(claims));

        assert_eq!(open_tasks(&world).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_docker_has_given_up_serves_only_while_it_is_healthy() {
    let task = Attachment {
        name: "web.1.t1".to_owned(),
        ..own_task(1)
    };
    let world = World::new(with_service(view(5), of_docker("")), &[task]);
    let announced = || world.announce.take().pop().unwrap();

    world.send(SwarmEvent::View(Arc::new(with_service(
        view(6),
        of_docker("t1"),
    ))));
    assert_eq!(open_tasks(&world).await, [true]);
    assert!(announced().ends_with("Draining"));
    world.handle.report(own_task(1).id, TaskState::Unhealthy);
    assert_eq!(open_tasks(&world).await, [false]);
}

#[tokio::test(start_paused = true)]
async fn a_task_is_announced_as_its_check_says_and_as_draining_before_it_goes() {
    let mut service = services::service(1, blue(), "10.1.0.250");
    service.health = Some(services::tcp_check());
    let world = World::new(with_service(view(5), service), &[]);
    world.run_until_idle().await;
    let endpoint = Arc::new(own_task(1));
    world.send(SwarmEvent::Attached(Arc::clone(&endpoint)));
    world.run_until_idle().await;
    let announced = world.announce.take();
    assert_eq!(announced[1], "claim 4096 10.1.0.2 for c1 by 0, Starting");

    world.send(SwarmEvent::Checked(endpoint.id.clone(), TaskState::Running));
    world.run_until_idle().await;
    world.send(SwarmEvent::Checked(
        endpoint.id.clone(),
        TaskState::Unhealthy,
    ));
    world.run_until_idle().await;
    world.handle.drain(vec![endpoint.id.clone()]).await.unwrap();

    assert_eq!(
        world.announce.take(),
        [
            "claim 4096 10.1.0.2 for c1 by 0, Running",
            "claim 4096 10.1.0.2 for c1 by 0, Unhealthy",
            "claim 4096 10.1.0.2 for c1 by 0, Draining",
        ]
    );
    world.send(SwarmEvent::Detached(endpoint));
    world.run_until_idle().await;
    assert_eq!(
        world.announce.take(),
        ["withdraw 4096 10.1.0.2", "unsubscribe 4096"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_task_that_serves_goes_on_when_its_service_gets_a_check() {
    let unchecked = services::service(1, blue(), "10.1.0.250");
    let world = World::new(with_service(view(5), unchecked.clone()), &[own_task(1)]);
    world.run_until_idle().await;
    world.announce.take();

    let mut checked = unchecked;
    checked.health = Some(services::tcp_check());
    world.send(SwarmEvent::View(Arc::new(with_service(view(6), checked))));
    world.send(SwarmEvent::Attached(Arc::new(own_task(2))));
    world.run_until_idle().await;

    assert_eq!(
        world.announce.take(),
        ["claim 4096 10.1.0.3 for c2 by 0, Starting"],
        "a new one has to prove itself"
    );
}

#[tokio::test(start_paused = true)]
async fn claims_behind_published_ports_are_wanted_where_the_network_is_not() {
    let mut service = services::service(1, blue(), "10.1.0.250");
    service.ports = BTreeSet::from([services::port(PublishMode::Ingress)]);
    let world = World::new(with_service(view(5), service), &[]);
    world.run_until_idle().await;

    assert_eq!(world.announce.take(), ["subscribe 4096"]);
    assert!(
        world.plan().desired.networks.is_empty(),
        "its packets are not for this node"
    );

    world.send(SwarmEvent::View(Arc::new(view(6))));
    world.run_until_idle().await;
    assert_eq!(world.announce.take(), ["unsubscribe 4096"]);
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_has_no_tasks_for_new_flows() {
    let view = with_service(view(5), services::service(1, blue(), "10.1.0.250"));
    let world = World::new(view.clone(), &[own_task(1)]);
    world.run_until_idle().await;
    world.announce.take();

    let mut drained = ClusterView { index: 6, ..view };
    drained.members.get_mut(&id(1)).unwrap().availability = Availability::Drain;
    world.send(SwarmEvent::View(Arc::new(drained)));
    world.run_until_idle().await;

    assert_eq!(
        world.announce.take(),
        ["claim 4096 10.1.0.2 for c1 by 0, Draining"]
    );
    time::sleep(Duration::from_secs(11)).await;
    world.run_until_idle().await;
    assert!(world.owner.lock().has_forgotten_inherited);
}

#[tokio::test(start_paused = true)]
async fn a_task_joins_only_networks_of_its_service() {
    let view = with_service(view(5), services::service(1, blue(), "10.1.0.250"));
    let world = World::new(view, &[]);

    assert!(
        world
            .handle
            .admit("blue", Some(services::id(1)))
            .await
            .is_ok()
    );
    let elsewhere = world.handle.admit("tasks", Some(services::id(1))).await;
    let refused = elsewhere.unwrap_err().error;
    assert!(
        refused.ends_with("is not attached to network tasks"),
        "{refused}"
    );
}
