//! Commands that the agent or the command line refuses.

use std::{fs, path::Path};

use overlay_tests::{
    Container, Pair, Single,
    cluster::{self, BLUE},
    process, words,
};

use super::{FAILURE, USAGE, expect_refusal};
use crate::idle::Idle;

/// The user `nobody`.
const NOBODY: &str = "65534";

#[test]
fn a_user_without_root_gets_an_error() {
    let mut idle = Idle::new();
    idle.host.start_agent().expect("started");
    let host = &idle.host;
    // The original programs may lie where only root has access.
    let copies = idle.session.directory().join("bin");
    fs::create_dir(&copies).expect("a directory");
    for program in [&host.binaries().agent, &host.binaries().cli] {
        let copy = copies.join(program.file_name().expect("a name"));
        fs::copy(program, copy).expect("a copy");
    }
    let as_nobody = |program: &str| {
        let mut command = host.namespace().command("setpriv");
        command.args(["--reuid", NOBODY, "--regid", NOBODY, "--clear-groups"]);
        command
            .arg(copies.join(program))
            .arg("--run-dir")
            .arg(host.run_dir());
        command
    };
    let mut start = as_nobody("overlay-agent");
    start.arg("--config").arg(host.config_file());
    expect_refusal(host, &mut start, FAILURE, &["root"]);
    let mut uninstall = as_nobody("overlay-agent");
    uninstall.arg("uninstall");
    expect_refusal(host, &mut uninstall, FAILURE, &["root"]);
    for question in [&["status"][..], &["run", "--network", BLUE, "--", "true"]] {
        let mut command = as_nobody("overlay");
        expect_refusal(host, command.args(question), FAILURE, &["root"]);
    }
}

#[test]
fn an_attachment_that_cannot_be_made_leaves_nothing() {
    let pair = Pair::start().expect("a pair");
    let fresh = Container::new(pair.session(), "fresh").expect("a namespace");
    let inside = |netns: &Path| netns.display().to_string();
    let [fresh, one, own] = [fresh.namespace(), pair.one.namespace(), pair.a.namespace()]
        .map(|namespace| inside(namespace.path()));
    let file = inside(&pair.a.config_file());
    let taken = pair.one.v4().to_string();
    let nobody = cluster::BLUE_NOBODY.to_string();
    let attach = |line: &str, parts: &[&str]| {
        let mut command = pair.a.cli(&["attach", "--netns"]);
        expect_refusal(&pair.a, command.args(words(line)), FAILURE, parts);
    };
    for (netns, parts) in [
        ("/run/netns/nowhere", &["specify a path such as"][..]),
        (&file, &["namespace"]),
        (&own, &["the agent's own", "of a container"]),
        (&one, &["already attached", "as endpoint one", "detach"]),
    ] {
        attach(
            &format!("{netns} --network blue --name x"),
            &[&[netns], parts].concat(),
        );
    }
    let parts = ["network green not found", "available networks: blue, red"];
    attach(&format!("{fresh} --network green --name x"), &parts);
    let parts = ["endpoint one already exists", "another name"];
    attach(&format!("{fresh} --network blue --name one"), &parts);
    for (address, parts) in [
        (
            taken.as_str(),
            &["is in use by endpoint one", "detach that endpoint"][..],
        ),
        (
            "10.1.0.1",
            &["is the gateway of network blue", "another address"],
        ),
        ("10.1.0.0", &["is the network address", "another address"]),
        ("fd00:1::", &["is the network address", "another address"]),
        (
            "10.9.0.1",
            &["not in any subnet of network blue", "10.1.0.0/23"],
        ),
        ("10.1.0.70", &["belongs to node b", "attach on that node"]),
        (
            &nobody,
            &["not in any node's address block", "this node's blocks"],
        ),
    ] {
        let line = format!("{fresh} --network blue --name x --ip {address}");
        attach(&line, &[&[address], parts].concat());
    }
    pair.check_reach().expect("it reaches");
}

#[test]
fn what_is_not_there_is_named() {
    let single = Single::start().expect("a host");
    for (line, parts) in [
        (
            "detach nobody",
            &["endpoint nobody not found", "endpoint ls"][..],
        ),
        ("detach one --network red", &["one", "network red"]),
        (
            "endpoint inspect nobody",
            &["endpoint nobody not found", "endpoint ls"],
        ),
        ("network inspect green", &["green", "network ls"]),
        (
            "explain nobody one",
            &["nobody not found", "specify an IP address"],
        ),
        (
            "explain 10.1.0.64 10.1.0.65",
            &["neither", "run this command on the node"],
        ),
        (
            "run --network green -- true",
            &["network green not found", "available networks: blue, red"],
        ),
        // A node of a static cluster has no managers.
        ("swarm init", &["configuration file"]),
        ("node ls", &["configuration file"]),
        ("network create red", &["configuration file"]),
    ] {
        let arguments = words(line);
        let mut command = single.a.cli(&arguments);
        let finished = process::capture(&mut command).expect("it runs");
        if arguments[1] == "inspect" {
            // The objects that were found are printed nevertheless.
            assert_eq!(finished.stdout.trim(), "[]", "{arguments:?}");
            assert!(
                parts.iter().all(|part| finished.stderr.contains(part)),
                "{finished:?}"
            );
            assert_eq!(finished.status.code(), Some(FAILURE), "{finished:?}");
        } else {
            expect_refusal(&single.a, &mut command, FAILURE, parts);
        }
    }
}

#[test]
fn a_missing_agent_is_reported_with_its_run_directory() {
    let idle = Idle::new();
    let run_dir = idle.host.run_dir().display().to_string();

    let mut command = idle.host.cli(&["status"]);

    let parts = [
        "could not connect to the agent",
        run_dir.as_str(),
        "start it with",
    ];
    expect_refusal(&idle.host, &mut command, FAILURE, &parts);
}

#[test]
fn wrong_usage_has_a_status_of_its_own() {
    let idle = Idle::new();
    for (line, part) in [
        ("attach --network blue --name x", "--netns"),
        ("run --network blue", "COMMAND"),
        ("run -- true", "--network"),
        ("run --network blue --ip ten -- true", "ten"),
        (
            "run --network blue --ip 10.1.0.5 --ip 10.1.0.6 -- true",
            "in the same address family",
        ),
        (
            "run --network blue --mac 03:00:00:00:00:01 -- true",
            "03:00",
        ),
        (
            "run --network blue --network blue -- true",
            "specified more than once",
        ),
        ("run --network blue --name a/b -- true", "`a/b`"),
        ("frobnicate", "frobnicate"),
        ("--format {{.Name status", "{{.Name"),
    ] {
        expect_refusal(&idle.host, &mut idle.host.cli(&words(line)), USAGE, &[part]);
    }
    let mut command = idle.host.namespace().command(&idle.host.binaries().agent);
    command.args(["--log", "a=b=c"]);
    expect_refusal(&idle.host, &mut command, USAGE, &["--log", "a=b=c"]);
}
