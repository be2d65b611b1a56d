//! A cluster of 0.6.0 cannot skip 0.7.0, and loses nothing by trying.

use overlay_tests::{Binaries, Host, Session, Swarm, Wiring, eventually, process, swarm::AGREED};

use crate::Guests;

const MANAGER: usize = 0;
const WORKER: usize = 1;

/// What this release says when its package is installed on a host; `None` if it agrees.
fn refusal(host: &mut Host) -> Option<String> {
    let running = host.binaries().clone();
    host.use_binaries(&Binaries::find().expect("this release"));
    let checked = process::run(host.agent_command().arg("check-upgrade"));
    host.use_binaries(&running);
    checked.err().map(|error| format!("{error:#}"))
}

/// The host's rules, pins, and files with their digests. Its agent must not be running.
fn state(host: &Host) -> String {
    let script = format!(
        "nft --stateless list ruleset; find {} -printf '%i %p\\n'; find {} -type f -exec sha256sum {{}} +",
        host.run_dir().join("bpf").display(),
        host.data_dir().display()
    );
    let listed = host.namespace().exec("sh", &["-ec", &script]);
    listed.expect("a listing")
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier releases"]
fn a_node_that_jumps_is_refused_and_gets_there_by_the_last_release() {
    let outdated = Binaries::outdated().expect("0.6.0");
    let former = Binaries::former().expect("the earlier release");
    let present = Binaries::find().expect("this release");
    let session = Session::for_test().expect("a session");
    let mut swarm = Swarm::in_session(session, Wiring::default(), &["a", "w"], 1, &outdated)
        .expect("a swarm of 0.6.0");
    swarm.network("blue", &[]).expect("a network");
    let guests = Guests::attach(&swarm);
    let floods = guests.start_floods();
    let way_forward = "install 0.7.0 first, or drain the node and reboot";

    // The package leaves the old agent running.
    for place in [MANAGER, WORKER] {
        let said = refusal(swarm.host_mut(place)).expect("a refusal");
        assert!(said.contains(way_forward), "{said}");
        assert_eq!(swarm[place].status().expect("a status")["version"], "0.6.0");
    }

    // Without the package, the new agent ends before it has changed anything.
    let manager = swarm.host_mut(MANAGER);
    manager.stop_agent().expect("a stop");
    let before = state(manager);
    manager.use_binaries(&present);
    let said = format!("{:#}", manager.start_agent().expect_err("a refusal"));
    assert!(said.contains(way_forward), "{said}");
    assert_eq!(state(manager), before);

    // The package of a manager waits for the other nodes.
    manager.use_binaries(&former);
    manager.start_agent().expect("the last release");
    eventually(AGREED, "names the worker", || {
        refusal(swarm.host_mut(MANAGER)).is_some_and(|said| said.contains("before 0.7.0: w;"))
    });

    // A manager that is upgraded all the same decides nothing for them.
    let manager = swarm.host_mut(MANAGER);
    manager.restart_with(&present).expect("this release");
    eventually(AGREED, "names the worker", || {
        let fails = swarm[MANAGER].doctor_fails_with("refuse nodes before 0.7.0: w runs 0.6.0");
        fails.expect("a report")
    });
    swarm.network("red", &[]).expect("a network");
    let refused = swarm.guest(WORKER, "red", "early").err();
    let said = format!("{:#}", refused.expect("a refusal"));
    assert!(said.contains("needs overlay 0.7.0 or later"), "{said}");

    // A node that 0.7.0 has upgraded is not refused.
    let worker = swarm.host_mut(WORKER);
    worker.restart_with(&former).expect("the last release");
    assert_eq!(refusal(worker), None);
    worker.restart_with(&present).expect("this release");
    swarm.guest(WORKER, "red", "late").expect("a container");
    assert_eq!(refusal(swarm.host_mut(MANAGER)), None);

    for flood in floods {
        let count = flood.stop().expect("the flood's end");
        assert!(count.is_complete(), "{count:?}");
    }
}
