//! A container's interfaces of other drivers.

use std::{
    net::{IpAddr, Ipv4Addr},
    path::Path,
    sync::Arc,
};

use ipnet::IpNet;
use overlay_kernel::netlink::{Error, Link, Namespace, Route, Socket, if_found};
use overlay_model::{
    Attachment,
    policy::{Interface, RuleState},
};

use super::{docker_gateway, routes};

/// The alias of an interface that the agent has set down. The gateway of its default route follows, if it had one.
pub(super) const CLOSED: &str = "closed by overlay";

/// The network namespace of Docker's routing mesh. Its file lies beside those of the containers.
pub(super) const INGRESS_SANDBOX: &str = "ingress_sbox";

/// What a container is on besides our networks and Docker's gateway.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct OtherNetworks {
    /// The IPv4 subnet of Docker's `ingress`, if the container is on it.
    pub(crate) ingress: Option<IpNet>,
    /// Whether it is on a network that the user has added.
    pub(crate) has_added: bool,
}

impl OtherNetworks {
    /// Reads them from the kernel, for those who cannot wait for Docker's API.
    pub(crate) fn find(namespace: &Path, ours: &[Arc<Attachment>]) -> Result<Self, Error> {
        let mut inside = Socket::open_in(&Namespace::open(namespace)?)?;
        let (mut found, mut host) = (Self::default(), Socket::open()?);
        for link in links(&mut inside, ours)? {
            match host_end(&mut host, &link)? {
                Some(end) => found.has_added |= docker_gateway::port(&mut host, end)?.is_none(),
                None => match subnet(&mut inside, &link)? {
                    Some(own) if ingress_beside(namespace, &mut host)? == Some(own) => {
                        found.ingress = Some(own);
                    }
                    Some(_) | None => found.has_added = true,
                },
            }
        }
        Ok(found)
    }

    /// Whether Docker has added all these interfaces by itself, for a task's published ports. The task needs none of them.
    pub(crate) fn are_extra(self) -> bool {
        self.ingress.is_some() && !self.has_added
    }
}

fn ingress_beside(namespace: &Path, host: &mut Socket) -> Result<Option<IpNet>, Error> {
    let Some(sandbox) = if_found(Namespace::open(namespace.with_file_name(INGRESS_SANDBOX)))?
    else {
        return Ok(None);
    };
    let mut inside = Socket::open_in(&sandbox)?;
    for link in links(&mut inside, &[])? {
        if host_end(host, &link)?.is_none() {
            return subnet(&mut inside, &link);
        }
    }
    Ok(None)
}

/// The IPv4 subnet of a link's first address. Virtual IPs come later.
fn subnet(inside: &mut Socket, link: &Link) -> Result<Option<IpNet>, Error> {
    let mut addresses = inside.addresses(link.ifindex)?.into_iter();
    let first = addresses.find(|it| it.address.is_ipv4());
    Ok(first.and_then(|it| Some(IpNet::new(it.address, it.prefix_length).ok()?.trunc())))
}

/// The index of a link's peer, if that is on the host. On Docker's overlay networks, it is in a third namespace.
fn host_end(host: &mut Socket, link: &Link) -> Result<Option<u32>, Error> {
    let Some(ifindex) = link.peer_ifindex else {
        return Ok(None);
    };
    let end = if_found(host.link_by_index(ifindex))?;
    let is_peer = end.is_some_and(|end| end.peer_ifindex == Some(link.ifindex));
    Ok(is_peer.then_some(ifindex))
}

/// Without the endpoints, and without the port of Docker's gateway to which the policy of one extends.
fn links(inside: &mut Socket, ours: &[Arc<Attachment>]) -> Result<Vec<Link>, Error> {
    let is_bridge_port = |link: &Link| {
        let mut ports = ours.iter().filter_map(|it| it.bridge_port.as_ref());
        ports.any(|port| link.peer_ifindex == Some(port.ifindex))
    };
    let mut links = inside.links()?;
    links.retain(|link| {
        is_dockers(link) && endpoint_at(link, ours).is_none() && !is_bridge_port(link)
    });
    Ok(links)
}

/// Sets a container's [extra](OtherNetworks::are_extra) interfaces down, or up again as they were. A failure at one does not spare
/// the others.
pub(crate) fn guard(
    namespace: &Path,
    ours: &[Arc<Attachment>],
    rules: RuleState,
) -> Result<(), Error> {
    let mut inside = Socket::open_in(&Namespace::open(namespace)?)?;
    let mut host = Socket::open()?;
    let is_closed = rules.closes(Interface::Unwatched);
    let has_docker_gateway = ours.iter().any(|it| it.has_docker_gateway());
    let links = links(&mut inside, ours)?;
    let mut guard_link = |link: &Link| {
        if let Some(end) = host_end(&mut host, link)?
            && docker_gateway::port(&mut host, end)?.is_some()
        {
            // An endpoint is about to take it.
            if has_docker_gateway {
                return Ok(());
            }
            docker_gateway::set_port_closed(end, is_closed)?;
            // The container's end would lose its routes and its IPv6 addresses, which a task without rules needs.
            if rules == RuleState::Unknown {
                return Ok(());
            }
        }
        let alias = link.alias.as_deref();
        match alias.and_then(|alias| alias.strip_prefix(CLOSED)) {
            _ if is_closed && link.is_up() => close(&mut inside, link),
            Some(gateway) if !is_closed => open(&mut inside, link, gateway.trim().parse().ok()),
            Some(_) | None => Ok(()),
        }
    };
    let outcomes: Vec<Result<(), Error>> = links.iter().map(&mut guard_link).collect();
    outcomes.into_iter().collect()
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
