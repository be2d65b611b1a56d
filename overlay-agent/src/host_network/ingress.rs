//! A task's interface on Docker's `ingress` network. Its subnet is 10.0.0.0/24 by default, like the first subnet of many clouds.
//!
//! Docker's firewall rules in the task only let replies of the routing mesh leave there. So the route to the subnet moves to a table for
//! these replies, and all other packets for it take the default route.

use std::{
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
    path::Path,
};

use ipnet::IpNet;
use overlay_kernel::netlink::{Error, Namespace, Route, Socket, if_found};
use overlay_model::subnet::overlap;

use super::{foreign, pair::ignore_existing, routes};

const TABLE: u32 = 52_999;

/// Before the rules of [`routes`].
const PRIORITY: u32 = 31_996;

/// Does nothing while the interface is down. `udp_ports` are those from which it replies to Docker's routing mesh: a UDP socket
/// that is bound to no address has no source by which a rule could select its replies.
pub(crate) fn confine(
    namespace: &Path,
    subnet: IpNet,
    udp_ports: &[RangeInclusive<u16>],
) -> Result<(), Error> {
    let mut socket = Socket::open_in(&Namespace::open(namespace)?)?;
    let Some((ifindex, own)) = find(&mut socket, subnet)? else {
        return Ok(());
    };
    let route = Route {
        preferred_source: Some(own),
        ..Route::on_link(subnet.network(), subnet.prefix_len(), ifindex)
    };
    let table = Some(TABLE);
    routes::add_route(&mut socket, &Route { table, ..route })?;
    ignore_existing(socket.add_source_rule(own, subnet, TABLE, PRIORITY))?;
    if udp_ports.is_empty() {
        socket.delete_udp_port_rules(own, TABLE)?;
    }
    socket.add_unbound_udp_rules(udp_ports, TABLE, PRIORITY)?;
    if_found(socket.delete_subnet_route(&route)).map(drop)
}

/// The index and the address of the interface, if it is up.
fn find(socket: &mut Socket, subnet: IpNet) -> Result<Option<(u32, IpAddr)>, Error> {
    for link in socket.links()? {
        if link.is_up() && foreign::is_dockers(&link) {
            let mut addresses = socket.addresses(link.ifindex)?.into_iter();
            let is_there =
                |address, length| subnet.contains(&address) && length == subnet.prefix_len();
            if let Some(own) = addresses.find(|it| is_there(it.address, it.prefix_length)) {
                return Ok(Some((link.ifindex, own.address)));
            }
        }
    }
    Ok(None)
}

/// Whether the host has a route into the subnet, other than a default route.
pub(crate) fn is_routed_by_host(subnet: IpNet) -> Result<bool, Error> {
    let routes = Socket::open()?.routes(true)?.into_iter();
    let mut destinations =
        routes.filter_map(|it| IpNet::new(it.destination, it.prefix_length).ok());
    Ok(destinations.any(|it| it.addr() != Ipv4Addr::UNSPECIFIED && overlap(it, subnet)))
}
