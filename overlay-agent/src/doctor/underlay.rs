//! The underlay: device, address and routes to the other nodes.

use overlay_api::types::Check;
use overlay_datapath::control::{Table, Underlay as _, XdpStatus, planner::overhead};
use overlay_kernel::netlink::Socket;
use overlay_model::{Encap, HostPolicy, Network, UnderlayRoute, Xdp};

use super::{chain, fail, ok, some_of, warn};
use crate::{
    plumbing::{KernelUnderlay, TUNNEL_NAME, holder_of, host_policies},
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
        Ok((Some(link), _)) if link.is_up() => {
            ok(NAME, format!("{TUNNEL_NAME} listens on UDP port {port}"))
        }
        Ok((_, Some(holder))) => fail(
            NAME,
            format!("{TUNNEL_NAME} is missing or down, and {holder} has UDP port {port}"),
            "stop that, then `overlay audit` restores the device",
        ),
        Ok((_, None)) => fail(
            NAME,
            format!("{TUNNEL_NAME} is missing or down"),
            "`overlay audit` restores it",
        ),
        Err(error) => fail(NAME, chain(&error), "see the agent's log"),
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
        Ok(Some(device)) => ok(NAME, format!("{this} is on interface {}", device.ifindex)),
        Ok(None) => fail(
            NAME,
            format!("{this} is on no interface of this namespace, so nothing can be sent from it"),
            "give it to an interface, or correct this node's data-path address",
        ),
        Err(error) => fail(NAME, error, "see the agent's log"),
    }
}

/// Whether there is a route to every node.
pub(super) fn routes(shared: &Shared) -> Check {
    const NAME: &str = "ways";
    let summary = shared.summary();
    let desired = shared.desired();
    let lost: Vec<String> = desired
        .others()
        .filter(|node| !summary.underlay_routes.contains_key(&node.address))
        .map(|node| format!("{} ({})", node.name, node.address))
        .collect();
    if lost.is_empty() {
        ok(
            NAME,
            format!(
                "there is a route to each of {} nodes",
                summary.underlay_routes.len()
            ),
        )
    } else {
        warn(
            NAME,
            format!("no route to {}", some_of(&lost)),
            "see `ip route get ADDRESS`; a route is followed as soon as it is there",
        )
    }
}

/// Whether packets are encapsulated as configured.
pub(super) fn encapsulation(shared: &Shared) -> Check {
    const NAME: &str = "encapsulation";
    let summary = shared.summary();
    let without: Vec<String> = summary
        .underlay_routes
        .iter()
        .filter(|(_, way)| !way.is_ethernet)
        .map(|(address, _)| address.to_string())
        .collect();
    let has_policies = (summary.underlay_routes.values()).any(UnderlayRoute::has_host_policy);
    match shared.settings.encap {
        Encap::Device => ok(NAME, format!("by {TUNNEL_NAME}, as configured")),
        Encap::Native | Encap::Auto if without.is_empty() && has_policies => ok(
            NAME,
            format!("by {TUNNEL_NAME} where the host's IPsec policies apply, else by the programs"),
        ),
        Encap::Native | Encap::Auto if without.is_empty() => ok(NAME, "by the programs"),
        Encap::Native | Encap::Auto => warn(
            NAME,
            format!(
                "by {TUNNEL_NAME} towards {}: the way there carries no Ethernet frames",
                some_of(&without)
            ),
            "nothing is lost but speed; use an Ethernet underlay for that",
        ),
    }
}

/// What the host's own xfrm policies do with our packets, and which of these bypass them. Nothing on a host without any.
pub(super) fn ipsec(shared: &Shared) -> Vec<Check> {
    const NAME: &str = "host's IPsec";
    let policies = match host_policies(shared.settings.encryption.mark) {
        Ok(policies) => policies,
        Err(error) => return vec![fail(NAME, chain(&error), "see the agent's log")],
    };
    let desired = shared.desired();
    let summary = shared.summary();
    let nodes = |is_meant: fn(&UnderlayRoute) -> bool| -> Vec<String> {
        let routes = summary.underlay_routes.iter();
        let meant = routes.filter(|(_, route)| is_meant(route));
        meant.map(|(address, _)| address.to_string()).collect()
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
            format!("xfrm policies conflict with encrypted networks towards {}", some_of(&selected)),
            format!("use networks without `--opt encrypted`, or limit the policies so that they do not select UDP port {port}"),
        ));
    }
    let has_ports = (summary.entries.get(&Table::Port)).is_some_and(|ports| *ports > 0);
    if has_ports && policies.protect_anything() {
        checks.push(warn(
            NAME,
            "xfrm policies do not apply to published ports: requests are accepted and answered in cleartext",
            "give clients that need protection a VPN device, such as WireGuard, and limit each port to them with `from=`",
        ));
    }
    checks
}

/// Whether published ports are open, and where their packets are balanced first.
pub(super) fn ports(shared: &Shared) -> Check {
    const NAME: &str = "published ports";
    const LATER: &str = "balanced by the kernel's traffic control";
    let configured = shared.settings.services.xdp;
    let summary = shared.summary();
    if !summary.refused_ports.is_empty() {
        return warn(
            NAME,
            format!("not answered here: {}", some_of(&summary.refused_ports)),
            "free them, or publish others; the other hosts answer meanwhile",
        );
    }
    match &summary.early {
        XdpStatus::Driver(ifindex) => {
            let detail = format!("balanced by the driver of interface {ifindex} (XDP)");
            ok(NAME, detail)
        }
        XdpStatus::Refused(why) if configured == Xdp::On => warn(
            NAME,
            format!("{LATER}: {why}"),
            "nothing is lost but speed; `services.xdp: auto` takes what the driver offers",
        ),
        XdpStatus::Refused(why) => ok(NAME, format!("{LATER}: {why}")),
        XdpStatus::Kernel if configured == Xdp::Off => ok(NAME, format!("{LATER}, as configured")),
        XdpStatus::Kernel if !shared.features.xdp => {
            ok(NAME, format!("{LATER}: XDP takes Linux 5.18 here"))
        }
        XdpStatus::Kernel => ok(NAME, format!("{LATER}: the underlay is no network card")),
    }
}

/// Whether the networks' packets fit the underlay.
pub(super) fn mtus(shared: &Shared) -> Vec<Check> {
    shared
        .desired()
        .networks
        .iter()
        .map(|known| mtu(shared, &known.network))
        .collect()
}

fn mtu(shared: &Shared, network: &Network) -> Check {
    let name = format!("mtu of {}", network.name);
    let summary = shared.summary();
    let mtu = summary.mtus.get(&network.vni).copied().unwrap_or_default();
    let narrowest = summary
        .underlay_routes
        .iter()
        .map(|(address, way)| (way.mtu.saturating_sub(overhead(*address)), address))
        .min();
    if let Some((fits, address)) = narrowest
        && mtu > fits
    {
        return warn(
            &name,
            format!(
                "{mtu}, and only {fits} fit the way to {address}: larger packets are refused or fragmented"
            ),
            format!("set the network's mtu to {fits}, or raise the underlay's"),
        );
    }
    let has_ipv6 = network.subnets.iter().any(|subnet| subnet.addr().is_ipv6());
    if has_ipv6 && mtu < MIN_IPV6_MTU {
        return warn(
            &name,
            format!("{mtu}, and IPv6 needs {MIN_IPV6_MTU}"),
            "raise the underlay's MTU",
        );
    }
    ok(&name, format!("{mtu} bytes"))
}
