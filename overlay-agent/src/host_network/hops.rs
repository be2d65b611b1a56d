//! Routes into veth pairs whose other end accepts every packet: the routes to the transit pools, and the default routes
//! of the DNS server's namespace.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use overlay_kernel::netlink::{Error, Resolved, Route, Socket, if_found};
use overlay_model::{TransitPools, transit_address};

use super::{
    gateway::{DNS_V4, DNS_V6, MTU, front, host_address},
    pools,
    routes::anywhere,
    sysctl::has_ipv6,
};

/// Next hops of the pools' routes: one neighbour entry each, however many containers there are.
const NEXT_HOP_V4: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 54);
const NEXT_HOP_V6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x54);

/// Smallest MTU that IPv6 allows (RFC 8200, 5).
const MIN_IPV6_MTU: u32 = 1280;

/// Priority of the policy routing rule for a pool, before those of VPNs.
const RULE_PRIORITY: u32 = 53;

/// The next hop of routes into a pair, whose other end takes every packet.
#[derive(Clone, Copy, Debug)]
pub(super) struct NextHop {
    address: IpAddr,
    /// Of the packets that take the route.
    source: IpAddr,
    mtu: Option<u32>,
}

impl NextHop {
    /// `mtu` is the containers' MTU in bytes.
    pub(super) fn new(is_ipv4: bool, mtu: u32) -> Self {
        if is_ipv4 {
            Self {
                address: NEXT_HOP_V4.into(),
                source: DNS_V4.into(),
                mtu: Some(mtu),
            }
        } else {
            Self {
                address: NEXT_HOP_V6.into(),
                source: DNS_V6.into(),
                mtu: Some(mtu.max(MIN_IPV6_MTU)),
            }
        }
    }
}

/// Whether a route has one of these next hops.
pub(super) fn is_next_hop(address: IpAddr) -> bool {
    address == NEXT_HOP_V4 || address == NEXT_HOP_V6
}

/// The routes from the host to its containers. They have no MTU: the programs deliver packets of any size, and only they know the path
/// to a client's task.
pub(super) fn ensure_pool(
    socket: &mut Socket,
    ifindex: u32,
    pool: IpNet,
    pools: TransitPools,
) -> Result<bool, Error> {
    let destination = (pool.network(), pool.prefix_len());
    let is_v4 = pool.addr().is_ipv4();
    let hop = NextHop {
        source: host_address(pools, is_v4),
        mtu: None,
        ..NextHop::new(is_v4, MTU)
    };
    let was_added = ensure_route(socket, ifindex, destination, hop)?;
    Ok(ensure_front(socket, ifindex, front(pools, is_v4).into())? || was_added)
}

fn ensure_front(socket: &mut Socket, ifindex: u32, front: IpNet) -> Result<bool, Error> {
    let (address, length) = (front.addr(), front.prefix_len());
    let is_right = |found: Resolved| found.ifindex == ifindex && found.gateway.is_none();
    if socket.lookup(address, None).is_ok_and(is_right) {
        return Ok(false);
    }
    socket.replace_route(&Route::on_link(address, length, ifindex))?;
    Ok(true)
}

/// Adds rules for the gateway's routes if another rule hides them, as that of a VPN does which takes all packets.
pub(super) fn prefer_main_table(
    socket: &mut Socket,
    ifindex: u32,
    pools: TransitPools,
) -> Result<(), Error> {
    for pool in pools.iter() {
        let front = front(pools, pool.addr().is_ipv4());
        let first = transit_address(pool, 1).unwrap_or(pool.addr());
        for (net, probe) in [(pool, first), (front.into(), front)] {
            let is_hidden = !socket
                .lookup(probe, None)
                .is_ok_and(|it| it.ifindex == ifindex)
                && socket.routes(probe.is_ipv4())?.iter().any(|route| {
                    route.ifindex == Some(ifindex) && route.destination == net.network()
                });
            if is_hidden {
                socket.add_destination_rule(net.network(), net.prefix_len(), RULE_PRIORITY)?;
            }
        }
    }
    Ok(())
}

/// Routes a prefix (first address and length) to the other end of a pair. Returns whether anything changed.
pub(super) fn ensure_route(
    socket: &mut Socket,
    ifindex: u32,
    destination: (IpAddr, u8),
    hop: NextHop,
) -> Result<bool, Error> {
    if has_route(socket, ifindex, destination, hop) {
        return Ok(false);
    }
    let (first, length) = destination;
    let route = Route {
        is_gateway_on_link: true,
        preferred_source: Some(hop.source),
        mtu: hop.mtu,
        ..Route::via(first, length, ifindex, hop.address)
    };
    socket.replace_route(&route)?;
    Ok(true)
}

/// Whether the kernel routes the prefix through this next hop.
fn has_route(
    socket: &mut Socket,
    ifindex: u32,
    (first, length): (IpAddr, u8),
    hop: NextHop,
) -> bool {
    let probe = match length {
        0 => anywhere(first.is_ipv4()),
        _ => IpNet::new(first, length)
            .ok()
            .and_then(|pool| transit_address(pool, 1))
            .unwrap_or(first),
    };
    socket.lookup(probe, None).is_ok_and(|found| {
        found.ifindex == ifindex
            && found.gateway == Some(hop.address)
            && found.mtu == hop.mtu
            && found.preferred_source == Some(hop.source)
    })
}

/// Removes the routes to pools and front addresses that are not used any more.
pub(super) fn remove_other_pools(
    socket: &mut Socket,
    ifindex: u32,
    pools: TransitPools,
) -> Result<(), Error> {
    let mut others = Vec::new();
    for is_ipv4 in [true, false] {
        others.extend(pools::of_gateway(socket, is_ipv4)?);
    }
    others.retain(|other| pools.iter().all(|pool| pool != *other));
    let to_pools = others.iter().map(|other| {
        let hop = NextHop::new(other.addr().is_ipv4(), MTU).address;
        Route::via(other.network(), other.prefix_len(), ifindex, hop)
    });
    let listed = socket.routes(true)?.into_iter();
    let to_fronts = listed
        .filter(|it| {
            it.ifindex == Some(ifindex) && it.table == pools::MAIN_TABLE && it.gateway.is_none()
        })
        .filter(|it| it.prefix_length == 32 && it.destination != front(pools, true))
        .map(|it| Route::on_link(it.destination, 32, ifindex));
    for route in to_pools.chain(to_fronts) {
        if_found(socket.delete_route(&route))?;
    }
    if others.is_empty() {
        return Ok(());
    }
    remove_policy_rules(socket)
}

/// Removes the policy routing rules for pools.
pub(super) fn remove_policy_rules(socket: &mut Socket) -> Result<(), Error> {
    socket.delete_destination_rules(DNS_V4.into(), RULE_PRIORITY)?;
    if has_ipv6() {
        socket.delete_destination_rules(DNS_V6.into(), RULE_PRIORITY)?;
    }
    Ok(())
}
