//! `cargo xtask bench xdp`: the instructions with which an entry node forwards a small packet to a task on another node.
//!
//! The node has a virtio-net card. Threads of the kernel do all the work of that card, so their time is the node's own.

use std::{fs, slice};

use anyhow::{Context as _, Result, ensure};
use overlay_load::Traffic;
use overlay_tests::{
    Binaries, Container, Namespace, Service, Session, Swarm, Wiring, interrupt, swarm::AGREED,
};

use super::{
    PACKAGES, guest,
    machine::{self, Placement},
    measure::{PORT, Route},
    report::Report,
    slices::Slices,
    statistics::MIN_RUNS,
};
use crate::{build::ToolOptions, packages};

/// Gives each card of a network namespace its threads.
const THREADED: &str =
    "for card in /sys/class/net/*/device; do echo 1 >${card%device}threaded; done";

/// The start of the names of the entry nodes' threads.
const THREADS: &str = "napi/eth0-";

#[derive(clap::Args)]
#[group(skip)]
pub(super) struct Options {
    /// Debian kernel version: 6.1, 6.12, 6.18, … or `newest`
    #[arg(long, value_name = "VERSION", default_value = "6.12")]
    kernel: String,

    #[command(flatten)]
    slices: Slices,

    #[command(flatten)]
    tooling: ToolOptions,
}

/// A client outside, the entry node, and a node with the task.
struct Mesh {
    route: Route,
    _task: Container,
    swarm: Swarm,
}

pub(super) fn run(options: &Options) -> Result<()> {
    if !guest::is_inside() {
        packages::ensure(&PACKAGES, options.tooling.install())?;
        return guest::repeat(
            (&options.kernel, false),
            &crate::build::packaged(&options.tooling)?,
            &[],
            None,
        );
    }
    super::with_agent(&options.tooling, &PACKAGES, |binaries| {
        println!("{}", machine::description(Placement::Anywhere));
        let meshes = [
            ("tc", Mesh::start("tc", "off", binaries)?),
            ("xdp", Mesh::start("xdp", "auto", binaries)?),
        ];
        let mut report = Report::default();
        for _ in 0..MIN_RUNS {
            for (name, mesh) in &meshes {
                for traffic in [Traffic::Packets, Traffic::Flows] {
                    let cost = mesh.cost(traffic, options.slices)?;
                    report.add(name, traffic.name(), "entry_node", "instructions", cost);
                }
            }
        }
        report.print(&[("xdp", "tc")]);
        Ok(())
    })
}

impl Mesh {
    /// `xdp`: the value of the agents' setting.
    fn start(name: &str, xdp: &str, binaries: &Binaries) -> Result<Self> {
        let wiring = Wiring {
            cards: true,
            ..Wiring::default().at_full_speed()
        };
        let (session, lines) = (Session::open(name)?, format!("services: {{xdp: {xdp}}}\n"));
        let swarm = Swarm::besides(session, wiring, &["a", "b", "x"], 2, binaries, &lines)?;
        swarm.network("blue", &[])?;
        let port = format!("--publish={PORT}:{PORT}/udp");
        Service::create(&swarm, "web", &["--network=blue", &port])?;
        let task = Container::new(swarm.session(), "task")?;
        task.attach(&swarm[1], "blue", &["--service", "web"])?;
        let route = Route {
            client: swarm[2].namespace().clone(),
            server: task.namespace().clone(),
            address: swarm[0].machine().address(),
        };
        let client = swarm[2].machine().address().to_string();
        let port = format!("{}:{PORT}/udp", route.address);
        let is_served = || swarm[0].overlay(&["explain", &client, &port]).is_ok();
        ensure!(
            interrupt::wait_until(AGREED, is_served)?,
            "{name}: the first node does not know the task"
        );
        // Otherwise the work of the card's other end would interrupt the node's threads, and count as theirs.
        with_own_sysfs(swarm.underlay().switch()?, THREADED)?;
        with_own_sysfs(swarm[0].namespace(), THREADED)?;
        Ok(Self {
            route,
            _task: task,
            swarm,
        })
    }

    /// Instructions for each packet that the entry node sends on.
    fn cost(&self, traffic: Traffic, slices: Slices) -> Result<f64> {
        let count = || {
            let read = "cat /sys/class/net/eth0/statistics/tx_packets";
            let packets: f64 = with_own_sysfs(self.swarm[0].namespace(), read)?
                .trim()
                .parse()?;
            anyhow::Ok((time_of_threads()?, packets))
        };
        let before = count()?;
        let routes = [slice::from_ref(&self.route)];
        let received = slices.measure(traffic, &routes, Placement::Anywhere)?;
        ensure!(received[0] > 0.0, "the task has received nothing");
        let after = count()?;
        Ok((after.0 - before.0) / (after.1 - before.1))
    }
}

/// Runs a script that sees the devices of a namespace in `/sys`.
fn with_own_sysfs(namespace: &Namespace, script: &str) -> Result<String> {
    let script = format!("mount -t sysfs sysfs /sys; {script}");
    namespace.exec("unshare", &["--mount", "sh", "-ec", &script])
}

/// Nanoseconds.
fn time_of_threads() -> Result<f64> {
    let mut sum = 0.0;
    for process in fs::read_dir("/proc").context("could not list the processes")? {
        let path = process?.path();
        // Not every entry is a process, and processes end.
        let read = |file| fs::read_to_string(path.join(file)).unwrap_or_default();
        if read("comm").starts_with(THREADS) {
            sum += read("schedstat")
                .split(' ')
                .next()
                .unwrap_or_default()
                .parse::<f64>()?;
        }
    }
    Ok(sum)
}
