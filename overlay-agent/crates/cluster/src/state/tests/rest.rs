//! Addresses rest after a service or a node had them.

use std::net::IpAddr;

use overlay_model::Vni;

use super::{
    super::{Change, Command, Family, Reply, State, leases::policy},
    world::{self, World, address, lease, service, service_spec},
};

/// Applies a change as a leader proposes it.
fn lead(world: &mut World, change: Change) -> Reply {
    let vips = world.state.rested_vips(&change, world.now);
    let rested = world.state.rested_lease(&change, world.now);
    let change = rested.unwrap_or(change);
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
    world.now += policy::REST;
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
    assert_eq!(world.state.last_preference(), world.index);
    assert_ne!(taken, [address("10.1.0.9")]);
}
