//! `cargo xtask bench`: compares overlay with plain hosts and with the kernel's own overlay, in one run.

mod agent_use;
mod applications;
mod case;
mod chart;
pub(crate) mod density;
mod guest;
pub(crate) mod interruption;
mod machine;
mod measure;
mod nodes;
mod programs;
mod progress;
mod report;
mod service;
mod slices;
mod starts;
mod statistics;
mod subject;
mod suite;
mod tasks;
mod turns;
mod xdp;

use anyhow::Result;
use overlay_tests::Binaries;

pub(crate) use self::{
    case::Location,
    machine::{Placement, keep_awake},
    measure::Route,
    progress::Progress,
    slices::Slices,
    statistics::{MIN_RUNS, Series},
    subject::Subject,
};
use crate::{
    build::{self, ToolOptions},
    packages,
};

#[derive(clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct Options {
    #[command(subcommand)]
    part: Option<Part>,
    #[command(flatten)]
    suite: suite::Options,
}

#[derive(clap::Subcommand)]
enum Part {
    /// Benchmark thousands of endpoints on one host, and a million remote endpoints
    Density(density::Options),
    /// Benchmark three managers with a thousand light workers
    Nodes(nodes::Options),
    /// Benchmark one host of Docker Swarm with 1200 tasks, and Docker's driver with fewer
    Tasks(tasks::Options),
    /// Compare how long a container takes to start on our driver and on Docker's
    Starts(starts::Options),
    /// Benchmark virtual IPs and names with thousands of services
    Service(service::Options),
    /// Compare what a packet costs an entry node with XDP and with TC, in a virtual machine
    Xdp(xdp::Options),
    /// Be both ends of several networks, and print a figure for each as JSON
    #[command(hide = true)]
    Load(overlay_load::Options),
}

pub(crate) fn run(options: &Options) -> Result<()> {
    match &options.part {
        None => suite::run(&options.suite),
        Some(Part::Density(options)) => density::run(options),
        Some(Part::Nodes(options)) => nodes::run(options),
        Some(Part::Tasks(options)) => tasks::run(options),
        Some(Part::Starts(options)) => starts::run(options),
        Some(Part::Service(options)) => service::run(options),
        Some(Part::Xdp(options)) => xdp::run(options),
        Some(Part::Load(options)) => overlay_load::run(options),
    }
}

/// Packages with the testbed's programs.
const PACKAGES: [&str; 6] = [
    "bpftool",
    "ethtool",
    "iperf3",
    "iproute2",
    "iputils-ping",
    "nftables",
];

/// Installs `packages`, builds the agent, and runs a benchmark that Ctrl-C can interrupt.
fn with_agent(
    tooling: &ToolOptions,
    packages: &[&str],
    measure: impl FnOnce(&Binaries) -> Result<()>,
) -> Result<()> {
    packages::ensure(packages, tooling.install())?;
    let binaries = build::packaged(tooling)?;
    interruption::interruptible(|| measure(&binaries))
}
