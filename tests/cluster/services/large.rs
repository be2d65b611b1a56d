//! Twenty-five nodes: they notice the end of a task or of a host as fast as three.

use std::time::Duration;

use overlay_tests::{
    Service, Swarm, Wiring,
    service::{await_service, cut_off, published},
    traffic::{Load, Target},
};

use crate::services::{
    failures::{HOST, TASK, outage},
    scene::{BLUE, client, vip_target},
};

const NODES: usize = 25;

/// Twenty-five hosts in a swarm, and one outside.
fn many_hosts() -> Swarm {
    let mut names: Vec<String> = (1..=NODES).map(|number| format!("n{number}")).collect();
    names.push("x".to_owned());
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let swarm = Swarm::with(Wiring::default(), &names, NODES, "").expect("a swarm");
    swarm.network(BLUE, &[]).expect("a network");
    swarm
}

#[test]
fn timed_twenty_five_nodes_know_of_the_end_of_a_task_and_of_a_host_in_time() {
    let swarm = many_hosts();
    let options = ["--network", BLUE, "--publish", "8080:80"];
    let mut service = Service::create(&swarm, "web", &options).expect("a service");
    service.start_tasks(&[0, 6, 12, 18, 24]).expect("tasks");
    let (client, _) = client(&swarm, 3);
    let mut targets = vec![vip_target(&service, &client, 3)];
    // Nodes with a task, and without.
    for place in [0, 9] {
        let to = published(&swarm[place], 8080);
        targets.push(Target::http(swarm[NODES].namespace(), to));
    }
    for target in &mut targets {
        await_service(target).expect("an answer");
        target.timeout = Duration::from_millis(500);
    }
    let load = |interval: u64| -> Vec<Load> {
        let every = Duration::from_millis(interval);
        targets.iter().map(|target| target.load(2, every)).collect()
    };

    let kill = || service.tasks()[2].kill().expect("a kill");
    for (outage, record) in outage(load(5), kill, Duration::from_secs(3)) {
        let last = record.failures().last();
        assert!(outage <= TASK, "a task: {outage:?}, the last by {last:?}");
    }
    let cut = || cut_off(&swarm, 24).expect("a cut");
    for (outage, record) in outage(load(20), cut, Duration::from_secs(8)) {
        let last = record.failures().last();
        assert!(outage <= HOST, "a host: {outage:?}, the last by {last:?}");
    }
}
