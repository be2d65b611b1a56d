//! Nodes that are down, and services that have too few tasks.

use overlay_api::types::{Check, ServiceStatus};
use overlay_model::{Role, count};

use super::{KnownNode, KnownService, Report, duration, list};
use crate::doctor::{fail, ok, warn};

pub(super) fn nodes(report: &Report) -> Check {
    const NAME: &str = "nodes";
    let total = report.members().count();
    let away: Vec<&KnownNode> = report.members().filter(|node| node.is_away()).collect();
    if let Some(first) = away.first() {
        let details = away.iter().map(|node| match node.seen {
            // A dead host's connection stays open for a while.
            Some(seen) if !seen.is_zero() => {
                format!("{} (last seen {} ago)", node.name, duration(seen.as_secs()))
            }
            Some(_) | None => node.name.clone(),
        });
        let detail = format!("{} of {total} unreachable: {}", away.len(), list(details));
        if let Some(node) = away.iter().find(|node| node.is_ready_in_docker) {
            let (name, port) = (&node.name, node.gossip.port());
            return fail(
                NAME,
                format!("{detail}; Docker counts {name} as ready, and gives it tasks"),
                format!(
                    "run `systemctl start overlay-agent` on {name}; if it runs, open port {port} between the nodes for UDP and TCP"
                ),
            );
        }
        let remedy = if total > 2 && away.len() == total - 1 {
            format!(
                "no other node is reachable; check this host's own network connection first, and port {} for UDP and TCP",
                first.gossip.port()
            )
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
        "this is the only node".to_owned()
    } else {
        format!("all {total} reachable")
    };
    match left.first() {
        None => ok(NAME, detail),
        Some(first) => ok(
            NAME,
            format!(
                "{detail}; {} left the cluster (run `{} node rm {first}` to remove {first} from the list)",
                list(&left),
                report.program()
            ),
        ),
    }
}

/// Reports the managers that are reachable at their manager port only: their gossip port may be blocked.
pub(super) fn gossip(report: &Report) -> Vec<Check> {
    let hidden = report.members().filter(|node| node.is_gossip_unreachable());
    let check = |node: &KnownNode| {
        let (name, control, gossip) = (&node.name, node.control, node.gossip);
        fail(
            "gossip",
            format!(
                "{name} is reachable at {control} but not at its gossip address {gossip}, so its endpoints are hidden"
            ),
            "allow UDP and TCP traffic to and from that port",
        )
    };
    hidden.map(check).collect()
}

fn remedy_for(report: &Report, away: &KnownNode) -> String {
    let (name, program) = (&away.name, report.program());
    let start = format!(
        "start the host and its agent, or open port {} for UDP and TCP",
        away.gossip.port()
    );
    let remove = match away.role {
        Role::Manager => format!("`{program} node demote {name}`, then `{program} node rm {name}`"),
        Role::Worker => format!("`{program} node rm {name}`"),
    };
    if !report.has_quorum() {
        // Without a quorum no node can be removed.
        return start;
    }
    let location = if report.managing.is_some() {
        ""
    } else {
        " on a manager"
    };
    format!("{start}; if {name} is permanently gone, run {remove}{location}")
}

/// Whether the tasks of every service accept new connections. Only managers know.
pub(super) fn services(report: &Report) -> Option<Check> {
    const NAME: &str = "services";
    let services = &report.managing.as_ref()?.services;
    let short: Vec<&KnownService> = services
        .iter()
        .filter(|it| it.status.is_short() && !(it.is_excused && it.status.desired_tasks == 0))
        .collect();
    let Some(first) = short.first() else {
        let all = services.len();
        return (all > 0).then(|| {
            ok(
                NAME,
                format!(
                    "{}, all tasks accepting connections",
                    count(all as u64, "service")
                ),
            )
        });
    };
    let details = short.iter().map(|KnownService { name, status, .. }| {
        let ServiceStatus {
            running_tasks,
            desired_tasks,
        } = status;
        match desired_tasks {
            0 => format!("{name} has no tasks"),
            _ => format!("{name} has {running_tasks}/{desired_tasks} tasks accepting connections"),
        }
    });
    let remedy = match short
        .iter()
        .find(|service| service.status.desired_tasks > 0)
    {
        Some(some) => format!(
            "run `overlay service ps {}` to see the state of its tasks",
            some.name
        ),
        None if first.is_of_docker => format!(
            "run `docker service ps {}` to see why no task is running",
            first.name
        ),
        None => format!(
            "run `overlay run --service {} -- COMMAND` to start a task",
            first.name
        ),
    };
    Some(warn(NAME, list(details), remedy))
}
