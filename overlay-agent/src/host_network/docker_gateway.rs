//! `docker_gwbridge`, on which Docker gives an interface to every container whose networks have no gateway.

use ipnet::IpNet;
use overlay_kernel::netlink::{Error, Link, Namespace, Socket, if_found};
use overlay_model::{Attachment, BridgePort, is_link_local};

use super::{
    docker_ranges::{self, BRIDGES, bridge},
    foreign::CLOSED,
    routes,
};

pub(crate) const NAME: &str = BRIDGES[0];

/// Its IPv4 subnet; `None` until Docker has made it.
pub(crate) fn subnet() -> Option<IpNet> {
    Some(bridge(&mut Socket::open().ok()?, NAME).ok()??.trunc())
}

/// Its subnets of both address families; none until Docker has made it.
pub(crate) fn subnets() -> Vec<IpNet> {
    let addresses = Socket::open().and_then(|mut host| docker_ranges::addresses(&mut host, NAME));
    let addresses = addresses.unwrap_or_default().into_iter();
    let routable = addresses.filter(|it| !is_link_local(it.addr()));
    routable.map(|it| it.trunc()).collect()
}

/// The host end with this index, if it is a port of the bridge.
pub(crate) fn port(host: &mut Socket, ifindex: u32) -> Result<Option<Link>, Error> {
    let Some(bridge) = host.find_link(NAME)? else {
        return Ok(None);
    };
    let link = if_found(host.link_by_index(ifindex))?;
    Ok(link.filter(|link| link.master == Some(bridge.ifindex)))
}

/// The interface that a container has on the bridge.
pub(crate) fn find_port(container: &Namespace) -> Result<Option<BridgePort>, Error> {
    let (mut host, mut inside) = (Socket::open()?, Socket::open_in(container)?);
    for link in inside.links()? {
        // The peer may be in a third namespace, where its index means something else.
        if let Some(ifindex) = link.peer_ifindex
            && port(&mut host, ifindex)?.is_some_and(|it| it.peer_ifindex == Some(link.ifindex))
        {
            let addresses = inside.addresses(link.ifindex)?.into_iter();
            let addresses = addresses.map(|it| it.address);
            let addresses = addresses.filter(|it| !is_link_local(*it)).collect();
            return Ok(Some(BridgePort {
                ifindex,
                addresses,
                mac: link.mac,
            }));
        }
    }
    Ok(None)
}

/// Whether a container has an IPv4 default route, so that Docker will give it no new interface on the bridge.
pub(crate) fn has_default_route(container: &Namespace) -> Result<bool, Error> {
    let mut inside = Socket::open_in(container)?;
    Ok(routes::default_interface(&mut inside, [0_u8; 4].into()).is_some())
}

/// Sets the host end of an endpoint's bridge port down, or up again. Unlike its own end, the container cannot undo that.
pub(crate) fn set_closed(endpoint: &Attachment, is_closed: bool) -> Result<(), Error> {
    // After a reboot, another container may have that index.
    let (Some(known), Some(_)) = (
        &endpoint.bridge_port,
        Namespace::find(&endpoint.netns, endpoint.namespace)?,
    ) else {
        return Ok(());
    };
    set_port_closed(known.ifindex, is_closed)
}

/// A port that an administrator has set down stays so.
pub(crate) fn set_port_closed(ifindex: u32, is_closed: bool) -> Result<(), Error> {
    let mut host = Socket::open()?;
    match port(&mut host, ifindex)? {
        Some(link) if is_closed && link.is_up() => {
            host.set_alias(link.ifindex, CLOSED)?;
            host.set_down(link.ifindex)
        }
        Some(link) if !is_closed && link.alias.as_deref() == Some(CLOSED) => {
            host.set_up(link.ifindex)?;
            host.set_alias(link.ifindex, "")
        }
        Some(_) | None => Ok(()),
    }
}
