//! Services of Docker's swarm on a network of our managed plugin. `cargo xtask test engines` makes the plugin and the
//! hosts' files, and runs this here or in a virtual machine. There the kernel has IPVS, so Docker itself listens at
//! published ports, too.

#![forbid(unsafe_code)]

mod addresses;

use std::{collections::BTreeSet, env, path::Path, process::Command, time::Duration};

use anyhow::Result;
use overlay_tests::{
    Binaries,
    debian::{Hosts, docker},
    interrupt, process,
};

const NAMES: [&str; 2] = ["a", "b"];

/// How long both swarms may take until a service answers, on an emulated machine.
const AGREED: Duration = Duration::from_mins(2);

/// The program of every container: it answers with its host name and the client's address.
const ANSWER: &str = include_str!("../engines/answer.py");

/// A client outside of the swarms, on the switch between the hosts.
const CLIENT: &str = "192.0.2.200";

const ENABLE_PLUGIN: &str = "ln -s /share/overlay /usr/bin
    docker plugin create overlay-ebpf /share/plugin
    docker plugin enable overlay-ebpf";

const CREATE_SERVICE: &str = "docker network create --driver overlay-ebpf:latest \
    --opt com.docker.network.driver.mtu=1300 blue
    docker service create --detach --no-resolve-image --name web --network blue --publish 8080:80 \
    --mode global box:1";

/// Hosts in Docker's swarm, with agents in the plugin that are a swarm as well.
fn boot() -> Hosts {
    let image = env::var_os("OVERLAY_IMAGE").expect("OVERLAY_IMAGE");
    let plugin = env::var_os("OVERLAY_PLUGIN").expect("OVERLAY_PLUGIN");
    let mut files = docker::files(image.into(), None);
    files.push((Binaries::find().expect("programs").cli, "overlay"));
    let hosts = Hosts::for_test(&NAMES, &files).expect("hosts");
    let share = hosts.session().directory().join("share/plugin");
    let copied = process::run(
        Command::new("cp")
            .arg("-a")
            .args([Path::new(&plugin), &share]),
    );
    copied.expect("a copy of the plugin");
    let engines = hosts.start_docker(&["python3", "-c", ANSWER]);
    engines.expect("engines");
    for place in 0..NAMES.len() {
        hosts.sh(place, ENABLE_PLUGIN).expect("a plugin");
    }
    hosts.form_docker_swarm().expect("a swarm of Docker");
    hosts.form_swarm().expect("a swarm");
    hosts
}

/// Requests after the first answers of all tasks; each must be answered.
const REQUESTS: usize = 20;

/// Waits until `ask` gets answers of all `tasks`, and then expects one to each request. An answer is the task's host name
/// and the client's address.
fn assert_answered(what: &str, tasks: &BTreeSet<String>, ask: impl Fn() -> Result<String>) {
    let task = |answer: &str| answer.split(' ').next().unwrap_or_default().to_owned();
    let mut seen = BTreeSet::new();
    let mut last = String::new();
    let is_complete = interrupt::wait_until(AGREED, || {
        match ask() {
            Ok(answer) => drop(seen.insert(task(&answer))),
            Err(error) => last = format!("{error:#}"),
        }
        seen == *tasks
    });
    assert!(
        is_complete.expect("no interruption"),
        "{what}: {seen:?} of {tasks:?} answer; {last}"
    );
    for number in 0..REQUESTS {
        let answer = ask().unwrap_or_else(|error| panic!("{what}, request {number}: {error:#}"));
        assert!(tasks.contains(&task(&answer)), "{what}: {answer}");
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the plugin"]
fn every_node_answers_for_a_service_of_dockers_swarm() {
    let hosts = boot();
    let switch = hosts.underlay().switch().expect("a switch");
    let address = format!("address add {CLIENT}/24 dev switch");
    switch.ip(&[address]).expect("an address");

    hosts.sh(0, CREATE_SERVICE).expect("a service");

    let tasks = [0, 1].map(|place| {
        let listed = "docker ps --quiet --filter name=web | grep .";
        hosts.await_success(place, listed).expect("a task");
        hosts.sh(place, listed).expect("a task").trim().to_owned()
    });
    let all = BTreeSet::from(tasks.clone());
    for (place, task) in tasks.iter().enumerate() {
        let name = NAMES[place];
        let ask = |url: &str| format!("curl --silent --show-error --max-time 10 {url}");
        let link = hosts.sh(place, &format!("docker exec {task} ip link"));
        assert!(link.expect("its interfaces").contains("mtu 1300"));
        let inside = format!("docker exec {task} {}", ask("http://web"));
        assert_answered(&format!("the virtual address on {name}"), &all, || {
            hosts.sh(place, &inside)
        });
        let port = ask(&format!("http://{}:8080", hosts.address(place)));
        assert_answered(&format!("the port of {name} from outside"), &all, || {
            let mut client = switch.command("sh");
            process::run(client.args(["-c", &port]))
        });
        assert_answered(
            &format!("the port of {name} from the other host"),
            &all,
            || hosts.sh(1 - place, &port),
        );
        // A host's own requests go to its own task.
        let own = BTreeSet::from([task.clone()]);
        assert_answered(&format!("the port of {name} on itself"), &own, || {
            hosts.sh(place, &port)
        });
    }
}
