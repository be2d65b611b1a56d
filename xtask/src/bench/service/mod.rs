//! `cargo xtask bench service`: the cost of a VIP compared with a direct address, and with kube-proxy's nftables
//! rules.
//!
//! Each subject has its own two hosts. In each round, every run is made for every subject, alternately.

mod ipvs;
mod kube;
mod names;
mod ours;
mod ports;
mod programming;
mod programs;
mod runs;
mod stock;
mod turns;

use anyhow::{Context as _, Result};
use overlay_tests::{Binaries, Session, Wiring};

use self::{
    kube::Kube,
    ours::Ours,
    runs::{RUNS, Subject},
};
use super::{
    machine::{self, Placement},
    sampling::Sampling,
};
use crate::build::ToolOptions;

/// Endpoints of each service in kube-proxy's rules: all of them are the one server.
const BACKENDS: usize = 1;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Numbers of services to create; throughput is measured with the smallest and the largest number
    #[arg(long, value_delimiter = ',', default_values_t = [1, 100, 10_000], value_parser = clap::value_parser!(u32).range(1..=16_000))]
    services: Vec<u32>,

    /// Number of tasks per service when measuring the time and memory to write the eBPF maps
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=16))]
    tasks: u32,

    /// Compare with IPVS and netkit instead, in a virtual machine with this Debian kernel: 6.12, 6.18, … or `newest`
    #[arg(long, value_name = "VERSION", conflicts_with_all = ["services", "tasks"])]
    kernel: Option<String>,

    /// Compare with IPVS and netkit on the running kernel
    #[arg(long, hide = true, conflicts_with = "kernel")]
    in_guest: bool,

    #[command(flatten)]
    sampling: Sampling,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    if let Some(kernel) = &options.kernel {
        return stock::boot(kernel, options);
    }
    if options.in_guest {
        let show = |binaries: &Binaries| stock::show(options.sampling, binaries);
        return super::with_agent(&options.tooling, &stock::PACKAGES, show);
    }
    super::with_agent(&options.tooling, &super::PACKAGES, |binaries| {
        show(options, binaries)
    })
}

fn show(options: &Options, binaries: &Binaries) -> Result<()> {
    let programming = programming::program(&options.tooling)?;
    println!("{}", machine::description(Placement::for_this_machine()));
    let session = Session::open("service")?;
    let mut counts = options.services.clone();
    counts.sort_unstable();
    counts.dedup();
    let (fewest, most) = (counts.first(), counts.last());
    let (fewest, most) = fewest.zip(most).context("--services must not be empty")?;
    if let Some(program) = &programming {
        programming::show(&session, program, (*most, options.tasks))?;
    }
    ports::show(binaries, &counts, options.sampling.seconds)?;
    // Two swarms, because balancing at sockets can only be switched off for a whole agent.
    let mut packets = Ours::start("packets", "services: {socket_lb: false}\n", binaries)?;
    let mut sockets = Ours::start("sockets", "services: {socket_lb: true}\n", binaries)?;
    let mut kube = Kube::start(&session, Wiring::direct().at_full_speed())?;
    for count in &counts {
        let case = format!("services-{count}");
        eprintln!("{case}: creating services …");
        packets.add_services(*count)?;
        programs::show(
            &packets,
            &case,
            options.sampling.seconds,
            session.directory(),
        )?;
        if count == fewest {
            names::show(&packets, &case, options.sampling.seconds)?;
        } else if count != most {
            continue;
        }
        sockets.add_services(*count)?;
        kube.add_services(*count)?;
        let both = [
            packets.balanced("vip-packets"),
            sockets.balanced("vip-sockets"),
            sockets.beside_services("unused"),
        ];
        turns::compare(&both, &case, options.sampling, session.directory())?;
        let subjects = [
            Subject::behind("vip-packets", packets.vip(), packets.direct()),
            Subject::behind("vip-sockets", sockets.vip(), sockets.direct()),
            Subject::behind("kernel-nftables", kube.vip(), kube.direct()),
        ];
        runs::compare(
            &subjects,
            if count == fewest { &RUNS } else { &RUNS[1..] },
            &case,
            options.sampling,
            session.directory(),
        )?;
    }
    Ok(())
}
