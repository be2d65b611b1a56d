//! Managers: quorum, reachability from this node, and replication of the Raft log.

use std::{collections::BTreeSet, time::Duration};

use overlay_api::{
    advice::restart_agent,
    types::{Check, NodeState},
};
use overlay_cluster::consensus::Participant;
use overlay_model::{NodeId, Role, count};

use super::{KnownNode, ManagerReport, PortState, Report, any_of, duration, list};
use crate::doctor::{fail, failure, ok, warn};

const NAME: &str = "managers";
const LOG: &str = "manager log";

/// Log entries by which a manager may lag; one that lags more gets a snapshot.
const MAX_LAG: u64 = 500;

/// Longest normal time without an answer to the leader, which contacts every manager several times a second.
const MAX_SILENCE: Duration = Duration::from_secs(10);

pub(super) fn findings(report: &Report) -> Vec<Check> {
    if let Some(fault) = &report.manager_fault {
        return vec![failure(LOG, fault.clone())];
    }
    let mut checks = Vec::from_iter(match &report.managing {
        Some(managing) => Some(quorum(report, managing)),
        None => updates(report),
    });
    checks.extend(ports(report));
    checks.extend(log(report));
    checks
}

fn quorum(report: &Report, managing: &ManagerReport) -> Check {
    let voters = voters(report, managing);
    let total = voters.len();
    let away = away(&voters, KnownNode::is_unavailable);
    let (present, needed) = (total - away.len(), total / 2 + 1);
    let Some(leader) = managing.leader else {
        return quorum_lost(report, total, &away, "on this manager").unwrap_or_else(|| {
            warn(
                NAME,
                format!("{present} of {total} available, but there is currently no leader"),
                format!(
                    "wait a few seconds for an election; if no leader is elected, make sure the managers can reach \
                     each other on TCP port {}",
                    port_numbers(report)
                ),
            )
        });
    };
    let leader = report.name(leader);
    if total == 1 {
        let alone = format!("{leader} is the only manager");
        return match report.others().count() {
            0 => ok(NAME, alone),
            _ => ok(
                NAME,
                alone + "; the cluster cannot be changed while it is down",
            ),
        };
    }
    let spare = present.saturating_sub(needed);
    if !away.is_empty() && spare == 0 {
        return warn(
            NAME,
            format!(
                "{present} of {total} available, leader is {leader}; if one more fails, the cluster cannot be changed"
            ),
            bring_back(&away, away.len()),
        );
    }
    let tolerated = count(spare as u64, "failure");
    let more = one_more(report);
    let less = voters.iter().find(|voter| voter.name != leader);
    let less = less.map_or(leader.as_str(), |voter| voter.name.as_str());
    if total == 2 {
        return warn(
            NAME,
            format!(
                "2 managers, leader is {leader}; if either fails, the cluster cannot be changed"
            ),
            format!("add a third manager to tolerate one failure: {more}"),
        );
    }
    if total.is_multiple_of(2) {
        let odd = total - 1;
        return warn(
            NAME,
            format!(
                "{total} managers, leader is {leader}; can tolerate {tolerated}, no more than with {odd} managers"
            ),
            format!(
                "use an odd number of managers: {more}, or run `{} node demote {less}`",
                report.program()
            ),
        );
    }
    let detail =
        format!("{present} of {total} available, leader is {leader}; can tolerate {tolerated}");
    ok(NAME, detail)
}

fn away<'a>(managers: &[&'a KnownNode], is_away: fn(&KnownNode) -> bool) -> Vec<&'a KnownNode> {
    managers
        .iter()
        .copied()
        .filter(|manager| is_away(manager))
        .collect()
}

/// How to get `needed` of these managers back.
fn bring_back(away: &[&KnownNode], needed: usize) -> String {
    let names = away.iter().map(|manager| &manager.name);
    let which = match needed {
        _ if needed == away.len() => list(names),
        1 => any_of(names),
        more => format!("{more} of {}", list(names)),
    };
    if away.iter().all(|manager| manager.is_away()) {
        format!("bring {which} back online")
    } else {
        format!("start or repair {which} (run `overlay doctor` there for details)")
    }
}

/// Fails if some managers are available, but too few for a quorum. `survivor` says where to recover the swarm.
fn quorum_lost(
    report: &Report,
    total: usize,
    away: &[&KnownNode],
    survivor: &str,
) -> Option<Check> {
    const CONSEQUENCES: &str = "networks, services and nodes cannot be changed; new containers can start within this node's leases";
    let (present, needed) = (total - away.len(), total / 2 + 1);
    if present == 0 || present >= needed {
        return None;
    }
    let (start, program) = (bring_back(away, needed - present), report.program());
    Some(fail(
        NAME,
        format!("no quorum ({present} of {total} available, {needed} required): {CONSEQUENCES}"),
        format!(
            "{start}, or restore connectivity from this host; if the quorum is lost permanently, run `{program} swarm \
             init --force-new-cluster` {survivor} to continue with it as the only manager"
        ),
    ))
}

/// The voters; until this manager knows them, all managers.
fn voters<'a>(report: &'a Report, managing: &ManagerReport) -> Vec<&'a KnownNode> {
    let known: Vec<&KnownNode> = report
        .nodes
        .iter()
        .filter(|node| managing.is_voter(node))
        .collect();
    if known.is_empty() {
        report.managers().collect()
    } else {
        known
    }
}

impl ManagerReport {
    fn is_voter(&self, node: &KnownNode) -> bool {
        self.voters
            .iter()
            .any(|voter| voter.id == node.id && voter.votes)
    }
}

/// How to add a manager.
fn one_more(report: &Report) -> String {
    let is_free = |node: &&KnownNode| node.role == Role::Worker && node.state == NodeState::Ready;
    let program = report.program();
    match report.members().find(is_free) {
        Some(worker) => format!("run `{program} node promote {}`", worker.name),
        None => format!(
            "run `{program} swarm join-token manager` to get the join command for another host"
        ),
    }
}

/// Whether any manager sends updates to this node. No check if the managers do not know it.
fn updates(report: &Report) -> Option<Check> {
    let managers: Vec<&KnownNode> = report.managers().collect();
    // A manager that sends updates has a leader, whatever this worker sees of the others.
    let has_quorum = managers
        .iter()
        .any(|manager| manager.port == Some(PortState::Open));
    let away = away(
        &managers,
        if has_quorum {
            KnownNode::is_away
        } else {
            KnownNode::is_unavailable
        },
    );
    if let Some(check) = quorum_lost(report, managers.len(), &away, "on a remaining manager") {
        return Some(check);
    }
    let ports = managers.iter().copied().filter_map(with_port);
    let ports: Vec<(&KnownNode, &PortState)> = ports.collect();
    let open = ports.iter().filter(|(_, port)| **port == PortState::Open);
    let open: Vec<&str> = open.map(|(manager, _)| manager.name.as_str()).collect();
    if !open.is_empty() {
        return Some(ok(NAME, format!("receiving updates from {}", list(open))));
    }
    if ports.iter().any(|(_, port)| **port == PortState::Unknown) {
        return None;
    }
    let busy = ports.iter().find_map(|(manager, port)| match port {
        PortState::Busy(why) => Some((&manager.name, why)),
        PortState::Open | PortState::Unknown | PortState::Closed(_) => None,
    });
    if let Some((manager, why)) = busy {
        return Some(fail(
            NAME,
            format!("{manager} is reachable but is not sending updates to this node: {why}"),
            format!("run `overlay doctor` on {manager} for details"),
        ));
    }
    let why = ports.iter().find_map(|(_, port)| closed(port));
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    Some(fail(
        NAME,
        format!("no manager is sending updates to this node{why}"),
        format!(
            "start a manager, or allow this host to reach one on TCP port {}; if one is running, run `overlay doctor` \
             there for details",
            port_numbers(report)
        ),
    ))
}

/// The ports at which the managers listen; usually all use the same.
fn port_numbers(report: &Report) -> String {
    let numbers = report.managers().map(|manager| manager.control.port());
    any_of(numbers.collect::<BTreeSet<u16>>())
}

/// Managers that are running, but unreachable from this node.
fn ports(report: &Report) -> Option<Check> {
    let ports: Vec<(&KnownNode, &PortState)> = report.managers().filter_map(with_port).collect();
    let is_connected = ports.iter().any(|(_, port)| **port == PortState::Open);
    if report.managing.is_none() && !is_connected {
        // Another check reports that this worker gets no updates.
        return None;
    }
    let running = ports.iter().filter(|(manager, _)| !manager.is_away());
    let unreachable: Vec<(&KnownNode, &String)> = running
        .filter_map(|(manager, port)| Some((*manager, closed(port)?)))
        .collect();
    let (first, _) = unreachable.first()?;
    let details = unreachable
        .iter()
        .map(|(manager, why)| format!("{} at {}: {why}", manager.name, manager.control));
    Some(warn(
        "manager ports",
        format!("could not reach {}", list(details)),
        format!(
            "allow this host to reach {}; if it already can, check the agent's log on {}",
            first.control, first.name
        ),
    ))
}

fn with_port(manager: &KnownNode) -> Option<(&KnownNode, &PortState)> {
    Some((manager, manager.port.as_ref()?))
}

fn closed(port: &PortState) -> Option<&String> {
    match port {
        PortState::Closed(why) => Some(why),
        PortState::Open | PortState::Unknown | PortState::Busy(_) => None,
    }
}

/// Whether every manager has the log and is a voter.
fn log(report: &Report) -> Vec<Check> {
    let Some(managing) = &report.managing else {
        return Vec::new();
    };
    if let Some(fault) = &managing.fault {
        let remedy = "free up space or repair the disk; the agent retries every second";
        return vec![fail(
            LOG,
            format!("this manager cannot write to its log: {fault}"),
            remedy,
        )];
    }
    let mut checks = problems(report, managing);
    checks.extend(managing.ahead.map(|node| set_back(report, node)));
    let is_away = |id: NodeId| {
        report
            .nodes
            .iter()
            .any(|node| node.id == id && node.is_unavailable())
    };
    let others: Vec<&Participant> = managing
        .voters
        .iter()
        .filter(|voter| voter.id != report.this && !is_away(voter.id))
        .collect();
    let leads = managing.leader == Some(report.this);
    let silent = |voter: &&&Participant| voter.heard.is_none_or(|heard| heard > MAX_SILENCE);
    for voter in others.iter().filter(|voter| leads && silent(voter)) {
        let name = report.name(voter.id);
        let since = match voter.heard {
            Some(heard) => format!("for {}", duration(heard.as_secs())),
            None => "yet".to_owned(),
        };
        let port = voter.address.port();
        let remedy = format!(
            "allow the leader to reach {name} on TCP port {port}; if it already can, check the agent's log on {name}"
        );
        checks.push(warn(
            LOG,
            format!("{name} has not responded to the leader {since}"),
            remedy,
        ));
    }
    let lag = |voter: &&&Participant| voter.behind.is_some_and(|behind| behind > MAX_LAG);
    for voter in others.iter().filter(lag) {
        let name = report.name(voter.id);
        let behind = voter.behind.unwrap_or_default();
        let remedy = format!(
            "wait for it to catch up; if the lag does not shrink, check the disk on {name} and the network path to it"
        );
        checks.push(warn(
            LOG,
            format!("{name} is {behind} entries behind"),
            remedy,
        ));
    }
    let mut waiting = report
        .managers()
        .filter(|node| (!managing.is_voter(node) || node.is_new_manager()) && !node.is_away());
    if !managing.voters.is_empty()
        && managing.leader.is_some()
        && let Some(node) = waiting.next()
    {
        let name = &node.name;
        checks.push(warn(
            LOG,
            format!("{name} is becoming a manager but cannot vote yet"),
            format!(
                "wait for it to replicate the log; if that takes more than a few minutes, run \
                 `overlay doctor` on {name}"
            ),
        ));
    }
    if checks.is_empty() && !others.is_empty() {
        checks.push(ok(
            LOG,
            if leads {
                format!(
                    "up to date on {}",
                    list(others.iter().map(|other| report.name(other.id)))
                )
            } else {
                "replication progress is only known on the leader".to_owned()
            },
        ));
    }
    checks
}

fn set_back(report: &Report, node: NodeId) -> Check {
    let name = report.name(node);
    let remedy = if report.follows_docker {
        format!("wait until the cluster has rebuilt itself; if that keeps happening, remove {name}")
    } else {
        "run `overlay swarm init --force-new-cluster` on this manager".to_owned()
    };
    fail(
        LOG,
        format!(
            "{name} knows a later state than the managers, and ignores theirs; were they set back to a snapshot?"
        ),
        remedy,
    )
}

/// Running voters that report a problem with their log or disk.
fn problems(report: &Report, managing: &ManagerReport) -> Vec<Check> {
    let voters = report.managers().filter(|node| managing.is_voter(node));
    voters
        // A leader will tell it of its vote.
        .filter(|node| !node.is_new_manager() || managing.leader.is_none())
        .filter_map(|node| {
            let (name, problem) = (&node.name, node.manager_status.as_ref()?.problem.as_ref()?);
            let remedy = if node.id == report.this {
                format!(
                    "fix the problems reported by the other checks; if the log was removed, run \
                     `overlay swarm backup FILE` now, then {}",
                    restart_agent()
                )
            } else {
                format!("run `overlay doctor` on {name} for details")
            };
            Some(fail(LOG, format!("{name} {problem}"), remedy))
        })
        .collect()
}
