//! Key rotations: under load, while an agent or the manager is down, and with wrong clocks.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
    thread::{self, sleep},
    time::Duration,
};

use overlay_tests::{eventually, traffic::Iperf};

use super::{AGREED, Scene, failures, states};
use crate::clock;

/// Duration of one iperf3 run; runs follow each other as long as load is needed.
const RUN_SECONDS: u32 = 5;

/// Sets the flag when it is dropped, also after a panic.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

/// Runs `action` during consecutive TCP streams at full speed. Returns the number of bytes that they carried.
fn under_load(scene: &Scene, action: impl FnOnce()) -> f64 {
    let iperf = Iperf {
        client: scene.one.namespace(),
        server: scene.two.namespace(),
        address: scene.targets[0],
        seconds: RUN_SECONDS,
        directory: scene.swarm.session().directory(),
    };
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        let load = scope.spawn(|| {
            let mut bytes = 0.0;
            while !is_done.load(Ordering::SeqCst) {
                bytes += iperf.tcp(1).expect("a run").bytes;
            }
            bytes
        });
        let done = Done(&is_done);
        action();
        drop(done);
        load.join().expect("a load")
    })
}

#[test]
fn ten_rotations_under_load_lose_nothing_and_leave_no_old_key() {
    let scene = Scene::start();
    let floods = scene.flood();
    let mut seen = Vec::new();

    let bytes = under_load(&scene, || {
        for _ in 0..10 {
            seen.push(states(&scene.swarm[0]));
            let before = scene.generation();
            scene.rotate();
            eventually(AGREED, "is known", || {
                let keys = scene.swarm[0].overlay_json(&["swarm", "keys"]);
                scene.generation() > before || keys.expect("keys")["primary"] == before
            });
            // The first rotation creates a key, and the second one puts it to use.
            scene.await_settled();
        }
    });

    for flood in floods {
        let count = flood.stop().expect("a count");
        assert!(count.is_complete(), "{count:?}");
    }
    for host in scene.swarm.hosts() {
        assert_eq!(failures(host), BTreeMap::new());
    }
    assert!(bytes > 1e6, "{bytes}");
    let present = states(&scene.swarm[0]);
    for old in &seen[..7] {
        assert!(
            old.iter().all(|spi| !present.contains(spi)),
            "{old:?} in {present:?}"
        );
    }
    scene.exchange_messages();
}

#[test]
fn agents_that_are_killed_while_keys_change_go_on_whatever_the_clock_says() {
    let mut scene = Scene::start();
    let before = states(&scene.swarm[1]);
    let floods = scene.flood();

    scene.swarm.host_mut(1).kill_agent().expect("killed");
    scene.swarm.host_mut(1).start_agent().expect("started");
    scene.await_settled();
    let after = states(&scene.swarm[1]);
    assert_eq!(after.len(), before.len());
    assert!(after.iter().all(|spi| before.contains(spi)));
    // The second host is the only manager.
    for (place, clock) in [(1, "+1 hour"), (0, "-2 hours")] {
        scene.rotate();
        sleep(Duration::from_millis(100));
        scene.swarm.host_mut(place).kill_agent().expect("killed");
        clock::set(clock);
        scene.swarm.host_mut(place).start_agent().expect("started");
        scene.await_settled();
    }
    clock::set("+1 hour");

    // An emulated agent may be down for so long that the other node declares its host dead, which removes the route.
    // No packet may have been dropped for a missing key.
    for host in scene.swarm.hosts() {
        assert_eq!(failures(host), BTreeMap::new());
    }
    for flood in floods {
        assert!(flood.stop().expect("a count").received > 0);
    }
    scene.exchange_messages();
}

pub(super) fn a_node_that_was_away_for_three_rotations_has_new_keys_by_itself(scene: &mut Scene) {
    let old = states(&scene.swarm[0]);

    scene.swarm.host_mut(1).kill_agent().expect("killed");
    for _ in 0..4 {
        scene.rotate();
    }
    eventually(AGREED, "old keys are still in use", || {
        states(&scene.swarm[0]).iter().all(|spi| !old.contains(spi))
    });
    scene.swarm.host_mut(1).start_agent().expect("started");

    scene.await_settled();
    scene.await_replies();
    scene.exchange_messages();
}
