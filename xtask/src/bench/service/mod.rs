//! `cargo xtask bench service`: virtual IPs and names, with few and with very many services.

mod names;
mod ours;
mod programming;

use anyhow::Result;
use overlay_load::Traffic;
use overlay_tests::{Binaries, Session};

use self::ours::Ours;
use super::{
    machine::{self, Placement},
    report::Report,
    slices::Slices,
    turns::Turns,
};
use crate::build::ToolOptions;

const TRAFFIC: [Traffic; 4] = [
    Traffic::Stream128k,
    Traffic::Connections,
    Traffic::Requests,
    Traffic::Packets,
];

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Number of services, compared with one
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(2..=16_000))]
    services: u32,

    /// Number of tasks per service when measuring the time and memory to write the eBPF maps
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=16))]
    tasks: u32,

    #[command(flatten)]
    slices: Slices,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    super::with_agent(&options.tooling, &super::PACKAGES, |binaries| {
        show(options, binaries)
    })
}

fn show(options: &Options, binaries: &Binaries) -> Result<()> {
    let programming = programming::program(&options.tooling)?;
    println!("{}", machine::description(Placement::for_this_machine()));
    let session = Session::open("service")?;
    if let Some(program) = &programming {
        programming::show(&session, program, (options.services, options.tasks))?;
    }
    // Two swarms, because balancing at sockets can only be switched off for a whole agent.
    let mut packets = Ours::start("packets", "services: {socket_lb: false}\n", binaries)?;
    let mut sockets = Ours::start("sockets", "services: {socket_lb: true}\n", binaries)?;
    names::show(&packets)?;
    let turns = Turns {
        slices: options.slices,
        traffic: &TRAFFIC,
        directory: session.directory(),
    };
    let mut report = Report::default();
    for count in [1, options.services] {
        eprintln!("creating services until there are {count} …");
        packets.add_services(count)?;
        sockets.add_services(count)?;
        let subjects = [
            ("plain", packets.without_services()),
            ("direct", packets.direct()),
            ("vip-packets", packets.vip()),
            ("vip-sockets", sockets.vip()),
        ];
        turns.compare(&format!("services-{count}-"), &subjects, &mut report)?;
    }
    report.print(&["direct", "vip-packets", "vip-sockets"].map(|name| (name, "plain")));
    Ok(())
}
