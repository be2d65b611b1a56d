//! The host's own network, read over netlink.

use std::{
    array,
    collections::{BTreeMap, BTreeSet},
    fmt::Display,
    net::IpAddr,
};

use ipnet::IpNet;
use nix::net::if_::if_nametoindex;
use overlay_config::{EncryptionSettings, Settings};
use overlay_datapath::control::{
    OperationError, OperationErrorKind, Underlay, UnderlayDevice, planner,
};
use overlay_kernel::{
    netlink::{self, Link, LinkFlags, Resolved, Socket, if_found},
    xfrm::{self, HostPolicies, Treatment, XfrmSocket},
};
use overlay_model::{EncryptionMark, UnderlayRoute};

use super::{
    docker_gateway, docker_ranges, is_our_name,
    nics::{self, Nic},
};

/// Capacity of the table of own addresses.
const MAX_ADDRESSES: usize = 1024;

/// The smallest MTU that is learned, bytes: IPv6 needs 1280 inside the tunnel.
const MIN_LEARNED_MTU: u32 = 1280 + 50;

/// Reads routes, addresses and devices from the kernel.
#[derive(Debug)]
pub(crate) struct KernelUnderlay {
    socket: Socket,
    /// UDP port of VXLAN.
    port: u16,
    encryption: EncryptionSettings,
}

impl KernelUnderlay {
    /// Works in the calling thread's network namespace.
    pub(crate) fn open(settings: &Settings) -> Result<Self, netlink::Error> {
        Ok(Self {
            socket: Socket::open()?,
            port: settings.port,
            encryption: settings.encryption,
        })
    }

    fn route(
        &mut self,
        source: IpAddr,
        destination: IpAddr,
        treatment: Treatment,
        devices: &mut BTreeMap<u32, (Link, Vec<Nic>, bool)>,
    ) -> Result<Option<UnderlayRoute>, netlink::Error> {
        // If the lookup fails, a packet would be refused as well.
        let Ok(resolved) = self.socket.lookup(destination, Some(source)) else {
            return Ok(None);
        };
        if resolved.is_local {
            return Ok(None);
        }
        let ifindex = resolved.ifindex;
        let (link, nics, lacks_offload) = match devices.get(&ifindex) {
            Some(known) => known,
            None => match if_found(self.socket.link_by_index(ifindex))? {
                Some(link) => {
                    let nics = nics::below(&link.name);
                    let lacks_offload = nics::lack_offload(ifindex, &nics, self.port);
                    devices
                        .entry(ifindex)
                        .or_insert((link, nics, lacks_offload))
                }
                None => return Ok(None),
            },
        };
        // The route may be gone by now; its removal triggers another refresh.
        let paths = self.socket.paths(destination, source).unwrap_or_default();
        let others: BTreeSet<u32> = paths.into_iter().filter(|it| *it != ifindex).collect();
        let mut others = others.into_iter();
        let mtu = path_mtu(&resolved, destination, link.mtu);
        Ok(Some(UnderlayRoute {
            ifindex,
            next_hop: resolved.gateway.unwrap_or(destination),
            mtu: within_ipsec(mtu, treatment.overhead, destination),
            is_ethernet: is_ethernet(link),
            other_devices: array::from_fn(|_| others.next().unwrap_or(0)),
            outbound: treatment.outbound,
            inbound: treatment.inbound,
            is_esp_in_udp: self.encryption.force_udp,
            only_offloads_device: nics.iter().any(Nic::only_offloads_device),
            lacks_offload: *lacks_offload,
        }))
    }
}

impl Underlay for KernelUnderlay {
    fn underlay_routes(
        &mut self,
        source: IpAddr,
        destinations: &mut dyn Iterator<Item = IpAddr>,
    ) -> Result<BTreeMap<IpAddr, UnderlayRoute>, OperationError> {
        let mut devices = BTreeMap::new();
        let mut underlay_routes = BTreeMap::new();
        let unreadable = |object| {
            move |error| OperationError::new("read", object, OperationErrorKind::Other, error)
        };
        let policies = host_policies(self.encryption.mark);
        let policies = policies.map_err(unreadable("the host's IPsec policies"))?;
        let in_udp = udp_destinations().map_err(unreadable("the xfrm states"))?;
        for destination in destinations {
            let treatment = policies.treatment(source, destination, self.port);
            let mut route = self
                .route(source, destination, treatment, &mut devices)
                .map_err(|error| failed("look up the route to", destination, error))?;
            if let Some(route) = &mut route {
                route.is_esp_in_udp |= in_udp.contains(&destination);
            }
            underlay_routes.extend(route.map(|route| (destination, route)));
        }
        Ok(underlay_routes)
    }

    fn own_addresses(&mut self) -> Result<BTreeMap<IpAddr, u32>, OperationError> {
        let listed = self.socket.all_addresses().map_err(failed_to_list)?;
        let ports = bridge_port_indices();
        let mut devices: BTreeMap<u32, bool> = ports.map(|ifindex| (ifindex, true)).collect();
        let mut own = BTreeMap::new();
        for entry in listed {
            if entry.address.is_loopback() || entry.is_duplicate {
                continue;
            }
            let ifindex = entry.ifindex;
            let is_ethernet = match devices.get(&ifindex) {
                Some(is_ethernet) => *is_ethernet,
                None => match self.socket.link_by_index(ifindex) {
                    Err(error) if error.is_not_found() => continue,
                    link => is_ethernet(&link.map_err(failed_to_list)?),
                },
            };
            devices.insert(ifindex, is_ethernet);
            // If several devices have the same address, prefer the Ethernet device.
            let device = own.entry(entry.address).or_insert(0);
            if is_ethernet {
                *device = ifindex;
            }
        }
        // Ethernet devices first: if there are too many addresses, the others matter least, as no outside client uses
        // them.
        let (wired, others): (Vec<_>, Vec<_>) =
            own.into_iter().partition(|(_, ifindex)| *ifindex != 0);
        Ok(wired
            .into_iter()
            .chain(others)
            .take(MAX_ADDRESSES)
            .collect())
    }

    fn own_ranges(
        &mut self,
        listed: &BTreeMap<IpAddr, u32>,
    ) -> Result<BTreeSet<IpNet>, OperationError> {
        let local = self.socket.local_destinations();
        let mut ranges: BTreeSet<IpNet> = local.map_err(failed_to_list)?.into_iter().collect();
        ranges.retain(|range| {
            let is_single = range.prefix_len() == range.max_prefix_len();
            let is_listed = is_single && listed.contains_key(&range.addr());
            !is_listed && !range.addr().is_loopback()
        });
        Ok(ranges)
    }

    fn client_devices(&mut self) -> Result<Vec<UnderlayDevice>, OperationError> {
        let links = host_links(&mut self.socket)
            .map_err(|error| failed("list", "network interfaces", error))?;
        let passing: BTreeSet<u32> = links
            .iter()
            .filter_map(|it| taken_over(it, &links))
            .collect();
        let asked = links
            .iter()
            .filter(|link| receives_client_traffic(link) && !passing.contains(&link.ifindex));
        Ok(asked.map(device).collect())
    }

    fn takes_xdp_frames(&mut self, ifindex: u32) -> bool {
        netlink::takes_xdp_frames(ifindex).unwrap_or(false)
    }

    fn device_of(&mut self, address: IpAddr) -> Result<Option<UnderlayDevice>, OperationError> {
        let mut find = || {
            let addresses = self.socket.all_addresses()?;
            let Some(found) = addresses.iter().find(|found| found.address == address) else {
                return Ok(None);
            };
            if_found(self.socket.link_by_index(found.ifindex))
        };
        let link =
            find().map_err(|error| failed("find the interface with address", address, error))?;
        Ok(link.as_ref().map(device))
    }
}

/// The host's interfaces without the agent's and the [`bridge_ports`].
pub(super) fn host_links(socket: &mut Socket) -> Result<Vec<Link>, netlink::Error> {
    let ports = bridge_ports();
    socket.links_named(|name| !is_our_name(name) && !ports.contains(name))
}

/// The ports of Docker's gateway, which are Ethernet devices and pass everything to the bridge. There may be a thousand, and the
/// kernel's time to describe one grows with the number of containers.
fn bridge_ports() -> BTreeSet<String> {
    let ports = docker_ranges::ports(docker_gateway::NAME);
    ports.filter(|name| name.starts_with("veth")).collect()
}

pub(crate) fn bridge_port_indices() -> impl Iterator<Item = u32> {
    let ports = bridge_ports().into_iter();
    ports.filter_map(|name| if_nametoindex(name.as_str()).ok())
}

fn device(link: &Link) -> UnderlayDevice {
    UnderlayDevice {
        ifindex: link.ifindex,
        mtu: link.mtu,
        is_ethernet: is_ethernet(link),
        is_virtual: link.kind.is_some(),
    }
}

/// The xfrm policies of other programs. A kernel without `xfrm_user` has none that could be read.
pub(crate) fn host_policies(ours: EncryptionMark) -> Result<HostPolicies, xfrm::Error> {
    match XfrmSocket::open() {
        Err(error) if error.is_unsupported() => Ok(HostPolicies::default()),
        socket => socket?.host_policies(ours),
    }
}

fn udp_destinations() -> Result<BTreeSet<IpAddr>, xfrm::Error> {
    match XfrmSocket::open() {
        Err(error) if error.is_unsupported() => Ok(BTreeSet::new()),
        socket => xfrm::udp_destinations(&mut socket?),
    }
}

/// The path MTU that remains if the host's `IPsec` adds at most `added` bytes. It usually adds less, so the result
/// never drops below what containers need for IPv6 (1280 bytes).
fn within_ipsec(mtu: u32, added: u32, destination: IpAddr) -> u32 {
    let least = mtu.min(1280 + planner::overhead(destination));
    mtu.saturating_sub(added).max(least)
}

/// Whether the host's stack receives packets from other hosts on this device. Members of a bridge or bond pass
/// everything to their master. So does a virtual function below `hv_netvsc` or `net_failover`, whose master has no kind.
fn receives_client_traffic(link: &Link) -> bool {
    link.is_up()
        && !link.flags.contains(LinkFlags::Loopback)
        && (link.master.is_none() || link.port_of.as_deref() == Some("vrf"))
}

/// The device whose frames all go to `upper`. A macvlan device only has the address of its lower device in the mode `passthru`.
fn taken_over(upper: &Link, links: &[Link]) -> Option<u32> {
    let is_macvlan = upper.kind.as_deref() == Some("macvlan") && upper.peer_namespace_id.is_none();
    let lower = upper.peer_ifindex.filter(|_| is_macvlan)?;
    let has_address = |it: &Link| it.ifindex == lower && it.mac == upper.mac;
    links.iter().any(has_address).then_some(lower)
}

/// The path MTU to a node, in bytes. Anyone can forge the ICMP errors from which the kernel learns it. On IPv4, where
/// routers fragment large packets, a learned MTU is therefore raised to what containers need for IPv6. On IPv6 the eBPF
/// programs learn the MTU themselves.
fn path_mtu(resolved: &Resolved, destination: IpAddr, link: u32) -> u32 {
    let learned = resolved.path_mtu.filter(|_| destination.is_ipv4());
    let learned = learned.map(|mtu| mtu.max(MIN_LEARNED_MTU));
    let known = resolved.mtu.into_iter().chain(learned);
    known.min().map_or(link, |mtu| mtu.min(link))
}

/// Tunnels have no MAC address. The loopback device has one, but its frames never leave the host.
fn is_ethernet(link: &Link) -> bool {
    link.mac.is_some() && !link.flags.contains(LinkFlags::Loopback)
}

fn failed_to_list(error: netlink::Error) -> OperationError {
    failed("list", "the host's addresses", error)
}

fn failed(operation: &'static str, object: impl Display, error: netlink::Error) -> OperationError {
    OperationError::new(operation, object, OperationErrorKind::Other, error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_device_with_a_master_receives_nothing_unless_that_is_a_vrf() {
        let mut link = Socket::open().unwrap().link_by_index(1).unwrap();
        link.flags = LinkFlags::Up;
        assert!(receives_client_traffic(&link));

        link.master = Some(2);
        for (kind, receives) in [(None, false), (Some("bond"), false), (Some("vrf"), true)] {
            link.port_of = kind.map(str::to_owned);
            assert_eq!(receives_client_traffic(&link), receives, "{kind:?}");
        }
    }

    #[test]
    fn host_ipsec_overhead_keeps_the_minimum_ipv6_mtu() {
        let (v4, v6) = (IpAddr::from([192, 0, 2, 2]), IpAddr::from([1; 16]));

        assert_eq!(within_ipsec(1500, 84, v4), 1416);
        assert_eq!(within_ipsec(1400, 84, v4), 1330);
        assert_eq!(within_ipsec(1400, 84, v6), 1350);
        assert_eq!(within_ipsec(1300, 84, v4), 1300);
    }

    #[test]
    fn a_learned_path_mtu_is_used_only_for_ipv4_and_has_a_minimum() {
        let largest = |destination: &str, mtu, path_mtu| {
            let resolved = Resolved {
                ifindex: 2,
                gateway: None,
                preferred_source: None,
                mtu,
                path_mtu,
                is_local: false,
            };
            super::path_mtu(&resolved, destination.parse().expect("an address"), 1500)
        };

        assert_eq!(largest("192.0.2.2", None, None), 1500);
        assert_eq!(largest("192.0.2.2", None, Some(1400)), 1400);
        assert_eq!(largest("192.0.2.2", None, Some(552)), 1330);
        assert_eq!(largest("192.0.2.2", Some(1300), None), 1300);
        assert_eq!(largest("2001:db8::2", Some(1400), None), 1400);
        assert_eq!(largest("2001:db8::2", None, Some(1280)), 1500);
        assert_eq!(largest("2001:db8::2", Some(9000), None), 1500);
    }
}
