//! The rule during a step: what answers on Docker's driver answers on ours. One task is bound to a node, and has a network of each
//! driver. A client on every host asks it through both.

use std::fs;

use overlay_tests::interrupt;

use super::{
    history::Step,
    judge::{LIMIT, PATIENCE, state},
};
use crate::{A, AGREED, C, NAMES, Scene};

const DEPLOY: &str = "docker stack deploy --detach --resolve-image never --compose-file - steady <<END
services:
  bound: {image: 'box:1', networks: [docker, ours], deploy: {placement: {constraints: [node.hostname==c]}}}
  client:
    image: box:1
    entrypoint: [python3, -S, /share/steady.py]
    environment: {NODE: '{{.Node.Hostname}}'}
    volumes: ['/share:/share']
    networks: [docker, ours]
    stop_signal: SIGKILL
    deploy: {mode: global, endpoint_mode: dnsrr}
networks:
  docker: {driver: overlay}
  ours: {driver: 'overlay-ebpf:latest'}
END";

fn log(scene: &Scene, host: usize) -> String {
    fs::read_to_string(scene.0.shared(&format!("steady-{}", NAMES[host]))).unwrap_or_default()
}

fn ends_with(scene: &Scene, host: usize, verdict: &str) -> bool {
    log(scene, host)
        .lines()
        .last()
        .is_some_and(|it| it.starts_with(verdict))
}

pub(super) fn start(scene: &Scene) {
    fs::write(scene.0.shared("steady.py"), include_str!("steady.py")).expect("a script");
    scene.sh(A, DEPLOY);
    for host in A..=C {
        let works = interrupt::wait_until(AGREED, || ends_with(scene, host, "ok"));
        assert!(works.expect("no interruption"), "{}", log(scene, host));
    }
}

/// Judges the requests since the last call, on the hosts that are members after the step.
pub(super) fn judge(scene: &Scene, step: Step, members: &[usize], managers: &[usize]) {
    for &host in members {
        // Without its node, the task does not run.
        let verdicts: &[&str] = if members.contains(&C) {
            &["ok", "lost", "late"]
        } else {
            &[""]
        };
        let has_control = || verdicts.iter().any(|it| ends_with(scene, host, it));
        if !interrupt::wait_until(PATIENCE, has_control).expect("no interruption") {
            let (name, log, state) = (NAMES[host], log(scene, host), state(scene, members));
            let last = log.lines().last();
            let last = last.unwrap_or_else(|| panic!("host {name} asks nothing\n{state}"));
            overlay_tests::blame_docker(&format!("on host {name}: {last}\n{state}"));
        }
        let has_returned = || !ends_with(scene, host, "late") && !ends_with(scene, host, "lost");
        let has_returned = interrupt::wait_until(LIMIT, has_returned).expect("no interruption");
        // The administrator has taken our driver away.
        let is_removed = matches!(step, Step::Reinstall(it) | Step::Remove(it) if it == host || it == C)
            || matches!(step, Step::ReplaceTask(_)) && managers.contains(&host);
        let log = log(scene, host);
        let counts = ["ok", "lost", "late", "none"]
            .map(|it| (it, log.lines().filter(|line| line.starts_with(it)).count()));
        println!("  requests of {}: {counts:?}", NAMES[host]);
        let failed: Vec<&str> = log.lines().filter(|it| !it.starts_with("ok")).collect();
        assert!(
            has_returned && (counts[1].1 == 0 || is_removed),
            "only Docker's driver answers on host {}: {failed:#?}\n{}",
            NAMES[host],
            state(scene, members)
        );
    }
    scene.sh(members[0], "rm -f /share/steady-?");
}
