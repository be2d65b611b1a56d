//! Whose gateway Docker's containers use.

use std::collections::BTreeSet;

use overlay_api::{advice::restart_agent, types::Check};
use overlay_model::{GatewayChoice, HostGateway, TransitPools};

use super::{fail, ok, some_of, warn};
use crate::{
    host_network::{
        GATEWAY_NAME,
        docker_gateway::{self, NAME as BRIDGE},
        reliance::{self, Lapsing},
    },
    shared::Shared,
};

const NAME: &str = "gateway";

const LIST_RULES: &str = "run `nft list ruleset`, and correct the error that it reports";

pub(super) fn checks(shared: &Shared) -> Vec<Check> {
    let mut checks = of_containers(shared);
    checks.extend(shared.transit_pools().and_then(at_bridge));
    checks
}

/// Whether the host's rules apply to the agent's gateway.
fn at_bridge(pools: TransitPools) -> Option<Check> {
    if !pools.bridge?.is_joined {
        return Some(fail(
            NAME,
            format!(
                "firewall rules for {BRIDGE} do not apply to the routing mesh, because the bridge has refused {GATEWAY_NAME} as a port"
            ),
            "if the bridge has 1023 ports, stop one of its containers; then run `overlay repair`",
        ));
    }
    let rules = reliance::lapsing(pools).filter(|it| !it.is_empty())?;
    let remedies: Vec<String> = rules.iter().map(Lapsing::remedy).collect();
    Some(fail(
        NAME,
        format!(
            "some firewall rules do not apply, because the host sees this driver's packets at {BRIDGE}, and not at {GATEWAY_NAME}"
        ),
        some_of(&remedies),
    ))
}

fn of_containers(shared: &Shared) -> Vec<Check> {
    let settings = &shared.settings;
    let gateway = shared.summary().host_gateway;
    match gateway {
        Some(HostGateway::Docker) => {
            let detail = format!(
                "containers use Docker's gateway ({BRIDGE}) for outside access, `-p` and `mode: host`"
            );
            let mut checks = vec![ok(NAME, detail)];
            checks.extend(relying_rules(shared));
            checks.extend(exceptions(shared));
            checks
        }
        Some(HostGateway::Overlay) if settings.docker.is_for_swarm && settings.outside.enabled => {
            let detail = format!(
                "containers use the agent's gateway ({GATEWAY_NAME}); with Docker 28 or later, `outside.gateway: docker` gives \
                 Docker's to those that start afterwards"
            );
            vec![ok(NAME, detail)]
        }
        None if shared.directory().iter().any(|it| it.gateway.is_some()) => {
            let detail = format!(
                "containers use the agent's gateway ({GATEWAY_NAME}) for now, because nft could not list the firewall's rules when they started"
            );
            let remedy = format!(
                "{LIST_RULES}. Then restart the containers, and this host chooses its gateway"
            );
            vec![warn(NAME, detail, remedy)]
        }
        Some(HostGateway::Overlay) | None => Vec::new(),
    }
}

fn relying_rules(shared: &Shared) -> Vec<Check> {
    let Some(pools) = shared.transit_pools() else {
        return Vec::new();
    };
    let Some(rules) = reliance::rules(pools) else {
        let detail = format!(
            "could not check whether firewall rules rely on {GATEWAY_NAME}, because nft fails"
        );
        return vec![warn(NAME, detail, LIST_RULES)];
    };
    let subnets = docker_gateway::subnets();
    let subnets: Vec<String> = subnets.iter().map(ToString::to_string).collect();
    let subnet = if subnets.is_empty() {
        "its subnet".to_owned()
    } else {
        subnets.join(" or ")
    };
    let kinds = [
        (
            false,
            format!("{GATEWAY_NAME} or the transit pool"),
            format!(
                "keep them, and add copies with {BRIDGE} in place of {GATEWAY_NAME} and {subnet} in place of the pool"
            ),
        ),
        (
            true,
            "a part of the transit pool".to_owned(),
            format!(
                "replace them by network policies of the containers that they are meant for, whose addresses on {BRIDGE} change at \
                 each start"
            ),
        ),
    ];
    let check = |(names_part, named, advice): (bool, String, String)| {
        let found = rules.iter().filter(|it| it.names_part == names_part);
        let found: Vec<String> = found.map(|it| format!("`{}`", it.rule)).collect();
        (!found.is_empty()).then(|| {
            let detail = format!(
                "these rules name {named}, so they do not apply to containers on Docker's gateway: {}",
                some_of(&found)
            );
            missed(shared, detail, &advice)
        })
    };
    kinds.into_iter().filter_map(check).collect()
}

/// It is only a warning if the administrator has chosen the gateway.
fn missed(shared: &Shared, detail: String, advice: &str) -> Check {
    if shared.settings.outside.gateway.is_some() {
        let remedy = format!("{advice}, unless they are only meant for the routing mesh");
        return warn(NAME, detail, remedy);
    }
    let remedy = format!(
        "{advice}; or set `outside.gateway: overlay`, then {} and the containers. If they are only meant for \
         the routing mesh, set `outside.gateway: docker`",
        restart_agent()
    );
    fail(NAME, detail, remedy)
}

/// The containers that have our gateway all the same, by reason.
fn exceptions(shared: &Shared) -> Vec<Check> {
    let directory = shared.directory();
    let restart = "restart them to give them Docker's";
    let kinds = [
        (GatewayChoice::OverlayIpv6, None),
        (GatewayChoice::OverlaySharedPort, None),
        (GatewayChoice::Overlay, None),
        (GatewayChoice::OverlayRunning, Some(restart)),
        (
            GatewayChoice::OverlayOldDocker,
            Some("upgrade Docker, or set `outside.gateway: overlay`"),
        ),
        (
            GatewayChoice::OverlayOverflow,
            Some(
                "they work, but see docs/reference/differences.md for what differs; put containers without outside access on internal networks, or set `outside.gateway: overlay` to treat all alike",
            ),
        ),
    ];
    let check = |(kind, remedy): (GatewayChoice, Option<&str>)| {
        let endpoints = directory.iter().filter(|it| it.gateway == Some(kind));
        let names: BTreeSet<String> = endpoints.map(|it| it.name.clone()).collect();
        let names = Vec::from_iter(names);
        let reason = kind
            .exception()
            .unwrap_or("it started before this host used Docker's gateway");
        let detail = format!(
            "each of these containers uses {GATEWAY_NAME}, because {reason}: {}",
            some_of(&names)
        );
        (!names.is_empty()).then(|| match remedy {
            Some(remedy) => warn(NAME, detail, remedy),
            None => ok(NAME, detail),
        })
    };
    kinds.into_iter().filter_map(check).collect()
}
