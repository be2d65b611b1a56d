//! A container's interfaces of other drivers.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
};

use overlay_kernel::netlink::{Error, Link, Namespace, Route, Socket};
use overlay_model::Attachment;

use super::routes;

/// The alias of an interface that the agent has set down. The gateway of its default route follows, if it had one.
pub(super) const CLOSED: &str = "closed by overlay";

/// Sets them down, or up again as they were. Returns whether there are any.
pub(crate) fn set_closed(
    namespace: &Path,
    ours: &[Arc<Attachment>],
    is_closed: bool,
) -> Result<bool, Error> {
    let mut socket = Socket::open_in(&Namespace::open(namespace)?)?;
    let mut links = socket.links()?;
    // The policy of an endpoint extends to that one.
    let is_bridge_port = |link: &Link| {
        let mut ports = ours.iter().filter_map(|it| it.bridge_port.as_ref());
        ports.any(|port| link.peer_ifindex == Some(port.ifindex))
    };
    links.retain(|link| {
        is_dockers(link) && endpoint_at(link, ours).is_none() && !is_bridge_port(link)
    });
    for link in &links {
        let noted = link
            .alias
            .as_deref()
            .and_then(|alias| alias.strip_prefix(CLOSED));
        match noted {
            _ if is_closed && link.is_up() => close(&mut socket, link)?,
            Some(gateway) if !is_closed => open(&mut socket, link, gateway.trim().parse().ok())?,
            Some(_) | None => {}
        }
    }
    Ok(!links.is_empty())
}

/// Whether Docker has made it, for any driver.
pub(crate) fn is_dockers(link: &Link) -> bool {
    link.name.starts_with("eth")
}

/// The endpoint whose container end a link is.
pub(crate) fn endpoint_at<'a>(
    link: &Link,
    ours: &'a [Arc<Attachment>],
) -> Option<&'a Arc<Attachment>> {
    ours.iter()
        .find(|it| link.peer_ifindex == Some(it.host_ifindex) && link.mac == Some(it.mac))
}

fn close(socket: &mut Socket, link: &Link) -> Result<(), Error> {
    let default = routes::default_route(socket, Ipv4Addr::UNSPECIFIED.into());
    let alias = match default
        .filter(|it| it.ifindex == link.ifindex)
        .and_then(|it| it.gateway)
    {
        Some(gateway) => format!("{CLOSED} {gateway}"),
        None => CLOSED.to_owned(),
    };
    socket.set_alias(link.ifindex, &alias)?;
    socket.set_down(link.ifindex)
}

fn open(socket: &mut Socket, link: &Link, gateway: Option<IpAddr>) -> Result<(), Error> {
    socket.set_up(link.ifindex)?;
    if let Some(gateway) = gateway {
        let everywhere = routes::everywhere(gateway).addr();
        routes::add_route(socket, &Route::via(everywhere, 0, link.ifindex, gateway))?;
    }
    socket.set_alias(link.ifindex, "")
}
