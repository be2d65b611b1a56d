//! The underlay: device, address and routes to the other nodes.

use overlay_api::{advice::check_log, types::Check};
use overlay_datapath::control::{Table, Underlay as _, XdpStatus, planner::overhead};
use overlay_kernel::netlink::Socket;
use overlay_model::{ClusterNetwork, Encap, HostPolicy, UnderlayRoute, Xdp};

use super::{chain, fail, ok, some_of, warn};
use crate::{
    host_network::{KernelUnderlay, TUNNEL_NAME, holder_of, host_policies, interface_name},
    shared::Shared,
};

/// Smallest MTU that IPv6 allows (RFC 8200, 5).
const MIN_IPV6_MTU: u32 = 1280;

/// Whether the vxlan device exists and has the port.
pub(super) fn tunnel(shared: &Shared) -> Check {
    const NAME: &str = "vxlan device";
    let port = shared.settings.port;
    let read = || {
        let mut socket = Socket::open()?;
        Ok::<_, overlay_kernel::netlink::Error>((
            socket.find_link(TUNNEL_NAME)?,
            holder_of(&mut socket, port)?,
        ))
    };
    match read() {
        Ok((Some(link), _)) if link.is_up() => ok(
            NAME,
            format!("{TUNNEL_NAME} is listening on UDP port {port}"),
        ),
        Ok((_, Some(holder))) => fail(
            NAME,
            format!("{TUNNEL_NAME} is missing or down, and UDP port {port} is in use by {holder}"),
            "free the port, then run `overlay repair` to restore the device",
        ),
        Ok((_, None)) => fail(
            NAME,
            format!("{TUNNEL_NAME} is missing or down"),
            "run `overlay repair` to restore the device",
        ),
        Err(error) => fail(NAME, chain(&error), check_log()),
    }
}

/// Whether this host has the address that it advertises.
pub(super) fn address(shared: &Shared) -> Check {
    const NAME: &str = "address";
    let this = shared.desired().this;
    let device = KernelUnderlay::open(&shared.settings)
        .map_err(|error| chain(&error))
        .and_then(|mut underlay| underlay.device_of(this).map_err(|error| chain(&error)));
    match device {
        Ok(Some(device)) => {
            let name = interface_name(device.ifindex);
            ok(NAME, format!("{this} is assigned to interface {name}"))
        }
        Ok(None) => fail(
            NAME,
            format!(
                "{this} is not assigned to any interface in this network namespace, so it cannot be used as a source \
                 address"
            ),
            if shared.settings.docker.is_for_swarm {
                "bring up the interface or VPN that has it; a node of Docker Swarm waits for its address, and uses no other"
            } else {
                "assign it to an interface, or correct this node's data-path address"
            },
        ),
        Err(error) => fail(NAME, error, check_log()),
    }
}

/// Whether there is a route to every node.
pub(super) fn routes(shared: &Shared) -> Check {
    const NAME: &str = "ways";
    let summary = shared.summary();
    let desired = shared.desired();
    let unroutable: Vec<String> = desired
        .others()
        .filter(|node| !summary.underlay_routes.contains_key(&node.address))
        .map(|node| format!("{} ({})", node.name, node.address))
        .collect();
    if unroutable.is_empty() {
        ok(
            NAME,
            match summary.underlay_routes.len() {
                0 => "no other nodes to route to".to_owned(),
                nodes => format!("routes exist to all other nodes ({nodes})"),
            },
        )
    } else {
        fail(
            NAME,
            format!("no route to {}", some_of(&unroutable)),
            "check `ip route get ADDRESS`; the agent uses a new route as soon as it appears",
        )
    }
}

/// Whether packets are encapsulated as configured.
pub(super) fn encapsulation(shared: &Shared) -> Check {
    const NAME: &str = "encapsulation";
    let summary = shared.summary();
    let non_ethernet: Vec<String> = summary
        .underlay_routes
        .iter()
        .filter(|(_, route)| !route.is_ethernet)
        .map(|(address, _)| address.to_string())
        .collect();
    let has_policies = (summary.underlay_routes.values()).any(UnderlayRoute::has_host_policy);
    match shared.settings.encap {
        Encap::Device => ok(NAME, format!("done by {TUNNEL_NAME}, as configured")),
        Encap::Native | Encap::Auto if non_ethernet.is_empty() && has_policies => ok(
            NAME,
            format!(
                "done by {TUNNEL_NAME} where the host's IPsec policies apply, otherwise by the eBPF programs"
            ),
        ),
        Encap::Native | Encap::Auto if non_ethernet.is_empty() => {
            ok(NAME, "done by the eBPF programs")
        }
        Encap::Native | Encap::Auto => warn(
            NAME,
            format!(
                "done by {TUNNEL_NAME} for {}: the route does not use an Ethernet device",
                some_of(&non_ethernet)
            ),
            "this only affects performance; use an Ethernet underlay for full speed",
        ),
    }
}

/// How the host's own xfrm policies affect overlay traffic, and what bypasses them. Empty on a host without policies.
pub(super) fn ipsec(shared: &Shared) -> Vec<Check> {
    const NAME: &str = "host's IPsec";
    let policies = match host_policies(shared.settings.encryption.mark) {
        Ok(policies) => policies,
        Err(error) => return vec![fail(NAME, chain(&error), check_log())],
    };
    let desired = shared.desired();
    let summary = shared.summary();
    let nodes = |matches: fn(&UnderlayRoute) -> bool| -> Vec<String> {
        let routes = summary.underlay_routes.iter();
        let matching = routes.filter(|(_, route)| matches(route));
        matching.map(|(address, _)| address.to_string()).collect()
    };
    let selected = nodes(UnderlayRoute::has_host_policy);
    let blocked = nodes(|route| [route.outbound, route.inbound].contains(&HostPolicy::Blocks));
    let port = shared.settings.port;
    let mut checks = Vec::new();
    if !blocked.is_empty() {
        checks.push(fail(
            NAME,
            format!("xfrm policies block VXLAN to or from {}", some_of(&blocked)),
            format!("allow UDP port {port} between the nodes; see `ip xfrm policy` and `ip xfrm policy getdefault`"),
        ));
    } else if !selected.is_empty() {
        let detail = format!(
            "xfrm policies apply to VXLAN to and from {}",
            some_of(&selected)
        );
        checks.push(ok(NAME, detail));
    }
    if !selected.is_empty() && desired.networks.iter().any(|known| known.encrypted) {
        checks.push(warn(
            NAME,
            format!("xfrm policies conflict with encrypted network traffic to {}", some_of(&selected)),
            format!(
                "use networks without `--opt encrypted`, or narrow the policies so that they do not \
                 match UDP port {port}"),
        ));
    }
    let has_ports = (summary.entries.get(&Table::Port)).is_some_and(|ports| *ports > 0);
    let is_direct =
        (summary.port_paths.iter()).any(|path| path.direct() != overlay_model::DirectPath::None);
    if has_ports && is_direct && policies.protect_anything() {
        checks.push(warn(
            NAME,
            "xfrm policies do not apply to published ports that skip the firewall: requests are accepted and answered in cleartext",
            "connect clients that need protection through a VPN device such as WireGuard, and restrict each port to \
             them with `from=`",
        ));
    }
    checks
}

/// Names the ports at addresses of other hosts. No node knows all addresses of the others, so this cannot tell a typing
/// error.
pub(super) fn port_addresses(shared: &Shared) -> Option<Check> {
    let ports = &shared.summary().ports_elsewhere;
    (!ports.is_empty()).then(|| {
        let detail = format!(
            "served only by a node that has the address: {}",
            some_of(ports)
        );
        ok("port addresses", detail)
    })
}

/// Whether published ports are open, and where their packets are balanced first.
pub(super) fn ports(shared: &Shared) -> Check {
    const NAME: &str = "published ports";
    const IN_TC: &str = "load balanced in the kernel's traffic control layer";
    const IN_DRIVER: &str = "load balanced in the driver of";
    let configured = shared.settings.services.xdp;
    let summary = shared.summary();
    if !summary.refused_ports.is_empty() {
        return fail(
            NAME,
            format!(
                "not served on this node: {}",
                some_of(&summary.refused_ports)
            ),
            "free the affected ports or publish different ones; until then, connections to them fail at \
             any node if they are balanced to a task on this one",
        );
    }
    let XdpStatus {
        serving,
        stranded,
        refused,
    } = &summary.xdp;
    let names = |devices: &[u32]| {
        let names: Vec<String> = devices.iter().map(|it| interface_name(*it)).collect();
        some_of(&names)
    };
    let mut reasons: Vec<String> = refused.values().cloned().collect();
    if !stranded.is_empty() {
        reasons.push(format!(
            "XDP cannot forward from {} through the interface that leads to the other nodes",
            names(stranded)
        ));
    }
    let reasons = some_of(&reasons);
    match (serving.is_empty(), reasons.is_empty()) {
        (false, true) => ok(NAME, format!("{IN_DRIVER} {} (XDP)", names(serving))),
        (false, false) => ok(
            NAME,
            format!(
                "{IN_DRIVER} {} (XDP), and elsewhere in traffic control: {reasons}",
                names(serving)
            ),
        ),
        (true, false) if configured == Xdp::On => warn(
            NAME,
            format!("{IN_TC}: {reasons}"),
            "this only affects performance; set `services.xdp: auto` to use XDP only where the driver supports it",
        ),
        (true, false) => ok(NAME, format!("{IN_TC}: {reasons}")),
        (true, true) if configured == Xdp::Off => ok(NAME, format!("{IN_TC}, as configured")),
        (true, true) if !shared.features.xdp => {
            ok(NAME, format!("{IN_TC}: XDP support requires Linux 5.18"))
        }
        (true, true) => ok(
            NAME,
            format!("{IN_TC}: the underlay device is not a network card"),
        ),
    }
}

/// Whether the networks' packets fit the underlay.
pub(super) fn mtus(shared: &Shared) -> Vec<Check> {
    shared
        .desired()
        .networks
        .iter()
        .map(|known| mtu(shared, known))
        .collect()
}

fn mtu(shared: &Shared, known: &ClusterNetwork) -> Check {
    let network = &known.network;
    let name = format!("mtu of {}", network.name);
    let summary = shared.summary();
    let mtu = summary.mtus.get(&network.vni).copied().unwrap_or_default();
    let narrowest = summary
        .underlay_routes
        .iter()
        .map(|(address, route)| (route.mtu.saturating_sub(overhead(*address)), address))
        .min();
    if let Some((fits, address)) = narrowest
        && mtu > fits
    {
        // Docker's option names the MTU between the hosts.
        let option = fits + known.docker_network().map_or(0, |_| overhead(*address));
        return warn(
            &name,
            format!(
                "{mtu} bytes, but the path to {address} only allows {fits}: larger packets are rejected or fragmented"
            ),
            format!("set the network's MTU to {option}, or increase the underlay MTU"),
        );
    }
    let has_ipv6 = network.subnets.iter().any(|subnet| subnet.addr().is_ipv6());
    if has_ipv6 && mtu < MIN_IPV6_MTU {
        return warn(
            &name,
            format!("{mtu} bytes, but IPv6 requires at least {MIN_IPV6_MTU}"),
            "increase the underlay MTU",
        );
    }
    ok(&name, format!("{mtu} bytes"))
}
