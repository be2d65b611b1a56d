//! The transit address pools: the configured ones, a part of the subnet of a bridge of Docker's, or ranges that nothing else on this host uses.

use ipnet::IpNet;
use overlay_kernel::netlink::{Error, Link, ListedRoute, Socket};
use overlay_model::{
    TransitPools, free_transit_pool, subnet, transit_conflict, upper_transit_pool,
};

use super::{
    docker_ranges::DockerRanges,
    gateway::{FAR, NEAR},
    gateway_port,
    hops::is_next_hop,
};

/// The kernel's number of the main routing table.
pub(super) const MAIN_TABLE: u32 = 254;

/// The pools, and whether the agent may choose others.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pools {
    pub(super) current: TransitPools,
    /// Whether the user configured them.
    pub(super) are_fixed: bool,
}

/// Whose connections would end if the pools moved.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PoolUsers {
    pub(crate) has_endpoints: bool,
    /// The clients of the routing mesh are translated to the first address of the pool.
    pub(crate) has_ports: bool,
}

/// A pool and a host route that conflicts with it.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "transit pool {pool} overlaps the host's route to {route} ({device}); choose another pool in \
     outside.transit_pools"
)]
pub(crate) struct Overlap {
    pub(crate) pool: IpNet,
    pub(crate) route: IpNet,
    /// The name of the route's device.
    pub(crate) device: String,
}

impl Pools {
    /// The configured pools, else those that a previous agent left, else the defaults.
    pub(super) fn find(socket: &mut Socket, configured: Option<TransitPools>) -> Self {
        if let Some(current) = configured {
            return Self {
                current,
                are_fixed: true,
            };
        }
        let usual = TransitPools::usual();
        let mut of_family = |usual: Option<IpNet>| {
            let present = of_gateway(socket, usual?.addr().is_ipv4());
            present.unwrap_or_default().first().copied().or(usual)
        };
        Self {
            current: TransitPools {
                ipv4: of_family(usual.ipv4),
                ipv6: of_family(usual.ipv6),
                ..usual
            },
            are_fixed: false,
        }
    }

    fn follow_docker(&mut self, socket: &mut Socket, users: PoolUsers) -> Result<(), Error> {
        let pools = &mut self.current;
        let Some(present) = pools.ipv4 else {
            return Ok(());
        };
        let docker = if pools.are_legacy {
            DockerRanges::default()
        } else {
            DockerRanges::read(socket)?
        };
        pools.docker_host = docker.host;
        if self.are_fixed {
            let has_room =
                |range: &IpNet| range.contains(&present) && range.network() != present.network();
            let mut ranges = docker.subnets.into_iter().chain(docker.address_pools);
            pools.docker_range = ranges.find(has_room);
            return Ok(());
        }
        let was_dockers = pools.docker_range.is_some()
            || matches!(present, IpNet::V4(it) if it.addr().is_private());
        for (pool, range) in candidates(present, was_dockers, &docker, users) {
            let subnet = range.filter(|it| docker.subnets.contains(it));
            if transit_conflict(pool, &others(socket, pool, subnet)?.0).is_none() {
                (pools.ipv4, pools.docker_range) = (Some(pool), range);
                return Ok(());
            }
        }
        pools.docker_range = None;
        if was_dockers {
            pools.ipv4 = TransitPools::usual().ipv4;
        }
        Ok(())
    }

    /// Moves pools away from other routes on the host, and unused ones into a subnet of Docker's, unless the user configured them.
    pub(super) fn relocate(&mut self, socket: &mut Socket, users: PoolUsers) -> Result<(), Error> {
        self.follow_docker(socket, users)?;
        self.current.bridge = gateway_port::find(socket, self.current.bridge)?;
        if self.are_fixed {
            return Ok(());
        }
        let TransitPools {
            ipv4,
            ipv6,
            docker_range,
            ..
        } = &mut self.current;
        let ipv4 = ipv4.as_mut().filter(|_| docker_range.is_none());
        for pool in ipv4.into_iter().chain(ipv6) {
            let (others, routes) = others(socket, *pool, None)?;
            let Some(conflict) = transit_conflict(*pool, &others) else {
                continue;
            };
            let Some(free) = free_transit_pool(*pool, &others) else {
                continue;
            };
            let device = device(socket, &routes, conflict);
            tracing::warn!(
                from = %pool,
                to = %free,
                route = %conflict,
                device,
                "moved the transit pool because it conflicts with another route on the host"
            );
            *pool = free;
        }
        Ok(())
    }
}

/// The IPv4 pools to try, the best first, each with the range of Docker's that it is a part of. The present pool comes first while it is in use,
/// unless its bridge is gone: its addresses may then belong to a real network.
fn candidates(
    present: IpNet,
    was_dockers: bool,
    docker: &DockerRanges,
    users: PoolUsers,
) -> Vec<(IpNet, Option<IpNet>)> {
    let upper = |range: &IpNet| Some((upper_transit_pool(*range)?, Some(*range)));
    let find = |ranges: &[IpNet]| ranges.iter().filter_map(upper).find(|it| it.0 == present);
    let best: Vec<_> = docker.subnets.iter().filter_map(upper).collect();
    let kept = match (find(&docker.subnets), find(&docker.address_pools)) {
        (Some(of_bridge), _) => users.has_endpoints.then_some(of_bridge),
        // 0.5.0 has taken it, and `doctor` fails until it is given back.
        (None, Some(taken)) => (users.has_endpoints || users.has_ports).then_some(taken),
        (None, None) => {
            (users.has_endpoints && !was_dockers && !best.is_empty()).then_some((present, None))
        }
    };
    kept.into_iter().chain(best).collect()
}

/// The pools to which the gateway has routes, or else the usual ones. For those who cannot ask the agent.
pub(crate) fn routed_pools(socket: &mut Socket) -> TransitPools {
    Pools::find(socket, None).current
}

/// A host route, in any table, that conflicts with a pool.
pub(crate) fn overlap(pools: TransitPools) -> Result<Option<Overlap>, Error> {
    let mut socket = Socket::open()?;
    find(&mut socket, pools, |_| true, transit_conflict)
}

/// For each of these ranges, a host route, in any table, that overlaps it.
pub(crate) fn routes_into(ranges: &[IpNet]) -> Result<Vec<Overlap>, Error> {
    let mut socket = Socket::open()?;
    let mut routes = socket.routes(true)?;
    routes.extend(socket.routes(false)?);
    let others: Vec<IpNet> = routes.iter().filter_map(net).collect();
    let overlaps = ranges.iter().filter_map(|range| {
        let route = overlapping(*range, &others)?;
        Some(Overlap {
            pool: *range,
            route,
            device: device(&mut socket, &routes, route),
        })
    });
    Ok(overlaps.collect())
}

/// A route in the main table that overlaps a pool.
pub(super) fn overlap_in_main_table(
    socket: &mut Socket,
    pools: TransitPools,
) -> Result<Option<Overlap>, Error> {
    let is_main = |route: &ListedRoute| route.table == MAIN_TABLE;
    find(socket, pools, is_main, overlapping)
}

/// The first destination that overlaps a range. Default routes are ignored.
fn overlapping(range: IpNet, destinations: &[IpNet]) -> Option<IpNet> {
    let mut others = destinations.iter().copied();
    others.find(|other| {
        subnet::overlap(range, *other) && transit_conflict(range, &[*other]).is_some()
    })
}

fn find(
    socket: &mut Socket,
    pools: TransitPools,
    is_relevant: impl Fn(&ListedRoute) -> bool,
    conflict: impl Fn(IpNet, &[IpNet]) -> Option<IpNet>,
) -> Result<Option<Overlap>, Error> {
    for pool in pools.iter() {
        let (_, mut routes) = others(socket, pool, pools.docker_range)?;
        routes.retain(&is_relevant);
        let others: Vec<IpNet> = routes.iter().filter_map(net).collect();
        if let Some(route) = conflict(pool, &others) {
            let device = device(socket, &routes, route);
            return Ok(Some(Overlap {
                pool,
                route,
                device,
            }));
        }
    }
    Ok(None)
}

/// The pools of one family to which the gateway has routes.
fn of_gateway(socket: &mut Socket, is_ipv4: bool) -> Result<Vec<IpNet>, Error> {
    let mut routes = socket.routes(is_ipv4)?;
    routes.retain(|route| route.gateway.is_some_and(is_next_hop));
    let destinations = routes.iter().filter_map(net);
    Ok(destinations
        .filter(|it| it.prefix_len() < it.max_prefix_len())
        .collect())
}

/// The routes in the family of `pool` that are neither the gateway's nor for all of Docker's range, and their destinations.
fn others(
    socket: &mut Socket,
    pool: IpNet,
    docker_range: Option<IpNet>,
) -> Result<(Vec<IpNet>, Vec<ListedRoute>), Error> {
    let mut own = Vec::new();
    for name in [NEAR, FAR] {
        own.extend(socket.find_link(name)?.map(|link: Link| link.ifindex));
    }
    let mut routes = socket.routes(pool.addr().is_ipv4())?;
    routes.retain(|route| {
        !route.ifindex.is_some_and(|it| own.contains(&it))
            && !route.gateway.is_some_and(is_next_hop)
    });
    if let Some(range) = docker_range {
        routes.retain(|route| {
            net(route).is_some_and(|it| !it.contains(&range) && it.addr() != range.broadcast())
        });
    }
    Ok((routes.iter().filter_map(net).collect(), routes))
}

pub(super) fn net(route: &ListedRoute) -> Option<IpNet> {
    IpNet::new(route.destination, route.prefix_length).ok()
}

fn device(socket: &mut Socket, routes: &[ListedRoute], destination: IpNet) -> String {
    let mut routes = routes.iter();
    let route = routes.find(|route| net(route) == Some(destination));
    let link = route
        .and_then(|route| route.ifindex)
        .and_then(|ifindex| socket.link_by_index(ifindex).ok());
    link.map_or_else(|| "no device".to_owned(), |link| link.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pool_in_use_stays_and_no_new_one_comes_from_dockers_address_pools() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        let docker = DockerRanges {
            host: None,
            subnets: vec![net("172.18.0.0/16"), net("172.17.0.0/16")],
            address_pools: vec![net("192.168.0.0/16")],
        };
        // Whether it stays when unused, with published ports, and with endpoints.
        for (present, expected) in [
            ("250.111.0.0/16", [false, false, true]),
            ("172.17.128.0/17", [false, false, true]),
            ("192.168.128.0/17", [false, true, true]),
            ("172.19.128.0/17", [false; 3]),
        ] {
            let cases = [(false, false), (false, true), (true, false)];
            for ((has_endpoints, has_ports), stays) in cases.into_iter().zip(expected) {
                let users = PoolUsers {
                    has_endpoints,
                    has_ports,
                };

                let found = candidates(net(present), !present.starts_with("250"), &docker, users);

                let pools = stays
                    .then_some(present)
                    .into_iter()
                    .chain(["172.18.128.0/17", "172.17.128.0/17"]);
                assert!(
                    found.iter().map(|it| it.0).eq(pools.map(net)),
                    "{present}, {users:?}: {found:?}"
                );
            }
        }
    }
}
