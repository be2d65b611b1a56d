//! Changes of the virtual machine's clock.

use std::{path::Path, process::Command, time::Duration};

use overlay_tests::{Swarm, eventually, process, swarm::await_reply};

/// How long an emulated swarm may take to recover.
const RECOVERY: Duration = Duration::from_mins(4);

/// Sets the virtual machine's clock, which no other machine shares.
pub(crate) fn set(by: &str) {
    let guest = Path::new("/run/guest");
    assert!(guest.exists(), "only `cargo xtask test vm` may run this");
    let now = process::run(Command::new("date").args(["--date", by, "+@%s"]));
    let now = now.expect("a time");
    process::run(Command::new("date").args(["--set", now.trim()])).expect("set");
}

/// Certificates last 90 days. With one manager and with three.
#[test]
fn a_swarm_that_was_off_for_a_year_comes_back_by_itself() {
    for managers in [1, 3] {
        let names = &["a", "b", "c", "d"][..=managers];
        let mut swarm = Swarm::start(names, managers).expect("a swarm");
        for place in 0..names.len() {
            swarm.host_mut(place).stop_agent().expect("stopped");
        }
        set("+366 days");
        for place in 0..names.len() {
            swarm.host_mut(place).start_agent().expect("started");
        }

        // Creating a network needs a leader, and an address on the last host, a worker, needs valid certificates on
        // both sides.
        let is_made = || {
            let networks = swarm[0].overlay(&["network", "ls"]);
            swarm.network("blue", &[]).is_ok() || networks.is_ok_and(|all| all.contains("blue"))
        };
        eventually(RECOVERY, "is made", is_made);
        let mut found = None;
        let is_there = || {
            found = swarm.guest(managers, "blue", "two").ok();
            found.is_some()
        };
        eventually(RECOVERY, "is there", is_there);
        let (_two, eth0) = found.expect("a container");
        let (one, _) = swarm.guest(0, "blue", "one").expect("a container");
        let to = eth0.need_v4().expect("an address").into();
        await_reply(&one, to, RECOVERY).expect("a reply");
        let nodes = swarm[0].overlay(&["node", "ls"]).expect("a list");
        assert!(!nodes.contains("Down"), "{nodes}");
        set("-366 days");
    }
}
