//! DNS queries at a very high rate, while the agent may use one processor only.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use overlay_tests::{
    process,
    traffic::{DnsAnswer, DnsLoad},
};

use super::ours::Ours;
use crate::bench::{
    agent_use::Process,
    machine::{Placement, processors},
    report::Report,
    statistics::MIN_RUNS,
};

/// The most queries per second, and without an answer.
const RATE: u32 = 1_000_000;
const WINDOW: usize = 64;

const LENGTH: Duration = Duration::from_secs(1);

/// Address of the DNS server for containers.
const SERVER: &str = "169.254.53.53:53";

/// Sends queries; prints their rate, losses and latencies.
pub(super) fn show(ours: &Ours) -> Result<()> {
    eprintln!("sending DNS queries …");
    let host = ours.near();
    let pid = host.agent_pid().context("the agent is not running")?;
    let (client, names) = ours.names();
    let processor = match Placement::for_this_machine() {
        Placement::Apart => Some(0),
        Placement::Together | Placement::Anywhere => None,
    };
    let load = DnsLoad {
        from: client,
        server: SERVER.parse().context("BUG: invalid DNS server address")?,
        names: &names,
        per_second: RATE,
        window: Some(WINDOW),
        processor,
    };
    let _only = processor.map(|_| PinnedProcess::to(pid, 1)).transpose()?;
    // Warms caches, and waits until the names are known.
    load.run_for(Duration::from_millis(200))?;
    let agent = Process::agent_of(host)?;
    let mut report = Report::default();
    for _ in 0..MIN_RUNS {
        measure(&load, &agent, &mut report)?;
    }
    report.print(&[]);
    Ok(())
}

fn measure(load: &DnsLoad<'_>, agent: &Process, report: &mut Report) -> Result<()> {
    let (case, before) = ("names", agent.processor_seconds()?);
    let results = load.run_for(LENGTH)?;
    let busy = agent.processor_seconds()? - before;
    for (name, answers) in &results.by_name {
        let is_known = answers
            .iter()
            .all(|answer| matches!(answer, DnsAnswer::Addresses(known) if !known.is_empty()));
        ensure!(is_known, "unexpected DNS responses for {name}: {answers:?}");
    }
    let took = results.took.as_secs_f64();
    report.overlay(case, "asked_per_s", "1/s", f64::from(results.sent) / took);
    report.overlay(case, "lost", "", f64::from(results.lost()));
    for (metric, share) in [("p50_us", 500), ("p99_us", 990)] {
        let time = results
            .percentile(share)
            .context("no DNS query was answered")?;
        report.overlay(case, metric, "us", time.as_secs_f64() * 1e6);
    }
    report.overlay(case, "agent_cpu", "%", busy / took * 100.0);
    Ok(())
}

/// Restricts a process to one processor until it is dropped.
struct PinnedProcess {
    pid: u32,
}

impl PinnedProcess {
    fn to(pid: u32, processor: usize) -> Result<Self> {
        let pinned = Self { pid };
        pinned.allow(&processor.to_string())?;
        Ok(pinned)
    }

    fn allow(&self, processors: &str) -> Result<()> {
        let mut taskset = std::process::Command::new("taskset");
        let pid = self.pid.to_string();
        taskset.args(["--all-tasks", "--cpu-list", "--pid", processors, &pid]);
        process::run(&mut taskset).map(drop)
    }
}

impl Drop for PinnedProcess {
    fn drop(&mut self) {
        let all = format!("0-{}", processors() - 1);
        if let Err(error) = self.allow(&all) {
            eprintln!("warning: could not restore the agent's CPU affinity: {error:#}");
        }
    }
}
