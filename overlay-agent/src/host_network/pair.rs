//! A container's interface: a veth or netkit pair. One end stays on the host, the other one belongs to the container.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::Duration,
};

use ipnet::IpNet;
use overlay_datapath::GATEWAY_MAC;
use overlay_kernel::netlink::{Error, Link, Namespace, Route, Socket, VethPair};
use overlay_model::{MacAddress, NamespaceId, chain, is_link_local};

use super::{gateway::delete, headroom, routes, sysctl::set_ipv6};

/// Timeout for a new IPv6 address. The kernel sets it up in the background, which takes about a millisecond, and
/// longer during other changes of the network.
const ADDRESS_TIMEOUT: Duration = Duration::from_millis(500);

/// How many names to try when another process takes the free name first.
const NAME_ATTEMPTS: u32 = 16;

/// MTU of a host end, bytes: the largest possible. The host end drops longer packets silently, while the program can
/// report the right MTU to a container that raised its own.
const HOST_MTU: u32 = 65_535;

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct PairSpec {
    /// Name of the host end.
    pub(crate) host_interface: String,
    /// Ethernet address of the container end.
    pub(crate) mac: MacAddress,
    /// Largest layer-3 packet, bytes.
    pub(crate) mtu: u32,
    /// Name of the container end; `None`: the first of `eth0`, `eth1`, … that is free.
    pub(crate) interface: Option<String>,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Pair {
    /// Name of the host end.
    pub(crate) host_interface: String,
    /// Index of the host end.
    pub(crate) host_ifindex: u32,
    /// Name of the container end.
    pub(crate) interface: String,
    /// Namespace of the container end.
    pub(crate) namespace: NamespaceId,
}

/// Addresses and routes of a container end.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct InterfaceConfig {
    /// IPv4 address and prefix length.
    pub(crate) ipv4: Option<(Ipv4Addr, u8)>,
    /// IPv6 address and prefix length.
    pub(crate) ipv6: Option<(Ipv6Addr, u8)>,
    /// Other subnets of the network, reached over the same interface.
    pub(crate) on_link: Vec<IpNet>,
    /// Routes through a gateway, to destinations that the namespace has no route to yet.
    pub(crate) via: Vec<(IpNet, IpAddr)>,
    /// Like `via`, but only for packets with the interface's own source address, such as replies.
    pub(crate) reply_routes: Vec<(IpNet, IpAddr)>,
    /// Whether Docker adds the default route among `via`, if it chooses this interface.
    pub(crate) has_default_from_docker: bool,
    /// Gateways that need a permanent neighbour entry.
    pub(crate) silent_gateways: Vec<IpAddr>,
}

impl InterfaceConfig {
    /// The interface's own addresses, each with its prefix length, IPv4 first.
    pub(super) fn addresses(&self) -> impl Iterator<Item = (IpAddr, u8)> + use<> {
        let v4 = self.ipv4.map(|(address, length)| (address.into(), length));
        let v6 = self.ipv6.map(|(address, length)| (address.into(), length));
        v4.into_iter().chain(v6)
    }

    /// Those of `on_link` in whose family the interface has an address.
    pub(super) fn other_subnets(&self) -> impl Iterator<Item = IpNet> {
        self.on_link.iter().copied().filter(|subnet| match subnet {
            IpNet::V4(_) => self.ipv4.is_some(),
            IpNet::V6(_) => self.ipv6.is_some(),
        })
    }
}

/// Creates a pair. The container end is created in `namespace`, down and without addresses. Leaves nothing behind on
/// failure.
pub(super) fn create(
    socket: &mut Socket,
    is_netkit: bool,
    spec: &PairSpec,
    namespace: &Namespace,
) -> Result<Pair, Error> {
    let mut create_as = |interface: &str| {
        let pair = VethPair {
            name: &spec.host_interface,
            mac: None,
            peer_name: interface,
            peer_mac: Some(spec.mac),
            peer_namespace: namespace,
            mtu: spec.mtu,
        };
        if is_netkit {
            socket.create_netkit(&pair)
        } else {
            socket.create_veth(&pair)
        }
    };
    let (link, interface) = match &spec.interface {
        Some(name) => (create_as(name)?, name.clone()),
        None => with_free_name(namespace, create_as)?,
    };
    if !is_netkit {
        headroom::give(socket, link.ifindex);
    }
    if let Err(error) = set_host_end_up(socket, &link) {
        if let Err(leftover) = remove(socket, &link.name, link.ifindex) {
            tracing::warn!(
                error = chain(&leftover),
                interface = link.name,
                "could not remove a partially created interface"
            );
        }
        return Err(error);
    }
    Ok(Pair {
        host_interface: link.name,
        host_ifindex: link.ifindex,
        interface,
        namespace: namespace.id(),
    })
}

/// Moves the container end from the host into a namespace, unless it was created there, and configures it.
pub(super) fn enter(
    socket: &mut Socket,
    pair: &mut Pair,
    namespace: &Namespace,
    config: &InterfaceConfig,
) -> Result<(), Error> {
    if pair.namespace != namespace.id() {
        let end = socket.link_by_name(&pair.interface)?;
        let move_as = |name: &str| socket.move_link(end.ifindex, namespace, name);
        ((), pair.interface) = with_free_name(namespace, move_as)?;
        pair.namespace = namespace.id();
    }
    namespace.run(|| configure(config, &pair.interface))?
}

/// Finishes configuring a container end that Docker moves into `namespace`. Returns its name there, or `None` if Docker
/// is not done yet. Docker brings it up after setting its name and addresses, and fails if the addresses are already
/// assigned.
pub(super) fn configure_moved(
    host_ifindex: u32,
    mac: MacAddress,
    namespace: &Namespace,
    config: &InterfaceConfig,
) -> Result<Option<String>, Error> {
    namespace.run(|| {
        let mut links = Socket::open()?.links()?.into_iter();
        // Ends of other pairs may have the same index, in other namespaces.
        let is_its_end =
            |link: &Link| link.peer_ifindex == Some(host_ifindex) && link.mac == Some(mac);
        let Some(link) = links.find(|link| is_its_end(link) && link.is_up()) else {
            return Ok(None);
        };
        configure(config, &link.name)?;
        Ok(Some(link.name))
    })?
}

/// Deletes the pair by its host end, unless another device has its index by now.
pub(super) fn remove(socket: &mut Socket, name: &str, ifindex: u32) -> Result<(), Error> {
    match socket.find_link(name)? {
        Some(link) if link.ifindex == ifindex => delete(socket, ifindex),
        Some(_) | None => Ok(()),
    }
}

/// Calls `assign` with the first of the names `eth0`, `eth1`, … that is free in a namespace.
fn with_free_name<T>(
    namespace: &Namespace,
    mut assign: impl FnMut(&str) -> Result<T, Error>,
) -> Result<(T, String), Error> {
    let mut inside = Socket::open_in(namespace)?;
    let mut attempts = 0;
    loop {
        let name = free_name(&mut inside)?;
        attempts += 1;
        match assign(&name) {
            // Another process took the name first.
            Err(error) if error.is_exists() && attempts < NAME_ATTEMPTS => {}
            result => return Ok((result?, name)),
        }
    }
}

fn free_name(inside: &mut Socket) -> Result<String, Error> {
    let mut number = 0_u32;
    loop {
        let name = format!("eth{number}");
        if inside.find_link(&name)?.is_none() {
            return Ok(name);
        }
        number += 1;
    }
}

fn set_host_end_up(socket: &mut Socket, link: &Link) -> Result<(), Error> {
    // The host reaches containers through the programs only. With an address it would announce itself on every pair.
    set_ipv6(&link.name, "disable_ipv6", "1")?;
    socket.set_mtu(link.ifindex, HOST_MTU)?;
    socket.set_up(link.ifindex)
}

/// Runs on a thread in the container's namespace.
fn configure(config: &InterfaceConfig, interface: &str) -> Result<(), Error> {
    let mut socket = Socket::open()?;
    let loopback = socket.link_by_name("lo")?;
    if !loopback.is_up() {
        socket.set_up(loopback.ifindex)?;
    }
    let ifindex = socket.link_by_name(interface)?.ifindex;

    let settings: &[(&str, &str)] = match config.ipv6 {
        Some(_) => &[("disable_ipv6", "0"), ("accept_ra", "0")],
        // Docker would fail to announce its address.
        None if has_ipv6_address(&mut socket, ifindex)? => &[],
        None => &[("disable_ipv6", "1")],
    };
    for (key, value) in settings {
        set_ipv6(interface, key, value)?;
    }
    socket.set_up(ifindex)?;
    for (address, length) in config.addresses() {
        ignore_existing(socket.add_address(ifindex, address, length))?;
    }
    for subnet in config.other_subnets() {
        let route = Route::on_link(subnet.network(), subnet.prefix_len(), ifindex);
        ignore_existing(socket.add_route(&route))?;
    }
    for gateway in &config.silent_gateways {
        socket.set_permanent_neighbour(ifindex, *gateway, MacAddress(GATEWAY_MAC))?;
    }
    routes::add(&mut socket, config, interface, ifindex)?;
    if let Some((address, _)) = config.ipv6
        && let Err(error) = socket.wait_until_local(address.into(), ADDRESS_TIMEOUT)
    {
        tracing::warn!(
            error = chain(&error),
            interface,
            "the container's IPv6 address is not ready yet"
        );
    }
    Ok(())
}

fn has_ipv6_address(socket: &mut Socket, ifindex: u32) -> Result<bool, Error> {
    let mut all = socket.all_addresses()?.into_iter();
    Ok(all.any(|found| {
        found.ifindex == ifindex && found.address.is_ipv6() && !is_link_local(found.address)
    }))
}

// Docker may already have added the same address or route.
pub(super) fn ignore_existing(added: Result<(), Error>) -> Result<(), Error> {
    match added {
        Err(error) if error.is_exists() => Ok(()),
        added => added,
    }
}
