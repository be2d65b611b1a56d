//! Agents that must refuse to start.

use std::{fs, net::UdpSocket, path::Path, process::Command};

use overlay_tests::Host;

use super::{FAILURE, expect_refusal};
use crate::idle::Idle;

/// Seconds after which an agent is stopped that starts by mistake.
const SECONDS: &str = "20";

/// The agent with all its arguments, quiet but for the error.
fn agent(host: &Host, config: &Path, run_dir: &Path, data_dir: &Path) -> Command {
    let mut command = host.namespace().command("timeout");
    command
        .arg(SECONDS)
        .arg(&host.binaries().agent)
        .args(["--log", "off"]);
    command.arg("--config").arg(config);
    command
        .arg("--run-dir")
        .arg(run_dir)
        .arg("--data-dir")
        .arg(data_dir);
    command
}

/// A valid configuration with one node and one network.
const VALID: &str = "\
node: a
cluster:
  mode: static
  nodes: [{name: a, address: 192.0.2.1}]
  networks: [{name: blue, vni: 4096, subnets: [10.1.0.0/24]}]
";

/// The agent with this configuration must refuse to start.
fn refuses(idle: &Idle, yaml: &str, parts: &[&str]) {
    let file = idle.session.directory().join("bad.yaml");
    fs::write(&file, yaml).expect("a file");
    let (run_dir, data_dir) = (idle.host.run_dir(), idle.host.data_dir());
    let mut command = agent(&idle.host, &file, &run_dir, &data_dir);
    expect_refusal(&idle.host, &mut command, FAILURE, parts);
}

/// The unit tests of overlay-config have every invalid configuration. This one shows that the agent reports it.
#[test]
fn a_configuration_that_cannot_work_is_refused_by_its_key() {
    refuses(
        &Idle::new(),
        &format!("{VALID}datapth: {{}}\n"),
        &["bad.yaml", "`datapth`"],
    );
}

#[test]
fn a_configuration_that_is_not_there_is_named() {
    let idle = Idle::new();
    let (run_dir, data_dir) = (idle.host.run_dir(), idle.host.data_dir());
    let mut command = agent(&idle.host, Path::new("/nowhere.yaml"), &run_dir, &data_dir);

    expect_refusal(
        &idle.host,
        &mut command,
        FAILURE,
        &["/nowhere.yaml", "No such file"],
    );
}

#[test]
fn a_port_that_another_vxlan_device_has_is_refused_by_the_devices_name() {
    let idle = Idle::new();
    let theirs = [
        "link add theirs type vxlan id 7 dstport 4789",
        "link set theirs up",
    ];
    idle.host.namespace().ip(&theirs).expect("a device");

    refuses(
        &idle,
        VALID,
        &[
            "UDP port 4789",
            "vxlan device theirs",
            "set a different datapath.port",
        ],
    );
}

#[test]
fn a_port_that_a_process_has_is_refused_by_the_process() {
    let idle = Idle::new();
    let bind = || UdpSocket::bind("0.0.0.0:4789");
    let socket = idle
        .host
        .namespace()
        .run(bind)
        .expect("inside")
        .expect("a socket");
    let pid = std::process::id().to_string();

    refuses(
        &idle,
        VALID,
        &["UDP port 4789", &pid, "set a different datapath.port"],
    );
    drop(socket);
}

#[test]
fn another_programs_device_with_our_name_is_left_alone() {
    let idle = Idle::new();
    idle.host
        .namespace()
        .ip(&["link add ovl-vxlan type bridge"])
        .expect("a device");

    refuses(&idle, VALID, &["ovl-vxlan", "rename it, or delete it"]);
}

#[test]
fn a_second_agent_is_refused_whatever_it_shares_with_the_first() {
    let mut idle = Idle::new();
    idle.host.start_agent().expect("started");
    let host = &idle.host;
    let other = |name: &str| idle.session.directory().join(name);
    for (run_dir, data_dir, parts) in [
        (
            host.run_dir(),
            other("d1"),
            "another agent is already listening",
        ),
        (other("r2"), host.data_dir(), "another agent is using"),
        (
            other("r3"),
            other("d3"),
            "another agent is running in this network namespace",
        ),
    ] {
        let mut command = agent(host, &host.config_file(), &run_dir, &data_dir);
        expect_refusal(host, &mut command, FAILURE, &[parts, "stop it"]);
    }
}
