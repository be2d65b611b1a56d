//! Traffic from containers to the outside (egress).

use overlay_api::types::Check;

use super::{fail, ok, warn};
use crate::{
    plumbing::{GATEWAY_NAME, Overlap, overlap},
    shared::Shared,
};

const NAME: &str = "way out";

/// Whether containers reach the outside.
pub(super) fn egress(shared: &Shared) -> Vec<Check> {
    let Some(pools) = shared.transit_pools() else {
        return vec![ok(
            NAME,
            "switched off by outside.enabled; services only get fragments that come in order",
        )];
    };
    if let Some(trouble) = &shared.summary().gateway_error {
        return vec![fail(
            NAME,
            trouble.clone(),
            "remove the cause, then `overlay audit` makes the way out",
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
            format!(
                "the transit pool {pool} is also used by {device}, which has a route to {route}"
            ),
            "give another range under outside.transit_pools, and restart the agent",
        ));
    }
    if checks.is_empty() {
        let pools: Vec<String> = pools.iter().map(|pool| pool.to_string()).collect();
        checks.push(ok(
            NAME,
            format!(
                "by {GATEWAY_NAME}, with addresses of {}; policies of forward chains, net.ipv4.ip_forward and rp_filter do not matter",
                pools.join(" and ")
            ),
        ));
    }
    checks
}
