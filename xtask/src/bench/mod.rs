//! `cargo xtask bench`: compares overlay with plain hosts and with the kernel's own overlay, in one run.

mod agent_use;
mod applications;
mod case;
mod chart;
mod cluster;
mod density;
mod encryption;
mod guest;
pub(crate) mod interruption;
mod machine;
mod measure;
mod nodes;
mod programs;
mod progress;
mod report;
mod sampling;
mod service;
mod slices;
mod statistics;
mod subject;
mod suite;
mod tasks;

use anyhow::Result;
use overlay_tests::Binaries;

pub(crate) use self::{
    case::Case,
    machine::Placement,
    measure::Route,
    progress::Progress,
    slices::Slices,
    subject::{Name, Subject},
    suite::Suite,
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
    /// Benchmark a swarm's convergence times and its agents' resource usage
    Cluster(cluster::Options),
    /// Benchmark three managers with a thousand light workers
    Nodes(nodes::Options),
    /// Benchmark one host of Docker Swarm with 1200 tasks, and Docker's driver with fewer
    Tasks(tasks::Options),
    /// Compare a virtual IP with a task's own address and with kube-proxy's nftables rules
    Service(service::Options),
    /// Compare an encrypted network with plain ESP, in a virtual machine
    Encryption(encryption::Options),
    /// Run the client or server of a request/response benchmark
    #[command(hide = true)]
    Load(overlay_load::Options),
}

pub(crate) fn run(options: &Options) -> Result<()> {
    match &options.part {
        None => suite::run(&options.suite),
        Some(Part::Density(options)) => density::run(options),
        Some(Part::Cluster(options)) => cluster::run(options),
        Some(Part::Nodes(options)) => nodes::run(options),
        Some(Part::Tasks(options)) => tasks::run(options),
        Some(Part::Service(options)) => service::run(options),
        Some(Part::Encryption(options)) => encryption::run(options),
        Some(Part::Load(options)) => overlay_load::run(options),
    }
}

/// Packages with the testbed's programs.
pub(crate) const PACKAGES: [&str; 6] = [
    "bpftool",
    "ethtool",
    "iperf3",
    "iproute2",
    "iputils-ping",
    "nftables",
];

/// The agent and its command line: newly built, or those that `OVERLAY_BINARIES` names.
fn build(tooling: &ToolOptions) -> Result<Binaries> {
    build::prebuilt_or(tooling, build::agent)
}

/// Installs `packages`, builds the agent, and runs a benchmark that Ctrl-C can interrupt.
fn with_agent(
    tooling: &ToolOptions,
    packages: &[&str],
    measure: impl FnOnce(&Binaries) -> Result<()>,
) -> Result<()> {
    packages::ensure(packages, tooling.install())?;
    let binaries = build(tooling)?;
    interruption::interruptible(|| measure(&binaries))
}
