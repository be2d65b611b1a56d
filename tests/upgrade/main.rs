//! Upgrades a working swarm of an earlier release to this release, node by node. `cargo xtask test
//! upgrade --from COMMIT` builds the earlier programs and runs this.

#![forbid(unsafe_code)]

mod addresses;
mod connections;
mod direct_routing;
mod encrypted;
mod jump;
mod load;
mod source_ports;
mod writer;

use std::{net::IpAddr, time::Duration};

use overlay_tests::{
    Binaries, Container, Service, Session, Swarm, Wiring, interrupt,
    swarm::{AGREED, Role, await_reply},
    traffic::{Flood, ping},
};
use serde_json::Value;

use self::writer::Writer;

/// Three managers and a worker.
const NAMES: [&str; 4] = ["a", "b", "c", "w"];
const MANAGERS: usize = 3;

/// The longest time without a successful request while the managers are replaced one after the other.
const PAUSE: Duration = Duration::from_secs(10);

/// A container on each host.
struct Guests {
    containers: Vec<Container>,
    addresses: Vec<IpAddr>,
}

impl Guests {
    fn attach(swarm: &Swarm) -> Self {
        let (mut containers, mut addresses) = (Vec::new(), Vec::new());
        for (place, host) in swarm.hosts().iter().enumerate() {
            let name = format!("on-{}", host.name());
            let (container, eth0) = swarm.guest(place, "blue", &name).expect("a container");
            containers.push(container);
            addresses.push(eth0.need_v4().expect("an address").into());
        }
        let guests = Self {
            containers,
            addresses,
        };
        for (from, to) in guests.pairs() {
            await_reply(from, to, AGREED).expect("a reply");
        }
        guests
    }

    /// Each container with the next one's address.
    fn pairs(&self) -> impl Iterator<Item = (&Container, IpAddr)> {
        let next = self.addresses.iter().cycle().skip(1);
        self.containers.iter().zip(next.copied())
    }

    fn start_floods(&self) -> Vec<Flood> {
        let flood = |(from, to): (&Container, _)| {
            Flood::start(from.namespace(), to, Duration::from_millis(5)).expect("a flood")
        };
        self.pairs().map(flood).collect()
    }
}

/// Number of ready nodes and of reachable managers by `node ls` on a host.
fn node_counts(swarm: &Swarm, place: usize) -> Option<(usize, usize)> {
    let nodes = swarm[place].overlay_json(&["node", "ls"]).ok()?;
    let nodes = nodes.as_array()?;
    let count = |is: &dyn Fn(&Value) -> bool| nodes.iter().filter(|node| is(node)).count();
    Some((
        count(&|node| node["status"]["state"] == "ready"),
        count(&|node| node["manager_status"]["reachability"] == "reachable"),
    ))
}

fn await_whole(swarm: &Swarm) {
    for (place, name) in NAMES.iter().enumerate().take(MANAGERS) {
        let whole = interrupt::wait_until(AGREED, || {
            node_counts(swarm, place) == Some((NAMES.len(), MANAGERS))
        });
        assert!(
            whole.expect("no interruption"),
            "ready and reachable by the word of {name}: {:?}",
            node_counts(swarm, place)
        );
    }
    swarm.await_members(NAMES.len()).expect("members");
}

/// Replaces the programs of a host's agent, which continues with the present state.
fn replace(swarm: &mut Swarm, place: usize, binaries: &Binaries) {
    let host = swarm.host_mut(place);
    host.restart_with(binaries)
        .expect("another release's agent goes on with what is there");
    await_whole(swarm);
    // New changes work as well: a new endpoint, reachable from another node.
    let name = format!("new-{}", swarm[place].name());
    let (guest, eth0) = swarm.guest(place, "blue", &name).expect("a container");
    let address = eth0.need_v4().expect("an address").into();
    let (old, _) = swarm
        .guest((place + 1) % NAMES.len(), "blue", "asks")
        .expect("a container");
    await_reply(&old, address, AGREED).expect("a reply");
    guest.detach(&swarm[place], "blue").expect("detach");
    old.detach(&swarm[(place + 1) % NAMES.len()], "blue")
        .expect("detach");
}

/// Replaces every agent while networks are created and containers exchange packets; nothing may be lost.
fn replace_all(swarm: &mut Swarm, guests: &Guests, round: &str, binaries: &Binaries) {
    let floods = guests.start_floods();
    let writer = Writer::start(round, &swarm.hosts()[..MANAGERS]);
    for place in 0..NAMES.len() {
        replace(swarm, place, binaries);
    }
    let written = writer.stop();
    for (flood, name) in floods.into_iter().zip(NAMES) {
        let count = flood.stop().expect("the flood's end");
        assert!(count.is_complete(), "pings from {name}: {count:?}");
    }
    assert!(written.names.len() > NAMES.len(), "{written:?}");
    assert!(written.longest < PAUSE, "{:?}", written.longest);
    for (place, name) in NAMES.iter().enumerate().take(MANAGERS) {
        let networks = || swarm.networks(place).expect("networks");
        let all = interrupt::wait_until(AGREED, || written.names.is_subset(&networks()));
        let there = networks();
        let lost: Vec<&String> = written.names.difference(&there).collect();
        assert!(all.expect("no interruption"), "{name} lacks {lost:?}");
    }
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn a_swarm_is_upgraded_node_by_node_and_loses_nothing() {
    let former = Binaries::former().expect("the earlier release");
    let present = Binaries::find().expect("this release");
    let session = Session::for_test().expect("a session");
    let mut swarm = Swarm::in_session(session, Wiring::default(), &NAMES, MANAGERS, &former)
        .expect("a swarm of the earlier release");
    swarm
        .network("blue", &["--subnet", "10.9.0.0/24"])
        .expect("a network");
    let guests = Guests::attach(&swarm);

    replace_all(&mut swarm, &guests, "there", &present);

    for (from, to) in guests.pairs() {
        assert!(ping(from.namespace(), to, 3).expect("pings").is_complete());
    }
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn nodes_of_the_earlier_release_join_a_swarm_of_this_one() {
    let former = Binaries::former().expect("the earlier release");
    let mut swarm = apart(&NAMES);
    swarm.init(0).expect("a swarm");
    for place in 1..NAMES.len() {
        swarm
            .host_mut(place)
            .restart_with(&former)
            .expect("it starts");
        let role = if place < MANAGERS {
            Role::Manager
        } else {
            Role::Worker
        };
        swarm.join(place, role).expect("it joins");
    }

    await_whole(&swarm);
    swarm.network("blue", &[]).expect("a network");
    Guests::attach(&swarm);

    swarm[0]
        .overlay(&["swarm", "update", "--autolock"])
        .expect("autolock");
    Service::create(&swarm, "web", &["--balance=local"]).expect("a service");
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release"]
fn a_node_of_the_earlier_release_enforces_the_rules_of_this_one() {
    let former = Binaries::former().expect("the earlier release");
    let mut swarm = apart(&["a", "w", "late"]);
    for place in [1, 2] {
        swarm
            .host_mut(place)
            .restart_with(&former)
            .expect("it starts");
    }
    swarm.init(0).expect("a swarm");
    swarm.join(1, Role::Worker).expect("it joins");
    let rules = ["--opt", "allow-from=none"];

    swarm.network("closed", &rules).expect("a network");
    swarm.join(2, Role::Worker).expect("it joins");
    let (one, _) = swarm.guest(0, "closed", "one").expect("a container");
    let (_two, eth0) = swarm.guest(1, "closed", "two").expect("a container");
    let address = eth0.need_v4().expect("an address").into();
    let allow = |list| swarm[1].overlay(&["endpoint", "update", "--allow-from", list, "two"]);
    allow("one").expect("a rule");
    await_reply(&one, address, AGREED).expect("a reply");
    allow("none").expect("a rule");
    assert_eq!(
        ping(one.namespace(), address, 1).expect("a ping").received,
        0
    );
}

/// Hosts with this release, without a cluster.
fn apart(names: &[&str]) -> Swarm {
    let session = Session::for_test().expect("a session");
    let present = Binaries::find().expect("this release");
    Swarm::apart_in(session, Wiring::default(), names, &present, "").expect("hosts")
}
