//! Outside access: traffic from containers to the host and beyond.

use overlay_api::{advice::restart_agent, types::Check};

use super::{fail, ok, warn};
use crate::{
    plumbing::{GATEWAY_NAME, Overlap, overlap},
    shared::Shared,
};

const NAME: &str = "way out";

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
    if checks.is_empty() {
        let pools: Vec<String> = pools.iter().map(|pool| pool.to_string()).collect();
        checks.push(ok(
            NAME,
            format!(
                "through {GATEWAY_NAME}, with transit addresses from {}; forward chain policies, net.ipv4.ip_forward \
                 and rp_filter have no effect",
                pools.join(" and ")
            ),
        ));
    }
    checks
}
