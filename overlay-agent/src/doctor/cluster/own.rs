//! This node's own membership in the cluster.

use overlay_api::{
    advice::{check_log, restart_agent},
    types::Check,
};
use overlay_cluster::pki::Validity;
use overlay_model::Role;

use super::{PortState, Report, duration, list};
use crate::doctor::{fail, ok, warn};

const CERTIFICATE: &str = "certificate";

/// Percent of its lifetime after which a certificate should have been renewed; nodes renew theirs after 50 to 80.
const MAX_USED_PERCENT: u64 = 90;

/// How long before its expiry the root certificate should be replaced, seconds.
const ROOT_NOTICE: u64 = 365 * 24 * 60 * 60;

/// Whether this machine is a member, is not a clone of one, and has its desired role.
pub(super) fn membership(report: &Report) -> Vec<Check> {
    const NAME: &str = "membership";
    let rejoin = format!(
        "run `{} swarm leave --force` on this machine, then join the cluster again",
        report.program()
    );
    let name = report.name(report.this);
    if let Some(original) = report.original {
        let detail = format!("this machine is a duplicate of node {name} at {original}");
        return vec![fail(NAME, detail, rejoin)];
    }
    let ports: Vec<&PortState> = report
        .managers()
        .filter_map(|node| node.port.as_ref())
        .collect();
    let is_known = ports.iter().any(|port| **port == PortState::Open);
    if !is_known && ports.iter().any(|port| **port == PortState::Unknown) {
        let detail = "this node has been removed from the cluster";
        return vec![fail(NAME, detail, rejoin)];
    }
    let own = report.nodes.iter().find(|node| node.id == report.this);
    // Another check reports a fault.
    let own = own.filter(|_| report.manager_fault.is_none());
    let Some(wanted) = own.map(|own| own.role).filter(|role| *role != report.role) else {
        return Vec::new();
    };
    let wait = format!(
        "wait a few seconds; if the role does not change, {}",
        check_log()
    );
    let detail = match wanted {
        Role::Manager => "this node was promoted to manager but is still a worker",
        Role::Worker => "this node was demoted to worker but is still a manager",
    };
    vec![warn("role", detail, wait)]
}

/// Whether this node's certificate is valid and is being renewed in time.
pub(in crate::doctor) fn certificate(validity: Option<Validity>, now: u64) -> Check {
    let Some(Validity {
        not_before,
        not_after,
    }) = validity
    else {
        return fail(
            CERTIFICATE,
            "this node's certificate is missing or unreadable",
            format!(
                "{}; on a manager, this issues a new certificate; on a worker, run `overlay doctor` \
                 afterwards for the next step",
                restart_agent()
            ),
        );
    };
    if now < not_before {
        let wait = duration(not_before - now);
        return fail(
            CERTIFICATE,
            format!(
                "not valid for another {wait}: the clock of this node or of the issuing manager is wrong"
            ),
            "correct the clock, and run an NTP client to keep it synchronised",
        );
    }
    if now > not_after {
        return fail(
            CERTIFICATE,
            format!(
                "expired {} ago according to this node's clock",
                duration(now - not_after)
            ),
            "if the clock is correct, make sure this node can reach a manager, which renews the certificate",
        );
    }
    let left = duration(not_after - now);
    let used = (now - not_before).saturating_mul(100) / (not_after - not_before).max(1);
    if used >= MAX_USED_PERCENT {
        return warn(
            CERTIFICATE,
            format!("expires in {left} and has not been renewed"),
            "make sure this node can reach a manager and the managers have a quorum; the certificate is then renewed \
             automatically",
        );
    }
    ok(
        CERTIFICATE,
        format!("valid for another {left}; renewed automatically"),
    )
}

/// Whether the root certificate expires soon.
pub(super) fn root(report: &Report) -> Option<Check> {
    let left = report
        .managing
        .as_ref()?
        .root_expiry?
        .saturating_sub(report.now);
    (left < ROOT_NOTICE).then(|| {
        warn(
            "root certificate",
            format!("expires in {}", duration(left)),
            "run `overlay swarm ca --rotate` to replace it on all nodes",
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
                "{} may contain unencrypted keys",
                list(aside.iter().map(|path| path.display()))
            ),
            "delete the files you no longer need, or move them to an encrypted disk",
        ),
        Err(why) => fail(
            NAME,
            format!("could not apply the autolock setting to this manager's files: {why}"),
            "fix the cause; the agent retries every few seconds",
        ),
    })
}
