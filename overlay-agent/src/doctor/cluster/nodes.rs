//! Nodes that are away, and services that have too few tasks.

use overlay_api::types::{Check, ServiceStatus};
use overlay_model::Role;

use super::{KnownNode, Report, list, span};
use crate::doctor::{ok, warn};

/// Whether every node answers.
pub(super) fn nodes(report: &Report) -> Check {
    const NAME: &str = "nodes";
    let total = report.members().count();
    let away: Vec<&KnownNode> = report.members().filter(|node| node.is_away()).collect();
    if let Some(first) = away.first() {
        let details = away.iter().map(|node| match node.seen {
            // A dead host's connection stays open for a while.
            Some(seen) if !seen.is_zero() => {
                format!("{} (last heard {} ago)", node.name, span(seen.as_secs()))
            }
            Some(_) | None => node.name.clone(),
        });
        let verb = if away.len() == 1 { "does" } else { "do" };
        let detail = format!(
            "{} of {total} {verb} not answer: {}",
            away.len(),
            list(details)
        );
        let remedy = if total > 2 && away.len() == total - 1 {
            "it hears from nobody: look at this host's own way to the others first".to_owned()
        } else {
            remedy_for(report, first)
        };
        return warn(NAME, detail, remedy);
    }
    let left: Vec<&str> = report
        .nodes
        .iter()
        .filter(|node| node.has_left)
        .map(|node| node.name.as_str())
        .collect();
    let detail = if total == 1 {
        "this one alone".to_owned()
    } else {
        format!("all {total} answer")
    };
    match left.first() {
        None => ok(NAME, detail),
        Some(first) => ok(
            NAME,
            format!(
                "{detail}; {} left, and `overlay node rm {first}` takes it off the list",
                list(&left)
            ),
        ),
    }
}

/// Whether a manager answers at its control port only: its gossip port may be blocked.
pub(super) fn gossip(report: &Report) -> Option<Check> {
    let node = report.members().find(|node| node.is_gossip_unreachable())?;
    let KnownNode {
        name,
        control,
        gossip,
        ..
    } = node;
    Some(warn(
        "gossip",
        format!(
            "{name} answers at {control}, but its endpoints are hidden: nobody hears it at {gossip}"
        ),
        "let UDP and TCP to that port pass, and back",
    ))
}

/// The remedy for a node that is away.
fn remedy_for(report: &Report, away: &KnownNode) -> String {
    const START: &str = "start host and agent again";
    let name = &away.name;
    let forget = match away.role {
        Role::Manager => format!("`overlay node demote {name}`, then `overlay node rm {name}`"),
        Role::Worker => format!("`overlay node rm {name}`"),
    };
    if !report.is_led() {
        // Without a majority no node can be removed.
        return START.to_owned();
    }
    let place = if report.managing.is_some() {
        ""
    } else {
        " on a manager"
    };
    format!("{START}; if {name} is gone for good, {forget}{place}")
}

/// Whether the tasks of every service take new flows. Only managers know.
pub(super) fn services(report: &Report) -> Option<Check> {
    const NAME: &str = "services";
    let services = &report.managing.as_ref()?.services;
    let short: Vec<&(String, ServiceStatus)> = services
        .iter()
        .filter(|(_, status)| status.is_short())
        .collect();
    let Some((first, _)) = short.first() else {
        let all = services.len();
        return (all > 0).then(|| ok(NAME, format!("{all}, and all their tasks take new flows")));
    };
    let details = short.iter().map(|(name, status)| {
        let ServiceStatus {
            running_tasks,
            desired_tasks,
        } = status;
        match desired_tasks {
            0 => format!("{name} has no task"),
            _ => format!("{running_tasks} of {desired_tasks} tasks of {name} take new flows"),
        }
    });
    let remedy = match short.iter().find(|(_, status)| status.desired_tasks > 0) {
        Some((some, _)) => format!("`overlay service ps {some}` shows how its tasks are"),
        None => format!("`overlay run --service {first} -- COMMAND` starts one"),
    };
    Some(warn(NAME, list(details), remedy))
}
