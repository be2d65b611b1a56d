//! Whether the host's rules and servers see our containers as they see Docker's.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_api::{advice::restart_agent, types::Check};
use overlay_kernel::netlink::Socket;
use overlay_model::{Attachment, HostGateway, HostPort, PortKey, TransitPools, upper_transit_pool};

use super::{fail, ok, some_of, warn};
use crate::{
    host_network::{
        docker_ranges::{BRIDGES, bridge},
        legacy,
    },
    shared::Shared,
};

const NAME: &str = "transit";

/// `None` on a host without Docker's bridges, unless something is wrong.
pub(super) fn transit(shared: &Shared) -> Option<Check> {
    let pools = shared.transit_pools()?;
    let pool = pools.ipv4?;
    let setting = |value| {
        format!(
            "set `outside.legacy_addresses: {value}`, then {}; that ends containers' connections with the outside",
            restart_agent()
        )
    };
    let lapsed = if pools.need_alias() {
        Vec::new()
    } else {
        legacy::rules()
    };
    if !lapsed.is_empty() {
        let rules: Vec<String> = lapsed.iter().map(|rule| format!("`{rule}`")).collect();
        return Some(fail(
            NAME,
            format!(
                "containers have addresses from {pool}, so these rules for release 0.4.0 do not apply to them: {}",
                some_of(&rules)
            ),
            format!("name {pool} in these rules; or {}", setting(true)),
        ));
    }
    let mut socket = Socket::open().ok()?;
    let bridges: Vec<_> = (BRIDGES.into_iter())
        .filter_map(|name| Some((name, bridge(&mut socket, name).ok()??.trunc())))
        .collect();
    let (name, subnet) = *bridges.first()?;
    if pools.docker_range.is_some()
        && shared.settings.outside.pools.is_none()
        && !bridges.iter().any(|(_, subnet)| subnet.contains(&pool))
    {
        return Some(taken_from_address_pools(pool, pools));
    }
    let missed = format!(
        "rules and lists for {subnet} ({name}) do not apply to the containers of this driver, which have {pool}"
    );
    Some(if subnet.contains(&pool) {
        let reason = if name == BRIDGES[0] {
            ""
        } else {
            ", because there is no docker_gwbridge"
        };
        ok(
            NAME,
            format!("addresses are from {pool}, in the subnet of {name}{reason}"),
        )
    } else if all_use_dockers_gateway(shared) {
        ok(
            NAME,
            format!(
                "addresses are from {pool}; containers on Docker's gateway do not send from them"
            ),
        )
    } else if shared.settings.outside.legacy_addresses == Some(true) {
        ok(
            NAME,
            format!(
                "this host keeps the addresses of release 0.4.0 (outside.legacy_addresses), so {missed}"
            ),
        )
    } else if pools.are_legacy {
        warn(
            NAME,
            format!("this host keeps the addresses of release 0.4.0, so {missed}"),
            format!(
                "to change over, name {subnet} wherever you name {pool}, 172.30.255.254 or 169.254.53.53 as a client, and {}. `true` ends this warning",
                setting(false)
            ),
        )
    } else if shared.settings.outside.pools.is_some() {
        ok(NAME, format!("{missed} (outside.transit_pools)"))
    } else if upper_transit_pool(subnet).is_some() {
        warn(
            NAME,
            format!(
                "{name} did not exist when the first container was attached, or other routes led into its subnet, so {missed}"
            ),
            format!(
                "name {pool} in them, too; or remove such routes, stop all containers of this driver on this host, and start them again"
            ),
        )
    } else {
        warn(
            NAME,
            format!("the subnet of {name} is too small for transit addresses, so {missed}"),
            format!(
                "name {pool} in them, too; or set outside.transit_pools to an unused part of {subnet}, with an address for each endpoint"
            ),
        )
    })
}

/// A new host of Docker Swarm has no containers yet, and is likely to choose that gateway.
fn all_use_dockers_gateway(shared: &Shared) -> bool {
    let is_for_swarm = shared.settings.docker.is_for_swarm;
    let gateway = shared.summary().host_gateway;
    let desired = shared.desired();
    let uses_ours = |endpoint: &Attachment| {
        let network = desired.network_by_vni(endpoint.vni);
        !endpoint.has_docker_gateway() && network.is_some_and(|it| !it.internal)
    };
    gateway.map_or(is_for_swarm, |it| it == HostGateway::Docker)
        && !shared.directory().iter().any(uses_ours)
}

fn taken_from_address_pools(pool: IpNet, pools: TransitPools) -> Check {
    let free = TransitPools::usual().ipv4.into_iter().chain(pools.ipv6);
    let free: Vec<String> = free.map(|it| format!("\"{it}\"")).collect();
    fail(
        NAME,
        format!(
            "release 0.5.0 took the transit pool {pool} from Docker's default-address-pools, so this host cannot communicate with other machines in that range"
        ),
        format!(
            "reboot the host; or set `outside.transit_pools: [{}]`, then {}, which ends this node's connections with the outside and at published ports. If no machine uses {pool}, name it in that setting instead",
            free.join(", "),
            restart_agent()
        ),
    )
}

/// Docker serves IPv6 clients of IPv4 containers with a proxy process.
pub(super) fn ipv6_clients(shared: &Shared) -> Option<Check> {
    let ports = shared.summary().ports.clone();
    let is_served = |port: &Option<HostPort>| port.as_ref().is_some_and(|it| !it.tasks.is_empty());
    let ipv4_only: Vec<String> = (ports.iter())
        .filter(|(key, port)| key.address == IpAddr::from([0_u8; 4]) && is_served(port))
        .filter(|(key, _)| {
            !ports
                .get(&PortKey {
                    address: [0_u8; 16].into(),
                    ..**key
                })
                .is_some_and(is_served)
        })
        .map(|(key, _)| format!("{}/{}", key.port, key.protocol))
        .collect();
    if ipv4_only.is_empty() || !shared.settings.docker.is_enabled {
        return None;
    }
    // 2000::/3.
    let is_global = |address| matches!(address, IpAddr::V6(it) if it.segments()[0] >> 13 == 1);
    let addresses = Socket::open().ok()?.all_addresses().ok()?;
    let global = addresses.iter().find(|it| is_global(it.address))?.address;
    Some(warn(
        "way in",
        format!(
            "IPv6 clients of {global} are refused at ports that are only published for IPv4: {}",
            some_of(&ipv4_only)
        ),
        "if you have such clients, put these containers on a network with IPv6",
    ))
}
