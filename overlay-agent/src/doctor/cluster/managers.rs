//! Managers: whether enough of them answer each other and this node.

use std::time::Duration;

use overlay_api::types::{Check, NodeState};
use overlay_cluster::consensus::Participant;
use overlay_model::{NodeId, Role};

use super::{KnownNode, ManagerReport, PortState, Report, any_of, list, span};
use crate::doctor::{fail, failure, ok, warn};

const NAME: &str = "managers";
const LOG: &str = "manager log";

/// Log entries by which a manager may lag; one that lags more gets a snapshot.
const MAX_LAG: u64 = 500;

/// Longest normal time without an answer to the leader, which contacts every manager several times a second.
const MAX_SILENCE: Duration = Duration::from_secs(10);

/// Whether the managers have a majority and a leader, and each of them takes part.
pub(super) fn findings(report: &Report) -> Vec<Check> {
    if let Some(fault) = &report.manager_fault {
        return vec![failure(LOG, fault.clone())];
    }
    let mut checks = Vec::from_iter(match &report.managing {
        Some(managing) => Some(majority(report, managing)),
        None => answers(report),
    });
    checks.extend(ports(report));
    checks.extend(log(report));
    checks
}

fn majority(report: &Report, managing: &ManagerReport) -> Check {
    let voters = voters(report, managing);
    let total = voters.len();
    let away = away(&voters, KnownNode::takes_no_part);
    let (present, needed) = (total - away.len(), total / 2 + 1);
    let answer = if present == 1 { "answers" } else { "answer" };
    let Some(leader) = managing.leader else {
        return majority_lost(total, &away, "here").unwrap_or_else(|| {
            warn(
                NAME,
                format!("{present} of {total} {answer}, but none of them leads at this moment"),
                "they choose a leader within seconds; if they do not, let them reach each other at TCP port 2377",
            )
        });
    };
    let leader = report.name(leader);
    if total == 1 {
        let alone = format!("{leader} alone");
        return match report.others().count() {
            0 => ok(NAME, alone),
            _ => ok(
                NAME,
                alone + "; while it is away, nothing can be changed in the swarm",
            ),
        };
    }
    let spare = present.saturating_sub(needed);
    if !away.is_empty() && spare == 0 {
        return warn(
            NAME,
            format!(
                "{present} of {total} {answer}, led by {leader}: if one more goes, nothing can be changed in the swarm"
            ),
            bring_back(&away, away.len()),
        );
    }
    let more = one_more(report);
    let less = voters.iter().find(|voter| voter.name != leader);
    let less = less.map_or(leader.as_str(), |voter| voter.name.as_str());
    if total == 2 {
        return warn(
            NAME,
            format!(
                "2, led by {leader}: while one of them is away, nothing can be changed in the swarm"
            ),
            format!("have 3, of which one may be away: {more}"),
        );
    }
    if total.is_multiple_of(2) {
        let odd = total - 1;
        return warn(
            NAME,
            format!("{total}, led by {leader}: {spare} may be away, no more than of {odd}"),
            format!("have an odd number: {more}, or `overlay node demote {less}`"),
        );
    }
    let detail = format!("{present} of {total} {answer}, led by {leader}; {spare} may be away");
    ok(NAME, detail)
}

fn away<'a>(managers: &[&'a KnownNode], is_away: fn(&KnownNode) -> bool) -> Vec<&'a KnownNode> {
    managers
        .iter()
        .copied()
        .filter(|manager| is_away(manager))
        .collect()
}

/// How to get `count` of these managers back.
fn bring_back(away: &[&KnownNode], count: usize) -> String {
    let names = away.iter().map(|manager| &manager.name);
    let which = match count {
        _ if count == away.len() => list(names),
        1 => any_of(names),
        more => format!("{more} of {}", list(names)),
    };
    if away.iter().all(|manager| manager.is_away()) {
        format!("start {which} again")
    } else {
        format!("start or repair {which} (`overlay doctor` there says how)")
    }
}

/// Fails if some managers answer, but no majority. `survivor`: where a manager is that could go on alone.
fn majority_lost(total: usize, away: &[&KnownNode], survivor: &str) -> Option<Check> {
    const CONSEQUENCES: &str = "networks, services and nodes cannot be changed. Traffic and names go on, and so do new \
                          containers within this node's leases";
    let (present, needed) = (total - away.len(), total / 2 + 1);
    let answer = if present == 1 { "answers" } else { "answer" };
    if present == 0 || present >= needed {
        return None;
    }
    let start = bring_back(away, needed - present);
    Some(fail(
        NAME,
        format!("{present} of {total} {answer}, and {needed} must: {CONSEQUENCES}"),
        format!(
            "{start}, or let this host reach them; if they are lost for ever, `overlay swarm init \
             --force-new-cluster` {survivor} goes on with that manager alone"
        ),
    ))
}

/// The voters; until this manager knows them, all managers.
fn voters<'a>(report: &'a Report, managing: &ManagerReport) -> Vec<&'a KnownNode> {
    let known = report.nodes.iter();
    let known: Vec<&KnownNode> = known.filter(|node| managing.counts_on(node)).collect();
    if known.is_empty() {
        report.managers().collect()
    } else {
        known
    }
}

impl ManagerReport {
    /// Whether a node is a voter.
    fn counts_on(&self, node: &KnownNode) -> bool {
        let mut voters = self.voters.iter();
        voters.any(|voter| voter.id == node.id && voter.votes)
    }
}

/// How to add a manager.
fn one_more(report: &Report) -> String {
    let is_free = |node: &&KnownNode| node.role == Role::Worker && node.state == NodeState::Ready;
    match report.members().find(is_free) {
        Some(worker) => format!("`overlay node promote {}`", worker.name),
        None => "`overlay swarm join-token manager` shows how another host joins as one".to_owned(),
    }
}

/// Whether any manager sends this worker updates. No check if the managers do not know this node.
fn answers(report: &Report) -> Option<Check> {
    let managers: Vec<&KnownNode> = report.managers().collect();
    // A manager that sends updates has a leader, whatever this worker sees of the others.
    let is_led = managers
        .iter()
        .any(|manager| manager.port == Some(PortState::Open));
    let away = away(
        &managers,
        if is_led {
            KnownNode::is_away
        } else {
            KnownNode::takes_no_part
        },
    );
    if let Some(check) = majority_lost(managers.len(), &away, "on one that is left") {
        return Some(check);
    }
    let ports = managers.iter().copied().filter_map(with_port);
    let ports: Vec<(&KnownNode, &PortState)> = ports.collect();
    let total = ports.len();
    let open = ports.iter().filter(|(_, port)| **port == PortState::Open);
    let open: Vec<&str> = open.map(|(manager, _)| manager.name.as_str()).collect();
    if !open.is_empty() {
        return Some(ok(NAME, format!("this worker hears from {}", list(open))));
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
            format!("{manager} answers, but sends this worker no updates: {why}"),
            format!("`overlay doctor` on {manager} says more; traffic and names go on meanwhile"),
        ));
    }
    let why = ports.iter().find_map(|(_, port)| closed(port));
    let why = why.map(|why| format!(": {why}")).unwrap_or_default();
    Some(fail(
        NAME,
        format!("none of {total} sends this worker updates{why}"),
        "start one, or let this host reach TCP port 2377 there; if one runs, `overlay doctor` there says more; traffic and names go on meanwhile",
    ))
}

/// Managers that run, but do not answer this node.
fn ports(report: &Report) -> Option<Check> {
    let ports: Vec<(&KnownNode, &PortState)> = report.managers().filter_map(with_port).collect();
    let hears = ports.iter().any(|(_, port)| **port == PortState::Open);
    if report.managing.is_none() && !hears {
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
        format!("this node cannot ask {}", list(details)),
        format!(
            "let this host reach {}; if it does, the agent's log on {} says more",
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
        let remedy = "free or repair its disk; it tries again every second";
        return vec![fail(
            LOG,
            format!("this manager cannot write: {fault}"),
            remedy,
        )];
    }
    let mut checks = problems(report, managing);
    let is_away = |id: NodeId| {
        report
            .nodes
            .iter()
            .any(|node| node.id == id && node.takes_no_part())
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
            Some(heard) => format!("for {}", span(heard.as_secs())),
            None => "yet".to_owned(),
        };
        let remedy = format!(
            "let the leader reach it at TCP port 2377; if it does, the agent's log on {name} says more"
        );
        checks.push(warn(
            LOG,
            format!("{name} has not taken it {since}"),
            remedy,
        ));
    }
    let lag = |voter: &&&Participant| voter.behind.is_some_and(|behind| behind > MAX_LAG);
    for voter in others.iter().filter(lag) {
        let name = report.name(voter.id);
        let behind = voter.behind.unwrap_or_default();
        let remedy = format!(
            "it catches up by itself; if the number does not fall, look at the disk of {name} and the way there"
        );
        checks.push(warn(LOG, format!("{name} lacks {behind} entries"), remedy));
    }
    let mut waiting = report
        .managers()
        .filter(|node| !managing.counts_on(node) && !node.is_away());
    if !managing.voters.is_empty()
        && managing.leader.is_some()
        && let Some(node) = waiting.next()
    {
        let name = &node.name;
        checks.push(warn(
            LOG,
            format!("{name} is to be a manager, and its vote does not count yet"),
            format!("wait until it has the log; if that takes minutes, `overlay doctor` on {name} says more"),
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
                "the leader knows how far the others are".to_owned()
            },
        ));
    }
    checks
}

/// Voters whose agents run, but that take no part, or whose disks have a problem.
fn problems(report: &Report, managing: &ManagerReport) -> Vec<Check> {
    let voters = report.managers().filter(|node| managing.counts_on(node));
    let checks = voters.filter_map(|node| {
        let (name, problem) = (&node.name, node.as_manager.as_ref()?.problem.as_ref()?);
        let remedy = if node.id == report.this {
            "repair what the other checks name; if the log was removed, run `overlay swarm backup FILE` now, and restart \
             the agent"
                .to_owned()
        } else {
            format!("`overlay doctor` on {name} says what to do")
        };
        Some(fail(LOG, format!("{name} {problem}"), remedy))
    });
    checks.collect()
}
