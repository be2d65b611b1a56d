//! A container's routes out of its networks. New connections leave through its first network. Replies leave through the
//! network of their source address, because any other network would drop them as spoofed.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::RangeInclusive,
};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use overlay_kernel::netlink::{Error, Namespace, Resolved, Route, Socket, if_found};
use overlay_model::Attachment;

use super::{DNS_ADDRESSES, InterfaceConfig, pair::ignore_existing};

/// Base metric: lower priority than routes that the user adds. The interface index is added, so that several interfaces can have the same route.
const METRIC: u32 = 8192;

/// Number of the first routing table for a single network; the interface's number is added.
const FIRST_TABLE: u32 = 53_000;

/// Number of the first routing table for replies from UDP ports; the index of the host end is added.
const FIRST_UDP_TABLE: u32 = 54_000;

/// The group of the interfaces that have a table. The container's own routes through them come before the tables.
const WITH_TABLE: u32 = 53_000;

/// Priority of the rules for replies to the host. The main table has a route to it through every interface, and would take the first.
const TO_HOST: u32 = 31_997;

/// Priorities of the rules for these routes, for such a default route, and for the tables.
const OWN_ROUTES: u32 = 31_998;
const OWN_DEFAULT: u32 = 31_999;
const OF_SOURCES: u32 = 32_000;

/// The destinations of IPv4 multicast and broadcast. For IPv6, every interface has such a route.
const GROUPS: [(Ipv4Addr, u8); 2] = [(Ipv4Addr::new(224, 0, 0, 0), 4), (Ipv4Addr::BROADCAST, 32)];

/// Adds the routes through one interface. A container has one default route, because scripts read their host from it.
pub(super) fn add(
    socket: &mut Socket,
    config: &InterfaceConfig,
    interface: &str,
    ifindex: u32,
) -> Result<(), Error> {
    for via @ (destination, gateway) in &config.via {
        if destination.prefix_len() > 0
            || !config.has_default_from_docker && default_route(socket, *gateway).is_none()
        {
            add_to_main(socket, via, ifindex)?;
        }
    }
    add_replies(socket, config, interface, ifindex)
}

/// Adds a default route through `interface`, if the container would have none without the interface `leaving`.
pub(crate) fn inherit_default(
    socket: &mut Socket,
    leaving: &str,
    interface: &str,
    gateway: IpAddr,
) -> Result<(), Error> {
    let leaving = socket.find_link(leaving)?.map(|link| link.ifindex);
    if default_interface(socket, gateway) != leaving {
        return Ok(());
    }
    let ifindex = socket.link_by_name(interface)?.ifindex;
    add_to_main(socket, &(everywhere(gateway), gateway), ifindex)
}

/// Keeps a container's packets for an endpoint's network from taking its default route once the endpoint is gone. They would leave the
/// host in cleartext. `subnets` are those of the network, as far as they are known.
pub(crate) fn bar_subnets(endpoint: &Attachment, subnets: &[IpNet]) -> Result<(), Error> {
    let mut socket = Socket::open_in(&Namespace::open(&endpoint.netns)?)?;
    let mut barred = barred(endpoint, subnets).into_iter();
    barred.try_for_each(|subnet| socket.add_unreachable_route(subnet))
}

/// Undoes [`bar_subnets`] for an endpoint that is back. Docker connects no container to a subnet for which it has a route already.
pub(crate) fn unbar_subnets(endpoint: &Attachment, subnets: &[IpNet]) -> Result<(), Error> {
    let mut socket = Socket::open_in(&Namespace::open(&endpoint.netns)?)?;
    for subnet in barred(endpoint, subnets) {
        if_found(socket.delete_unreachable_route(subnet))?;
    }
    Ok(())
}

fn barred(endpoint: &Attachment, subnets: &[IpNet]) -> BTreeSet<IpNet> {
    let v4 = endpoint
        .ipv4
        .map(|(own, length)| IpNet::new_assert(own.into(), length));
    let v6 = endpoint
        .ipv6
        .map(|(own, length)| IpNet::new_assert(own.into(), length));
    let has_family = |subnet: &IpNet| {
        endpoint
            .addresses()
            .any(|own| own.is_ipv4() == subnet.addr().is_ipv4())
    };
    let others = subnets.iter().copied().filter(has_family);
    v4.into_iter()
        .chain(v6)
        .map(|it| it.trunc())
        .chain(others)
        .collect()
}

fn add_to_main(socket: &mut Socket, via: &(IpNet, IpAddr), ifindex: u32) -> Result<(), Error> {
    let metric = Some(METRIC + ifindex);
    add_route(
        socket,
        &Route {
            metric,
            ..route(via, ifindex)
        },
    )
}

/// Whether a default route can only lead through one interface, once Docker adds it.
fn awaits_default(socket: &mut Socket, config: &InterfaceConfig) -> Result<bool, Error> {
    let leads_out = config
        .via
        .iter()
        .any(|(destination, _)| destination.prefix_len() == 0);
    // The other one is the loopback device.
    Ok(leads_out && socket.links()?.iter().filter(|link| link.is_up()).count() <= 2)
}

/// Gives an interface a table of its own if packets from its addresses would not leave through it.
/// Call it again when the container's routes have changed.
pub(crate) fn add_replies(
    socket: &mut Socket,
    config: &InterfaceConfig,
    interface: &str,
    ifindex: u32,
) -> Result<(), Error> {
    let mut missing: Vec<Route> = Vec::new();
    for via @ (destination, gateway) in config.via.iter().chain(&config.reply_routes) {
        let source = config
            .addresses()
            .map(|(address, _)| address)
            .find(|address| address.is_ipv4() == gateway.is_ipv4());
        let is_right = match socket.lookup(probe(*destination), source) {
            Ok(found) => found.ifindex == ifindex,
            Err(_no_route) => awaits_default(socket, config)?,
        };
        if !is_right {
            missing.push(route(via, ifindex));
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    // Floating addresses are only found by ARP and neighbour discovery.
    let own = config
        .addresses()
        .map(|(address, length)| IpNet::new_assert(address, length));
    let on_link = own
        .chain(config.other_subnets())
        .map(|subnet| Route::on_link(subnet.network(), subnet.prefix_len(), ifindex));
    let table = FIRST_TABLE + number(interface);
    for route in on_link.chain(missing) {
        let table = Some(table);
        add_route(socket, &Route { table, ..route })?;
    }
    socket.set_group(ifindex, WITH_TABLE)?;
    let mut links = socket.links()?.into_iter();
    let is_alone = !links.any(|link| link.group == WITH_TABLE && link.ifindex != ifindex);
    for (source, _) in config.addresses() {
        // Delete the rules of a previous interface with this name.
        socket.delete_rules(source, table)?;
        socket.add_source_rule(source, everywhere(source), table, OF_SOURCES)?;
        let host = DNS_ADDRESSES[usize::from(source.is_ipv6())];
        socket.add_source_rule(source, host.into(), table, TO_HOST)?;
        socket.add_group_rule(source, OWN_ROUTES, false)?;
        // Among several such interfaces, one's default route would take the replies of the others.
        if is_alone {
            socket.add_group_rule(source, OWN_DEFAULT, true)?;
        } else {
            socket.delete_destination_rules(source, OWN_DEFAULT)?;
        }
    }
    Ok(())
}

/// What sends the replies of a UDP socket that is bound to no address through an endpoint's interface. Such a socket has no source
/// address by which a rule could select them.
#[derive(Clone, Copy)]
pub(crate) enum UdpReplies<'a> {
    /// The eBPF programs, which know the clients. A socket that connects to a client is bound to the interface, and needs a route there.
    ByPrograms,
    /// Rules for all packets from these ports. Clients in the subnet `docker_bridge` come through the endpoint, too, although the
    /// container may have an interface there.
    FromPorts {
        ports: &'a [RangeInclusive<u16>],
        docker_bridge: Option<IpNet>,
    },
}

/// Adds the routes for such replies, in each family in which the default route is on another interface. `socket` is in the
/// endpoint's namespace.
pub(crate) fn add_udp_replies(
    socket: &mut Socket,
    endpoint: &Attachment,
    gateways: impl Iterator<Item = IpAddr>,
    replies: UdpReplies<'_>,
) -> Result<(), Error> {
    let ifindex = socket.link_by_name(&endpoint.interface)?.ifindex;
    let table = FIRST_UDP_TABLE + endpoint.host_ifindex;
    for gateway in gateways {
        let everywhere = everywhere(gateway);
        if default_interface(socket, gateway) == Some(ifindex) {
            continue;
        }
        let route = Route {
            table: Some(table),
            ..Route::via(everywhere.addr(), 0, ifindex, gateway)
        };
        add_route(socket, &route)?;
        match replies {
            UdpReplies::ByPrograms => {
                socket.add_interface_rule(gateway, &endpoint.interface, table)?;
                socket.delete_udp_port_rules(gateway, table)?;
            }
            UdpReplies::FromPorts {
                ports,
                docker_bridge,
            } => {
                let bridge = docker_bridge.filter(|it| it.addr().is_ipv4() == gateway.is_ipv4());
                socket.add_udp_port_rules(gateway, ports, bridge, table)?;
            }
        }
    }
    Ok(())
}

/// Undoes [`add_udp_replies`].
pub(crate) fn remove_udp_replies(socket: &mut Socket, endpoint: &Attachment) -> Result<(), Error> {
    let table = FIRST_UDP_TABLE + endpoint.host_ifindex;
    let mut families = endpoint.addresses();
    families.try_for_each(|like| socket.delete_rules(like, table))
}

/// Leads IPv4 multicast and broadcast through an endpoint's interface, unless a socket names another one. They would follow the default
/// route otherwise. `socket` is in the endpoint's namespace.
pub(crate) fn set_groups(socket: &mut Socket, endpoint: &Attachment) -> Result<(), Error> {
    let ifindex = socket.link_by_name(&endpoint.interface)?.ifindex;
    GROUPS.into_iter().try_for_each(|(first, length)| {
        socket.replace_route(&Route {
            metric: Some(METRIC),
            ..Route::on_link(first.into(), length, ifindex)
        })
    })
}

/// The index of the interface with the default route of a family.
pub(crate) fn default_interface(socket: &mut Socket, like: IpAddr) -> Option<u32> {
    default_route(socket, like).map(|default| default.ifindex)
}

/// The host's source address on its default route.
pub(crate) fn default_source(like: IpAddr) -> Option<IpAddr> {
    default_route(&mut Socket::open().ok()?, like)?.preferred_source
}

pub(super) fn default_route(socket: &mut Socket, like: IpAddr) -> Option<Resolved> {
    socket.lookup(probe(everywhere(like)), None).ok()
}

/// All addresses of a family.
pub(crate) fn everywhere(like: IpAddr) -> IpNet {
    match like {
        IpAddr::V4(_) => Ipv4Net::default().into(),
        IpAddr::V6(_) => Ipv6Net::default().into(),
    }
}

fn route((destination, gateway): &(IpNet, IpAddr), ifindex: u32) -> Route {
    Route::via(
        destination.addr(),
        destination.prefix_len(),
        ifindex,
        *gateway,
    )
}

pub(super) fn add_route(socket: &mut Socket, route: &Route) -> Result<(), Error> {
    ignore_existing(socket.add_route(route))
}

/// A documentation address (RFC 5737, RFC 3849) that represents any destination on the internet.
pub(crate) fn anywhere(is_v4: bool) -> IpAddr {
    if is_v4 {
        Ipv4Addr::new(203, 0, 113, 1).into()
    } else {
        Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 1).into()
    }
}

/// An address that the route would match.
fn probe(destination: IpNet) -> IpAddr {
    match destination.prefix_len() {
        0 => anywhere(destination.addr().is_ipv4()),
        _ => destination.addr(),
    }
}

/// `1` of `eth1`.
fn number(interface: &str) -> u32 {
    let digits = interface.trim_start_matches(|letter: char| !letter.is_ascii_digit());
    digits.parse().unwrap_or_default()
}
