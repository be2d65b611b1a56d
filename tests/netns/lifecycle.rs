//! Agents that are killed, restarted or restarted with another configuration, under traffic.

use std::{fs, net::Ipv4Addr, thread, time::Duration};

use anyhow::{Result, ensure};
use overlay_tests::{
    Container, Host, Machine, Namespace, StaticConfig, Underlay, Wiring,
    cluster::{self, BLUE, Guest, Pair, Single},
    eventually, link,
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

/// What happens to both agents, one after the other.
const RESTARTS: [fn(&mut Pair) -> Result<()>; 3] = [
    |pair| end_and_start(pair, Host::kill_agent),
    |pair| end_and_start(pair, Host::stop_agent),
    start_with_another_configuration,
];

fn end_and_start(pair: &mut Pair, end: fn(&mut Host) -> Result<()>) -> Result<()> {
    for host in [&mut pair.a, &mut pair.b] {
        end(host)?;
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

#[test]
fn no_ping_and_no_endpoint_is_lost_when_agents_restart() {
    let mut pair = Pair::start().expect("a pair");
    let local = Guest::new(pair.session(), &pair.a, "local").expect("a neighbour of one");
    let ([v4, v6], before) = (pair.targets(), endpoints(&pair.a));
    assert_eq!(names(&before).len(), 2, "{before}");
    for (number, restart) in RESTARTS.iter().enumerate() {
        let floods = [v4, v6, local.v4().into()].map(|to| flood(pair.one.namespace(), to));
        thread::sleep(PAUSE);

        restart(&mut pair).expect("it happens");

        thread::sleep(PAUSE);
        let counts = floods.map(|flood| flood.stop().expect("counts"));
        let is_whole = counts
            .iter()
            .all(|count| count.is_complete() && count.sent > 400);
        assert!(is_whole, "restart {number}: {counts:?}");
        assert_eq!(endpoints(&pair.a), before, "restart {number}");
    }
}

#[test]
fn timed_a_stream_goes_on_when_agents_restart() {
    let mut pair = Pair::start().expect("a pair");
    for (number, restart) in RESTARTS.iter().enumerate() {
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
        let longest = tenths.split(|bytes| *bytes > 0.0).map(<[f64]>::len).max();
        assert!(tenths.len() > 2 * MAX_PAUSE, "{tenths:?}");
        assert!(longest < Some(MAX_PAUSE), "restart {number}: {tenths:?}");
    }
}

#[test]
fn a_container_deleted_while_the_agent_was_down_is_gone_after_its_start() {
    let mut pair = Pair::start().expect("a pair");
    let doomed = Guest::new(pair.session(), &pair.a, "doomed").expect("a container");
    let address = doomed.v4();
    pair.a.stop_agent().expect("stopped");

    drop(doomed);
    let is_away = || host_ends(&pair.a) == 1;
    eventually(TIMEOUT, "is away", is_away);
    pair.a.start_agent().expect("started");

    let left = endpoints(&pair.a);
    assert_eq!(names(&left), ["one"]);
    let interfaces = Pinned::of(&pair.a).entries("INTERFACE");
    assert_eq!(interfaces.expect("entries").len(), 1);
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
    eventually(TIMEOUT, "is forgotten", is_forgotten);
    let pinned = Pinned::of(&single.a);
    assert_eq!(pinned.entries("INTERFACE").expect("entries").len(), 1);
    assert_eq!(pinned.links("from_container").expect("links").len(), 1);
}

#[test]
fn an_agent_that_is_uninstalled_takes_nothing_from_those_of_other_namespaces() {
    let names = ["a", "b", "c"];
    let (session, underlay) = Underlay::for_test(&names, Wiring::default()).expect("hosts");
    let config = cluster::config(underlay.machines());
    let pair = Pair::on(session, underlay, &config).expect("a pair");
    let mut c =
        Host::for_test(pair.session(), &pair.machines()[2], &config).expect("a third agent");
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
