//! `promtool`, which checks metrics and alerts as Prometheus reads them.

use std::{collections::BTreeSet, path::Path, process::Command};

use anyhow::{Result, ensure};
use serde_json::json;

use crate::{process, tools};

/// Fails unless `page` is in Prometheus' text format, and its names, types and help follow Prometheus' conventions.
pub fn check_metrics(page: &str) -> Result<()> {
    process::feed(promtool().args(["check", "metrics"]), page).map(drop)
}

/// Fails unless Prometheus accepts this file of alerts.
pub fn check_rules(file: &Path) -> Result<()> {
    process::run(promtool().args(["check", "rules"]).arg(file)).map(drop)
}

/// The alerts of a file that fire if the hosts show these pages for a quarter of an hour. `None` is a host that does not answer.
pub fn firing(alerts: &Path, pages: &[Option<String>]) -> Result<Vec<String>> {
    let mut series = Vec::new();
    for (host, page) in pages.iter().enumerate() {
        let up = format!("up {}", u8::from(page.is_some()));
        let lines = page
            .iter()
            .flat_map(|page| page.lines())
            .chain([up.as_str()]);
        for (name, value) in lines
            .filter(|line| !line.starts_with('#'))
            .filter_map(|line| line.rsplit_once(' '))
        {
            let (name, labels) = name.split_once('{').unwrap_or((name, "}"));
            let name = format!("{name}{{job=\"overlay\",instance=\"{host}\",{labels}");
            series.push(json!({"series": name, "values": format!("{value}+0x15")}));
        }
    }
    // promtool only prints the samples that it has not expected.
    let query =
        json!({"expr": "ALERTS{alertstate=\"firing\"}", "eval_time": "15m", "exp_samples": []});
    let test = json!({"interval": "1m", "input_series": series, "promql_expr_test": [query]});
    let file = json!({"rule_files": [alerts], "tests": [test]});
    let directory = tempfile::tempdir()?;
    let path = directory.path().join("test.yaml");
    std::fs::write(&path, file.to_string())?;
    let finished = process::capture(promtool().args(["test", "rules"]).arg(path))?;
    let printed = finished.stdout + &finished.stderr;
    let names = printed
        .split("alertname=\"")
        .skip(1)
        .filter_map(|it| it.split('"').next());
    let names: BTreeSet<String> = names.map(str::to_owned).collect();
    ensure!(
        finished.status.success() == names.is_empty(),
        "promtool: {printed}"
    );
    Ok(Vec::from_iter(names))
}

fn promtool() -> Command {
    Command::new(tools::program("promtool", "promtool"))
}
