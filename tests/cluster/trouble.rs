//! The output of `overlay status` and `overlay doctor` for a swarm with problems.

use std::time::Duration;

use overlay_tests::{Host, Swarm, interrupt};

const NAMES: [&str; 4] = ["a", "b", "c", "w"];

/// A silent host is declared dead after some seconds, and a lost manager is reported soon.
const NOTICED: Duration = Duration::from_secs(40);

/// Waits until the first line of the status, and the doctor, contain these texts.
fn await_messages(host: &Host, status: &str, doctor: &str) {
    let first_line = || {
        let output = host.overlay(&["status"]).unwrap_or_default();
        output.lines().next().unwrap_or_default().to_owned()
    };
    // The doctor fails if it finds a problem, and reports it all the same.
    let diagnose = || match host.overlay(&["doctor"]) {
        Ok(output) => output,
        Err(error) => format!("{error:#}"),
    };
    let is_shown = interrupt::wait_until(NOTICED, || {
        first_line().contains(status) && diagnose().contains(doctor)
    });
    assert!(
        is_shown.expect("no interruption"),
        "wanted: {status}, {doctor}\nstatus: {}\ndoctor: {}",
        first_line(),
        diagnose()
    );
}

#[test]
fn status_and_doctor_say_what_is_wrong_with_the_swarm() {
    let mut swarm = Swarm::start(&NAMES, 3).expect("a swarm");
    await_messages(
        &swarm[0],
        "4 nodes · 3 managers, leader a · 1 network · 0 services",
        "3 of 3 available, leader is a; can tolerate 1 failure",
    );

    let made = swarm[0].overlay(&["service", "create", "--name", "web"]);
    made.expect("a service");
    await_messages(&swarm[0], "1 degraded", "web has no tasks");
    swarm[0]
        .overlay(&["service", "rm", "web"])
        .expect("no service");

    swarm[0]
        .overlay(&["node", "demote", "c"])
        .expect("a worker");
    await_messages(
        &swarm[0],
        "2 managers",
        "if either fails, the cluster cannot be changed",
    );
    swarm[0]
        .overlay(&["node", "promote", "c"])
        .expect("a manager");
    await_messages(&swarm[0], "3 managers", "3 of 3 available");

    let worker = swarm[3].namespace();
    worker.ip(&["link set eth0 down"]).expect("a cut");
    await_messages(&swarm[0], "4 nodes, 1 down", "1 of 4 unreachable: w");

    swarm.host_mut(1).kill_agent().expect("a kill");
    swarm.host_mut(2).kill_agent().expect("a kill");
    await_messages(
        &swarm[0],
        "no quorum: 1 of 3 managers is reachable",
        "(1 of 3 available, 2 required): networks, services and nodes cannot be changed",
    );
}
