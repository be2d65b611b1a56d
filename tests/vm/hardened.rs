//! A kernel that was booted with `ipv6.disable=1`, and that has the limits of a stock host.

use std::{fs, path::Path, process::Command};

use overlay_tests::{Swarm, eventually, names};

use crate::{TIMEOUT, check};

const INOTIFY: &str = "/proc/sys/fs/inotify/max_user_instances";

#[test]
fn doctor_passes_without_ipv6_and_warns_before_inotify_runs_out() {
    assert!(!Path::new("/proc/sys/net/ipv6").exists(), "it has IPv6");
    let swarm = Swarm::start(&["a"], 1).expect("a cluster");
    swarm.network("blue", &[]).expect("a network");
    let (one, _) = swarm.guest(0, "blue", "one").expect("a container");
    let (_two, attached) = swarm.guest(0, "blue", "two").expect("a container");
    let address = attached.v4.expect("an address");
    let doctor = || swarm.hosts()[0].overlay_json(&["doctor"]);

    names::await_address(one.namespace(), "two", address).expect("its address");
    let checks = doctor().expect("no failure");
    assert!(check(&checks, "inotify").is_empty(), "{checks}");

    fs::write(INOTIFY, "16").expect("a lower limit");
    let file = swarm.hosts()[0].config_file();
    let watch = |_| Command::new("tail").args(["-fn0"]).arg(&file).spawn();
    let watchers: Vec<_> = (0..12).map(watch).collect();
    eventually(TIMEOUT, "a warning", || {
        !check(&doctor().expect("no failure"), "inotify").is_empty()
    });
    for watcher in watchers {
        let mut watcher = watcher.expect("tail");
        watcher.kill().expect("its end");
        watcher.wait().expect("its status");
    }
}
