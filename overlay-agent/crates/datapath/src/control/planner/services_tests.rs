use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
};

use overlay_model::{
    Balanced, Claim, ClusterNetwork, ClusterService, ClusterView, Lease, NodeId, OverlayAddress,
    PublishMode, ServiceChange, ServiceId, TaskState, Vni,
};

use super::{
    Cluster, OwnTask,
    testing::{claim, id, member, network, port, service},
};

fn vni(number: u32) -> Vni {
    Vni::try_from(4096 + number).unwrap()
}

fn node(number: u8) -> NodeId {
    NodeId::from_random(number.into())
}

fn place(network: u32, last: u8) -> OverlayAddress {
    OverlayAddress {
        vni: vni(network),
        address: IpAddr::from([10, u8::try_from(network).unwrap(), 0, last]),
    }
}

fn view(services: u128) -> ClusterView {
    let network = |number: u32| ClusterNetwork {
        ingress: number == 0,
        ..network(
            &format!("net{number}"),
            vni(number),
            &format!("10.{number}.0.0/16"),
        )
    };
    let service = |number: u128| service(number, vni(1), &format!("10.1.1.{number}"));
    ClusterView {
        index: 1,
        members: (1..=4)
            .map(|number| (node(number), member(number)))
            .collect(),
        networks: (0..=2)
            .map(|number| (vni(number), network(number)))
            .collect(),
        services: (1..=services)
            .map(|number| (id(number), Arc::new(service(number))))
            .collect(),
        ..ClusterView::default()
    }
}

fn service_of(view: &mut ClusterView, number: u128) -> &mut ClusterService {
    Arc::make_mut(view.services.get_mut(&id(number)).unwrap())
}

/// Node 1, on which network 1 exists; everything so far is taken.
fn cluster(view: ClusterView) -> Cluster {
    let mut cluster = Cluster::new(node(1), Arc::new(view));
    cluster.set_present(BTreeSet::from([vni(1)]));
    cluster.take_services();
    cluster
}

fn task(place: OverlayAddress, service: u128, state: TaskState) -> Claim {
    claim(place.vni, place.address, Some((id(service), state)))
}

fn announce(
    cluster: &mut Cluster,
    place: OverlayAddress,
    from: u8,
    service: u128,
    state: TaskState,
) {
    cluster.claim(place, Some((node(from), task(place, service, state))));
}

fn only(mut changes: Vec<ServiceChange>) -> Balanced {
    assert_eq!(changes.len(), 1, "{changes:?}");
    changes.remove(0).1.expect("it is balanced here")
}

fn ids(changes: &[ServiceChange]) -> Vec<ServiceId> {
    changes.iter().map(|(id, _)| *id).collect()
}

#[test]
fn an_encrypted_ingress_with_the_same_vni_encrypts_the_ports() {
    let mut view = view(1);
    service_of(&mut view, 1).ports = [port(PublishMode::Ingress)].into();
    let mut cluster = cluster(view.clone());

    view.networks.get_mut(&vni(0)).unwrap().encrypted = true;
    cluster.set_view(Arc::new(view));

    assert!(only(cluster.take_services()).is_encrypted);
}

#[test]
fn one_claim_concerns_one_service() {
    let mut cluster = cluster(view(3));

    announce(&mut cluster, place(1, 9), 2, 2, TaskState::Running);
    let changes = cluster.take_services();
    assert_eq!(ids(&changes), [id(2)]);
    let task = only(changes).tasks[&place(1, 9)];
    assert_eq!(task.node, Some(IpAddr::from([192, 0, 2, 2])));
    assert!(task.is_open);

    announce(&mut cluster, place(1, 9), 2, 2, TaskState::Running);
    assert_eq!(cluster.take_services(), [], "nothing new");
    announce(&mut cluster, place(1, 9), 2, 3, TaskState::Running);
    assert_eq!(ids(&cluster.take_services()), [id(2), id(3)], "it moved");
    cluster.claim(place(1, 9), None);
    assert!(only(cluster.take_services()).tasks.is_empty());
}

#[test]
fn only_running_tasks_are_open() {
    let mut cluster = cluster(view(1));
    announce(&mut cluster, place(1, 8), 2, 1, TaskState::Running);
    for state in [
        TaskState::Starting,
        TaskState::Unhealthy,
        TaskState::Draining,
    ] {
        announce(&mut cluster, place(1, 9), 2, 1, state);

        let tasks = only(cluster.take_services()).tasks;

        assert!(tasks[&place(1, 8)].is_open);
        assert!(!tasks[&place(1, 9)].is_open, "{state:?}");
    }
}

#[test]
fn dockers_last_task_serves_until_another_runs() {
    for label in [ClusterService::OF_DOCKER, ClusterService::MOVING] {
        let mut view = view(1);
        service_of(&mut view, 1)
            .labels
            .insert(label.to_owned(), String::new());
        let mut cluster = cluster(view);

        announce(&mut cluster, place(1, 9), 2, 1, TaskState::Draining);
        for (next, is_open) in [(TaskState::Starting, true), (TaskState::Running, false)] {
            announce(&mut cluster, place(1, 8), 2, 1, next);
            assert_eq!(
                only(cluster.take_services()).tasks[&place(1, 9)].is_open,
                is_open
            );
        }
    }
}

#[test]
fn ports_of_a_moving_service_are_left_to_docker_until_a_task_is_known_to_run() {
    let (mut view, port) = (view(1), port(PublishMode::Ingress));
    let service = service_of(&mut view, 1);
    let label = ClusterService::ports_label([port.clone()].into_iter());
    service
        .labels
        .insert(ClusterService::MOVING.to_owned(), label);
    service.ports = [port].into();
    let mut cluster = cluster(view);

    let states = [TaskState::Starting, TaskState::Running, TaskState::Draining];
    let found = states.map(|state| {
        announce(&mut cluster, place(1, 9), 2, 1, state);
        let balanced = only(cluster.take_services());
        (balanced.ports.len(), balanced.yielded.len())
    });

    assert_eq!(found, [(0, 0), (1, 0), (1, 1)]);
}

#[test]
fn a_suspect_gets_no_new_flows_unless_nobody_else_is_there() {
    let mut cluster = cluster(view(1));
    announce(&mut cluster, place(1, 8), 2, 1, TaskState::Running);
    announce(&mut cluster, place(1, 9), 3, 1, TaskState::Running);
    cluster.take_services();

    cluster.set_suspects(BTreeSet::from([node(2)]));
    let tasks = only(cluster.take_services()).tasks;
    assert_eq!(
        (tasks[&place(1, 8)].is_open, tasks[&place(1, 9)].is_open),
        (false, true)
    );

    cluster.set_suspects(BTreeSet::from([node(2), node(3)]));
    let tasks = only(cluster.take_services()).tasks;
    assert!(tasks.values().all(|task| task.is_open));

    cluster.set_failed(BTreeSet::from([node(3)]));
    let tasks = only(cluster.take_services()).tasks;
    assert!(tasks.values().map(|task| task.is_open).eq([true, false]));
    assert_eq!(cluster.servers(), BTreeSet::from([node(2)]));

    cluster.set_failed(BTreeSet::from([node(2), node(3)]));
    let tasks = only(cluster.take_services()).tasks;
    assert!(tasks.values().all(|task| task.is_open));
}

#[test]
fn a_service_of_a_network_that_is_not_here_is_balanced_only_for_its_ports() {
    let mut view = view(2);
    for number in [1, 2] {
        let service = service_of(&mut view, number);
        service.networks = BTreeMap::from([
            (vni(0), vec![IpAddr::from([10, 0, 1, 1])]),
            (vni(2), vec![IpAddr::from([10, 2, 1, 1])]),
        ]);
    }
    let published = service_of(&mut view, 2);
    published.ports = BTreeSet::from([port(PublishMode::Ingress)]);
    let mut cluster = Cluster::new(node(1), Arc::new(view));
    cluster.set_present(BTreeSet::from([vni(1)]));
    for number in [1, 2] {
        announce(&mut cluster, place(2, 9), 2, number, TaskState::Running);
    }

    let changes = cluster.take_services();

    assert_eq!(
        cluster.published(),
        BTreeSet::from([vni(2)]),
        "not the one for this alone"
    );
    assert_eq!(changes[0], (id(1), None));
    let balanced = changes[1].1.clone().unwrap();
    assert!(balanced.vips.is_empty());
    assert_eq!(balanced.port_network, Some(vni(2)));
    assert_eq!(balanced.tasks.len(), 1);
    assert_eq!(cluster.ingress(), Some(vni(0)));
}

#[test]
fn a_host_port_is_answered_only_where_a_task_is() {
    let mut view = view(1);
    let service = service_of(&mut view, 1);
    service.ports = BTreeSet::from([port(PublishMode::Host)]);
    let mut cluster = Cluster::new(node(1), Arc::new(view));
    cluster.set_present(BTreeSet::from([vni(1)]));

    announce(&mut cluster, place(1, 9), 2, 1, TaskState::Running);

    let balanced = only(cluster.take_services());
    assert!(balanced.ports.is_empty());
    assert!(cluster.published().is_empty());
}

#[test]
fn a_view_touches_what_it_changes() {
    let mut cluster = cluster(view(3));

    let mut next = view(2);
    next.index = 2;
    service_of(&mut next, 2).direct_return = true;
    cluster.set_view(Arc::new(next));

    let changes = cluster.take_services();
    assert_eq!(ids(&changes), [id(2), id(3)]);
    assert_eq!(changes[1].1, None, "it is gone");
}

#[test]
fn a_network_that_a_service_leaves_keeps_its_address_for_what_was_begun() {
    let mut cluster = cluster(view(1));
    announce(&mut cluster, place(1, 9), 2, 1, TaskState::Running);
    cluster.take_services();
    let mut moved = view(2);
    moved.index = 2;
    let service = service_of(&mut moved, 1);
    service.networks = BTreeMap::from([(vni(2), vec![IpAddr::from([10, 2, 1, 1])])]);
    let vip = place(1, 1);
    let vip = OverlayAddress {
        address: IpAddr::from([10, 1, 1, 1]),
        ..vip
    };

    cluster.set_view(Arc::new(moved.clone()));
    let left = cluster.take_services().remove(0).1.unwrap();
    assert_eq!(left.vips, BTreeSet::from([vip]));
    assert!(!left.tasks[&place(1, 9)].is_open, "nothing new there");

    // Another service is given the address.
    let mut given = moved.clone();
    given.index = 3;
    let other = service_of(&mut given, 2);
    other.networks = BTreeMap::from([(vni(1), vec![vip.address])]);
    let mut reassigned = cluster.clone();
    reassigned.set_view(Arc::new(given));
    let changes = reassigned.take_services();
    assert_eq!(changes[0], (id(1), None));
    assert_eq!(changes[1].1.as_ref().unwrap().vips, BTreeSet::from([vip]));

    // The task has gone.
    cluster.claim(place(1, 9), None);
    assert_eq!(cluster.take_services(), [(id(1), None)]);

    // It comes back before that.
    let mut back = view(1);
    back.index = 4;
    reassigned.set_view(Arc::new(back));
    let changes = reassigned.take_services();
    let one = changes[0].1.as_ref().unwrap();
    assert!(one.tasks[&place(1, 9)].is_open);
}

#[test]
fn behind_a_published_port_tasks_drain_in_a_network_that_the_service_leaves() {
    let mut before = view(1);
    let service = service_of(&mut before, 1);
    service.networks = BTreeMap::from([(vni(2), vec![IpAddr::from([10, 2, 1, 1])])]);
    service.ports = BTreeSet::from([port(PublishMode::Ingress)]);
    let mut after = before.clone();
    after.index = 2;
    let service = service_of(&mut after, 1);
    service.networks = BTreeMap::from([(vni(1), vec![IpAddr::from([10, 1, 1, 1])])]);
    // Neither network exists here.
    let mut cluster = Cluster::new(node(1), Arc::new(before));
    announce(&mut cluster, place(2, 9), 2, 1, TaskState::Running);
    cluster.take_services();

    cluster.set_view(Arc::new(after));
    announce(&mut cluster, place(2, 9), 2, 1, TaskState::Draining);
    let balanced = only(cluster.take_services());
    assert_eq!(balanced.port_network, Some(vni(2)));
    assert!(balanced.tasks[&place(2, 9)].is_open, "no other is known");

    announce(&mut cluster, place(1, 9), 2, 1, TaskState::Running);
    let balanced = only(cluster.take_services());

    assert_eq!(balanced.port_network, Some(vni(1)));
    let open = balanced
        .tasks
        .iter()
        .map(|(place, task)| (place.vni, task.is_open));
    assert!(open.eq([(vni(1), true), (vni(2), false)]));
    assert_eq!(cluster.published(), BTreeSet::from([vni(1), vni(2)]));

    cluster.claim(place(2, 9), None);
    assert_eq!(only(cluster.take_services()).tasks.len(), 1);
    assert_eq!(cluster.published(), BTreeSet::from([vni(1)]));
}

#[test]
fn a_network_that_comes_brings_its_services() {
    let mut cluster = cluster(view(2));
    announce(&mut cluster, place(1, 9), 2, 1, TaskState::Running);
    cluster.take_services();

    cluster.set_present(BTreeSet::new());
    let gone = cluster.take_services();
    assert_eq!(gone, [(id(1), None), (id(2), None)]);
    cluster.set_present(BTreeSet::from([vni(1)]));
    let back = cluster.take_services();

    assert_eq!(back[0].1.as_ref().unwrap().tasks.len(), 1);
}

#[test]
fn a_node_is_a_server_until_its_last_task_that_matters_here_is_gone() {
    let mut cluster = cluster(view(2));
    let servers = |cluster: &mut Cluster| {
        cluster.take_services();
        cluster.servers()
    };
    announce(&mut cluster, place(1, 7), 2, 1, TaskState::Running);
    announce(&mut cluster, place(1, 8), 2, 2, TaskState::Running);
    announce(&mut cluster, place(1, 9), 3, 2, TaskState::Running);
    assert_eq!(servers(&mut cluster), [node(2), node(3)].into());

    cluster.claim(place(1, 8), None);
    cluster.claim(place(1, 9), None);
    assert_eq!(servers(&mut cluster), [node(2)].into());

    cluster.set_present(BTreeSet::new());
    assert!(servers(&mut cluster).is_empty());
}

#[test]
fn ports_of_dockers_services_use_a_network_that_has_running_tasks() {
    let mut view = view(1);
    view.networks.get_mut(&vni(1)).unwrap().internal = true;
    let service = service_of(&mut view, 1);
    service.ports = [port(PublishMode::Ingress)].into();
    service.networks.insert(vni(2), Vec::new());
    service.labels = [(ClusterService::OF_DOCKER.to_owned(), "x".to_owned())].into();
    let mut cluster = cluster(view);
    assert_eq!(cluster.published(), [vni(1), vni(2)].into());

    announce(&mut cluster, place(1, 8), 2, 1, TaskState::Running);
    announce(&mut cluster, place(2, 9), 3, 1, TaskState::Starting);
    assert_eq!(only(cluster.take_services()).port_network, Some(vni(1)));

    announce(&mut cluster, place(2, 9), 3, 1, TaskState::Running);
    let balanced = only(cluster.take_services());
    assert_eq!(balanced.port_network, Some(vni(2)));
    // Connections to the other task go on.
    assert!(balanced.tasks.contains_key(&place(1, 8)));
}

fn with_balance(balance: &str) -> Cluster {
    let mut view = view(1);
    let options = &mut service_of(&mut view, 1).options;
    options.insert(ClusterService::BALANCE.to_owned(), balance.to_owned());
    cluster(view)
}

#[test]
fn with_balance_local_tasks_of_other_nodes_are_open_only_while_none_here_is() {
    for (balance, state, is_other_open) in [
        ("local", TaskState::Running, false),
        ("local", TaskState::Starting, true),
        ("local", TaskState::Unhealthy, true),
        ("local", TaskState::Draining, true),
        ("client", TaskState::Running, true),
    ] {
        let mut cluster = with_balance(balance);
        let other_family = OverlayAddress {
            vni: vni(1),
            address: "fd00::9".parse().unwrap(),
        };
        announce(&mut cluster, place(1, 9), 2, 1, TaskState::Running);
        announce(&mut cluster, other_family, 2, 1, TaskState::Running);
        let own = OwnTask {
            service: id(1),
            stamp: 1,
            state,
        };
        cluster.set_own_task(place(1, 8), Some(own));

        let balanced = only(cluster.take_services());

        let is_open =
            [place(1, 8), place(1, 9), other_family].map(|place| balanced.tasks[&place].is_open);
        assert_eq!(
            is_open,
            [state == TaskState::Running, is_other_open, true],
            "{balance} {state}"
        );
        assert_eq!(balanced.is_by_client, balance == "client");
    }
}

/// Docker's service 1 with a port, and a task on node 2 that has the lease of its address.
fn with_dockers_task() -> (Cluster, ClusterView) {
    let mut view = view(2);
    let service = service_of(&mut view, 1);
    service
        .labels
        .insert(ClusterService::OF_DOCKER.to_owned(), String::new());
    service.ports.insert(port(PublishMode::Ingress));
    view.leases.insert(lease_of(2));
    let mut cluster = cluster(view.clone());
    announce(&mut cluster, place(1, 9), 2, 1, TaskState::Running);
    cluster.take_services();
    (cluster, view)
}

fn lease_of(holder: u8) -> Lease {
    Lease {
        vni: vni(1),
        block: place(1, 9).address.into(),
        node: node(holder),
        index: 1,
    }
}

fn change_of(cluster: &mut Cluster, service: ServiceId) -> Option<Balanced> {
    let mut changes = cluster.take_services().into_iter();
    changes.find(|(id, _)| *id == service)?.1
}

#[test]
fn a_removed_service_keeps_its_tasks_and_whatever_no_other_takes() {
    let (mut cluster, mut view) = with_dockers_task();

    let removed = view.services.remove(&id(1)).unwrap();
    cluster.set_view(Arc::new(view.clone()));
    let kept = change_of(&mut cluster, id(1)).unwrap();
    assert!(!kept.tasks[&place(1, 9)].is_open);
    assert_eq!((kept.vips.len(), &kept.yielded), (1, &removed.ports));

    let next = service_of(&mut view, 2);
    (next.ports, next.networks) = (removed.ports.clone(), removed.networks.clone());
    cluster.set_view(Arc::new(view.clone()));
    let kept = change_of(&mut cluster, id(1)).unwrap();
    assert_eq!(
        (kept.tasks.len(), kept.vips.len(), kept.ports.len()),
        (1, 0, 0)
    );
    view.services.clear();
    cluster.set_view(Arc::new(view));
    assert_eq!(change_of(&mut cluster, id(1)).unwrap().ports, removed.ports);
    assert_eq!(cluster.take_ended_services(), []);

    cluster.claim(place(1, 9), None);
    assert!(cluster.take_services().contains(&(id(1), None)));
    assert_eq!(cluster.take_ended_services(), [id(1)]);
}

#[test]
fn an_address_refuses_from_the_end_of_its_lease_until_its_next_use() {
    for is_leased_first in [true, false] {
        let (mut cluster, mut view) = with_dockers_task();
        cluster.claim(place(1, 9), None);
        assert_eq!(change_of(&mut cluster, ServiceId::RELEASED), None);

        view.leases.clear();
        cluster.set_view(Arc::new(view.clone()));
        let released = change_of(&mut cluster, ServiceId::RELEASED).unwrap();
        assert_eq!(released.vips, [place(1, 9)].into());

        if is_leased_first {
            view.leases.insert(lease_of(3));
            cluster.set_view(Arc::new(view));
        } else {
            announce(&mut cluster, place(1, 9), 3, 1, TaskState::Starting);
        }
        assert!(
            cluster
                .take_services()
                .contains(&(ServiceId::RELEASED, None))
        );
    }
}

#[test]
fn the_address_of_a_node_that_has_failed_or_left_does_not_refuse() {
    for has_failed in [true, false] {
        let (mut cluster, mut view) = with_dockers_task();
        cluster.claim(place(1, 9), None);

        view.leases.clear();
        if has_failed {
            cluster.set_failed([node(2)].into());
        } else {
            view.members.remove(&node(2));
        }
        cluster.set_view(Arc::new(view));

        assert_eq!(change_of(&mut cluster, ServiceId::RELEASED), None);
    }
}
