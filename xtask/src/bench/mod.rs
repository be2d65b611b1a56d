//! `cargo xtask bench`: overlay beside plain hosts and beside the kernel's own overlay, in one run.

mod agent_use;
mod case;
mod cluster;
mod density;
mod encryption;
mod guest;
pub(crate) mod interruption;
mod machine;
mod measure;
mod programs;
mod progress;
mod report;
mod sampling;
mod service;
mod statistics;
mod subject;
mod suite;

use anyhow::Result;
use overlay_tests::Binaries;

pub(crate) use self::{
    case::Case,
    machine::Placement,
    measure::Route,
    progress::Progress,
    subject::{Name, Subject},
    suite::Suite,
};
use crate::{
    build::{self, Need},
    packages,
};

/// What `cargo xtask bench` is asked to do.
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
    /// Measure thousands of endpoints on one host, and a million remote ones.
    Density(density::Options),
    /// Measure how fast a cluster of real agents learns, and what it takes of its hosts.
    Cluster(cluster::Options),
    /// Measure services: a VIP beside a direct address, and beside kube-proxy's way.
    Service(service::Options),
    /// Measure an encrypted network beside plain ESP, in a virtual machine.
    Encryption(encryption::Options),
    /// Play one end of a request and response measurement.
    #[command(hide = true)]
    Load(overlay_load::Options),
}

pub(crate) fn run(options: &Options) -> Result<()> {
    match &options.part {
        None => suite::run(&options.suite),
        Some(Part::Density(options)) => density::run(options),
        Some(Part::Cluster(options)) => cluster::run(options),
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
fn build(need: &Need) -> Result<Binaries> {
    build::named_or(need, build::agent)
}

/// Installs `packages`, builds the agent, and runs a benchmark that Ctrl-C can interrupt.
fn with_agent(
    need: &Need,
    packages: &[&str],
    measure: impl FnOnce(&Binaries) -> Result<()>,
) -> Result<()> {
    packages::ensure(packages, need.install())?;
    let binaries = build(need)?;
    interruption::interruptible(|| measure(&binaries))
}
