//! `cargo xtask bench density`: thousands of endpoints of one network on one host, and a million on others.

pub(crate) mod bridge;
pub(crate) mod endpoints;
mod remote;

use anyhow::Result;
use overlay_load::Traffic;
use overlay_tests::{Binaries, Session};

use super::{
    PACKAGES,
    machine::{self, Placement},
    slices::Slices,
    turns::Turns,
};
use crate::build::ToolOptions;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Number of endpoints on one host, compared with 16
    #[arg(long, default_value_t = 4096, value_parser = clap::value_parser!(u32).range(64..=32_000))]
    endpoints: u32,

    /// Number of endpoints on other hosts, compared with 10
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u32).range(1_000..=8_000_000))]
    remote: u32,

    #[command(flatten)]
    slices: Slices,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    super::with_agent(&options.tooling, &PACKAGES, |binaries| {
        show(options, binaries)
    })
}

struct Run<'a> {
    session: Session,
    binaries: &'a Binaries,
    slices: Slices,
}

impl Run<'_> {
    fn turns(&self) -> Turns<'_> {
        Turns {
            slices: self.slices,
            traffic: &[Traffic::RoundTrip, Traffic::Packets],
            directory: self.session.directory(),
        }
    }
}

fn show(options: &Options, binaries: &Binaries) -> Result<()> {
    let run = Run {
        session: Session::open("density")?,
        binaries,
        slices: options.slices,
    };
    println!("{}", machine::description(Placement::for_this_machine()));
    bridge::show(&run.session)?;
    remote::show(&run, options.remote)?;
    // Last: for minutes after so many namespaces are removed, the kernel is busy and new links may stay down.
    endpoints::show(&run, options.endpoints)
}
