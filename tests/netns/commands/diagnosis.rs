//! The commands for diagnosis: status, doctor, stats, monitor, explain.

use std::{fs, path::Path, time::Duration};

use anyhow::Result;
use overlay_tests::{
    Container, Counters, Host, Pair, Single,
    cluster::{BLUE, BLUE_NOBODY},
    eventually, interrupt,
    process::{Daemon, tail},
    static_config::Limits,
    traffic::ping,
};
use serde_json::Value;

use super::answer;
use crate::pinned::{self, Pinned};

const TIMEOUT: Duration = Duration::from_secs(10);

#[test]
fn status_tells_what_the_agent_is_and_has() {
    let single = Single::start().expect("a host");

    let status = single.a.overlay_json(&["status"]).expect("a status");
    let text = single.a.overlay(&["status", "--all"]).expect("text");

    for (key, value) in [
        ("node", "a"),
        ("mode", "static"),
        ("encap", "native"),
        ("address", "192.0.2.1"),
    ] {
        assert_eq!(status[key], value, "{status}");
    }
    for (key, value) in [
        ("endpoints", 1),
        ("networks", 2),
        ("peers", 1),
        ("blocks", 3),
        ("port", 4789),
    ] {
        assert_eq!(status[key], value, "{status}");
    }
    assert_eq!(status["pid"].as_u64(), single.a.agent_pid().map(u64::from));
    let maps = status["maps"].as_array().expect("maps");
    let entries = |name: &str| {
        let mut maps = maps.iter().filter(|map| map["name"] == name);
        maps.next().and_then(|map| map["entries"].as_u64())
    };
    assert_eq!(entries("ENDPOINT"), Some(2), "{status}");
    assert_eq!(entries("INTERFACE"), Some(1), "{status}");
    assert_eq!(entries("PEER"), Some(1), "{status}");
    assert!(entries("CACHE") > Some(0), "{status}");
    for map in ["STATION", "NAMESPACE", "TRANSIT"] {
        let in_kernel = Pinned::of(&single.a).entries(map).expect("entries");
        assert_eq!(entries(map), Some(in_kernel.len() as u64), "{map}");
    }
    assert!(text.contains("Node:           a (192.0.2.1)"), "{text}");
    status_answers_while_containers_come_and_go(&single);
}

fn status_answers_while_containers_come_and_go(single: &Single) {
    let repeat = |arguments: &[&str], times| {
        for _ in 0..times {
            single.a.overlay(arguments).expect("an answer");
        }
    };

    std::thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(|| repeat(&["run", "--network", "blue", "--", "true"], 5));
        }
        repeat(&["status"], 10);
    });
}

/// The checks of `overlay doctor` that are not `ok`, each with its detail.
fn problems(checks: &Value) -> Vec<(String, String)> {
    let text = |check: &Value, key: &str| check[key].as_str().unwrap_or_default().to_owned();
    let all = checks.as_array().expect("a list");
    all.iter()
        .filter(|check| check["verdict"] != "ok")
        .map(|check| (text(check, "name"), text(check, "remedy")))
        .collect()
}

#[test]
fn a_healthy_host_is_diagnosed_counted_and_explained() {
    let pair = Pair::start().expect("a pair");
    the_doctor_finds_nothing_wrong_with_a_healthy_host(&pair);
    stats_count_walks_and_drops(&pair);
    explain_follows_a_packet_to_its_end(&pair);
}

fn the_doctor_finds_nothing_wrong_with_a_healthy_host(pair: &Pair) {
    let (code, checks) = answer(&pair.a, &["doctor"]);

    let mut problems = problems(&checks);
    // Missing features of an older kernel are reported, but are no fault here; no resolver can be reached from here.
    problems.retain(|(name, _)| name != "kernel" && name != "resolvers");
    assert_eq!(problems, [], "{checks}");
    assert_eq!(code, Some(0));
}

/// A way to break a host, the check that finds it, and a part of its advice.
struct Fault {
    cause: fn(&Pair) -> Result<()>,
    check: &'static str,
    remedy: &'static str,
}

const FAULTS: [Fault; 5] = [
    Fault {
        cause: |pair| detach_from_underlay(&pair.a),
        check: "programs",
        remedy: "overlay repair",
    },
    Fault {
        cause: |pair| replace_vxlan_device(&pair.a),
        check: "vxlan device",
        remedy: "overlay repair",
    },
    Fault {
        cause: |pair| pair.one.namespace().ip(&["link set eth0 down"]).map(drop),
        check: "endpoints",
        remedy: "bring the interface up",
    },
    Fault {
        cause: |pair| ip(&pair.a, "route del 192.0.2.0/24"),
        check: "ways",
        remedy: "ip route get",
    },
    Fault {
        cause: |pair| ip(&pair.a, "address del 192.0.2.1/24 dev eth0"),
        check: "address",
        remedy: "assign it",
    },
];

#[test]
fn the_doctor_finds_a_fault_and_its_remedy() {
    let pair = Pair::start().expect("a pair");
    for fault in &FAULTS {
        let mut found = Vec::new();

        // The agent may repair the damage before it is complete, or with that of the fault before.
        let is_found = interrupt::wait_until(TIMEOUT, || {
            drop((fault.cause)(&pair));
            found = problems(&answer(&pair.a, &["doctor"]).1);
            found
                .iter()
                .any(|(name, remedy)| name == fault.check && remedy.contains(fault.remedy))
        });

        let is_found = is_found.expect("not interrupted");
        assert!(is_found, "{}: {found:?}", fault.check);
    }
    let (code, checks) = answer(&pair.a, &["doctor"]);
    assert_eq!(code, Some(1), "{checks}");
}

fn detach_from_underlay(host: &Host) -> Result<()> {
    pinned::detach_link(&Pinned::of(host).links("from_underlay")?[0])
}

/// Without its port, the agent cannot make the device again.
fn replace_vxlan_device(host: &Host) -> Result<()> {
    let other = "link add other up type vxlan id 1 dstport 4789";
    let lines = ["link delete ovl-vxlan", other];
    host.namespace().ip(&lines).map(drop)
}

fn ip(host: &Host, line: &str) -> Result<()> {
    host.namespace().ip(&[line]).map(drop)
}

fn stats_count_walks_and_drops(pair: &Pair) {
    let [a, b] = Counters::during([&pair.a, &pair.b], || {
        pair.check_reach()?;
        ping(pair.one.namespace(), BLUE_NOBODY.into(), 1).map(drop)
    })
    .expect("counters");

    for host in [&a, &b] {
        let walks = ["encapsulated", "decapsulated"].map(|walk| host.walk(walk));
        assert_eq!(walks, [6, 6], "{host:?}");
    }
    assert!(a.drop("no-neighbour") > 0, "{a:?}");
    let text = pair.a.overlay(&["stats"]).expect("text");
    assert!(
        text.contains("no-neighbour") && !text.contains("torn"),
        "{text}"
    );
    let all = pair.a.overlay(&["stats", "--all"]).expect("text");
    assert!(all.contains("torn"), "{all}");
}

/// The events that `overlay monitor --format json` wrote so far.
fn events(log: &Path) -> Vec<Value> {
    let text = fs::read_to_string(log).expect("a log");
    text.lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect()
}

#[test]
fn monitor_prints_a_drop_as_it_happens() {
    let mut pair = Pair::start().expect("a pair");
    let log = pair.session().directory().join("monitor.log");
    let mut command = pair.a.cli(&["--format", "json", "monitor"]);
    let mut monitor = Daemon::start("overlay monitor", &mut command, &log).expect("started");
    let foreign = ["address add 10.1.0.99/23 dev eth0"];
    pair.one
        .namespace()
        .ip(&foreign)
        .expect("an address that is not its own");
    let spoof = || {
        let target = pair.two.v4().to_string();
        let arguments = ["-c", "1", "-W", "1", "-I", "10.1.0.99", &target];
        let ping = pair
            .one
            .namespace()
            .command("ping")
            .args(arguments)
            .output();
        drop(ping.expect("ping"));
        let events = events(&log);
        events
            .into_iter()
            .find(|event| event["reason"] == "spoofed-address")
    };

    // The monitor may not be listening yet when the first packet is dropped.
    let mut seen = None;
    let is_seen = || {
        seen = spoof();
        seen.is_some()
    };
    assert!(
        interrupt::wait_until(TIMEOUT, is_seen).expect("not interrupted"),
        "{}",
        tail(&log, 5)
    );
    pair.a.stop_agent().expect("stopped");

    let event = seen.expect("an event");
    assert_eq!(event["place"], "from_container", "{event}");
    assert_eq!(event["endpoint"], "one", "{event}");
    assert_eq!(event["network"], "blue", "{event}");
    assert_eq!(event["source"], "10.1.0.99", "{event}");
    let ended = || monitor.ended().expect("a status").is_some();
    eventually(TIMEOUT, "ended", ended);
    assert!(
        tail(&log, 1).contains("the agent stopped"),
        "{}",
        tail(&log, 2)
    );
}

/// Whether a packet arrives, and the step that decides that, or the last one.
fn explain(host: &Host, source: &str, destination: &str) -> (bool, String) {
    let (code, explained) = answer(host, &["explain", source, destination]);
    let arrives = explained["arrives"] == true;
    assert_eq!(code, Some(i32::from(!arrives)), "{explained}");
    let steps = explained["steps"].as_array().expect("steps");
    let last = steps.last().expect("a step");
    let is_stop = |step: &&Value| step["verdict"] == "stop";
    let ends = steps.iter().filter(is_stop).count();
    assert_eq!(ends, usize::from(!arrives), "{explained}");
    (arrives, last["step"].as_str().expect("a name").to_owned())
}

fn arrives(step: &str) -> (bool, String) {
    (true, step.to_owned())
}

fn stops_at(step: &str) -> (bool, String) {
    (false, step.to_owned())
}

fn explain_follows_a_packet_to_its_end(pair: &Pair) {
    let two = pair.two.v4().to_string();
    let nobody = BLUE_NOBODY.to_string();

    assert_eq!(explain(&pair.a, "one", &two), arrives("mtu"));
    assert_eq!(explain(&pair.a, "10.1.0.2", &two), arrives("mtu"));
    assert_eq!(explain(&pair.a, "one", "fd00:1::100"), arrives("mtu"));
    assert_eq!(explain(&pair.a, "one", "one"), arrives("delivery"));
    assert_eq!(explain(&pair.a, &two, "one"), arrives("delivery"));
    assert_eq!(explain(&pair.a, "one", &nobody), stops_at("route"));
    assert_eq!(explain(&pair.a, "one", "10.1.0.1"), arrives("host"));
    assert_eq!(explain(&pair.a, "one", "10.1.0.33"), stops_at("route"));
    assert_eq!(explain(&pair.a, &nobody, "one"), stops_at("sender"));
    let text = pair
        .a
        .output(&["explain", "one", &nobody])
        .expect("it runs");
    let is_refused = text.ends_with("the packet would not be delivered\n");
    assert!(is_refused && text.contains("no-route"), "{text}");
}

#[test]
fn explain_finds_what_is_broken() {
    let pair = Pair::start().expect("a pair");
    let pinned = Pinned::of(&pair.a);
    let two = pair.two.v4().to_string();
    let audit = || drop(pair.a.overlay(&["audit"]).expect("an audit"));

    // Allow the container another source address than its own.
    let mut interface = pinned.entries("INTERFACE").expect("entries").remove(0);
    interface.value[15] ^= 1;
    pinned.put("INTERFACE", &interface).expect("changed");
    assert_eq!(explain(&pair.a, "one", &two), stops_at("source"));
    pinned.delete("INTERFACE", &interface.key).expect("deleted");
    assert_eq!(explain(&pair.a, "one", &two), stops_at("interface"));
    audit();

    let peer = pinned.entries("PEER").expect("entries").remove(0);
    pinned.delete("PEER", &peer.key).expect("deleted");
    assert_eq!(explain(&pair.a, "one", &two), stops_at("peer"));
    audit();

    let address = pinned.entries("PEER_BY_ADDR").expect("entries").remove(0);
    pinned
        .delete("PEER_BY_ADDR", &address.key)
        .expect("deleted");
    assert_eq!(explain(&pair.a, &two, "one"), stops_at("outer source"));
    audit();

    let links = pinned.links("from_container").expect("links");
    pinned::detach_link(&links[0]).expect("detached");
    assert_eq!(explain(&pair.a, "one", &two), stops_at("program"));
    audit();

    pair.one
        .namespace()
        .ip(&["link set eth0 down"])
        .expect("down");
    assert_eq!(explain(&pair.a, &two, "one"), stops_at("delivery"));

    ip(&pair.a, "route del 192.0.2.0/24").expect("a route");
    let is_lost = || explain(&pair.a, "one", &two) == stops_at("underlay");
    eventually(TIMEOUT, "is lost", is_lost);
}

#[test]
fn the_doctor_warns_before_something_hurts() {
    let limits = Limits {
        endpoints: 20,
        ..Limits::default()
    };
    let pair = Pair::with(|config| config.limits(limits)).expect("a pair");
    // Each takes an entry for each family.
    let attach = |number| {
        let container = Container::new(pair.session(), &format!("c{number}")).expect("a container");
        container.attach(&pair.a, BLUE, &[]).expect("attached");
        container
    };
    let _others: Vec<Container> = (2..10).map(attach).collect();
    ip(&pair.a, "route add 10.1.0.0/16 dev eth0 table 52").expect("a route");
    fs::write(pair.a.config_file(), "datapath:\n  prot: 4789\n").expect("written");

    let (code, checks) = answer(&pair.a, &["doctor"]);

    assert_eq!(code, Some(0), "{checks}");
    for words in [
        "ENDPOINT uses 18 of 20 entries (`endpoints`)",
        "10.1.0.0/23 of network blue overlaps the route to 10.1.0.0/16 on eth0",
        "line 2: datapath: unknown field `prot`",
    ] {
        assert!(checks.to_string().contains(words), "{words}: {checks}");
    }
    let _last = attach(10);
    assert!(pair.a.doctor_fails_with("uses 20 of 20").expect("a report"));
}
