//! The commands that show a cluster and its traffic: `top`, `graph`, and `monitor` for one service.

use std::fs;

use overlay_tests::{Container, Swarm, eventually, interrupt, process::Daemon, swarm::AGREED};
use serde_json::Value;

/// An address of the first network that nobody has.
const NOBODY: &str = "10.0.1.200";

/// Two nodes; on the first one, `web` is a task of the service `shop`, and `db` is none.
fn shop() -> (Swarm, Container, Container) {
    let swarm = Swarm::start(&["a", "b"], 1).expect("a swarm");
    swarm.network("blue", &[]).expect("a network");
    let create = ["service", "create", "--name", "shop", "--network", "blue"];
    swarm[0].overlay(&create).expect("a service");
    let (web, _) = swarm
        .guest_with(0, "blue", "web", &["--service=shop"])
        .expect("a task");
    let (db, _) = swarm.guest(0, "blue", "db").expect("a container");
    (swarm, web, db)
}

#[test]
fn top_and_graph_show_what_there_is() {
    let (swarm, web, db) = shop();

    let mut top = String::new();
    let is_complete = || {
        top = swarm[0].overlay(&["top", "--once"]).expect("top");
        let lines = top.lines().map(|line| line.split_whitespace().take(2));
        let lines: Vec<Vec<&str>> = lines.map(Iterator::collect).collect();
        let expected = [
            ["a", "Ready"],
            ["b", "Ready"],
            ["blue", "10.0.1.0/24"],
            // The node needs a moment to hear of its new task.
            ["shop", "1/1"],
        ];
        expected.iter().all(|line| lines.contains(&line.to_vec()))
    };
    let is_complete = interrupt::wait_until(AGREED, is_complete);
    assert!(is_complete.expect("no interruption"), "{top}");

    // Also on a node that has no part in the network.
    let graph = swarm[1].overlay(&["graph", "blue", "--format", "dot"]);
    let graph = graph.expect("a graph");
    for part in [
        "label=\"a\"",
        "\"web\\n10.0.1.",
        "\"db\\n10.0.1.",
        "\"shop 10.0.1.",
    ] {
        assert!(graph.contains(part), "{part}:\n{graph}");
    }
    monitor_follows_a_service(&swarm, &web, &db);
}

fn monitor_follows_a_service(swarm: &Swarm, web: &Container, db: &Container) {
    let log = swarm.session().directory().join("monitor.log");
    let arguments = ["--format", "json", "monitor", "--filter", "service=shop"];
    let mut command = swarm[0].cli(&arguments);
    let monitor = Daemon::start("overlay monitor", &mut command, &log).expect("started");
    let printed = || fs::read_to_string(&log).expect("a log");
    let waits = || printed().contains("waiting for dropped packets with service=shop");
    eventually(AGREED, "waits", waits);

    for sender in [db, web] {
        let ping = ["-c", "1", "-W", "1", NOBODY];
        let answered = sender.namespace().command("ping").args(ping).output();
        assert!(!answered.expect("ping").status.success());
    }

    let events = || -> Vec<Value> {
        let lines = printed();
        let events = lines
            .lines()
            .filter_map(|line| serde_json::from_str(line).ok());
        events.collect()
    };
    let is_seen = || !events().is_empty();
    assert!(
        interrupt::wait_until(AGREED, is_seen).expect("no interruption"),
        "{}",
        printed()
    );
    for event in events() {
        assert_eq!(event["endpoint"], "web", "{event}");
        assert_eq!(event["services"][0], "shop", "{event}");
    }
    drop(monitor);
}
