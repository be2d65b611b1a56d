//! `cargo xtask bench nodes`: three real managers with very many light workers.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    Binaries, Session, Swarm, Wiring, interrupt,
    process::Daemon,
    swarm::{AGREED, Role},
};

use super::{
    PACKAGES,
    agent_use::Process,
    machine::{self, Placement},
    progress::Progress,
    report::Report,
};
use crate::build::{self, ToolOptions};

const MANAGERS: [&str; 3] = ["a", "b", "c"];

/// The workers run on the switch between the managers, which routes for their subnet.
const ROUTER: &str = "192.0.2.200";
const SUBNET: &str = "198.18.0.0/16";
const FIRST: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 1);

/// How long all workers may take to join, or to hear of a change.
const HEARD: Duration = Duration::from_mins(5);

/// The managers give up a worker without gossip 20 seconds after it has joined, probe its host, and plan their maps anew.
/// They are idle only after that.
const SETTLED: Duration = Duration::from_secs(25);

const IDLE: Duration = Duration::from_secs(20);

const CHANGES: u32 = 15;
const FAILOVERS: u32 = 3;

#[derive(clap::Args)]
#[group(skip)]
pub(crate) struct Options {
    /// Numbers of workers to compare
    #[arg(long, value_delimiter = ',', default_values_t = [100, 1000], value_parser = clap::value_parser!(u32).range(1..=4000))]
    workers: Vec<u32>,

    #[command(flatten)]
    tooling: ToolOptions,
}

pub(crate) fn run(options: &Options) -> Result<()> {
    super::with_agent(&options.tooling, &PACKAGES, |binaries| {
        let program = build::helper("overlay-nodes", &options.tooling)?;
        println!("{}", machine::description(Placement::Anywhere));
        let mut report = Report::default();
        for count in &options.workers {
            measure(*count, &program, binaries, &mut report)?;
        }
        report.print(&[]);
        Ok(())
    })
}

fn measure(count: u32, program: &Path, binaries: &Binaries, report: &mut Report) -> Result<()> {
    let subject = format!("{count} workers");
    let mut add = |metric: &str, unit, value| report.add(&subject, "nodes", metric, unit, value);
    let mut progress = Progress::new(4);

    progress.step(&format!("{subject}: joining"));
    let session = Session::open("nodes")?;
    let mut swarm = Swarm::in_session(
        session,
        Wiring::default().at_full_speed(),
        &MANAGERS,
        3,
        binaries,
    )?;
    swarm.network("probe-0", &[])?;
    let begun = Instant::now();
    let mut workers = Workers::start(&swarm, program, count)?;
    workers.await_probe(0)?;
    add("join_each", "ms", milliseconds(begun) / f64::from(count));

    progress.step(&format!("{subject}: idle"));
    interrupt::pause(SETTLED)?;
    let managers = swarm.hosts().iter().map(Process::agent_of);
    let managers: Vec<Process> = managers.collect::<Result<_>>()?;
    for (manager, share) in managers.iter().zip(Process::idle_shares(&managers, IDLE)?) {
        add("manager_idle_cpu", "%", share);
        add("manager_rss", "MB", manager.resident_megabytes()?);
    }

    progress.step(&format!("{subject}: changes"));
    for probe in 1..=CHANGES {
        let begun = Instant::now();
        swarm.network(&format!("probe-{probe}"), &[])?;
        workers.await_probe(probe)?;
        add("change_reaches_all", "ms", milliseconds(begun));
    }

    progress.step(&format!("{subject}: killing managers"));
    for round in 0..2 * FAILOVERS {
        let leader = swarm.leader(0).context("the managers have no leader")?;
        let others = [1, 2].map(|step| (leader + step) % MANAGERS.len());
        swarm.host_mut(leader).kill_agent()?;
        let begun = Instant::now();
        let event = if round < FAILOVERS {
            "leader_killed"
        } else {
            // Makes all workers return at once.
            for other in others {
                swarm.host_mut(other).kill_agent()?;
            }
            for other in others {
                swarm.host_mut(other).start_agent()?;
            }
            "all_killed"
        };
        let probe = CHANGES + 1 + round;
        let (name, other) = (format!("probe-{probe}"), &swarm[others[0]]);
        let is_created = || {
            let mut commands = ["create", "inspect"].into_iter();
            commands.any(|command| other.overlay(&["network", command, &name]).is_ok())
        };
        let has_leader = interrupt::poll_until(AGREED, is_created)?;
        ensure!(has_leader, "no other manager took over within {AGREED:?}");
        add(&format!("{event}_next_change"), "ms", milliseconds(begun));
        let returned = workers.await_probe(probe)?;
        add(&format!("{event}_reaches_all"), "ms", milliseconds(begun));
        add(&format!("{event}_workers_returned"), "", returned);
        swarm.host_mut(leader).start_agent()?;
        interrupt::pause(IDLE / 4)?;
    }
    Ok(())
}

fn milliseconds(begun: Instant) -> f64 {
    begun.elapsed().as_secs_f64() * 1e3
}

struct Workers {
    process: Daemon,
    log: PathBuf,
}

impl Workers {
    fn start(swarm: &Swarm, program: &Path, count: u32) -> Result<Self> {
        let switch = swarm.underlay().switch()?;
        switch.ip(&[
            format!("address add {ROUTER}/24 dev switch"),
            format!("route add local {SUBNET} dev lo"),
        ])?;
        // A thousand gossips would starve each other here. The managers would probe for ever a host that has none.
        switch.ip(&["rule add ipproto tcp sport 7946 blackhole"])?;
        switch.sysctl("net.ipv4.icmp_echo_ignore_all", "1")?;
        for manager in swarm.hosts() {
            let route = format!("route add {SUBNET} via {ROUTER}");
            manager.namespace().ip(&[route])?;
        }
        let mut command = switch.command(program);
        command
            .arg(format!("{}:2377", swarm[0].machine().address()))
            .arg(swarm.token(Role::Worker)?)
            .args([FIRST.to_string(), count.to_string()]);
        let log = swarm.session().directory().join("workers.log");
        let process = Daemon::start("the workers", &mut command, &log)?;
        Ok(Self { process, log })
    }

    /// Waits until all have heard of a network; returns how many had lost their manager before.
    fn await_probe(&mut self, probe: u32) -> Result<f64> {
        let (start, mut returned) = (format!("{probe} "), None);
        interrupt::poll_until(HEARD, || {
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let mut lines = log.lines();
            returned = lines.find_map(|line| line.strip_prefix(&start)?.parse().ok());
            returned.is_some() || !matches!(self.process.ended(), Ok(None))
        })?;
        returned.with_context(|| {
            let log = self.process.log_tail(10);
            format!("not all workers have heard of the network probe-{probe}:\n{log}")
        })
    }
}
