//! Routes into veth pairs whose other end accepts every packet: the routes to the transit pools, and the default routes
//! of the DNS server's namespace.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use overlay_kernel::netlink::{Error, Resolved, Route, Socket, if_found};
use overlay_model::{TransitPools, transit_address};

use super::{
    gateway::{DNS_V4, DNS_V6, MTU, NEAR, host_address, own_front},
    pools,
    routes::anywhere,
    sysctl::has_ipv6,
};

/// Next hops of the pools' routes: one neighbour entry each, however many containers there are.
const NEXT_HOP_V4: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 54);
const NEXT_HOP_V6: Ipv6Addr = Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0x54);

/// Smallest MTU that IPv6 allows (RFC 8200, 5).
const MIN_IPV6_MTU: u32 = 1280;

/// The largest MTU that the kernel stores for a route.
const ROUTE_MTU: u32 = MTU - 15;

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

    fn route(self, ifindex: u32, (first, length): (IpAddr, u8)) -> Route {
        Route {
            is_gateway_on_link: true,
            preferred_source: Some(self.source),
            mtu: self.mtu,
            // IPv6 would otherwise take the bridge's for forwarded packets.
            is_mtu_locked: first.is_ipv6() && self.mtu == Some(ROUTE_MTU),
            ..Route::via(first, length, ifindex, self.address)
        }
    }
}

pub(super) fn next_hop(is_ipv4: bool) -> IpAddr {
    NextHop::new(is_ipv4, MTU).address
}

/// Whether a route has one of these next hops.
pub(super) fn is_next_hop(address: IpAddr) -> bool {
    address == NEXT_HOP_V4 || address == NEXT_HOP_V6
}

/// The routes from the host to its containers, through the near end or its bridge. The bridge's MTU does not apply: the programs
/// deliver packets of any size, and only they know the path to a client's task.
pub(super) fn ensure_pool(
    socket: &mut Socket,
    (ifindex, is_bridge): (u32, bool),
    pool: IpNet,
    pools: TransitPools,
) -> Result<bool, Error> {
    let is_v4 = pool.addr().is_ipv4();
    let hop = NextHop {
        source: host_address(pools, is_v4),
        mtu: is_bridge.then_some(ROUTE_MTU),
        ..NextHop::new(is_v4, MTU)
    };
    let was_added = ensure_route(socket, ifindex, (pool.network(), pool.prefix_len()), hop)?;
    let front = (own_front(pools, is_v4), pool.max_prefix_len());
    // Without a next hop, the bridge would look for the clients' original destination.
    let route = if is_bridge {
        hop.route(ifindex, front)
    } else {
        Route::on_link(front.0, front.1, ifindex)
    };
    let is_right = |found: Resolved| found.ifindex == ifindex && found.gateway == route.gateway;
    if socket.lookup(front.0, None).is_ok_and(is_right) {
        return Ok(was_added);
    }
    socket.replace_route(&route)?;
    Ok(true)
}

/// Those of the routes of [`ensure_pool`].
pub(super) fn destinations(pools: TransitPools) -> Vec<IpNet> {
    let with_front = |pool: IpNet| [pool, own_front(pools, pool.addr().is_ipv4()).into()];
    pools.iter().flat_map(with_front).collect()
}

/// Adds rules for the gateway's routes if another rule hides them, as that of a VPN does which takes all packets.
pub(super) fn prefer_main_table(
    socket: &mut Socket,
    ifindex: u32,
    pools: TransitPools,
) -> Result<(), Error> {
    for pool in pools.iter() {
        let front = own_front(pools, pool.addr().is_ipv4());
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
    socket.replace_route(&hop.route(ifindex, destination))?;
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

/// Removes a device's routes to pools and front addresses, except those to `kept`. Returns whether there were any.
pub(super) fn remove_routes(
    socket: &mut Socket,
    ifindex: u32,
    kept: &[IpNet],
) -> Result<bool, Error> {
    let is_near = socket.link_by_index(ifindex)?.name == NEAR;
    let mut routes = socket.routes(true)?;
    if has_ipv6() {
        routes.extend(socket.routes(false)?);
    }
    routes.retain(|it| {
        let is_front = is_near && it.destination.is_ipv4() && it.prefix_length == 32;
        it.ifindex == Some(ifindex)
            && it.table == pools::MAIN_TABLE
            && it.gateway.map_or(is_front, is_next_hop)
            && pools::net(it).is_some_and(|it| !kept.contains(&it))
    });
    for listed in &routes {
        let route = Route {
            gateway: listed.gateway,
            ..Route::on_link(listed.destination, listed.prefix_length, ifindex)
        };
        if_found(socket.delete_route(&route))?;
    }
    Ok(!routes.is_empty())
}

/// Removes the policy routing rules for pools.
pub(super) fn remove_policy_rules(socket: &mut Socket) -> Result<(), Error> {
    socket.delete_destination_rules(DNS_V4.into(), RULE_PRIORITY)?;
    if has_ipv6() {
        socket.delete_destination_rules(DNS_V6.into(), RULE_PRIORITY)?;
    }
    Ok(())
}
