//! The routes of the host.

use std::{fmt, net::IpAddr};

use overlay_kernel::netlink::{Error, Link, Socket};

/// How the host sends to an address.
pub(super) struct HostRoute {
    pub(super) link: Link,
    /// Whether the address is the host's own.
    pub(super) is_local: bool,
    gateway: Option<IpAddr>,
}

impl HostRoute {
    /// Asks the kernel, so all routing rules and tables apply. Fails if there is no route.
    pub(super) fn find(destination: IpAddr, source: Option<IpAddr>) -> Result<Self, Error> {
        let mut socket = Socket::open()?;
        let resolved = socket.lookup(destination, source)?;
        Ok(Self {
            link: socket.link_by_index(resolved.ifindex)?,
            is_local: resolved.is_local,
            gateway: resolved.gateway,
        })
    }
}

impl fmt::Display for HostRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "on {}", self.link.name)?;
        self.gateway.map_or(Ok(()), |hop| write!(f, " via {hop}"))
    }
}

pub(super) fn is_own(address: IpAddr) -> bool {
    HostRoute::find(address, None).is_ok_and(|route| route.is_local)
}
