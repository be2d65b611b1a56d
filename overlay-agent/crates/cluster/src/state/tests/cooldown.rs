//! Addresses cool down after a service or a node has released them.

use std::net::IpAddr;

use overlay_model::{ClusterService, Vni};

use super::{
    super::{
        Change, Command, CreateNetwork, CreateService, Family, Reply, ServiceEdit, State,
        leases::policy,
    },
    world::{self, World, address, lease, net, network_spec, service, service_spec},
};

/// Applies a change as a leader proposes it.
fn lead(world: &mut World, change: Change) -> Reply {
    let vips = world.state.preferred_vips(&change, world.now);
    let cooled_down = world.state.cooled_down_lease(&change, world.now);
    let change = cooled_down.unwrap_or(change);
    world.index += 1;
    let request = u128::from(world.index) << 64;
    let command = Command::with_vips(request, world.now, change, vips);
    world.state.apply(world.index, command).unwrap()
}

fn serve(world: &mut World, number: u128) -> Vec<IpAddr> {
    let spec = service_spec(number, &format!("s{number}"), &[1]);
    lead(world, Change::CreateService(Box::new(spec)));
    let service = world.state.view().services[&service(number)].clone();
    service.networks.values().flatten().copied().collect()
}

fn remove(world: &mut World, number: u128) {
    let service = service(number);
    lead(world, Change::RemoveService { service });
}

#[test]
fn a_new_service_does_not_get_the_address_of_one_that_just_ended() {
    let mut world = World::with_nodes(1);
    world.network(1, &["10.1.0.0/24", "fd00:1::/64"]);
    let first = serve(&mut world, 1);
    remove(&mut world, 1);

    let second = serve(&mut world, 2);
    remove(&mut world, 2);
    let third = serve(&mut world, 3);
    remove(&mut world, 3);
    world.now += policy::COOLDOWN;
    let fourth = serve(&mut world, 4);

    assert_eq!(first.len(), 2);
    assert!(second.iter().all(|address| !first.contains(address)));
    assert!(
        third
            .iter()
            .all(|address| !first.contains(address) && !second.contains(address))
    );
    assert_eq!(fourth, first);
}

#[test]
fn in_a_full_network_the_address_comes_first_that_has_been_free_for_longest() {
    let mut world = World::with_nodes(1);
    world.network(1, &["10.1.0.0/29"]);
    let all: Vec<_> = (1..=5).map(|number| serve(&mut world, number)).collect();
    for number in [3, 1, 5] {
        remove(&mut world, number);
        world.now += 1;
    }

    let again: Vec<_> = (6..=8).map(|number| serve(&mut world, number)).collect();

    assert_eq!(again, [all[2].clone(), all[0].clone(), all[4].clone()]);
}

#[test]
fn a_single_address_that_a_node_gave_back_rests_but_may_be_requested() {
    let mut world = World::with_nodes(2);
    world.network(1, &["10.1.0.0/28"]);
    let given = |reply: Reply| {
        let Reply::Leases(leases) = reply else {
            panic!("{reply:?}");
        };
        leases[0].block
    };
    let first = given(lead(&mut world, lease(1, 1, &[Family::Ipv4])));
    lead(&mut world, world::give_back(1, 1, &[first]));

    let second = given(lead(&mut world, lease(2, 1, &[Family::Ipv4])));
    let requested = world.lease_address(2, 1, &first.addr().to_string());

    assert_eq!(first.prefix_len(), 32);
    assert_ne!(second, first);
    assert_eq!(requested.unwrap().block, first);
}

#[test]
fn what_a_leader_prefers_is_a_hint_and_survives_a_snapshot() {
    let mut world = World::with_nodes(1);
    let vni: Vni = world.network(1, &["10.1.0.0/24"]);
    let taken = serve(&mut world, 1);
    remove(&mut world, 1);
    let snapshot = serde_json::to_vec(&world.state).unwrap();
    let restored: State = serde_json::from_slice(&snapshot).unwrap();
    assert_eq!(restored, world.state);

    world.index += 1;
    let spec = service_spec(2, "s2", &[1]);
    let preferred = [(vni, vec![address("10.1.0.1"), address("10.1.0.9")])].into();
    let change = Change::CreateService(Box::new(spec));
    let command = Command::with_vips(9, world.now, change, preferred);
    world.state.apply(world.index, command).unwrap();

    let service = world.state.view().services[&service(2)].clone();
    assert_eq!(service.networks[&vni], [address("10.1.0.9")]);
    assert_ne!(taken, [address("10.1.0.9")]);
}

#[test]
fn a_node_does_not_get_the_address_of_a_service_that_just_ended_as_part_of_a_block() {
    let mut world = World::with_nodes(2);
    world.network(1, &["10.1.0.0/24"]);
    let vips: Vec<_> = (1..=6)
        .flat_map(|number| serve(&mut world, number))
        .collect();
    assert_eq!(vips[5], address("10.1.0.4"));
    remove(&mut world, 6);

    for node in [1, 2] {
        lead(&mut world, lease(node, 1, &[Family::Ipv4]));
    }

    let leases = world.state.view().leases;
    let blocks: Vec<_> = leases.iter().map(|lease| lease.block.to_string()).collect();
    assert_eq!(blocks, ["10.1.0.5/32", "10.1.0.248/30"]);
}

/// Every command with preferred addresses costs each manager a snapshot.
#[test]
fn only_an_update_that_gives_a_new_address_prefers_one() {
    let mut world = World::with_nodes(1);
    let vnis = [1, 2].map(|number| world.network(number, &[&format!("10.{number}.0.0/24")]));
    serve(&mut world, 1);
    world.serve(service_spec(2, "s2", &[1, 2]));
    remove(&mut world, 2);
    let networks = |edit| {
        let (service, edit) = (service(1), Box::new(edit));
        let change = Change::UpdateService { service, edit };
        let vips = world.state.preferred_vips(&change, world.now);
        vips.into_keys().collect::<Vec<_>>()
    };

    let labelled = networks(ServiceEdit {
        add_labels: [("tier".to_owned(), "front".to_owned())].into(),
        ..ServiceEdit::default()
    });
    let moved = networks(ServiceEdit {
        add_networks: vec![world::id(2)],
        ..ServiceEdit::default()
    });

    assert_eq!((labelled, moved), (vec![], vec![vnis[1]]));
}

#[test]
fn services_of_dockers_swarm_leave_the_range_of_a_network_to_others() {
    let mut world = World::with_nodes(1);
    let spec = CreateNetwork {
        subnets: vec![net("10.1.0.0/24")],
        ranges: vec![net("10.1.0.192/26")],
        ..network_spec(1, "blue")
    };
    world.create(spec);
    let before = world.state.clone();

    for number in 2..=100 {
        let chosen = format!("10.0.0.{number},10.1.0.{number}");
        let spec = CreateService {
            labels: [(ClusterService::ADDRESSES.to_owned(), chosen)].into(),
            ..service_spec(number, &format!("s{number}"), &[1])
        };
        lead(&mut world, Change::CreateService(Box::new(spec)));
    }
    let vips = world.state.view().services[&service(100)].networks.clone();
    remove(&mut world, 100);
    let leased = world.lease(1, 1).unwrap().block;

    assert_eq!(
        vips.into_values().collect::<Vec<_>>(),
        [[address("10.1.0.100")]]
    );
    world.state = before;
    assert_eq!(leased, world.lease(1, 1).unwrap().block);
}
