//! This node's own membership in the cluster.

use overlay_api::types::Check;
use overlay_cluster::pki::Validity;
use overlay_model::Role;

use super::{PortState, Report, list, span};
use crate::doctor::{fail, ok, warn};

const CERTIFICATE: &str = "certificate";

/// Percent of its lifetime after which a certificate should have been renewed; nodes renew theirs after 50 to 80.
const MAX_USED_PERCENT: u64 = 90;

/// How long before its expiry the root certificate should be replaced, seconds.
const ROOT_NOTICE: u64 = 365 * 24 * 60 * 60;

/// Whether this machine is a member and no copy of one, and has the role that the managers want.
pub(super) fn membership(report: &Report) -> Vec<Check> {
    const NAME: &str = "membership";
    const REJOIN: &str = "`overlay swarm leave --force` here, then join again";
    let name = report.name(report.this);
    if let Some(original) = report.original {
        let detail = format!("this machine is a copy of node {name}, which is at {original}");
        return vec![fail(NAME, detail, REJOIN)];
    }
    let ports: Vec<&PortState> = report
        .managers()
        .filter_map(|node| node.port.as_ref())
        .collect();
    let is_known = ports.iter().any(|port| **port == PortState::Open);
    if !is_known && ports.iter().any(|port| **port == PortState::Unknown) {
        let detail = "the managers do not know this node any more: it was removed";
        return vec![fail(NAME, detail, REJOIN)];
    }
    let own = report.nodes.iter().find(|node| node.id == report.this);
    // Another check reports a fault.
    let own = own.filter(|_| report.manager_fault.is_none());
    let Some(wanted) = own.map(|own| own.role).filter(|role| *role != report.does) else {
        return Vec::new();
    };
    let wait = "it changes by itself within seconds; if it does not, the agent's log says why";
    let detail = match wanted {
        Role::Manager => "this node is to be a manager, and is still a worker",
        Role::Worker => "this node is to be a worker, and is still a manager",
    };
    vec![warn("role", detail, wait)]
}

/// Whether this node's certificate is valid, today and in some weeks.
pub(in crate::doctor) fn certificate(validity: Option<Validity>, now: u64) -> Check {
    let Some(Validity {
        not_before,
        not_after,
    }) = validity
    else {
        return fail(
            CERTIFICATE,
            "this node's is gone, or cannot be read",
            "restart the agent: a manager issues itself a new one, and on a worker `overlay doctor` then says what to do",
        );
    };
    if now < not_before {
        let wait = span(not_before - now);
        return fail(
            CERTIFICATE,
            format!("begins to count in {wait}: this node's clock is wrong, or a manager's was"),
            "set the clock; an NTP client keeps it right",
        );
    }
    if now > not_after {
        return fail(
            CERTIFICATE,
            format!("ended {} ago by this node's clock", span(now - not_after)),
            "if the clock is right, have a manager answer this node: it renews the certificate",
        );
    }
    let left = span(not_after - now);
    let used = (now - not_before).saturating_mul(100) / (not_after - not_before).max(1);
    if used >= MAX_USED_PERCENT {
        return warn(
            CERTIFICATE,
            format!("ends in {left}, and no manager has renewed it"),
            "have a manager answer this node, and a majority of them each other: it is renewed then",
        );
    }
    ok(
        CERTIFICATE,
        format!("counts for another {left}, and is renewed before"),
    )
}

/// Whether the root certificate expires soon.
pub(super) fn root(report: &Report) -> Option<Check> {
    let left = report
        .managing
        .as_ref()?
        .root_ends?
        .saturating_sub(report.now);
    (left < ROOT_NOTICE).then(|| {
        warn(
            "root certificate",
            format!("ends in {}", span(left)),
            "`overlay swarm ca --rotate` makes another, and every node follows",
        )
    })
}

/// Whether this manager's files are encrypted; no check while autolock is off.
pub(super) fn autolock(report: &Report) -> Option<Check> {
    const NAME: &str = "autolock";
    Some(match report.managing.as_ref()?.autolock.as_ref()? {
        Ok(aside) if aside.is_empty() => ok(NAME, "this manager's files are encrypted"),
        Ok(aside) => warn(
            NAME,
            format!(
                "{} may hold keys in cleartext",
                list(aside.iter().map(|path| path.display()))
            ),
            "delete what you no longer need, or move it to an encrypted disk",
        ),
        Err(why) => fail(
            NAME,
            format!("this manager's files do not follow the setting yet: {why}"),
            "remove the cause; the agent retries every few seconds",
        ),
    })
}
