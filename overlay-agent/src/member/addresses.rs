//! Selects the addresses of this node: from the request, the configuration and the addresses of the host.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv6Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicU32, Ordering},
};

use ipnet::IpNet;
use overlay_api::{
    ApiError,
    types::{Addresses, HostAddress},
};
use overlay_cluster::node::LocalNode;
use overlay_config::SwarmSettings;
use overlay_kernel::netlink::{self, InterfaceAddress, Socket};
use overlay_model::{SHORT_ID, is_link_local};

use crate::host_network::{TUNNEL_NAME, routes::everywhere};

/// A port for looking up routes; nothing is sent.
const DISCARD: u16 = 9;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct NodeAddresses {
    pub(super) listen: SocketAddr,
    pub(super) control: SocketAddr,
    pub(super) gossip: SocketAddr,
    pub(super) data_path: IpAddr,
    /// The host's own address, if `data_path` is a NAT address.
    pub(super) behind: Option<IpAddr>,
}

impl NodeAddresses {
    pub(super) fn of(local: &LocalNode) -> Self {
        Self {
            listen: local.listen,
            control: local.control,
            gossip: local.gossip,
            data_path: local.data_path,
            behind: local.behind,
        }
    }
}

/// An address of this host and the interface that has it.
#[derive(Clone, Debug, Eq, PartialEq)]
struct LocalAddress {
    address: IpAddr,
    prefix_length: u8,
    interface: String,
    ifindex: u32,
}

impl LocalAddress {
    /// Whether other hosts may have the same address: it is for this host's containers, or that of a load balancer.
    fn is_shared(&self) -> bool {
        let id = self.interface.strip_prefix("br-").unwrap_or_default();
        ["docker0", "docker_gwbridge", "lo"].contains(&self.interface.as_str())
            || id.len() == SHORT_ID && id.bytes().all(|digit| digit.is_ascii_hexdigit())
    }
}

/// Selects the addresses for a request. If none is requested or configured, uses this host's source address towards
/// `manager`.
pub(super) fn select(
    requested: &Addresses,
    settings: &SwarmSettings,
    gossip_port: Option<u16>,
    manager: Option<SocketAddr>,
) -> Result<NodeAddresses, ApiError> {
    let local = local_addresses().map_err(|error| ApiError::internal(&error))?;
    // The first manager has no other manager to look up a route to.
    let outside = manager.or_else(|| match &requested.advertise.as_ref()?.host {
        HostAddress::Address(address) => Some(SocketAddr::new(*address, DISCARD)),
        HostAddress::Interface(_) => None,
    });
    let source = outside.and_then(source_address_to);
    select_from(requested, settings, gossip_port, source, &local)
}

/// The same for addresses that the host has or is waiting for. It looks at no route, and expects no NAT.
pub(super) fn select_untranslated(
    requested: &Addresses,
    settings: &SwarmSettings,
    gossip_port: Option<u16>,
) -> Result<NodeAddresses, ApiError> {
    let local = local_addresses().map_err(|error| ApiError::internal(&error))?;
    choose(requested, settings, gossip_port, None, &local)
}

/// Selects the addresses of a member again, by its configuration. `None`: the host has no route to any manager; it
/// may not have its address yet.
pub(super) fn select_again(
    settings: &SwarmSettings,
    gossip_port: Option<u16>,
    managers: &[SocketAddr],
) -> Result<Option<NodeAddresses>, ApiError> {
    let local = local_addresses().map_err(|error| ApiError::internal(&error))?;
    let source = source_to_managers(managers);
    if source.is_none() && settings.advertise.is_none() {
        return Ok(None);
    }
    select_from(&Addresses::default(), settings, gossip_port, source, &local).map(Some)
}

/// This host's source address towards the first of these managers that it has a route to.
pub(super) fn source_to_managers(managers: &[SocketAddr]) -> Option<IpAddr> {
    managers.iter().copied().find_map(source_address_to)
}

fn select_from(
    requested: &Addresses,
    settings: &SwarmSettings,
    gossip_port: Option<u16>,
    source: Option<IpAddr>,
    local: &[LocalAddress],
) -> Result<NodeAddresses, ApiError> {
    let mut chosen = choose(requested, settings, gossip_port, source, local)?;
    if local.iter().all(|local| local.address != chosen.data_path) {
        let preferred = [Some(chosen.listen.ip()), source];
        chosen.behind = Some(translated(chosen.data_path, preferred, local)?);
    }
    Ok(chosen)
}

fn choose(
    requested: &Addresses,
    settings: &SwarmSettings,
    gossip_port: Option<u16>,
    source: Option<IpAddr>,
    local: &[LocalAddress],
) -> Result<NodeAddresses, ApiError> {
    let listen = match &requested.listen {
        Some(listen) => {
            let address = resolve(&listen.host, local)?;
            SocketAddr::new(address, listen.port.unwrap_or(settings.listen.port()))
        }
        None => settings.listen,
    };
    let requested_advertise = requested.advertise.as_ref();
    let advertise = match (requested_advertise, settings.advertise) {
        (Some(advertise), _) => resolve(&advertise.host, local)?,
        (None, Some(configured)) => configured,
        (None, None) if !listen.ip().is_unspecified() => listen.ip(),
        (None, None) => source.map_or_else(|| only_address(local), Ok)?,
    };
    if advertise.is_unspecified() {
        return Err(ApiError::bad_request(format!(
            "invalid advertise address {advertise}: other nodes cannot reach this node at an unspecified address"
        ))
        .with_help("specify one of this host's addresses with --advertise-addr"));
    }
    let data_path = match (&requested.data_path, settings.data_path) {
        (Some(host), _) => resolve(host, local)?,
        (None, Some(configured)) => configured,
        (None, None) => advertise,
    };
    let control = requested_advertise.and_then(|advertise| advertise.port);
    // `0.0.0.0` does not accept IPv6, while `::` accepts both families.
    let needs_ipv6 = listen.ip().is_unspecified() && advertise.is_ipv6();
    let listen = if needs_ipv6 {
        SocketAddr::new(Ipv6Addr::UNSPECIFIED.into(), listen.port())
    } else {
        listen
    };
    Ok(NodeAddresses {
        listen,
        control: SocketAddr::new(advertise, control.unwrap_or(listen.port())),
        gossip: SocketAddr::new(advertise, gossip_port.unwrap_or(settings.gossip_port)),
        data_path,
        behind: None,
    })
}

/// The local address that NAT translates to `outside`: one of the `preferred` addresses, or the only one.
fn translated(
    outside: IpAddr,
    preferred: [Option<IpAddr>; 2],
    local: &[LocalAddress],
) -> Result<IpAddr, ApiError> {
    let refused = |why: String, help: &str| {
        let error = format!("data path address {outside} is not assigned to this host, {why}");
        Err(ApiError::bad_request(error).with_help(help))
    };
    let is_beside = |local: &&LocalAddress| {
        let net = IpNet::new(local.address, local.prefix_length);
        net.is_ok_and(|net| net.contains(&outside))
    };
    if let Some(neighbour) = local.iter().find(is_beside) {
        let why = format!(
            "and is in the same subnet as the local address {}, so it must belong to another host",
            neighbour.address
        );
        return refused(
            why,
            "specify one of this host's addresses or interfaces with --advertise-addr or --data-path-addr",
        );
    }
    let mut usable = local
        .iter()
        .filter(|local| !local.is_shared() || preferred.contains(&Some(local.address)))
        .map(|local| local.address)
        .filter(|address| address.is_ipv4() == outside.is_ipv4());
    let mut preferred = preferred.into_iter().flatten();
    if let Some(found) = preferred.find(|address| usable.clone().any(|usable| usable == *address)) {
        return Ok(found);
    }
    match (usable.next(), usable.next()) {
        (Some(only), None) => Ok(only),
        (None, _) => refused(
            "and the host has no address that NAT could translate to it".to_owned(),
            "assign an IP address to an interface first",
        ),
        (Some(_), Some(_)) => refused(
            "and the host has several addresses that NAT could translate to it".to_owned(),
            "specify the local address with --listen-addr",
        ),
    }
}

fn resolve(host: &HostAddress, local: &[LocalAddress]) -> Result<IpAddr, ApiError> {
    let name = match host {
        HostAddress::Address(address) => return Ok(*address),
        HostAddress::Interface(name) => name,
    };
    let mut of_interface = local.iter().filter(|local| local.interface == *name);
    // IPv4 first, as everywhere.
    let address = of_interface.clone().find(|local| local.address.is_ipv4());
    let address = address.or_else(|| of_interface.next());
    address.map(|local| local.address).ok_or_else(|| {
        ApiError::bad_request(format!(
            "interface {name} does not exist or has no address that other hosts can reach"
        ))
        .with_help("specify one of this host's addresses")
    })
}

fn only_address(local: &[LocalAddress]) -> Result<IpAddr, ApiError> {
    let local = local.iter().filter(|local| !local.is_shared());
    let is_ipv4 = local.clone().any(|local| local.address.is_ipv4());
    let usable: Vec<&LocalAddress> = local
        .filter(|local| local.address.is_ipv4() == is_ipv4)
        .collect();
    match usable.as_slice() {
        [one] => Ok(one.address),
        [] => Err(ApiError::bad_request(
            "could not choose an IP address to advertise: this host has no usable address",
        )
        .with_help("assign an IP address to an interface first")),
        several => {
            let list: Vec<String> = several
                .iter()
                .map(|local| format!("{} on {}", local.address, local.interface))
                .collect();
            Err(ApiError::bad_request(format!(
                "could not choose an IP address to advertise since this system has multiple addresses \
                 ({})",
                list.join(", ")
            ))
            .with_help("specify one with --advertise-addr"))
        }
    }
}

/// An address for the data path of a host that has no other node to reach.
pub(crate) fn any_address() -> Option<IpAddr> {
    let local = local_addresses().ok()?.into_iter();
    let best = local.min_by_key(|local| (local.address.is_ipv6(), local.is_shared()));
    best.map(|local| local.address)
}

/// Whether this host has an address; also true if that cannot be read.
pub(super) fn is_local(address: IpAddr) -> bool {
    /// The interface at which an address was found last. A node asks for its own every few seconds, and a host may have thousands.
    static LAST: AtomicU32 = AtomicU32::new(0);
    let find = |all: Vec<LocalAddress>| all.into_iter().find(|local| local.address == address);
    let last = LAST.load(Ordering::Relaxed);
    if usable(|socket| socket.addresses(last)).is_ok_and(|there| find(there).is_some()) {
        return true;
    }
    local_addresses().map_or(true, |all| {
        let found = find(all).inspect(|local| LAST.store(local.ifindex, Ordering::Relaxed));
        found.is_some()
    })
}

/// Subnets of the host's own interfaces.
pub(crate) fn host_routes() -> Result<Vec<IpNet>, ApiError> {
    let list = || Socket::open()?.all_addresses();
    let addresses = list().map_err(|error| ApiError::internal(&error))?;
    let nets = addresses
        .iter()
        .filter_map(|local| IpNet::new(local.address, local.prefix_length).ok());
    let nets: BTreeSet<IpNet> = nets.map(|net| net.trunc()).collect();
    Ok(nets.into_iter().collect())
}

/// Addresses of this host that other hosts may reach.
fn local_addresses() -> Result<Vec<LocalAddress>, netlink::Error> {
    usable(Socket::all_addresses)
}

fn usable(
    list: impl FnOnce(&mut Socket) -> Result<Vec<InterfaceAddress>, netlink::Error>,
) -> Result<Vec<LocalAddress>, netlink::Error> {
    let mut socket = Socket::open()?;
    let mut addresses = list(&mut socket)?;
    addresses.retain(|found| !is_link_local(found.address) && !found.address.is_loopback());
    let devices: BTreeSet<u32> = addresses.iter().map(|found| found.ifindex).collect();
    let links = socket.links_at(devices)?;
    let local = addresses.into_iter().filter_map(|found| {
        let link = links.iter().find(|link| link.ifindex == found.ifindex)?;
        let is_usable = link.name != TUNNEL_NAME;
        is_usable.then(|| LocalAddress {
            address: found.address,
            prefix_length: found.prefix_length,
            interface: link.name.clone(),
            ifindex: link.ifindex,
        })
    });
    Ok(local.collect())
}

/// The source address that the host would use. Nothing is sent.
fn source_address_to(remote: SocketAddr) -> Option<IpAddr> {
    let any = everywhere(remote.ip()).addr();
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(remote).ok()?;
    let address = socket.local_addr().ok()?.ip();
    (!address.is_loopback() && !address.is_unspecified()).then_some(address)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> SwarmSettings {
        SwarmSettings {
            listen: "0.0.0.0:2377".parse().unwrap(),
            advertise: None,
            data_path: None,
            gossip_port: 7946,
            control_port: 2377,
        }
    }

    fn local(list: &[(&str, &str)]) -> Vec<LocalAddress> {
        let local = list.iter().map(|(address, interface)| LocalAddress {
            address: address.parse().unwrap(),
            prefix_length: 24,
            interface: (*interface).to_owned(),
            ifindex: 2,
        });
        local.collect()
    }

    fn requested(
        advertise: Option<&str>,
        listen: Option<&str>,
        data_path: Option<&str>,
    ) -> Addresses {
        Addresses {
            advertise: advertise.map(|text| text.parse().unwrap()),
            listen: listen.map(|text| text.parse().unwrap()),
            data_path: data_path.map(|text| text.parse().unwrap()),
        }
    }

    #[test]
    fn the_only_address_is_advertised() {
        let local = local(&[("192.0.2.1", "eth0"), ("2001:db8::1", "eth0")]);

        let addresses = select_from(
            &requested(None, None, None),
            &settings(),
            None,
            None,
            &local,
        )
        .unwrap();

        assert_eq!(addresses.control, "192.0.2.1:2377".parse().unwrap());
        assert_eq!(addresses.gossip, "192.0.2.1:7946".parse().unwrap());
        assert_eq!(addresses.listen, "0.0.0.0:2377".parse().unwrap());
        assert_eq!(addresses.data_path.to_string(), "192.0.2.1");
    }

    #[test]
    fn dockers_bridges_are_only_advertised_on_request() {
        let mut list = vec![
            ("172.17.0.1", "docker0"),
            ("172.18.0.1", "docker_gwbridge"),
            ("172.19.0.1", "br-0123456789ab"),
            ("10.50.0.2", "br-lan"),
        ];
        let select = |advertise, list: &[(&str, &str)]| {
            let requested = requested(advertise, None, None);
            select_from(&requested, &settings(), None, None, &local(list)).unwrap()
        };

        assert_eq!(select(None, &list).data_path.to_string(), "10.50.0.2");
        assert_eq!(
            select(Some("docker0"), &list).data_path.to_string(),
            "172.17.0.1"
        );
        assert_eq!(
            select(Some("192.0.2.2"), &list).behind,
            "10.50.0.2".parse().ok()
        );
        list[3] = ("2001:db8::1", "eth0");
        assert_eq!(select(None, &list).data_path.to_string(), "2001:db8::1");
    }

    #[test]
    fn a_node_that_is_reached_by_ipv6_listens_on_ipv6() {
        let local = local(&[("2001:db8::1", "eth0")]);

        let addresses = select_from(
            &requested(None, None, None),
            &settings(),
            None,
            None,
            &local,
        )
        .unwrap();

        assert_eq!(addresses.control, "[2001:db8::1]:2377".parse().unwrap());
        assert_eq!(addresses.listen, "[::]:2377".parse().unwrap());
    }

    #[test]
    fn among_several_addresses_the_route_to_the_manager_or_the_user_decides() {
        let local = local(&[("192.0.2.1", "eth0"), ("198.51.100.1", "eth1")]);
        let nothing = requested(None, None, None);

        let error = select_from(&nothing, &settings(), None, None, &local).unwrap_err();
        assert!(error.error.contains("198.51.100.1 on eth1"), "{error}");
        assert!(error.help.unwrap().contains("--advertise-addr"));

        let source = Some("198.51.100.1".parse().unwrap());
        let addresses = select_from(&nothing, &settings(), Some(17946), source, &local).unwrap();
        assert_eq!(addresses.gossip, "198.51.100.1:17946".parse().unwrap());

        let all = requested(Some("eth0:99"), Some("192.0.2.1:98"), Some("eth1"));
        let addresses = select_from(&all, &settings(), None, source, &local).unwrap();
        assert_eq!(addresses.control, "192.0.2.1:99".parse().unwrap());
        assert_eq!(addresses.listen, "192.0.2.1:98".parse().unwrap());
        assert_eq!(addresses.data_path.to_string(), "198.51.100.1");
    }

    #[test]
    fn an_address_of_another_host_is_refused() {
        let local = local(&[("192.0.2.1", "eth0")]);

        let missing = requested(Some("eth7"), None, None);
        assert!(select_from(&missing, &settings(), None, None, &local).is_err());
        let foreign = requested(None, None, Some("192.0.2.9"));
        let error = select_from(&foreign, &settings(), None, None, &local).unwrap_err();
        assert!(
            error
                .error
                .contains("192.0.2.9 is not assigned to this host, and is in the same subnet"),
            "{error}"
        );
    }

    #[test]
    fn behind_address_translation_the_hosts_own_address_stands_for_the_outer_one() {
        let one = local(&[("10.50.0.2", "eth0")]);
        let two = local(&[("10.50.0.2", "eth0"), ("10.60.0.2", "eth1")]);
        let outer = requested(Some("192.0.2.2"), None, None);

        let addresses = select_from(&outer, &settings(), None, None, &one).unwrap();
        assert_eq!(addresses.control, "192.0.2.2:2377".parse().unwrap());
        assert_eq!(addresses.data_path.to_string(), "192.0.2.2");
        assert_eq!(addresses.behind, Some("10.50.0.2".parse().unwrap()));

        let second = "10.60.0.2".parse().unwrap();
        let source = Some(second);
        let addresses = select_from(&outer, &settings(), None, source, &two).unwrap();
        assert_eq!(addresses.behind, source);
        let error = select_from(&outer, &settings(), None, None, &two).unwrap_err();
        assert!(error.error.contains("several addresses"), "{error}");
        let listen = requested(Some("192.0.2.2"), Some("10.50.0.2"), None);
        let addresses = select_from(&listen, &settings(), None, source, &two).unwrap();
        assert_eq!(addresses.behind, Some("10.50.0.2".parse().unwrap()));

        let own = requested(Some("192.0.2.2"), None, Some("eth1"));
        let addresses = select_from(&own, &settings(), None, source, &two).unwrap();
        assert_eq!((addresses.data_path, addresses.behind), (second, None));
    }
}
