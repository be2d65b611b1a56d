//! Agents that are killed, restarted or restarted with another configuration, under traffic.

use std::{fs, net::Ipv4Addr, thread, time::Duration};

use anyhow::{Result, ensure};
use overlay_tests::{
    Binaries, Container, Host, Machine, Namespace, Session, StaticConfig, Underlay, Wiring,
    cluster::{self, BLUE, Guest, Pair, Single},
    interrupt, link,
    static_config::{Limits, Network, Node},
    traffic::{Flood, Iperf},
};
use serde_json::Value;

use crate::{idle::Idle, pinned::Pinned};

const FLOOD_INTERVAL: Duration = Duration::from_millis(1);

/// How long traffic flows before and after a restart, and how long an agent is down.
const PAUSE: Duration = Duration::from_millis(200);

/// Tenths of a second that a stream may pause: longer than a process waits for a busy processor.
const MAX_PAUSE: usize = 5;

/// Seconds after which a stream ends by itself: longer than any test here.
const STREAM: u32 = 120;

/// How long a stream continues after a restart: a broken one would be silent all that time.
const SETTLED: Duration = Duration::from_secs(2);

/// The kernel removes a namespace in the background.
const TIMEOUT: Duration = Duration::from_secs(20);

/// An action on both agents, one after the other.
type Restart = fn(&mut Pair) -> Result<()>;

fn kill_and_start(pair: &mut Pair) -> Result<()> {
    for host in [&mut pair.a, &mut pair.b] {
        host.kill_agent()?;
        thread::sleep(PAUSE);
        host.start_agent()?;
    }
    Ok(())
}

fn stop_and_start(pair: &mut Pair) -> Result<()> {
    for host in [&mut pair.a, &mut pair.b] {
        host.stop_agent()?;
        thread::sleep(PAUSE);
        host.start_agent()?;
    }
    Ok(())
}

fn start_with_another_configuration(pair: &mut Pair) -> Result<()> {
    let other = another_configuration(pair.machines());
    for host in [&mut pair.a, &mut pair.b] {
        let before = Pinned::of(host).generations()?;
        host.write_config(&other)?;
        host.restart_agent()?;
        let after = Pinned::of(host).generations()?;
        ensure!(
            after.len() == 1 && after != before,
            "{before:?} → {after:?}"
        );
    }
    Ok(())
}

/// One more peer and network, and other table sizes, which require new maps.
fn another_configuration(machines: &[Machine]) -> StaticConfig {
    let mut nodes = cluster::nodes(machines);
    let third = Node::new("c", Ipv4Addr::new(192, 0, 2, 9).into());
    nodes.push(third.blocks(BLUE, &["10.1.0.128/26"]));
    let mut networks = cluster::networks();
    networks.push(Network::new("green", 4098, &["10.3.0.0/24"]));
    StaticConfig::new(nodes, networks).limits(Limits {
        routes: 1024,
        ..Limits::default()
    })
}

fn loses_no_ping(restart: Restart) {
    let mut pair = Pair::start().expect("a pair");
    let local = Guest::new(pair.session(), &pair.a, "local").expect("a neighbour of one");
    let [v4, v6] = pair.targets();
    let floods = [v4, v6, local.v4().into()]
        .map(|target| Flood::start(pair.one.namespace(), target, FLOOD_INTERVAL).expect("a flood"));
    thread::sleep(PAUSE);

    restart(&mut pair).expect("it happens");

    thread::sleep(PAUSE);
    let counts = floods.map(|flood| flood.stop().expect("counts"));
    assert!(counts.iter().all(|count| count.is_complete()), "{counts:?}");
    assert!(counts.iter().all(|count| count.sent > 400), "{counts:?}");
}

fn keeps_a_stream(restart: Restart) {
    let mut pair = Pair::start().expect("a pair");
    let iperf = Iperf {
        client: pair.one.namespace(),
        server: pair.two.namespace(),
        address: pair.two.v4().into(),
        seconds: STREAM,
        directory: pair.session().directory(),
    };
    let stream = iperf.stream().expect("a stream");
    thread::sleep(2 * PAUSE);

    restart(&mut pair).expect("it happens");

    thread::sleep(SETTLED);
    let tenths = stream.stop().expect("an unbroken stream");
    let longest = tenths
        .split(|bytes| *bytes > 0.0)
        .map(<[f64]>::len)
        .max()
        .unwrap_or_default();
    assert!(tenths.len() > 2 * MAX_PAUSE, "{tenths:?}");
    assert!(longest < MAX_PAUSE, "silent too long: {tenths:?}");
}

#[test]
fn no_ping_is_lost_when_agents_are_killed_and_started() {
    loses_no_ping(kill_and_start);
}

#[test]
fn no_ping_is_lost_when_agents_are_stopped_and_started() {
    loses_no_ping(stop_and_start);
}

#[test]
fn no_ping_is_lost_when_agents_start_with_another_configuration() {
    loses_no_ping(start_with_another_configuration);
}

#[test]
fn a_stream_goes_on_when_agents_are_killed_and_started() {
    keeps_a_stream(kill_and_start);
}

#[test]
fn a_stream_goes_on_when_agents_are_stopped_and_started() {
    keeps_a_stream(stop_and_start);
}

#[test]
fn a_stream_goes_on_when_agents_start_with_another_configuration() {
    keeps_a_stream(start_with_another_configuration);
}

#[test]
fn endpoints_and_traffic_are_the_same_after_restarts() {
    let mut pair = Pair::start().expect("a pair");
    let before = endpoints(&pair.a);

    kill_and_start(&mut pair).expect("new agents");
    let killed = endpoints(&pair.a);
    stop_and_start(&mut pair).expect("new agents");
    let stopped = endpoints(&pair.a);

    assert_eq!(before.as_array().map(Vec::len), Some(1), "{before}");
    assert_eq!(before, killed);
    assert_eq!(before, stopped);
    pair.check_reach().expect("it reaches");
}

#[test]
fn a_container_deleted_while_the_agent_was_down_is_gone_after_its_start() {
    let mut pair = Pair::start().expect("a pair");
    let doomed = Guest::new(pair.session(), &pair.a, "doomed").expect("a container");
    let address = doomed.v4();
    pair.a.stop_agent().expect("stopped");

    drop(doomed);
    let is_away = || host_ends(&pair.a) == 1;
    assert!(interrupt::wait_until(TIMEOUT, is_away).expect("not interrupted"));
    pair.a.start_agent().expect("started");

    let left = endpoints(&pair.a);
    assert_eq!(names(&left), ["one"]);
    assert_eq!(
        Pinned::of(&pair.a)
            .entries("INTERFACE")
            .expect("entries")
            .len(),
        1
    );
    let next = Guest::new(pair.session(), &pair.a, "next").expect("a container");
    assert_ne!(next.v4(), address, "its address rests");
    let heir = Container::new(pair.session(), "heir").expect("a container");
    heir.attach(&pair.a, BLUE, &["--ip", &address.to_string()])
        .expect("its address is free again");
    pair.check_reach().expect("it reaches");
}

#[test]
fn a_container_deleted_under_a_running_agent_is_forgotten() {
    let single = Single::start().expect("a host");
    let doomed = Guest::new(single.session(), &single.a, "doomed").expect("a container");

    drop(doomed);

    let is_forgotten = || names(&endpoints(&single.a)) == ["one"];
    assert!(interrupt::wait_until(TIMEOUT, is_forgotten).expect("not interrupted"));
    assert_eq!(
        Pinned::of(&single.a)
            .entries("INTERFACE")
            .expect("entries")
            .len(),
        1
    );
    assert_eq!(
        Pinned::of(&single.a)
            .links("from_container")
            .expect("links")
            .len(),
        1
    );
}

#[test]
fn an_agent_that_is_uninstalled_takes_nothing_from_those_of_other_namespaces() {
    let session = Session::for_test().expect("a session");
    let names = ["a", "b", "c"];
    let underlay = Underlay::build(&session, "u", &names, Wiring::default()).expect("hosts");
    let config = cluster::config(underlay.machines());
    let pair = Pair::on(session, underlay, &config).expect("a pair");
    let binaries = Binaries::find().expect("binaries");
    let mut c = Host::start(
        pair.session(),
        "host",
        &pair.machines()[2],
        &config,
        &binaries,
    )
    .expect("a third agent");
    let third = Guest::new(pair.session(), &c, "three").expect("a container");
    let floods = pair
        .targets()
        .map(|target| flood(pair.one.namespace(), target));

    c.stop_agent().expect("stopped");
    c.uninstall().expect("uninstalled");

    thread::sleep(PAUSE);
    let counts = floods.map(|flood| flood.stop().expect("counts"));
    assert!(counts.iter().all(|count| count.is_complete()), "{counts:?}");
    drop(third);
}

fn flood(from: &Namespace, to: std::net::IpAddr) -> Flood {
    Flood::start(from, to, FLOOD_INTERVAL).expect("a flood")
}

fn endpoints(host: &Host) -> Value {
    host.overlay_json(&["endpoint", "ls"]).expect("a list")
}

/// How many host ends of containers' interfaces there are.
fn host_ends(host: &Host) -> usize {
    let links = link::list(host.namespace()).expect("links");
    links
        .iter()
        .filter(|link| link.name.starts_with("ov") && link.name.len() == 14)
        .count()
}

fn names(endpoints: &Value) -> Vec<&str> {
    let list = endpoints.as_array().map(Vec::as_slice).unwrap_or_default();
    list.iter()
        .filter_map(|endpoint| endpoint["name"].as_str())
        .collect()
}

#[test]
fn a_data_directory_that_is_gone_is_reported() {
    let mut idle = Idle::new();
    idle.host.start_agent().expect("an agent");
    let verdict = |idle: &Idle| {
        let checks = idle.host.api().get("/doctor").expect("checks");
        let mut checks = checks.as_array().expect("a list").iter();
        let found = checks.find(|check| check["name"] == "data directory");
        found.expect("the check")["verdict"].clone()
    };
    assert_eq!(verdict(&idle), "ok");

    fs::remove_dir_all(idle.host.data_dir()).expect("removed");

    assert_eq!(verdict(&idle), "fail");
}
