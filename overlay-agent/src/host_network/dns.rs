//! The DNS server's network namespace, and the veth pair that leads to it.
//!
//! On the host, queries from containers would pass the input hook, where most firewalls drop unknown traffic. The
//! kernel runs every base chain of a hook, so accepting them in our own chain does not help. This namespace has no
//! rules. The eBPF programs send queries into the pair's host end and receive the responses there. The namespace
//! lives as long as the agent or the server does.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::Path,
    sync::Arc,
};

use overlay_kernel::netlink::{Error, Namespace, Socket, VethPair};

use super::{
    gateway::{DNS_V4, DNS_V6, GatewayError, MTU, configure_end, delete, ensure_address, find_own},
    hops::{NextHop, ensure_route},
    mac,
    ownership::alias,
    sysctl::{has_ipv6, set_ipv6},
};

/// The host end.
pub(super) const NAME: &str = "ovdns";
/// The other end, in the namespace.
const INSIDE: &str = "eth0";

/// Creates the namespace with the DNS addresses assigned, so that the server can bind to them immediately.
pub(crate) fn create_namespace() -> Result<Namespace, Error> {
    let namespace = Namespace::create()?;
    namespace.run(|| {
        let mut socket = Socket::open()?;
        let loopback = socket.link_by_name("lo")?.ifindex;
        set_ipv6("lo", "disable_ipv6", "0")?;
        socket.set_up(loopback)?;
        ensure_address(&mut socket, loopback, DNS_V4.into(), 32)?;
        if has_ipv6() {
            ensure_address(&mut socket, loopback, DNS_V6.into(), 128)?;
        }
        Ok::<_, Error>(())
    })??;
    Ok(namespace)
}

/// Creates or repairs the pair. Returns the index of its host end and whether anything changed. `mtu` applies to
/// the route to containers.
pub(super) fn ensure(
    namespace: &Arc<Namespace>,
    socket: &mut Socket,
    run_dir: &Path,
    mtu: u32,
) -> Result<(u32, bool), GatewayError> {
    let mut was_changed = false;
    let present = find_own(socket, NAME, run_dir)?;
    let inside = Socket::open_in(namespace)?.find_link(INSIDE)?;
    let link = match present {
        Some(link) if inside.is_some_and(|it| it.peer_ifindex == Some(link.ifindex)) => link,
        present => {
            // Left by a previous agent, whose namespace is about to be destroyed.
            if let Some(link) = present {
                delete(socket, link.ifindex)?;
            }
            was_changed = true;
            socket.create_veth(&VethPair {
                name: NAME,
                mac: Some(mac::DNS),
                peer_name: INSIDE,
                peer_mac: Some(mac::NEAR),
                peer_namespace: namespace,
                mtu: MTU,
            })?
        }
    };
    let alias = alias(run_dir);
    if link.alias.as_ref() != Some(&alias) {
        socket.set_alias(link.ifindex, &alias)?;
    }
    was_changed |= configure_end(socket, &link, false)?;
    was_changed |= namespace.run(|| configure_inside(mtu))??;
    Ok((link.ifindex, was_changed))
}

/// Runs in the namespace.
fn configure_inside(mtu: u32) -> Result<bool, Error> {
    let mut socket = Socket::open()?;
    let link = socket.link_by_name(INSIDE)?;
    let mut was_changed = configure_end(&mut socket, &link, true)?;
    let mut defaults: Vec<IpAddr> = vec![Ipv4Addr::UNSPECIFIED.into()];
    if has_ipv6() {
        defaults.push(Ipv6Addr::UNSPECIFIED.into());
    }
    for destination in defaults {
        let hop = NextHop::new(destination.is_ipv4(), mtu);
        was_changed |= ensure_route(&mut socket, link.ifindex, (destination, 0), hop)?;
    }
    Ok(was_changed)
}
