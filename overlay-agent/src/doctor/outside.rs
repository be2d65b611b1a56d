//! Outside access: traffic from containers to the host and beyond.

use std::{fs, time::Duration};

use overlay_api::{advice::restart_agent, types::Check};
use overlay_model::count;

use super::{fail, ok, some_of, warn};
use crate::{
    plumbing::{GATEWAY_NAME, Overlap, lro, overlap},
    shared::Shared,
};

const NAME: &str = "way out";

/// The start of the path of connection tracking's sysctls.
const TRACKING: &str = "/proc/sys/net/netfilter/nf_conntrack_";

/// For how long dropped connections are reported.
const RECENT: Duration = Duration::from_mins(10);

pub(super) fn access(shared: &Shared) -> Vec<Check> {
    let Some(pools) = shared.transit_pools() else {
        return vec![ok(
            NAME,
            "outside access is disabled (outside.enabled); services only receive fragments that arrive in order",
        )];
    };
    if let Some(error) = &shared.summary().gateway_error {
        return vec![fail(
            NAME,
            error.clone(),
            "fix the cause, then run `overlay audit` to set up outside access",
        )];
    }
    let mut checks = Vec::new();
    if let Ok(Some(overlap)) = overlap(pools) {
        let Overlap {
            pool,
            route,
            device,
        } = overlap;
        checks.push(warn(
            NAME,
            format!("transit pool {pool} overlaps the route to {route} on {device}"),
            format!(
                "set a different range in outside.transit_pools, then {}",
                restart_agent()
            ),
        ));
    }
    checks.extend(exhaustion(shared));
    if checks.is_empty() {
        let pools: Vec<String> = pools.iter().map(|pool| pool.to_string()).collect();
        checks.push(ok(
            NAME,
            format!(
                "through {GATEWAY_NAME}, with transit addresses from {}; it needs neither forwarding nor an \
                 accept rule",
                pools.join(" and ")
            ),
        ));
    }
    checks
}

fn exhaustion(shared: &Shared) -> Option<Check> {
    let drops = shared.tracking.look()?;
    let number = |name: &str| fs::read_to_string(format!("{TRACKING}{name}")).unwrap_or_default();
    drops.has_grown_within(RECENT).then(|| {
        warn(
            NAME,
            format!(
                "connection tracking has dropped {} of new connections: no source port was free for a server, or its \
                 table was full (now {} of {} entries)",
                count(drops.packets, "packet"),
                number("count").trim(),
                number("max").trim(),
            ),
            "reuse connections, spread them over more server addresses or ports, or raise net.netfilter.nf_conntrack_max",
        )
    })
}

/// Interfaces on which the agent could not switch large receive offload off.
pub(super) fn large_receive_offload() -> Option<Check> {
    let names: Vec<String> = lro::interfaces()
        .ok()?
        .into_iter()
        .map(|link| link.name)
        .collect();
    (!names.is_empty()).then(|| {
        warn(
            "LRO",
            format!(
                "large receive offload is enabled on {}; TCP from the outside may be slow",
                some_of(&names)
            ),
            "disable it with `ethtool --offload INTERFACE lro off`, or in the driver's options",
        )
    })
}
