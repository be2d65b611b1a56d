//! The gateway as a port of `docker_gwbridge`. Its packets then pass the host's firewall at that bridge, like those of Docker's
//! own driver. Only frames for the next hop of the gateway's routes enter the port.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
};

use overlay_kernel::netlink::{Error, Link, Namespace, Socket, if_found, table_names};
use overlay_model::{DockerBridge, TransitPools, chain};
use tracing::{debug, info};

use super::{
    GatewayError,
    boot::LOCALNET,
    docker_gateway::{self, NAME as BRIDGE},
    docker_ranges,
    foreign::INGRESS_SANDBOX,
    gateway::NEAR,
    hops::{self, next_hop},
    mac, rules, sysctl,
};

/// Where dockerd keeps its network namespaces by default.
const SANDBOXES: &str = "/var/run/docker/netns";

/// The table of Docker's nftables backend. It drops what is not for a port of its own, and no other table can prevent that.
const NFTABLES_BACKEND: &str = "ip docker-bridges";

/// The value of `addr_gen_mode` with which an interface gets no link-local address.
const NO_ADDRESS: i32 = 1;

/// The bridge that the gateway should be a port of. It keeps the sandbox of `known` while dockerd has none.
pub(super) fn find(
    socket: &mut Socket,
    known: Option<DockerBridge>,
) -> Result<Option<DockerBridge>, Error> {
    let Some(link) = socket.find_link(BRIDGE)? else {
        return Ok(None);
    };
    let addresses = socket.addresses(link.ifindex)?;
    let tables = table_names().unwrap_or_default();
    if !addresses.iter().any(|it| it.address.is_ipv4())
        || tables.iter().any(|it| it == NFTABLES_BACKEND)
    {
        return Ok(None);
    }
    let is_joined = socket
        .find_link(NEAR)?
        .is_some_and(|it| it.master == Some(link.ifindex));
    let former = known.filter(|it| it.ifindex == link.ifindex);
    Ok(Some(DockerBridge {
        ifindex: link.ifindex,
        is_up: link.is_up(),
        has_ipv6: addresses.iter().any(|it| it.address.is_ipv6()),
        is_joined,
        sandbox: (is_joined.then(|| sandbox().or_else(|| former?.sandbox))).flatten(),
    }))
}

/// Whether the gateway would become a port of the bridge, and is none yet.
pub(crate) fn is_due(socket: &mut Socket) -> Result<bool, Error> {
    Ok(find(socket, None)?.is_some_and(|it| !it.is_joined))
}

/// The address of Docker's routing mesh on the bridge. `None` also if the kernel could not tell our connections there from Docker's.
pub(crate) fn sandbox() -> Option<Ipv4Addr> {
    let namespace = Namespace::open(Path::new(SANDBOXES).join(INGRESS_SANDBOX)).ok()?;
    let port = docker_gateway::find_port(&namespace).ok()??;
    let found = port.addresses.into_iter().find_map(|it| match it {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    });
    found.filter(|_| rules::has_labels())
}

/// Makes the near end a port of the bridge in `pools`, or of none. Returns that bridge, and whether anything has changed.
pub(super) fn ensure(
    socket: &mut Socket,
    near: &Link,
    pools: TransitPools,
    run_dir: &Path,
) -> Result<(Option<Link>, bool), GatewayError> {
    let wanted = pools
        .bridge
        .map(|it| if_found(socket.link_by_index(it.ifindex)));
    let Some(bridge) = wanted.transpose()?.flatten() else {
        if near.master.is_some() {
            socket.remove_from_bridge(near.ifindex)?;
            restore_bridge(socket, run_dir)?;
        }
        return Ok((None, near.master.is_some()));
    };
    let mut was_changed = near.master != Some(bridge.ifindex);
    if was_changed {
        if let Err(error) = socket.add_to_bridge(near.ifindex, &bridge) {
            debug!(error = chain(&error), "the gateway stays beside {BRIDGE}");
            return Ok((None, false));
        }
        info!("made {NEAR} a port of {BRIDGE}");
    }
    // For the host's connections to published ports at 127.0.0.1. The agent's rules keep the bridge's containers from that address.
    if sysctl::get(true, BRIDGE, "route_localnet") == Some(0) {
        LOCALNET.set(run_dir, "")?;
        sysctl::change(true, BRIDGE, "route_localnet", 1)?;
    }
    if pools.ipv6.is_some() && sysctl::get(false, BRIDGE, "disable_ipv6") == Some(1) {
        sysctl::change(false, BRIDGE, "addr_gen_mode", NO_ADDRESS)?;
        sysctl::change(false, BRIDGE, "accept_ra", 0)?;
        sysctl::change(false, BRIDGE, "disable_ipv6", 0)?;
    }
    let mut missing: Vec<IpAddr> = pools
        .iter()
        .map(|it| next_hop(it.addr().is_ipv4()))
        .collect();
    missing.retain(|hop| {
        let present = socket.neighbour(bridge.ifindex, *hop);
        bridge.is_up() && !present.is_ok_and(|it| it.mac == Some(mac::NEXT_HOP))
    });
    was_changed |= !missing.is_empty();
    if was_changed {
        socket.quieten_port(near.ifindex)?;
    }
    socket.set_station(near.ifindex, mac::NEXT_HOP)?;
    for hop in missing {
        socket.set_permanent_neighbour(bridge.ifindex, hop, mac::NEXT_HOP)?;
    }
    Ok((Some(bridge), was_changed))
}

/// Removes what the port has needed from Docker's bridge.
pub(super) fn restore_bridge(socket: &mut Socket, run_dir: &Path) -> Result<(), GatewayError> {
    if let Some(bridge) = socket.find_link(BRIDGE)? {
        hops::remove_routes(socket, bridge.ifindex, &[])?;
        for hop in [true, false].map(next_hop) {
            if socket.neighbour(bridge.ifindex, hop).is_ok() {
                socket.delete_neighbour(bridge.ifindex, hop)?;
            }
        }
        // Docker turns it on as well, when its routing mesh gets a port.
        if LOCALNET.is_set(run_dir) && !super::firewall::has_dockers_mesh() {
            sysctl::change(true, BRIDGE, "route_localnet", 0)?;
        }
        let addresses = docker_ranges::addresses(socket, BRIDGE)?;
        if sysctl::get(false, BRIDGE, "addr_gen_mode") == Some(NO_ADDRESS)
            && addresses.iter().all(|it| it.addr().is_ipv4())
        {
            sysctl::change(false, BRIDGE, "disable_ipv6", 1)?;
        }
    }
    Ok(LOCALNET.clear(run_dir)?)
}
