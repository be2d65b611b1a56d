//! What differs for the networks and services of Docker Swarm.

use overlay_model::ClusterService;

use super::world::{
    INGRESS, World, give_back, id, lease_address, net, network_spec, service, service_spec,
};
use crate::state::{Change, Command, CreateNetwork, ServiceEdit, ViewDelta};

/// Network 1 and service 1 are Docker's, and those with the number 2 are not.
fn world() -> World {
    let mut world = World::with_nodes(2);
    for number in [1, 2] {
        let label = (ClusterService::OF_DOCKER.to_owned(), "id".to_owned());
        let labels = Vec::from_iter((number == 1).then_some(label));
        let mut network = network_spec(number, &format!("net{number}"));
        network.subnets = vec![net(&format!("10.{number}.0.0/24"))];
        network.labels.extend(labels.clone());
        world.create(network);
        let mut spec = service_spec(number, &format!("web{number}"), &[number]);
        spec.labels.extend(labels);
        world.serve(spec);
    }
    world
}

fn label(number: u128, name: &str) -> Change {
    let edit = ServiceEdit {
        add_labels: [(name.to_owned(), "true".to_owned())].into(),
        ..ServiceEdit::default()
    };
    Change::UpdateService {
        service: service(number),
        edit: edit.into(),
    }
}

#[test]
fn only_dockers_tasks_leave_the_copies_as_they_are() {
    let mut world = world();
    for (change, is_about_tasks, can_wait) in [
        (lease_address(2, 1, "10.1.0.99"), true, false),
        (label(1, ClusterService::IDLE), true, true),
        (label(1, ClusterService::ENDING), true, false),
        (give_back(2, 1, &[net("10.1.0.99/32")]), true, true),
        (lease_address(2, 2, "10.2.0.99"), false, false),
        (label(2, ClusterService::IDLE), false, false),
        (label(1, "overlay.allow-from"), false, false),
    ] {
        let (before, said) = (world.state.clone(), format!("{change:?}"));

        world.make(change);

        let [was, is] = [&before, &world.state].map(|it| it.without_tasks().decisions().unwrap());
        assert_eq!(was == is, is_about_tasks, "{said}");
        let settled = if is_about_tasks {
            before.settled()
        } else {
            world.index
        };
        assert_eq!(world.state.settled(), settled, "{said}");
        let mut view = before.view();
        let delta = ViewDelta::between(&view, &world.state.view()).unwrap();
        assert_eq!(
            delta.changes.iter().all(|it| it.is_about_tasks(&view)),
            is_about_tasks,
            "{said}"
        );
        assert_eq!(
            delta.changes.iter().all(|it| it.can_wait(&view)),
            can_wait,
            "{said}"
        );
        delta.apply_to(&mut view).unwrap();
        assert_eq!(view, world.state.view());
    }
}

#[test]
fn a_service_that_is_left_out_leaves_no_trace() {
    let mut world = world();
    let copy = |world: &World| {
        world
            .state
            .without_services(|it| it.name == "new")
            .decisions()
            .unwrap()
    };
    let before = copy(&world);

    world.serve(service_spec(3, "new", &[1]));

    assert_eq!(copy(&world), before);
}

#[test]
fn only_a_network_of_docker_may_have_the_subnet_of_the_ingress_network() {
    let mut world = World::with_ingress(1);
    let ingress = world.state.find_network("ingress").unwrap();
    let subnets = ingress.network.subnets.clone();
    let creating = |spec: &CreateNetwork| {
        let subnets = subnets.clone();
        Change::CreateNetwork(Box::new(CreateNetwork {
            subnets,
            ..spec.clone()
        }))
    };
    let propose = |world: &mut World, change| {
        world.index += 1;
        let command = Command::of_leader(world.index.into(), world.now, change, &world.state);
        world.state.apply(world.index, command)
    };
    let [mut first, mut second] = [1, 2].map(|it| network_spec(it, &format!("net{it}")));
    propose(&mut world, creating(&first)).unwrap_err();
    for spec in [&mut first, &mut second] {
        (spec.labels).insert(ClusterService::OF_DOCKER.to_owned(), "id".to_owned());
    }
    // As in the log of an earlier release.
    world.apply(creating(&first)).unwrap_err();

    propose(&mut world, creating(&first)).unwrap();

    propose(&mut world, creating(&second)).unwrap_err();
    let (network, endpoints) = (id(INGRESS), 0);
    world.make(Change::RemoveNetwork { network, endpoints });
    let successor = CreateNetwork::ingress(id(3), Vec::new());
    propose(&mut world, creating(&successor)).unwrap();
}
