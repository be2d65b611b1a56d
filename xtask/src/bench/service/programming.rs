//! The cost of very many services with several tasks each: planning them, and writing them into the kernel's tables.
//!
//! This machine has no room for a hundred thousand containers, so the tasks are generated; the agent's own planner
//! and tables do the work (`xtask/crowd`).

use std::{env, fs, path::PathBuf};

use anyhow::{Context as _, Result};
use overlay_tests::{Session, binaries, process};
use serde_json::Value;

use crate::{
    bench::report::Report,
    build::{self, Need},
};

/// Its package and its name.
const PROGRAM: &str = "overlay-crowd";

/// The program: newly built, or beside those that `OVERLAY_BINARIES` names. `None` if it is not there.
pub(super) fn program(need: &Need) -> Result<Option<PathBuf>> {
    let Some(directory) = env::var_os(binaries::VARIABLE) else {
        build::ebpf(need)?;
        return build::companion(PROGRAM).map(Some);
    };
    let program = PathBuf::from(directory).join(PROGRAM);
    if program.is_file() {
        return Ok(Some(program));
    }
    println!(
        "{} is not there: what services with many tasks take is not measured",
        program.display()
    );
    Ok(None)
}

/// Plans and writes `services` with `tasks` each, and records the cost.
pub(super) fn show(
    session: &Session,
    program: &PathBuf,
    (services, tasks): (u32, u32),
) -> Result<()> {
    let mut report = Report::default();
    eprintln!("{services} services with {tasks} tasks each: planning and writing …");
    let namespace = session.namespace("programming")?;
    let directory = session.directory().join(PROGRAM);
    fs::create_dir(&directory).with_context(|| format!("creating {}", directory.display()))?;
    let mut command = namespace.command(program);
    command.arg(&directory);
    command.args([services.to_string(), tasks.to_string()]);
    let printed = process::run(&mut command)?;
    let measured: Value = serde_json::from_str(&printed)
        .with_context(|| format!("reading the figures of the tables: {printed:?}"))?;
    let number = |value: &Value| {
        let number = value.as_f64();
        number.with_context(|| format!("a figure of the tables is missing: {printed:?}"))
    };
    let case = format!("tables-{services}x{tasks}");
    for (key, unit) in [
        ("entries", ""),
        ("planned_ms", "ms"),
        ("written_ms", "ms"),
        ("changed_entries", ""),
        ("changed_ms", "ms"),
    ] {
        report.overlay(&case, key, unit, number(&measured[key])?);
    }
    report.overlay(&case, "rss_mb", "MB", number(&measured["rss_bytes"])? / 1e6);
    for name in ["VIP", "BACKEND", "RING"] {
        let metric = format!("map_{}_mb", name.to_lowercase());
        let bytes = number(&measured["map_bytes"][name])?;
        report.overlay(&case, &metric, "MB", bytes / 1e6);
    }
    report.print(&[]);
    Ok(())
}
