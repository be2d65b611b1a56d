//! What agents report about themselves: clocks, versions, and duplicate nodes. A manager has the reports of the nodes
//! that have contacted it, and every node has those of the managers.

use overlay_api::types::Check;
use overlay_cluster::server::{DuplicateNode, OLDEST_RELEASE};

use super::{KnownNode, Report, duration, list};
use crate::doctor::{fail, ok, warn};

/// Seconds by which clocks may differ; a slow path to a manager adds to it.
const MAX_CLOCK_OFFSET: u64 = 5;

/// Machines that share a node's identity.
pub(super) fn copies(report: &Report) -> Vec<Check> {
    const NAME: &str = "copies";
    const REMEDY: &str =
        "run `overlay swarm leave --force` on each duplicate, then join it to the cluster again";
    let duplicates = report
        .managing
        .iter()
        .flat_map(|managing| &managing.duplicates);
    duplicates
        .map(|duplicates| {
            let DuplicateNode {
                node,
                original,
                copies,
            } = duplicates;
            let node = report.name(*node);
            match original {
                Some(original) => fail(
                    NAME,
                    format!(
                        "node {node} at {original} is duplicated at {}",
                        list(copies)
                    ),
                    REMEDY,
                ),
                None => fail(
                    NAME,
                    format!("{} share the identity of node {node}", list(copies)),
                    REMEDY,
                ),
            }
        })
        .collect()
}

pub(super) fn clocks(report: &Report) -> Check {
    const NAME: &str = "clocks";
    const USE_NTP: &str = "run an NTP client to keep it synchronised";
    let reported: Vec<(&str, i64)> = report
        .others()
        .filter_map(|node| Some((node.name.as_str(), node.agent.as_ref()?.ahead?)))
        .collect();
    let is_skewed = |(_, ahead): &&(&str, i64)| ahead.unsigned_abs() > MAX_CLOCK_OFFSET;
    let deviating: Vec<&(&str, i64)> = reported.iter().filter(is_skewed).collect();
    if deviating.is_empty() {
        let names = reported.iter().map(|(name, _)| *name);
        return ok(
            NAME,
            agreement(
                report,
                &format!("this node is within {MAX_CLOCK_OFFSET} s of"),
                names,
            ),
        );
    }
    let describe = |ahead: i64| {
        let by = duration(ahead.unsigned_abs());
        let side = if ahead > 0 { "ahead of" } else { "behind" };
        (by, side)
    };
    let majority = |is_ahead: bool| {
        let so: Vec<_> = deviating
            .iter()
            .filter(|(_, ahead)| (*ahead > 0) == is_ahead)
            .collect();
        (so.len() * 2 > reported.len() && reported.len() > 1).then_some(so)
    };
    if let Some(others) = majority(true).or_else(|| majority(false))
        && let Some((_, ahead)) = others.first()
    {
        // Most other clocks are off in the same direction, so this node's is probably the wrong one.
        let (by, side) = describe(-ahead);
        let names = list(others.iter().map(|(name, _)| name));
        let detail = format!("this node is {by} {side} {names}");
        return warn(
            NAME,
            detail,
            format!("correct this node's clock, and {USE_NTP}"),
        );
    }
    let reported = deviating.iter().map(|(name, ahead)| {
        let (by, side) = describe(*ahead);
        format!("{name} is {by} {side} this node")
    });
    warn(
        NAME,
        list(reported),
        format!("correct whichever clock is wrong, and {USE_NTP}"),
    )
}

pub(super) fn versions(report: &Report) -> Check {
    const NAME: &str = "versions";
    let others = report.others().filter_map(|node| {
        let version = node.agent.as_ref()?.version.as_deref()?;
        Some((node.name.as_str(), version))
    });
    let own = ("this node", report.version.as_str());
    let all: Vec<(&str, &str)> = std::iter::once(own).chain(others).collect();
    let versions = all.iter().map(|(_, version)| *version);
    let newest = versions.max_by_key(|text| numbers(text));
    let newest = newest.unwrap_or(&report.version);
    let older: Vec<_> = all
        .iter()
        .filter(|(_, version)| numbers(version) < numbers(newest))
        .collect();
    if older.is_empty() {
        let names = all[1..].iter().map(|(name, _)| *name);
        return ok(
            NAME,
            agreement(report, &format!("{newest} on this node and on"), names),
        );
    }
    let reported = list(
        older
            .iter()
            .map(|(name, version)| format!("{name} runs {version}")),
    );
    if older.iter().any(|(_, version)| is_unsupported(version)) {
        return fail(
            NAME,
            format!("managers with {newest} refuse nodes before {OLDEST_RELEASE}: {reported}"),
            format!("install {OLDEST_RELEASE} on those nodes, and then {newest}"),
        );
    }
    warn(
        NAME,
        format!("not all nodes run {newest}: {reported}"),
        format!(
            "finish the upgrade: install {newest} on each outdated node and restart its agent, one node at a time"
        ),
    )
}

/// Whether nodes with this version do not work with this one.
pub(crate) fn is_unsupported(version: &str) -> bool {
    numbers(version) < numbers(OLDEST_RELEASE)
}

/// Major, minor and further numbers of a version.
fn numbers(version: &str) -> Vec<u64> {
    let parts = version.split(|c: char| !c.is_ascii_digit());
    parts.map_while(|part| part.parse().ok()).collect()
}

/// Describes the nodes that agree, and names those that have not reported.
fn agreement<'a>(report: &Report, what: &str, names: impl Iterator<Item = &'a str>) -> String {
    let names: Vec<&str> = names.collect();
    if names.is_empty() {
        return match report.members().count() {
            1 => "this is the only node".to_owned(),
            _ => "no other node has reported to this node yet".to_owned(),
        };
    }
    let unknown: Vec<&KnownNode> = report
        .others()
        .filter(|node| node.agent.is_none())
        .collect();
    let agreed = format!("{what} {}", list(&names));
    // Workers contact only managers, never each other.
    if unknown.is_empty() || report.managing.is_none() {
        return agreed;
    }
    let unknown = list(unknown.iter().map(|node| &node.name));
    format!("{agreed}; unknown for {unknown} (connected to other managers)")
}
