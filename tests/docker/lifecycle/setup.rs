//! `overlay setup`, as a script runs it.

use std::thread;

use overlay_tests::process;
use serde_json::Value;

use crate::{A, B, NAMES, Scene};

/// With the gossip's port closed, too, only the invitation tells the worker of the cluster.
const CLOSED: &str =
    "INPUT ! --in-interface lo --protocol tcp --match multiport --dports 2378,7947 --jump REJECT";

const INVITATION: &str = "overlay-ebpf-join";

#[derive(Debug)]
struct Outcome {
    is_ready: bool,
    has_changed: bool,
    checks: String,
}

/// The exit status must agree with the report.
fn set_up(scene: &Scene, place: usize, timeout: &str) -> Outcome {
    let command = ["overlay", "setup", "--format=json", "--timeout", timeout];
    let finished = process::capture(&mut scene.0[place].command(&command)).expect("a process");
    let printed = format!("{}{}", finished.stdout, finished.stderr);
    let report: Value = serde_json::from_str(&finished.stdout).expect(&printed);
    assert_eq!(report["ready"], finished.status.success(), "{printed}");
    Outcome {
        is_ready: finished.status.success(),
        has_changed: report["changed"].as_bool().expect(&printed),
        checks: report["checks"].to_string(),
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn a_worker_is_only_set_up_once_it_works_and_waits_quietly_until_then() {
    let scene = Scene::boot(&NAMES[..=B]);
    for place in [A, B] {
        scene.sh(place, "apt-get install --yes /share/overlay.deb");
    }
    let address = scene.0.address(A);
    scene.sh(A, &format!("docker swarm init --advertise-addr {address}"));
    for has_changed in [true, false] {
        let outcome = set_up(&scene, A, "2m");
        assert!(outcome.is_ready, "{outcome:?}");
        assert_eq!(outcome.has_changed, has_changed);
    }
    scene.sh(A, &format!("iptables --insert {CLOSED}"));
    scene.join_docker(B, A);

    let both = thread::scope(|scope| {
        let runs = [(); 2].map(|()| scope.spawn(|| set_up(&scene, B, "1s")));
        runs.map(|run| run.join().expect("no panic"))
    });

    assert_ne!(both[0].has_changed, both[1].has_changed);
    assert!(both.iter().all(|it| !it.is_ready), "{both:?}");
    scene.await_success(A, "(overlay doctor || true) | grep 'could not join'");
    let outcome = set_up(&scene, B, "1s");
    assert!(outcome.checks.contains(":2378"), "{outcome:?}");

    // Unlike the renewal of an invitation, a pause lasts.
    let is_absent = format!("test -z \"$(docker network ls --quiet --filter name={INVITATION})\"");
    scene.await_success(
        A,
        &format!("for _ in {{1..10}}; do {is_absent}; sleep 1; done"),
    );
    scene.sh(A, "(overlay doctor || true) | grep 'could not join.*:2378'");

    scene.sh(A, &format!("iptables --delete {CLOSED}"));
    let [first, again] = [(); 2].map(|()| set_up(&scene, B, "2m"));
    assert!(first.is_ready && again.is_ready, "{first:?} {again:?}");
    assert!(!again.has_changed);
}
