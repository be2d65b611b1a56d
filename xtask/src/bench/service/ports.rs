//! The cost of published ports for the node that a client addresses: nanoseconds per packet of the program that
//! forwards to the task's node, at XDP in the driver of the underlay device, and later in the kernel at tc.

use std::{
    fs,
    net::{Ipv4Addr, UdpSocket},
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{Binaries, Host, process, service::PORT};
use serde_json::Value;

use super::ours::Ours;
use crate::bench::{
    programs::{Statistics, Usage, time_and_runs},
    report::Report,
};

/// Subject, program and setting of `xdp`. Each has its own cluster: a veth whose driver has a program accepts no
/// aggregates, which would affect all other figures.
const HOOKS: [(&str, &str, &str); 2] = [
    ("xdp", "xdp_underlay", "on"),
    ("tc", "from_underlay", "off"),
];

/// A node's default limit of published ports.
const MAX_PORTS: u32 = 4000;

/// Datagrams between two checks of the clock.
const DATAGRAMS: u32 = 64;

/// Measures with each of these numbers of services, up to the limit of published ports.
pub(super) fn show(binaries: &Binaries, counts: &[u32], seconds: u32) -> Result<()> {
    let mut report = Report::default();
    let _statistics = Statistics::on()?;
    for (subject, program, xdp) in HOOKS {
        let lines = format!("services: {{socket_lb: false, xdp: {xdp}}}\n");
        let mut ours = Ours::publish(subject, &lines, binaries)?;
        for count in counts.iter().filter(|count| **count <= MAX_PORTS) {
            ours.add_services(*count)?;
            let each = flood(&ours, program, seconds)?;
            let case = format!("services-{count}");
            report.add(subject, &case, "published_port", "ns", each);
        }
    }
    report.print(&[]);
    Ok(())
}

/// The nanoseconds per packet while a client sends datagrams of one flow, which the task does not answer.
fn flood(ours: &Ours, program: &str, seconds: u32) -> Result<f64> {
    // Without a socket, the client would get ICMP errors.
    let bind = |port| move || UdpSocket::bind((Ipv4Addr::UNSPECIFIED, port));
    let silent = ours.task().run(bind(PORT))??;
    let (client, published) = ours.published_port();
    let socket = client.run(bind(0))??;
    let end = Instant::now() + Duration::from_secs(seconds.into());
    let before = usage(ours.near(), program)?;
    while Instant::now() < end {
        for _ in 0..DATAGRAMS {
            socket.send_to(&[0; 18], published)?;
        }
    }
    let after = usage(ours.near(), program)?;
    drop(silent);
    let runs = after.1 - before.1;
    ensure!(runs > 0.0, "{program} did not run");
    Ok((after.0 - before.0) / runs)
}

/// Time and runs of a program of one host; the other hosts have programs of the same name.
fn usage(host: &Host, program: &str) -> Result<Usage> {
    let pins = host.run_dir().join("bpf");
    let generations =
        fs::read_dir(&pins).with_context(|| format!("could not list {}", pins.display()))?;
    let mut pinned = generations
        .flatten()
        .map(|generation| generation.path().join("programs").join(program));
    let pin = pinned.find(|pin| pin.exists());
    let pin = pin.with_context(|| format!("host {} has no program {program}", host.name()))?;
    let mut command = Command::new("bpftool");
    command.args(["-j", "prog", "show", "pinned"]).arg(pin);
    let printed = process::run(&mut command)?;
    let shown: Value = serde_json::from_str(&printed)
        .context("could not parse the output of `bpftool prog show`")?;
    Ok(time_and_runs(&shown))
}
