//! Nanoseconds per packet of eBPF programs, from the kernel's own statistics.

use std::{collections::BTreeMap, fs, process::Command};

use anyhow::{Context as _, Result};
use overlay_tests::process;
use serde_json::Value;

use super::case::Metric;

/// Enables the statistics of all programs, which cost some nanoseconds themselves.
const SWITCH: &str = "/proc/sys/kernel/bpf_stats_enabled";

/// The programs in the data path.
const PROGRAMS: [(&str, Metric); 2] = [
    ("from_container", Metric::FromContainer),
    ("from_underlay", Metric::FromUnderlay),
];

/// Fewer runs than this are those of other traffic.
const MIN_RUNS: f64 = 1000.0;

/// Time and runs of a program.
type Usage = (f64, f64);

/// The nanoseconds per packet of each program that `traffic` passes.
pub(super) fn times_during<T>(traffic: impl FnOnce() -> Result<T>) -> Result<Vec<(Metric, f64)>> {
    let _statistics = Statistics::on()?;
    let before = usage()?;
    traffic()?;
    let after = usage()?;
    let times = PROGRAMS.into_iter().filter_map(|(name, metric)| {
        let ((time, runs), (time_before, runs_before)) = (after.get(name)?, before.get(name)?);
        let runs = runs - runs_before;
        (runs >= MIN_RUNS).then(|| (metric, (time - time_before) / runs))
    });
    Ok(times.collect())
}

/// Time and runs of all programs of each name, on this machine.
fn usage() -> Result<BTreeMap<String, Usage>> {
    let printed = process::run(Command::new("bpftool").args(["-j", "prog", "show"]))?;
    let programs: Value = serde_json::from_str(&printed)
        .context("could not parse the output of `bpftool prog show`")?;
    let mut usage: BTreeMap<String, Usage> = BTreeMap::new();
    for program in programs.as_array().into_iter().flatten() {
        let name = program["name"].as_str().unwrap_or_default();
        let (time, runs) = time_and_runs(program);
        let sum = usage.entry(name.to_owned()).or_default();
        sum.0 += time;
        sum.1 += runs;
    }
    Ok(usage)
}

/// The time and runs of a program by bpftool, since the statistics were first enabled.
fn time_and_runs(program: &Value) -> Usage {
    let number = |key: &str| program[key].as_f64().unwrap_or_default();
    (number("run_time_ns"), number("run_cnt"))
}

/// Enables the statistics, and restores the earlier setting on drop.
struct Statistics {
    before: String,
}

impl Statistics {
    fn on() -> Result<Self> {
        let before =
            fs::read_to_string(SWITCH).with_context(|| format!("could not read {SWITCH}"))?;
        fs::write(SWITCH, "1").with_context(|| format!("could not write {SWITCH}"))?;
        Ok(Self { before })
    }
}

impl Drop for Statistics {
    fn drop(&mut self) {
        if let Err(error) = fs::write(SWITCH, &self.before) {
            eprintln!("warning: could not restore {SWITCH}: {error}");
        }
    }
}
