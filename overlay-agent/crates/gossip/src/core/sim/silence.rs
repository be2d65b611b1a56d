//! Agents that do not answer while their hosts do.

use std::time::Duration;

use super::{
    super::timer::{Alarm, Duty, Timer},
    World, node, quiet,
    watch::{found_out, watchful},
};

/// How long a node gets no processor time.
const LATE: Duration = Duration::from_secs(5);

/// Whether a node knows the claim of another one.
fn knows(world: &World, at: usize, of: usize) -> bool {
    let claim = quiet::claim(of, 1);
    let claims = world.gossip(at).observed().claims;
    claims.contains_key(&(claim.vni, claim.address))
}

/// Five nodes that watch each other, or do not; each knows the claim of the last one.
fn five(is_watchful: bool) -> World {
    let mut world = if is_watchful {
        watchful(3)
    } else {
        World::converged(3, 5)
    };
    for at in 0..5 {
        world.lease_and_claim(at, &quiet::claim(at, 1));
    }
    world.run_for(Duration::from_secs(2));
    for at in 0..5 {
        drop(world.gossip_mut(at).take_changes());
    }
    world
}

#[test]
fn what_a_silent_agent_announced_stays_as_long_as_its_host_answers() {
    for is_watchful in [true, false] {
        let mut world = five(is_watchful);
        world.wires.loss = 0.02;

        world.silence(4);
        for _ in 0..600 {
            world.run_for(Duration::from_millis(100));
            assert!((0..4).all(|at| knows(&world, at, 4)));
        }
        for at in 0..4 {
            let changes = world.gossip_mut(at).take_changes();
            assert_eq!(changes.silent.get(&node(4)), Some(&true));
            assert_eq!(changes.failed.get(&node(4)), None);
            assert!(changes.claims.is_empty(), "{:?}", changes.claims);
        }

        // The host dies after its agent.
        world.crash(4);
        world.run_for(Duration::from_millis(1500));
        for at in 0..4 {
            assert!(!knows(&world, at, 4));
            let changes = world.gossip_mut(at).take_changes();
            assert_eq!(changes.silent.get(&node(4)), Some(&false));
            assert_eq!(changes.failed.get(&node(4)), Some(&true));
        }
        // It reboots without its agent: what it had is gone.
        world.silence(4);
        world.run_for(Duration::from_secs(30));
        assert!((0..4).all(|at| !knows(&world, at, 4)));
    }
}

#[test]
fn a_node_without_a_processor_for_seconds_does_not_take_silent_agents_for_dead_hosts() {
    let mut world = five(true);
    world.silence(4);
    world.run_for(Duration::from_secs(10));

    // Everything that came due at the first node meanwhile comes at once, without an answer in between.
    world.at(0, |gossip, now, effects| {
        gossip.handle_timer(Timer(Alarm::Own(Duty::ProbeHosts)), now + LATE, effects);
    });
    world.run_for(Duration::from_secs(10));

    assert!(knows(&world, 0, 4));
}

#[test]
fn an_agent_that_was_silent_for_long_comes_back_unnoticed() {
    let mut world = five(true);
    world.silence(4);
    world.run_for(Duration::from_secs(30));
    for at in 0..4 {
        drop(world.gossip_mut(at).take_changes());
    }

    world.boot(4, vec![quiet::claim(4, 1)]);
    for _ in 0..100 {
        world.run_for(Duration::from_millis(50));
        assert!((0..4).all(|at| knows(&world, at, 4)));
    }

    for at in 0..4 {
        let changes = world.gossip_mut(at).take_changes();
        assert_eq!(changes.silent.get(&node(4)), Some(&false));
        assert!(changes.claims.is_empty(), "{:?}", changes.claims);
    }
}

#[test]
fn a_host_that_dies_after_it_was_doubted_is_found_out_as_soon_as_any() {
    for seed in 0..20 {
        let mut world = watchful(seed);
        world.silence(4);
        world.run_for(Duration::from_millis(seed * 50));

        world.crash(4);
        let (_, failed) = found_out(&mut world, 4);

        assert!(
            failed <= Duration::from_millis(2900),
            "seed {seed}: {failed:?}"
        );
    }
}
