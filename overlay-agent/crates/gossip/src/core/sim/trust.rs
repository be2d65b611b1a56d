//! A node is trusted only as far as the managers' leases go, and refutes what is said in its name.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use overlay_model::{
    Claim, ClusterNetwork, ClusterService, EndpointMode, Network, NodeId, ServiceId, TaskClaim,
    TaskState,
};

use super::{
    super::{
        Event, Kind,
        forge::{Fields, Named},
    },
    World, node,
    quiet::claim,
    vni,
    world::address,
};

/// The node that holds 10.0.0.0/28 and claims [`HELD`], the node that looks on, and the third.
const OWNER: usize = 0;
const WITNESS: usize = 1;
const OTHER: usize = 2;

const HELD: usize = 5;
const UNLEASED: usize = 99;

fn three() -> World {
    let mut world = World::converged(1, 3);
    world.lease(OWNER, vni(0), "10.0.0.0/28".parse().unwrap());
    world.claim(OWNER, &claim(HELD, 1));
    for at in [WITNESS, OTHER] {
        world.at(at, |gossip, now, effects| {
            gossip.attend(vni(0), now, effects);
        });
    }
    converge(&mut world);
    assert_eq!(owner(&world, HELD), Some(node(OWNER)));
    world
}

fn converge(world: &mut World) {
    world.run_for(Duration::from_secs(3));
}

fn seen(world: &World, number: usize) -> Option<(NodeId, Claim)> {
    let place = (vni(0), claim(number, 0).address);
    world.gossip(WITNESS).observed().claims.remove(&place)
}

fn owner(world: &World, number: usize) -> Option<NodeId> {
    seen(world, number).map(|(node, _)| node)
}

fn losers(world: &World) -> Vec<usize> {
    let events = world.events.iter();
    let lost = events.filter(|(_, _, event)| matches!(event, Event::ClaimLost { .. }));
    lost.map(|(_, at, _)| *at).collect()
}

fn reported(world: &mut World, number: usize) -> Option<NodeId> {
    let mut changes = world.gossip_mut(WITNESS).take_changes().claims;
    let change = changes.remove(&(vni(0), claim(number, 0).address));
    change.expect("a change").map(|(node, _)| node)
}

#[test]
fn a_claim_without_a_lease_counts_nowhere_whatever_position_it_names() {
    let mut world = three();

    for number in [HELD, HELD + 1, UNLEASED] {
        world.claim(OTHER, &claim(number, u64::MAX));
    }
    converge(&mut world);

    let owners = [HELD, HELD + 1, UNLEASED].map(|number| owner(&world, number));
    assert_eq!(owners, [Some(node(OWNER)), None, None]);
    assert_eq!(losers(&world), [0_usize; 0]);
    assert_eq!(world.gossip(WITNESS).counters().unleased_claims, 3);
    world.claim(OWNER, &claim(HELD + 1, 1));
    converge(&mut world);
    assert_eq!(owner(&world, HELD + 1), Some(node(OWNER)));
}

fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let pairs = pairs.iter();
    pairs
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

/// The network belongs to Docker Swarm, and has the subnet 10.0.0.0/24.
fn three_in_docker() -> World {
    let mut world = three();
    let network = Network {
        name: "blue".to_owned(),
        vni: vni(0),
        subnets: vec!["10.0.0.0/24".parse().unwrap()],
        gateways: vec![claim(1, 0).address],
        mtu: None,
    };
    let network = ClusterNetwork {
        labels: labels(&[(ClusterService::OF_DOCKER, "n")]),
        ..ClusterNetwork::configured(network, false, false)
    };
    world.decide(|view| drop(view.networks.insert(vni(0), network)));
    world
}

#[test]
fn dockers_address_needs_no_lease_unless_another_node_claims_it() {
    let mut world = three_in_docker();
    let numbers = [HELD, HELD + 1, UNLEASED, 1, 255, 300];

    // Its own agent would refuse a claim that loses at once.
    world.claim(OTHER, &claim(HELD, u64::MAX));
    for number in &numbers[1..] {
        world.claim(OTHER, &claim(*number, 0));
    }
    converge(&mut world);

    let (own, other) = (Some(node(OWNER)), Some(node(OTHER)));
    assert_eq!(
        numbers.map(|it| owner(&world, it)),
        [own, other, other, None, None, None]
    );
    assert_eq!(losers(&world), [0_usize; 0]);
    world.claim(OWNER, &claim(UNLEASED, 0));
    world.claim(OWNER, &claim(HELD + 1, 1));
    converge(&mut world);
    assert_eq!(
        [UNLEASED, HELD + 1].map(|it| owner(&world, it)),
        [None, own]
    );
}

#[test]
fn dockers_address_is_free_when_its_host_is_gone_and_not_when_its_agent_is() {
    let mut world = three_in_docker();
    world.claim(OTHER, &claim(UNLEASED, 0));
    world.lease(OWNER, vni(0), claim(UNLEASED, 0).address.into());
    world.silence(OWNER);
    world.run_for(Duration::from_mins(1));
    assert_eq!(owner(&world, HELD), Some(node(OWNER)));
    assert_eq!(owner(&world, UNLEASED), Some(node(OTHER)));

    world.crash(OWNER);
    world.run_for(Duration::from_mins(1));
    world.claim(OTHER, &claim(HELD, 0));
    converge(&mut world);

    assert_eq!(reported(&mut world, HELD), Some(node(OTHER)));
}

#[test]
fn a_task_that_docker_has_given_up_drains_whatever_its_node_says() {
    let mut world = three_in_docker();
    let (service, state) = (ServiceId::from_random(1), TaskState::Running);
    let task = Claim {
        name: "web.1.t1".to_owned(),
        task: Some(TaskClaim { service, state }),
        ..claim(HELD, 1)
    };
    world.claim(OWNER, &task);
    converge(&mut world);

    for (ending, state) in [("t0,t1", TaskState::Draining), ("t0", state)] {
        world.gossip_mut(WITNESS).take_changes();
        let known = ClusterService {
            id: service,
            name: "web".to_owned(),
            networks: [(vni(0), Vec::new())].into(),
            mode: EndpointMode::Dnsrr,
            ports: [].into(),
            direct_return: false,
            drain_s: 0,
            health: None,
            labels: labels(&[(ClusterService::ENDING, ending)]),
            options: BTreeMap::new(),
            created: 0,
            updated: 0,
            version: 1,
        };
        world.decide(|view| drop(view.services.insert(service, Arc::new(known))));

        assert_eq!(reported(&mut world, HELD), Some(node(OWNER)));
        assert_eq!(seen(&world, HELD).unwrap().1.task.unwrap().state, state);
    }
}

#[test]
fn an_address_moves_at_each_node_when_its_view_has_the_lease() {
    let mut world = three();
    let index = world.grant(OTHER, vni(0), claim(HELD, 0).address.into());

    world.claim(OTHER, &claim(HELD, index));
    converge(&mut world);
    assert_eq!(reported(&mut world, HELD), Some(node(OWNER)));
    assert_eq!(losers(&world), [0_usize; 0]);

    world.show_leases(WITNESS);
    assert_eq!(reported(&mut world, HELD), Some(node(OTHER)));
    world.show_leases(OTHER);
    world.show_leases(OWNER);
    assert_eq!(losers(&world), [OWNER]);
}

#[test]
fn an_own_claim_ahead_of_the_view_loses_once_the_view_has_passed_it_without_a_lease() {
    let mut world = three();
    world.claim(OTHER, &claim(HELD, 2));
    converge(&mut world);
    assert_eq!(losers(&world), [0_usize; 0]);

    world.lease(WITNESS, vni(1), "10.1.0.0/28".parse().unwrap());

    assert_eq!(losers(&world), [OTHER]);
}

#[test]
fn a_claim_counts_as_long_as_a_part_of_its_lease_covers_it() {
    let mut world = three();

    Arc::make_mut(&mut world.view).leases.clear();
    world.lease(OWNER, vni(0), "10.0.0.4/31".parse().unwrap());
    assert_eq!(reported(&mut world, HELD), Some(node(OWNER)));

    Arc::make_mut(&mut world.view).leases.clear();
    world.lease(OWNER, vni(0), "10.0.0.4/32".parse().unwrap());
    assert_eq!(reported(&mut world, HELD), None);
}

/// The managers go on from a state that has no leases.
fn take_over(world: &mut World) {
    let view = Arc::make_mut(&mut world.view);
    view.index += 1 << 32;
    view.leases.clear();
    for at in world.alive() {
        world.show_leases(at);
    }
}

#[test]
fn a_lease_that_a_restore_has_lost_counts_until_the_address_is_leased_again() {
    let mut world = three();
    world.claim(OTHER, &claim(UNLEASED, 1));

    take_over(&mut world);
    converge(&mut world);
    assert_eq!(owner(&world, HELD), Some(node(OWNER)));
    assert_eq!(owner(&world, UNLEASED), None);

    world.lease(OTHER, vni(0), "10.0.0.0/29".parse().unwrap());
    assert_eq!(reported(&mut world, HELD), None);
}

#[test]
fn a_lease_that_a_restore_has_lost_counts_for_a_day() {
    let mut world = three();
    take_over(&mut world);
    let now = world.now;

    for (hours, holder) in [(23, Some(node(OWNER))), (24, None)] {
        let table = &mut world.gossip_mut(WITNESS).table;
        table.expire_lost_leases(now + Duration::from_hours(hours));
        assert_eq!(owner(&world, HELD), holder);
    }
}

/// [`OTHER`] tells a node something about [`OWNER`].
fn slander(world: &mut World, to: usize, kind: Kind, about: Named, is_down: bool) {
    let named = |at| Named {
        node: node(at),
        address: address(at),
        run: world.gossip(at).membership.generation(),
    };
    let fields = Fields {
        from: named(OTHER),
        to: named(to),
        about,
        is_down,
        claim: claim(HELD + 1, u64::MAX),
    };
    let message = fields.messages(kind).swap_remove(0);
    world.at(to, |gossip, now, effects| {
        let handled = gossip.handle_datagram(node(OTHER), &message, now, effects);
        assert_eq!(handled, Ok(()));
    });
}

#[test]
fn a_node_refutes_what_is_said_in_its_name_whatever_run_that_names() {
    let lies = [
        (Kind::News, false, address(OWNER)),
        (Kind::Answer, false, address(OWNER)),
        (Kind::Pulls, false, address(OWNER)),
        (Kind::Membership, true, address(OWNER)),
        (Kind::Membership, false, address(77)),
    ];
    for (kind, is_down, at) in lies {
        for ahead in [0, 1 << 40, 1 << 62, u64::MAX - 1_000_000, u64::MAX] {
            for to in [WITNESS, OWNER] {
                let mut world = three();
                let run = world.gossip(OWNER).membership.generation();
                let about = Named {
                    node: node(OWNER),
                    address: at,
                    run: run.saturating_add(ahead),
                };

                slander(&mut world, to, kind, about, is_down);
                world.run_for(Duration::from_secs(15));
                world.claim(OWNER, &claim(HELD + 2, 1));
                converge(&mut world);

                let case = format!("{kind:?} to {to}, {about:?}, down: {is_down}");
                assert!(world.all_agree_on_members(), "{case}");
                assert_eq!(world.wrong(WITNESS), None, "{case}");
                let moved = world.gossip(WITNESS).membership.moved_to(node(OWNER));
                assert_eq!(moved, None, "{case}");
                assert_eq!(losers(&world), [0_usize; 0], "{case}");
            }
        }
    }
}
