//! Output of `overlay doctor`.

use std::collections::BTreeSet;

use overlay_api::types::{Check, CheckVerdict};

/// A line for each check, its remedy below it, and a summary.
pub(crate) fn checks(checks: &[Check]) -> String {
    format!("{}\n{}", lines(checks.iter()), summary(checks))
}

/// Only failures, warnings and the state of a move, and the summary of all checks.
pub(crate) fn findings(checks: &[Check]) -> String {
    let with = |verdict| checks.iter().filter(move |check| check.verdict == verdict);
    let moved = with(CheckVerdict::Ok).filter(|check| check.name == Check::HALF_MOVED);
    let found = lines(
        with(CheckVerdict::Fail)
            .chain(with(CheckVerdict::Warn))
            .chain(moved),
    );
    let gap = if found.is_empty() { "" } else { "\n" };
    format!("{found}{gap}{}", summary(checks))
}

fn lines<'c>(checks: impl Iterator<Item = &'c Check> + Clone) -> String {
    let title = |check: &Check| match &check.node {
        Some(node) => format!("{node}: {}", check.name),
        None => check.name.clone(),
    };
    let width = checks
        .clone()
        .map(|check| title(check).chars().count())
        .max();
    let width = width.unwrap_or_default();
    let mut lines = Vec::new();
    for check in checks {
        let (mark, name, detail) = (mark(check.verdict), title(check), &check.detail);
        lines.push(format!("{mark} {name:<width$}  {detail}\n"));
        if let Some(remedy) = &check.remedy {
            lines.push(format!("  {:<width$}  → {remedy}\n", ""));
        }
    }
    lines.concat()
}

fn summary(checks: &[Check]) -> String {
    let count = |verdict| {
        checks
            .iter()
            .filter(|check| check.verdict == verdict)
            .count()
    };
    let (ok, warn) = (count(CheckVerdict::Ok), count(CheckVerdict::Warn));
    let fail = count(CheckVerdict::Fail);
    let warnings = overlay_model::count(warn as u64, "warning");
    // Of other nodes, only the findings are known.
    let nodes: BTreeSet<&String> = checks.iter().flat_map(|check| &check.node).collect();
    let total = match nodes.len() {
        0 => format!("{ok} passed"),
        nodes => overlay_model::count(nodes as u64, "node"),
    };
    format!("{total}, {warnings}, {fail} failed\n")
}

fn mark(verdict: CheckVerdict) -> &'static str {
    match verdict {
        CheckVerdict::Ok => "✓",
        CheckVerdict::Warn => "!",
        CheckVerdict::Fail => "✗",
    }
}
