//! `cargo xtask bench density`: thousands of endpoints of one network on one host, and a million on others.

mod bridge;
mod cluster;
mod endpoints;
mod latency;
mod remote;

use std::time::Duration;

use anyhow::{Result, ensure};
use overlay_tests::{Binaries, Session};

use super::{
    PACKAGES,
    effort::Effort,
    machine::{self, Placement},
    report::Figures,
    sitting::Sitting,
};

/// How long an agent may take to start with very many entries.
const READY: Duration = Duration::from_mins(2);

/// How many, and where the figures go.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Endpoints on one host; their figures are compared with those of 16.
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(64..=32_000))]
    endpoints: u32,

    /// Attach them in a swarm, as tasks of this many services (0: of none), instead of in a static cluster.
    #[arg(long, value_parser = clap::value_parser!(u32).range(..=10_000))]
    services: Option<u32>,

    /// Endpoints on other hosts; their figures are compared with those of 10.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=8_000_000))]
    remote: u32,

    #[command(flatten)]
    effort: Effort,

    #[command(flatten)]
    sitting: Sitting,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    ensure!(
        options.endpoints > endpoints::FEW && options.remote > remote::FEW,
        "there is nothing to compare with so few endpoints"
    );
    options
        .sitting
        .hold(&PACKAGES, |binaries| show(options, binaries))
}

/// One run of this bench.
struct Run<'a> {
    session: Session,
    binaries: &'a Binaries,
    effort: Effort,
    /// The number of services in a swarm; `None`: a static cluster.
    services: Option<u32>,
    figures: Figures,
}

fn show(options: &Options, binaries: &Binaries) -> Result<Figures> {
    let mut run = Run {
        session: Session::open("density")?,
        binaries,
        effort: options.effort,
        services: options.services,
        figures: Figures::default(),
    };
    println!("{}", machine::description(Placement::usual()));
    bridge::show(&run.session, &mut run.figures)?;
    remote::show(&mut run, options.remote)?;
    // Last: for minutes after so many namespaces are removed, the kernel is busy and new links may stay down.
    endpoints::show(&mut run, options.endpoints)?;
    Ok(run.figures)
}
