//! Output of `overlay doctor`.

use std::collections::BTreeSet;

use overlay_api::types::{Check, CheckVerdict};

use super::quantity::duration;
use crate::plain::{self, fill, plain};

/// From this age on, in seconds, a problem's line has it.
const OLD_S: u64 = 60;

/// A line for each check, its remedy below it, and a summary.
pub(crate) fn checks(checks: &[Check], columns: usize) -> String {
    format!("{}\n{}", lines(checks.iter(), columns), summary(checks))
}

/// The same for a terminal.
pub(crate) fn titled_checks(all: &[Check], columns: usize) -> String {
    checks(&titled(all.iter()), columns)
}

/// Scripts and metrics rely on the names of checks, so only people get the usual terms for these.
fn titled<'c>(checks: impl Iterator<Item = &'c Check>) -> Vec<Check> {
    let titled = |check: &Check| {
        let name = match check.name.as_str() {
            "way out" => "egress",
            "way in" => "inbound",
            "ways" => "routes",
            "pins" => "pinned maps",
            Check::HALF_MOVED => "migration",
            name => name,
        };
        let name = name.to_owned();
        Check {
            name,
            ..check.clone()
        }
    };
    checks.map(titled).collect()
}

/// Only failures, warnings and the state of a move, and the summary of all checks.
pub(crate) fn findings(checks: &[Check], columns: usize) -> String {
    let with = |verdict| checks.iter().filter(move |check| check.verdict == verdict);
    let moved = with(CheckVerdict::Ok).filter(|check| check.name == Check::HALF_MOVED);
    let found = with(CheckVerdict::Fail).chain(with(CheckVerdict::Warn));
    let found = lines(titled(found.chain(moved)).iter(), columns);
    let gap = if found.is_empty() { "" } else { "\n" };
    format!("{found}{gap}{}", summary(checks))
}

fn lines<'c>(checks: impl Iterator<Item = &'c Check> + Clone, columns: usize) -> String {
    let title = |check: &Check| match &check.node {
        Some(node) => plain(&format!("{node}: {}", check.name)),
        None => check.name.clone(),
    };
    let width = checks
        .clone()
        .map(|check| title(check).chars().count())
        .max();
    let width = width.unwrap_or_default();
    let mut lines = Vec::new();
    for check in checks {
        let (mark, name, detail) = (mark(check.verdict), title(check), detail(check));
        lines.push(paragraph(
            &format!("{mark} {name:<width$}  "),
            &detail,
            columns,
        ));
        if let Some(remedy) = &check.remedy {
            lines.push(paragraph(&format!("  {:<width$}  → ", ""), remedy, columns));
        }
    }
    lines.concat()
}

fn detail(check: &Check) -> String {
    match check.age_s.filter(|age| *age >= OLD_S) {
        Some(age) => format!("{} (for {})", check.detail, duration(age)),
        None => check.detail.clone(),
    }
}

/// The text to the right of `head`. A long command moves left, so that the terminal does not break it.
fn paragraph(head: &str, text: &str, columns: usize) -> String {
    const MIN_ROOM: usize = 20;
    let margin = plain::width(head);
    let mut lines = fill(&plain(text), columns.saturating_sub(margin).max(MIN_ROOM)).into_iter();
    let mut paragraph = format!("{head}{}\n", lines.next().unwrap_or_default());
    for line in lines {
        let margin = margin.min(columns.saturating_sub(plain::width(&line)));
        paragraph.extend([&" ".repeat(margin), &line, "\n"]);
    }
    paragraph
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_old_problem_shows_its_age() {
        let aged = |age_s| Check {
            age_s,
            ..Check::new(CheckVerdict::Warn, "docker", "lost".to_owned())
        };

        let details = [None, Some(59), Some(90)].map(|age| detail(&aged(age)));

        assert_eq!(details, ["lost", "lost", "lost (for 1m 30s)"]);
    }

    #[test]
    fn commands_stay_whole_and_labels_do_not_control_the_terminal() {
        let check = Check {
            remedy: Some(
                "correct it, then run `docker ps -a` or `docker service update --force web` again"
                    .to_owned(),
            ),
            ..Check::new(
                CheckVerdict::Warn,
                "docker",
                "invalid label \x1b[2J\n✓".to_owned(),
            )
        };

        let expected = "\
! docker  invalid label ␛[2J␊✓
          → correct it, then run
            `docker ps -a` or
     `docker service update --force web`
            again
";
        assert_eq!(lines([check].iter(), 40), expected);
    }
}
