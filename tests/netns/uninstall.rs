//! `overlay-agent uninstall` removes everything of ours, and nothing else.

use std::{fs, time::Duration};

use overlay_tests::{Host, interrupt, link, process, static_config::Attach};

use crate::{
    idle::Idle,
    pinned::{Ids, Pinned},
    traces::Traces,
};

/// The kernel frees programs and maps in the background.
const TIMEOUT: Duration = Duration::from_secs(20);

fn expect_freed(ids: &Ids) {
    let are_freed = || ids.alive().expect("lists") == Ids::default();
    let freed = interrupt::wait_until(TIMEOUT, are_freed).expect("not interrupted");
    assert!(freed, "left in the kernel: {:?}", ids.alive());
}

fn uninstalling_leaves_nothing(idle: &mut Idle, end: fn(&mut Host) -> anyhow::Result<()>) {
    let before = Traces::of(&idle.host).expect("traces");
    idle.host.start_agent().expect("started");
    let guests = [idle.guest("one"), idle.guest("two")];
    let endpoints = idle.host.overlay(&["endpoint", "ls", "--quiet"]);
    assert_eq!(endpoints.expect("a list").lines().count(), 2);
    let ids = Pinned::of(&idle.host).ids().expect("numbers");
    let running = Traces::of(&idle.host).expect("traces");
    assert_ne!(running, before);

    let refusal = format!("{:#}", idle.host.uninstall().expect_err("it runs"));
    let is_explained = refusal.contains("agent.sock") && refusal.contains("stop it first");
    assert!(is_explained, "{refusal}");
    assert_eq!(Traces::of(&idle.host).expect("traces"), running);
    assert!(idle.host.status().is_ok(), "the agent answers");
    end(&mut idle.host).expect("ended");

    let output = idle.host.uninstall().expect("uninstalled");

    assert_eq!(Traces::of(&idle.host).expect("traces"), before, "{output}");
    for guest in &guests {
        let links = link::list(guest.namespace()).expect("links");
        assert_eq!(links.len(), 1, "{links:?}");
        assert!(output.contains(guest.name()), "{output}");
    }
    expect_freed(&ids);
    assert_eq!(idle.host.uninstall().expect("uninstalled again"), "");
    assert_eq!(Traces::of(&idle.host).expect("traces"), before);
}

/// Each round also shows that an agent starts again after the one before was uninstalled.
#[test]
fn nothing_is_left_of_an_agent_that_was_stopped_or_killed() {
    let mut idle = Idle::with(|config| config.attach(Attach::Tcx));
    uninstalling_leaves_nothing(&mut idle, Host::stop_agent);
    uninstalling_leaves_nothing(&mut idle, Host::kill_agent);
}

#[test]
fn nothing_is_left_of_an_agent_with_filters() {
    let mut idle = Idle::with(|config| config.attach(Attach::Clsact));
    uninstalling_leaves_nothing(&mut idle, Host::stop_agent);
}

#[test]
fn what_belongs_to_others_stays() {
    let mut idle = Idle::with(|config| config.attach(Attach::Clsact));
    let namespace = idle.host.namespace().clone();
    namespace
        .ip(&[
            "link add theirs type vxlan id 7 dstport 4790",
            "link set theirs up",
            "link add ov0123 type veth peer name ov4567",
        ])
        .expect("devices");
    namespace
        .exec("tc", &["qdisc", "add", "dev", "eth0", "clsact"])
        .expect("a discipline");
    fs::create_dir_all(idle.host.run_dir()).expect("a directory");
    fs::write(idle.host.run_dir().join("notes"), "theirs").expect("a file");
    let before = Traces::of(&idle.host).expect("traces");
    idle.host.start_agent().expect("started");
    let guest = idle.guest("one");
    idle.host.stop_agent().expect("stopped");

    idle.host.uninstall().expect("uninstalled");

    assert_eq!(Traces::of(&idle.host).expect("traces"), before);
    drop(guest);
}

#[test]
fn a_data_directory_that_is_a_mount_point_stays() {
    let idle = Idle::new();
    let script = r#"mkdir -p "$1" && mount -t tmpfs none "$1" && "$0" --data-dir "$1" --run-dir "$2" uninstall && ls -A "$1""#;
    let mut command = idle.host.namespace().command("unshare");
    command
        .args(["--mount", "sh", "-c", script])
        .arg(&idle.host.binaries().agent);
    command.args([idle.host.data_dir(), idle.host.run_dir()]);

    assert_eq!(process::run(&mut command).expect("uninstalled"), "");
}

#[test]
fn a_host_without_an_agent_has_nothing_to_uninstall() {
    let idle = Idle::with(|config| config.attach(Attach::Tcx));
    let before = Traces::of(&idle.host).expect("traces");

    let mut command = idle.host.namespace().command(&idle.host.binaries().agent);
    command.arg("--data-dir").arg(idle.host.data_dir());
    command.arg("--run-dir").arg(idle.host.run_dir());
    let output = process::run(command.arg("uninstall")).expect("uninstalled");

    assert_eq!(output, "");
    assert_eq!(Traces::of(&idle.host).expect("traces"), before);
}
