//! Routes, and the kernel's decision for one destination.

#[cfg(test)]
mod tests;

use std::{
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    thread,
    time::{Duration, Instant},
};

use ipnet::IpNet;
use netlink_packet_core::{DecodeError, parse_u32};
use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    route::{
        RouteAddress, RouteAttribute, RouteFlags, RouteHeader, RouteMessage, RouteMetric,
        RouteProtocol, RouteScope, RouteType, RouteVia,
    },
};
use nix::libc;

use super::{
    Error, Socket,
    error::Failure,
    message::{attributes, family, find, host_prefix, ip},
    socket::{CREATE, REPLACE},
};

const HEADER_LENGTH: usize = 12;
const RTA_DST: u16 = 1;
const RTA_OIF: u16 = 4;
const RTA_GATEWAY: u16 = 5;
const RTA_PREFSRC: u16 = 7;
const RTA_METRICS: u16 = 8;
const RTA_MULTIPATH: u16 = 9;
const RTA_CACHEINFO: u16 = 12;
const RTA_TABLE: u16 = 15;
const RTA_VIA: u16 = 18;
const RTAX_MTU: u16 = 2;
const VIA_FAMILY_LENGTH: usize = 2;
/// Length of `struct rtnexthop`: its length with attributes, flags, weight and interface.
const NEXT_HOP_LENGTH: usize = 8;
/// Where `struct rta_cacheinfo` says when the kernel forgets what it has learned.
const CACHE_EXPIRES: std::ops::Range<usize> = 8..12;

const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Route {
    /// First address of the destination.
    pub destination: IpAddr,
    /// Length of the destination's prefix, bits; 0 makes a default route.
    pub prefix_length: u8,
    pub ifindex: u32,
    /// Next hop; without one the destination is on the link itself. An IPv4 route may have an
    /// IPv6 gateway.
    pub gateway: Option<IpAddr>,
    /// Whether the gateway is on the link even if no address of the interface covers it (`onlink`).
    pub is_gateway_on_link: bool,
    /// Source address for packets that are not bound to one.
    pub preferred_source: Option<IpAddr>,
    /// Largest packet to the destination, bytes, if it is not the interface's.
    pub mtu: Option<u32>,
    /// Whether neither the interface nor an ICMP error may lower that.
    pub is_mtu_locked: bool,
    /// Among routes to one destination the lowest metric wins; `None`: the kernel's default.
    pub metric: Option<u32>,
    /// The table; `None`: the main one.
    pub table: Option<u32>,
}

/// The kernel's decision for a destination (`ip route get`).
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Resolved {
    /// The outgoing interface; the loopback interface for an own address.
    pub ifindex: u32,
    /// Next hop, unless the destination is on the link.
    pub gateway: Option<IpAddr>,
    /// Source address it would get.
    pub preferred_source: Option<IpAddr>,
    /// Largest packet by the route, bytes, if it says so.
    pub mtu: Option<u32>,
    /// Largest packet by path-MTU discovery, bytes, as long as the kernel remembers it.
    pub path_mtu: Option<u32>,
    /// Whether the destination is an address of this namespace itself.
    pub is_local: bool,
}

/// A route as the kernel lists it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ListedRoute {
    /// First address of the destination.
    pub destination: IpAddr,
    /// Length of the destination's prefix, bits.
    pub prefix_length: u8,
    /// The outgoing interface; `None` if there are several or none.
    pub ifindex: Option<u32>,
    /// Next hop, if there is a single one.
    pub gateway: Option<IpAddr>,
    pub table: u32,
}

impl Route {
    /// A route to a prefix that is on the link.
    pub fn on_link(destination: IpAddr, prefix_length: u8, ifindex: u32) -> Self {
        Self {
            destination,
            prefix_length,
            ifindex,
            gateway: None,
            is_gateway_on_link: false,
            preferred_source: None,
            mtu: None,
            is_mtu_locked: false,
            metric: None,
            table: None,
        }
    }

    /// A route through a gateway.
    pub fn via(destination: IpAddr, prefix_length: u8, ifindex: u32, gateway: IpAddr) -> Self {
        Self {
            gateway: Some(gateway),
            ..Self::on_link(destination, prefix_length, ifindex)
        }
    }

    fn message(&self) -> RouteMessage {
        let mut message = RouteMessage::default();
        message.header.address_family = family(self.destination);
        message.header.destination_prefix_length = self.prefix_length;
        message.header.table = match self.table {
            // The number may be too large for a byte.
            Some(_) => RouteHeader::RT_TABLE_UNSPEC,
            None => RouteHeader::RT_TABLE_MAIN,
        };
        message.header.protocol = RouteProtocol::Static;
        message.header.kind = RouteType::Unicast;
        message.header.scope = match self.gateway {
            Some(_) => RouteScope::Universe,
            None => RouteScope::Link,
        };
        if self.is_gateway_on_link {
            message.header.flags = RouteFlags::Onlink;
        }
        message.attributes = vec![
            RouteAttribute::Destination(self.destination.into()),
            RouteAttribute::Oif(self.ifindex),
        ];
        message
            .attributes
            .extend(self.gateway.map(|gateway| self.next_hop(gateway)));
        let source = self.preferred_source.map(RouteAddress::from);
        message
            .attributes
            .extend(source.map(RouteAttribute::PrefSource));
        let lock = self
            .is_mtu_locked
            .then_some(RouteMetric::Lock(1 << RTAX_MTU));
        let metrics =
            (self.mtu).map(|mtu| lock.into_iter().chain([RouteMetric::Mtu(mtu)]).collect());
        message
            .attributes
            .extend(metrics.map(RouteAttribute::Metrics));
        let metric = self.metric.map(RouteAttribute::Priority);
        let table = self.table.map(RouteAttribute::Table);
        message.attributes.extend(metric.into_iter().chain(table));
        message
    }

    fn next_hop(&self, gateway: IpAddr) -> RouteAttribute {
        if gateway.is_ipv4() == self.destination.is_ipv4() {
            RouteAttribute::Gateway(gateway.into())
        } else {
            RouteAttribute::Via(RouteVia::from(gateway))
        }
    }
}

fn unreachable_route(subnet: IpNet) -> RouteMessage {
    let route = Route {
        metric: Some(u32::MAX),
        ..Route::on_link(subnet.network(), subnet.prefix_len(), 0)
    };
    let mut message = route.message();
    message.header.kind = RouteType::Unreachable;
    message.header.scope = RouteScope::Universe;
    let attributes = &mut message.attributes;
    attributes.retain(|it| !matches!(it, RouteAttribute::Oif(_)));
    message
}

impl Socket {
    pub fn add_route(&mut self, route: &Route) -> Result<(), Error> {
        self.change(RouteNetlinkMessage::NewRoute(route.message()), CREATE)
            .map_err(|failure| failure.during("add", self.describe_route(route)))
    }

    /// Makes a subnet unreachable whenever no other route to it is left, so that its packets never take a default route.
    pub fn add_unreachable_route(&mut self, subnet: IpNet) -> Result<(), Error> {
        self.change(
            RouteNetlinkMessage::NewRoute(unreachable_route(subnet)),
            REPLACE,
        )
        .map_err(|failure| failure.during("add", format!("an unreachable route to {subnet}")))
    }

    pub fn delete_unreachable_route(&mut self, subnet: IpNet) -> Result<(), Error> {
        self.change(RouteNetlinkMessage::DelRoute(unreachable_route(subnet)), 0)
            .map_err(|failure| {
                failure.during("delete", format!("the unreachable route to {subnet}"))
            })
    }

    /// Adds a route, or replaces the one to the same destination.
    pub fn replace_route(&mut self, route: &Route) -> Result<(), Error> {
        self.change(RouteNetlinkMessage::NewRoute(route.message()), REPLACE)
            .map_err(|failure| failure.during("set", self.describe_route(route)))
    }

    pub fn delete_route(&mut self, route: &Route) -> Result<(), Error> {
        self.change(RouteNetlinkMessage::DelRoute(route.message()), 0)
            .map_err(|failure| failure.during("delete", self.describe_route(route)))
    }

    /// Deletes the route that the kernel has added for the subnet of an address.
    pub fn delete_subnet_route(&mut self, route: &Route) -> Result<(), Error> {
        let mut message = route.message();
        message.header.protocol = RouteProtocol::Kernel;
        self.change(RouteNetlinkMessage::DelRoute(message), 0)
            .map_err(|failure| failure.during("delete", self.describe_route(route)))
    }

    /// The routes of all tables in one address family, also those for the host's own addresses.
    pub fn routes(&mut self, is_ipv4: bool) -> Result<Vec<ListedRoute>, Error> {
        let unspecified: IpAddr = if is_ipv4 {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        let mut message = RouteMessage::default();
        message.header.address_family = family(unspecified);
        self.dump(&RouteNetlinkMessage::GetRoute(message), |payload| {
            decode_listed(payload, unspecified).map(Some)
        })
        .map_err(|failure| failure.during("list", "routes"))
    }

    /// Looks up the route to `destination` (`ip route get`), from `source` if that is given. Fails with
    /// `ENETUNREACH`, or with `EACCES`, `EHOSTUNREACH` or `EINVAL` if a rule or route forbids it.
    pub fn lookup(
        &mut self,
        destination: IpAddr,
        source: Option<IpAddr>,
    ) -> Result<Resolved, Error> {
        let message = question(destination, source);
        self.get(RouteNetlinkMessage::GetRoute(message), decode)
            .and_then(|resolved| resolved.ok_or_else(unreachable))
            .map_err(|failure| failure.during("find a route to", destination.to_string()))
    }

    /// The interfaces of all paths of the route that [`lookup`](Socket::lookup) chooses one from; none if it has only one.
    pub fn paths(&mut self, destination: IpAddr, source: IpAddr) -> Result<Vec<u32>, Error> {
        let mut message = question(destination, Some(source));
        message.header.flags = RouteFlags::FibMatch;
        self.get(RouteNetlinkMessage::GetRoute(message), decode_paths)
            .map_err(|failure| failure.during("find the paths to", destination.to_string()))
    }

    /// The destinations of all `local` routes in the table `local`: the addresses of this namespace, and ranges that are
    /// delivered here as well.
    pub fn local_destinations(&mut self) -> Result<Vec<IpNet>, Error> {
        let mut all = Vec::new();
        for address_family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut message = RouteMessage::default();
            message.header.address_family = address_family;
            message.header.table = libc::RT_TABLE_LOCAL;
            message.header.kind = RouteType::Local;
            match self.dump(&RouteNetlinkMessage::GetRoute(message), decode_local) {
                Ok(found) => all.extend(found),
                // Without any route there is no table.
                Err(failure) => {
                    let error = failure.during("list", "local addresses");
                    if !error.is_not_found() {
                        return Err(error);
                    }
                }
            }
        }
        Ok(all)
    }

    /// Waits until packets to this own address are delivered. For an IPv6 address that takes a moment after
    /// [`add_address`](Socket::add_address) or, on an interface that was off, after [`set_up`](Socket::set_up): the
    /// kernel adds the local route in the background.
    pub fn wait_until_local(&mut self, address: IpAddr, limit: Duration) -> Result<(), Error> {
        let start = Instant::now();
        loop {
            if self
                .lookup(address, None)
                .is_ok_and(|resolved| resolved.is_local)
            {
                return Ok(());
            }
            if start.elapsed() >= limit {
                let timeout = Failure::from(io::Error::from(io::ErrorKind::TimedOut));
                return Err(timeout.during("wait for", format!("local address {address}")));
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn describe_route(&mut self, route: &Route) -> String {
        let Route {
            destination,
            prefix_length,
            ..
        } = route;
        let interface = self.describe(route.ifindex);
        let via = route
            .gateway
            .map(|gateway| format!(" via {gateway}"))
            .unwrap_or_default();
        format!("the route to {destination}/{prefix_length}{via} on {interface}")
    }
}

fn question(destination: IpAddr, source: Option<IpAddr>) -> RouteMessage {
    let mut message = RouteMessage::default();
    message.header.address_family = family(destination);
    message.header.destination_prefix_length = host_prefix(destination);
    message.attributes = vec![RouteAttribute::Destination(destination.into())];
    if let Some(source) = source {
        message.header.source_prefix_length = host_prefix(source);
        message
            .attributes
            .push(RouteAttribute::Source(source.into()));
    }
    message
}

fn decode_paths(payload: &[u8]) -> Result<Vec<u32>, DecodeError> {
    let mut devices = Vec::new();
    for attribute in attributes(payload, HEADER_LENGTH) {
        let (kind, mut hops) = attribute?;
        while kind == RTA_MULTIPATH
            && let Some(hop) = hops.first_chunk::<NEXT_HOP_LENGTH>()
        {
            devices.push(parse_u32(&hop[4..])?);
            let length = usize::from(u16::from_ne_bytes([hop[0], hop[1]]));
            let next = length.max(NEXT_HOP_LENGTH).next_multiple_of(4);
            hops = hops.get(next..).unwrap_or_default();
        }
    }
    Ok(devices)
}

/// Returns `None` for a route that forbids sending.
fn decode(payload: &[u8]) -> Result<Option<Resolved>, DecodeError> {
    let header = RouteHeader::parse(payload)?;
    let is_local = header.kind == RouteType::Local;
    let mut ifindex = None;
    let mut resolved = Resolved {
        ifindex: 0,
        gateway: None,
        preferred_source: None,
        mtu: None,
        path_mtu: None,
        is_local,
    };
    let mut is_learned = false;
    for attribute in attributes(payload, HEADER_LENGTH) {
        let (kind, value) = attribute?;
        match kind {
            RTA_OIF => ifindex = Some(parse_u32(value)?),
            RTA_GATEWAY => resolved.gateway = Some(ip(value)?),
            RTA_VIA => {
                let address = value.get(VIA_FAMILY_LENGTH..).unwrap_or_default();
                resolved.gateway = Some(ip(address)?);
            }
            RTA_PREFSRC => resolved.preferred_source = Some(ip(value)?),
            RTA_METRICS => resolved.mtu = decode_mtu(value)?,
            RTA_CACHEINFO => {
                is_learned = parse_u32(value.get(CACHE_EXPIRES).unwrap_or(&[0; 4]))? != 0;
            }
            _ => {}
        }
    }
    if is_learned {
        resolved.path_mtu = resolved.mtu.take();
    }
    let leads_somewhere = is_local
        || [
            RouteType::Unicast,
            RouteType::Broadcast,
            RouteType::Anycast,
            RouteType::Multicast,
        ]
        .contains(&header.kind);
    let ifindex = ifindex.filter(|_| leads_somewhere);
    Ok(ifindex.map(|ifindex| Resolved {
        ifindex,
        ..resolved
    }))
}

/// The destination of a `local` route. The kernel need not obey the filter of a dump.
fn decode_local(payload: &[u8]) -> Result<Option<IpNet>, DecodeError> {
    let header = RouteHeader::parse(payload)?;
    if header.kind != RouteType::Local || header.table != libc::RT_TABLE_LOCAL {
        return Ok(None);
    }
    let destination = find(payload, HEADER_LENGTH, RTA_DST)?.map(ip).transpose()?;
    Ok(destination.and_then(|it| IpNet::new(it, header.destination_prefix_length).ok()))
}

/// A default route has no destination; `unspecified` takes its place.
fn decode_listed(payload: &[u8], unspecified: IpAddr) -> Result<ListedRoute, DecodeError> {
    let header = RouteHeader::parse(payload)?;
    let mut route = ListedRoute {
        destination: unspecified,
        prefix_length: header.destination_prefix_length,
        ifindex: None,
        gateway: None,
        table: header.table.into(),
    };
    for attribute in attributes(payload, HEADER_LENGTH) {
        let (kind, value) = attribute?;
        match kind {
            RTA_DST => route.destination = ip(value)?,
            RTA_OIF => route.ifindex = Some(parse_u32(value)?),
            RTA_GATEWAY => route.gateway = Some(ip(value)?),
            RTA_TABLE => route.table = parse_u32(value)?,
            _ => {}
        }
    }
    Ok(route)
}

fn decode_mtu(metrics: &[u8]) -> Result<Option<u32>, DecodeError> {
    find(metrics, 0, RTAX_MTU)?.map(parse_u32).transpose()
}

fn unreachable() -> Failure {
    io::Error::from_raw_os_error(libc::ENETUNREACH).into()
}
