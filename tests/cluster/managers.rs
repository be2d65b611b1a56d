//! Three managers: the leader or all of them die while the rest of the cluster works on.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use overlay_tests::{
    Swarm, eventually, interrupt,
    swarm::{AGREED, await_reply},
    traffic::{Flood, ping},
};

const NAMES: [&str; 4] = ["a", "b", "c", "w"];

fn start() -> Swarm {
    let swarm = Swarm::start(&NAMES, 3).expect("a swarm");
    swarm
        .network("blue", &["--subnet", "10.9.0.0/24"])
        .expect("a network");
    swarm
}

fn await_leader(swarm: &Swarm, asked: usize, but: usize) -> Duration {
    let begun = Instant::now();
    eventually(AGREED, "nobody leads", || {
        swarm.leader(asked).is_some_and(|leader| leader != but)
    });
    begun.elapsed()
}

#[test]
fn the_leaders_death_loses_no_acknowledged_write() {
    let mut swarm = start();
    let leader = swarm.leader(0).expect("a leader");
    let survivor = (leader + 1) % 3;
    let mut acknowledged = BTreeSet::new();

    for number in 0..30 {
        if number == 10 {
            swarm.host_mut(leader).kill_agent().expect("a kill");
        }
        let name = format!("n{number}");
        eventually(AGREED, format!("network {name}"), || {
            let made = swarm[survivor].overlay(&["network", "create", "--attachable", &name]);
            match made {
                Ok(_) => true,
                // The answer to an earlier attempt was lost; the network exists.
                Err(error) => format!("{error:#}").contains("already exists"),
            }
        });
        acknowledged.insert(name);
        let guest = format!("g{number}");
        let (_, eth0) = swarm.guest(3, "blue", &guest).expect("a container");
        assert!(eth0.v4.is_some());
    }

    let there = swarm.networks(survivor).expect("networks");
    let lost: Vec<&String> = acknowledged.difference(&there).collect();
    assert!(lost.is_empty(), "lost: {lost:?}");
    swarm.host_mut(leader).start_agent().expect("a start");
    eventually(AGREED, "the killed one catches up", || {
        acknowledged.is_subset(&swarm.networks(leader).expect("networks"))
    });
}

/// Unlike a killed agent, it closes no connection.
#[test]
fn the_first_command_after_the_leader_is_unplugged_succeeds() {
    let swarm = Swarm::start(&NAMES[..3], 3).expect("a swarm");
    let leader = swarm.leader(0).expect("a leader");
    let survivor = &swarm[(leader + 1) % 3];
    survivor
        .overlay(&["network", "create", "before"])
        .expect("a network");

    swarm[leader]
        .namespace()
        .ip(&["link set eth0 down"])
        .expect("a cut");

    survivor
        .overlay(&["network", "create", "after"])
        .expect("a network");
}

#[test]
fn without_managers_attachments_go_on_and_all_comes_back() {
    let mut swarm = start();
    let (one, _) = swarm.guest(0, "blue", "one").expect("a container");
    let (two, eth0) = swarm.guest(3, "blue", "two").expect("a container");
    let to = eth0.need_v4().expect("an address").into();
    await_reply(&one, to, AGREED).expect("a reply");
    let flood = Flood::start(one.namespace(), to, Duration::from_millis(2)).expect("a flood");
    let before = swarm.networks(0).expect("networks");

    for place in 0..3 {
        swarm.host_mut(place).kill_agent().expect("a kill");
    }
    let (late, eth0) = swarm
        .guest(3, "blue", "late")
        .expect("an attachment from a leased block, with no manager");
    let late_address = eth0.need_v4().expect("an address").into();
    let count = ping(two.namespace(), late_address, 3).expect("pings");
    assert!(count.is_complete(), "on the same host: {count:?}");
    let refusal = swarm[3].overlay(&["network", "create", "red"]).unwrap_err();
    assert!(
        format!("{refusal:#}").contains("not a swarm manager"),
        "{refusal:#}"
    );
    swarm
        .host_mut(3)
        .restart_agent()
        .expect("a restart with no manager");
    let count = flood.stop().expect("the flood's end");
    assert!(count.is_complete(), "{count:?}");

    for place in 0..3 {
        swarm.host_mut(place).start_agent().expect("a start");
    }
    await_leader(&swarm, 0, usize::MAX);
    swarm.await_members(NAMES.len()).expect("members");
    assert_eq!(swarm.networks(0).expect("networks"), before);
    await_reply(&one, late_address, AGREED).expect("what came meanwhile is known");
    drop(late);
}

#[test]
fn a_minority_refuses_writes_and_says_so() {
    let mut swarm = start();
    let leader = swarm.leader(0).expect("a leader");
    let others: Vec<usize> = (0..3).filter(|place| *place != leader).collect();
    for place in &others {
        swarm.host_mut(*place).kill_agent().expect("a kill");
    }

    let begun = Instant::now();
    let mut refusal = String::new();
    let refused = interrupt::wait_until(AGREED, || {
        let made = swarm[leader].overlay(&["network", "create", "alone"]);
        refusal = made
            .err()
            .map_or(String::new(), |error| format!("{error:#}"));
        refusal.contains("does not have a leader")
    });
    assert!(refused.expect("no interruption"), "{refusal}");
    assert!(begun.elapsed() < AGREED, "in bounded time");
    let pruned = swarm[leader].overlay(&["network", "prune", "--force"]);
    let refusal = format!("{:#}", pruned.expect_err("nothing can be removed"));
    assert!(
        refusal.contains("stopped at network blue (0 removed)"),
        "{refusal}"
    );

    swarm.host_mut(others[0]).start_agent().expect("a start");
    eventually(AGREED, "a majority writes", || {
        swarm[leader]
            .overlay(&["network", "create", "together"])
            .is_ok()
            || swarm
                .networks(leader)
                .expect("networks")
                .contains("together")
    });
}

/// The change that removes the leader from two managers needs the other one's vote.
fn the_other_of_two_managers_goes_on(command: impl Fn(&Swarm, usize)) {
    let swarm = Swarm::start(&["a", "b"], 2).expect("a swarm");
    let leader = swarm.leader(0).expect("a leader");
    let other = 1 - leader;

    command(&swarm, leader);

    let goes_on = || swarm[other].overlay(&["network", "create", "blue"]).is_ok();
    eventually(AGREED, "goes on", goes_on);
    assert!(swarm.networks(other).expect("networks").contains("blue"));
}

#[test]
fn a_leader_of_two_managers_can_be_demoted() {
    the_other_of_two_managers_goes_on(|swarm, leader| {
        let name = swarm[leader].name();
        let demoted = swarm[leader].overlay(&["node", "demote", name]);
        demoted.expect("demoted");
    });
}

#[test]
fn a_leader_of_two_managers_can_leave() {
    the_other_of_two_managers_goes_on(|swarm, leader| {
        let left = swarm[leader].overlay(&["swarm", "leave", "--force"]);
        left.expect("left");
    });
}
