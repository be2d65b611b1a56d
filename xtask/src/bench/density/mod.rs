//! `cargo xtask bench density`: thousands of endpoints of one network on one host, and a million on others.

mod bridge;
mod endpoints;
mod latency;
mod remote;

use anyhow::Result;
use overlay_tests::{Binaries, Session};

use super::{
    PACKAGES,
    machine::{self, Placement},
    sampling::Sampling,
};
use crate::build::Need;

/// How many, and where the figures go.
#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Endpoints on one host; their figures are compared with those of 16.
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(64..=32_000))]
    endpoints: u32,

    /// Endpoints on other hosts; their figures are compared with those of 10.
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=8_000_000))]
    remote: u32,

    #[command(flatten)]
    sampling: Sampling,

    #[command(flatten)]
    need: Need,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    super::with_agent(&options.need, &PACKAGES, |binaries| show(options, binaries))
}

/// One run of this bench.
struct Run<'a> {
    session: Session,
    binaries: &'a Binaries,
    sampling: Sampling,
}

fn show(options: &Options, binaries: &Binaries) -> Result<()> {
    let run = Run {
        session: Session::open("density")?,
        binaries,
        sampling: options.sampling,
    };
    println!("{}", machine::description(Placement::usual()));
    bridge::show(&run.session)?;
    remote::show(&run, options.remote)?;
    // Last: for minutes after so many namespaces are removed, the kernel is busy and new links may stay down.
    endpoints::show(&run, options.endpoints)
}
