//! What copies of the state leave out because Docker Swarm has it.

use overlay_model::ClusterService;

use super::world::{World, give_back, lease_address, net, network_spec, service, service_spec};
use crate::state::{Change, ServiceEdit, ViewDelta};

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
