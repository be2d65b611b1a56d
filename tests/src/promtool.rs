//! `promtool`, which checks metrics and alerts as Prometheus reads them.

use std::{path::Path, process::Command};

use anyhow::Result;

use crate::{process, tools};

/// Fails unless `page` is in Prometheus' text format, and its names, types and help follow Prometheus' conventions.
pub fn check_metrics(page: &str) -> Result<()> {
    process::feed(promtool().args(["check", "metrics"]), page).map(drop)
}

/// Fails unless Prometheus accepts this file of alerts.
pub fn check_rules(file: &Path) -> Result<()> {
    process::run(promtool().args(["check", "rules"]).arg(file)).map(drop)
}

fn promtool() -> Command {
    Command::new(tools::program("promtool", "promtool"))
}
