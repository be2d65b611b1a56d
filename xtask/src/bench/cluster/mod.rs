//! `cargo xtask bench cluster`: the reaction times and resource usage of a swarm of real agents.

mod events;
mod idle;

use std::time::Instant;

use anyhow::Result;
use overlay_tests::{Binaries, Session, Swarm, Wiring};

use super::{
    PACKAGES,
    machine::{self, Placement},
    report::Report,
};
use crate::build::ToolOptions;

const NETWORK: &str = "bench";

const MANAGERS: usize = 3;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Number of nodes, including three managers
    #[arg(long, default_value_t = 25, value_parser = clap::value_parser!(u8).range(5..=200))]
    nodes: u8,

    /// Number of endpoints in the swarm while idle agents are measured
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=20_000))]
    endpoints: u32,

    /// Number of times to repeat each event (at most five for crashes)
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,

    /// How long to measure idle agents, in seconds
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=600))]
    seconds: u32,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    super::with_agent(&options.tooling, &PACKAGES, |binaries| {
        show(options, binaries)
    })
}

fn show(options: &Options, binaries: &Binaries) -> Result<()> {
    println!("{}", machine::description(Placement::Anywhere));
    let names: Vec<String> = (0..options.nodes)
        .map(|number| format!("n{number}"))
        .collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let case = format!("cluster-{}", options.nodes);
    let mut report = Report::default();

    println!("{case}: starting a swarm of {} nodes …", names.len());
    let session = Session::open("cluster")?;
    let begun = Instant::now();
    let mut swarm = Swarm::in_session(
        session,
        Wiring::default().at_full_speed(),
        &names,
        MANAGERS,
        binaries,
    )?;
    report.overlay(&case, "start_and_join", "s", begun.elapsed().as_secs_f64());
    swarm.network(NETWORK, &["--subnet", "10.64.0.0/16"])?;

    events::first_packets(&swarm, &case, options.rounds, &mut report)?;
    idle::show(
        &swarm,
        &case,
        options.endpoints,
        options.seconds,
        &mut report,
    )?;
    events::crashes(&mut swarm, &case, options.rounds.min(5), &mut report)?;
    events::failovers(
        &mut swarm,
        &case,
        MANAGERS,
        options.rounds.min(5),
        &mut report,
    )?;
    report.print(&[]);
    Ok(())
}
