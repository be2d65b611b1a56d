//! Our routing mesh beside Docker's own, which only runs on a kernel with IPVS. `cargo xtask test engines` runs this in a virtual machine.

use std::{
    process::Command,
    time::{Duration, Instant},
};

use overlay_tests::{
    process,
    traffic::{RequestKind, Target},
};

use crate::{A, B, NAMES, SERVICE, Scene};

/// How long a step and a request may take on an emulated machine.
const STEP_TIMEOUT: Duration = Duration::from_mins(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

const INTERVAL: Duration = Duration::from_millis(250);

const TASK: &str = "--constraint node.hostname==a --update-order start-first --update-monitor 1ms \
    --health-cmd 'grep -q :0050 /proc/net/tcp6' --health-interval 1h --health-start-period 10m --health-start-interval 2s";

/// Single ports, the DNS server's port, and a range.
const PORTS: &str =
    "--publish 9080:80 --publish 9080:80/udp --publish 53:80/udp --publish 9100-9101:80-81/udp";

/// Prints those of them that Docker has bound.
const BOUND: &str = r"ss --no-header --listening --tcp --udp --numeric --processes | grep docker |
    sed -nE 's/^(...) .*:(53|9...) .*/\2\/\1/p' | sort --unique | xargs";

impl Scene {
    fn await_step(&self, place: usize, script: &str) {
        let done = self.0.await_success_within(STEP_TIMEOUT, place, script);
        self.0
            .check_dockers_logs()
            .and(done)
            .expect("success in time");
    }

    fn await_bound(&self, ports: &str) {
        for place in [A, B] {
            self.await_step(
                place,
                &format!("bound=$({BOUND}); echo $bound >&2; test \"$bound\" = '{ports}'"),
            );
        }
    }

    fn await_dockers_mesh(&self) {
        self.await_step(
            A,
            "test $(docker ps --quiet --filter name=edge | wc --lines) = 1",
        );
        self.await_bound("53/udp 9080/tcp 9080/udp 9100/udp 9101/udp");
    }

    fn answering(&self, place: usize, port: u16, kind: RequestKind) -> Target {
        let target = Target {
            kind,
            timeout: REQUEST_TIMEOUT,
            ..self.port(place, port)
        };
        target.await_answer(STEP_TIMEOUT).expect("an answer");
        target
    }

    fn ports_of_edge(&self) -> Vec<Target> {
        let ports = [
            (9080, RequestKind::Http),
            (9080, RequestKind::Udp),
            (53, RequestKind::Udp),
        ];
        [A, B]
            .map(|place| ports.map(|(port, kind)| self.answering(place, port, kind)))
            .concat()
    }

    fn update_edge(&self, change: &str) {
        self.sh(
            A,
            &format!("docker service update --quiet --no-resolve-image {change} edge"),
        );
        self.await_dockers_mesh();
    }
}

#[test]
#[ignore = "`cargo xtask test engines` runs this on a kernel with IPVS"]
fn dockerd_keeps_its_ports_and_no_request_fails() {
    process::run(Command::new("modprobe").arg("ip_vs")).expect("IPVS");
    let scene = Scene::installed(&NAMES[..=B]);
    println!(
        "note: the routing mesh ran on {}",
        scene.0.describe_docker().expect("a version")
    );
    scene.0.form_docker_swarm().expect("Docker Swarm");
    scene.sh(A, &format!(
        "docker swarm update --dispatcher-heartbeat 1m
        docker network create --driver overlay dockers; docker network create --driver overlay-ebpf:latest ours
        {SERVICE} {TASK} --name bystander --network dockers --publish 8080:80 box:1"
    ));
    scene.await_step(A, "test $(overlay node ls | grep --count Ready) = 2");
    let bystander = scene
        .answering(A, 8080, RequestKind::Http)
        .load(1, INTERVAL);
    scene.sh(
        A,
        &format!("{SERVICE} {TASK} --name edge --network ours {PORTS} box:1"),
    );
    let ports = scene.ports_of_edge();
    scene.0.check_dockers_logs().expect("no failed bind");
    scene.await_dockers_mesh();

    let loads: Vec<_> = ports.iter().map(|port| port.load(1, INTERVAL)).collect();
    let begin = |step: &str| println!("{:?}: {step}", Instant::now());
    begin("an update");
    scene.update_edge("--force");
    begin("a restart of dockerd");
    scene.sh(B, "systemctl restart docker");
    scene.await_dockers_mesh();
    for change in ["add dockers", "rm ours", "add ours", "rm dockers"] {
        begin(change);
        scene.update_edge(&format!("--network-{change}"));
    }
    let mut failures = Vec::new();
    for (port, load) in ports.iter().zip(loads) {
        let record = load.stop().expect("requests");
        println!(
            "{} requests to {} ({:?})",
            record.attempts().len(),
            port.to,
            port.kind
        );
        failures.extend(
            record
                .failures()
                .map(|it| format!("{} ({:?}): {it:?}", port.to, port.kind)),
        );
    }
    assert!(failures.is_empty(), "{failures:#?}");

    // dockerd closes its sockets between the two tasks.
    scene.update_edge("--force --update-order stop-first");
    scene.ports_of_edge();
    scene.sh(A, "docker service rm edge");
    scene.await_bound("");
    for place in [A, B] {
        scene.await_absence(place, "nft list table ip overlay", "9080");
    }
    bystander.stop().expect("requests").assert_answered();
}
