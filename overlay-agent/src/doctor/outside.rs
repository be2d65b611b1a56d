//! Outside access: traffic from containers to the host and beyond.

use std::{fs, time::Duration};

use overlay_api::{advice::restart_agent, types::Check};
use overlay_model::{HostGateway, PortPath, count};

use super::{fail, ok, some_of, warn};
use crate::{
    host_network::{
        GATEWAY_NAME, Overlap, boot::AWAITS_DOCKER, forwarding::Forwarding, gateway_name, lro,
        overlap,
    },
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
            "fix the cause, then run `overlay repair` to set up outside access",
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
        let interface = gateway_name(pools);
        let pools: Vec<String> = pools.iter().map(|pool| pool.to_string()).collect();
        let whose = if shared.summary().host_gateway == Some(HostGateway::Docker) {
            "for the routing mesh, and containers that cannot use Docker's gateway: "
        } else {
            ""
        };
        checks.push(ok(
            NAME,
            format!(
                "{whose}through {interface}, with transit addresses from {}",
                pools.join(" and ")
            ),
        ));
    }
    checks
}

pub(super) fn forwarding(shared: &Shared) -> Check {
    let Forwarding { ipv4, ipv6, .. } = Forwarding::read(&shared.settings.run_dir);
    let sysctls = [
        ipv4.map(|_| "net.ipv4.ip_forward=1"),
        ipv6.map(|_| "net.ipv6.conf.all.forwarding=1"),
    ];
    let sysctls: Vec<&str> = sysctls.into_iter().flatten().collect();
    let detail = if sysctls.is_empty() {
        "the host's own settings apply".to_owned()
    } else {
        format!(
            "enabled for {GATEWAY_NAME} only; to route other packets, set {}",
            sysctls.join(" or ")
        )
    };
    ok("forwarding", detail)
}

pub(super) fn port_paths(shared: &Shared) -> Vec<Check> {
    let describe = |clients: &str, path| {
        let way = match path {
            PortPath::Firewall => "pass the host's firewall",
            PortPath::FirewallForBans => {
                "pass the host's firewall, because it has bans; XDP and direct server return are not used unless \
                 services.skip_firewall is set"
            }
            PortPath::DirectBySetting => {
                "take the direct path and skip the host's firewall (services.skip_firewall)"
            }
            PortPath::DirectForXdp => {
                "take the direct path and skip the host's firewall (services.xdp)"
            }
            PortPath::DirectForReturn => {
                "pass the host's firewall, but take the direct path to services with `--opt dsr`"
            }
            PortPath::DirectWithoutGateway => {
                "take the direct path and skip the host's firewall, because there is no outside access"
            }
        };
        ok("way in", format!("{clients} of published ports {way}"))
    };
    let [ipv4, ipv6] = shared.summary().port_paths;
    if ipv4 == PortPath::Firewall && AWAITS_DOCKER.is_set(&shared.settings.run_dir) {
        return vec![fail(
            "way in",
            "published ports are closed, because Docker has not answered since the boot and its bans may be missing",
            "start Docker",
        )];
    }
    if ipv4 == ipv6 {
        return vec![describe("clients", ipv4)];
    }
    vec![
        describe("IPv4 clients", ipv4),
        describe("IPv6 clients", ipv6),
    ]
}

fn exhaustion(shared: &Shared) -> Option<Check> {
    let drops = shared.drops.tracking()?;
    let number = |name: &str| fs::read_to_string(format!("{TRACKING}{name}")).unwrap_or_default();
    drops.has_grown_within(RECENT).then(|| {
        fail(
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
