//! The cost of planning thousands of services with several tasks each, and of writing them into the eBPF maps.
//!
//! One machine cannot run a hundred thousand containers, so `xtask/crowd` feeds generated tasks to the agent's planner.

use std::{env, ffi::OsString, fs, path::PathBuf};

use anyhow::{Context as _, Result};
use overlay_tests::{Session, binaries, process};
use serde_json::Value;

use crate::{
    bench::report::Report,
    build::{self, ToolOptions},
};

const PROGRAM: &str = "overlay-crowd";

/// The program: newly built, or beside those that `OVERLAY_BINARIES` names. `None` if it is not there.
pub(super) fn program(tooling: &ToolOptions) -> Result<Option<PathBuf>> {
    let is_missing = |directory: OsString| !PathBuf::from(directory).join(PROGRAM).is_file();
    if !env::var_os(binaries::VARIABLE).is_some_and(is_missing) {
        return build::helper(PROGRAM, tooling).map(Some);
    }
    println!("{PROGRAM} not found; skipping the benchmark of services with many tasks");
    Ok(None)
}

/// Plans and writes `services` with `tasks` each, and records the cost.
pub(super) fn show(
    session: &Session,
    program: &PathBuf,
    (services, tasks): (u32, u32),
) -> Result<()> {
    let mut report = Report::default();
    eprintln!("writing {services} services with {tasks} tasks each into the eBPF maps …");
    let namespace = session.namespace("programming")?;
    let directory = session.directory().join(PROGRAM);
    fs::create_dir(&directory)
        .with_context(|| format!("could not create {}", directory.display()))?;
    let mut command = namespace.command(program);
    command.arg(&directory);
    command.args([services.to_string(), tasks.to_string()]);
    let printed = process::run(&mut command)?;
    let measured: Value = serde_json::from_str(&printed)
        .with_context(|| format!("could not parse the output of {PROGRAM}: {printed:?}"))?;
    let number = |value: &Value| {
        let number = value.as_f64();
        number
            .with_context(|| format!("a field is missing in the output of {PROGRAM}: {printed:?}"))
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
