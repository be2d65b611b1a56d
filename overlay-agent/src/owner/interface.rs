//! An endpoint's interface pair, with the addresses and routes of the container's end.

use std::{net::IpAddr, path::Path};

use ipnet::IpNet;
use overlay_api::{ApiError, refusals};
use overlay_datapath::control::{OperationError, OperationErrorKind};
use overlay_kernel::netlink::{self, Namespace};
use overlay_model::{Attachment, Network, chain};
use tracing::warn;

use super::{Allocation, Owner, addresses::Chosen};
use crate::host_network::{
    DNS_V4, DNS_V6, InterfaceConfig, KernelHostNetwork, Pair, PairSpec, host_interface,
    routes::{self, everywhere},
    temporary_interface,
};

/// Opens the network namespace of a container.
pub(crate) fn open_namespace(path: &Path) -> Result<Namespace, ApiError> {
    Namespace::open_checked(path).map_err(|error| match &error {
        error if error.is_not_found() => {
            ApiError::not_found(format!("network namespace {} not found", path.display()))
                .with_help("specify a path such as /run/netns/NAME or /proc/PID/ns/net")
        }
        netlink::Error::NotANamespace { .. } => ApiError::bad_request(error.to_string()),
        netlink::Error::Refused { .. }
        | netlink::Error::Malformed { .. }
        | netlink::Error::Inconsistent { .. }
        | netlink::Error::InvalidName { .. }
        | netlink::Error::InvalidSysctl { .. } => ApiError::internal(&error),
    })
}

impl Owner {
    /// Creates the interface pair of the endpoint `id`. The unconfigured container end is created in `namespace`, or on
    /// the host if there is none.
    pub(crate) fn create_interface(
        &mut self,
        id: &str,
        allocation: &Allocation,
        namespace: Option<&Namespace>,
    ) -> Result<Pair, ApiError> {
        let spec = PairSpec {
            host_interface: host_interface(id),
            mac: allocation.mac,
            mtu: allocation.mtu,
            interface: namespace.is_none().then(|| temporary_interface(id)),
        };
        let host_network = self.reconciler.host_network();
        let created = if let Some(namespace) = namespace {
            host_network.create_pair(&spec, namespace)
        } else {
            let host = Namespace::current().map_err(|error| ApiError::internal(&error))?;
            host_network.create_pair(&spec, &host)
        };
        created.map_err(|error| refused(&error))
    }

    /// Gives the container's end its name, addresses and routes. `is_task`: the endpoint belongs to a service.
    pub(crate) fn configure_interface(
        &mut self,
        pair: &mut Pair,
        namespace: &Namespace,
        allocation: &Allocation,
        is_task: bool,
    ) -> Result<(), ApiError> {
        self.reconciler
            .host_network()
            .configure_pair(
                pair,
                namespace,
                &config(allocation, Outside::of(allocation, is_task)),
            )
            .map_err(|error| refused(&error))
    }

    /// Configures the interface of an endpoint that Docker has moved into its container. Does nothing if it is already
    /// configured there. Fails with `NotFound` if the namespace does not exist, and with `Conflict` if the interface
    /// has not been moved yet.
    pub(super) fn configure_moved(
        &mut self,
        present: &Attachment,
        path: &Path,
    ) -> Result<Attachment, ApiError> {
        let namespace = open_namespace(path)?;
        if namespace.id() == present.namespace {
            return Ok(present.clone());
        }
        let config = InterfaceConfig {
            has_default_from_docker: true,
            ..self.config_of(present)?
        };
        let pair = (present.host_interface.as_str(), present.host_ifindex);
        let interface = KernelHostNetwork::configure_moved(pair, present.mac, &namespace, &config)
            .map_err(|error| refused(&error))?;
        self.arrived(present, (path, &namespace), interface)
    }

    /// Moves the interface of one of Docker's endpoints into a container that is already running, and configures it.
    pub(super) fn enter(
        &mut self,
        present: &Attachment,
        path: &Path,
    ) -> Result<Attachment, ApiError> {
        let namespace = open_namespace(path)?;
        let config = self.config_of(present)?;
        let mut pair = Pair {
            host_interface: present.host_interface.clone(),
            host_ifindex: present.host_ifindex,
            interface: present.interface.clone(),
            namespace: present.namespace,
        };
        self.reconciler
            .host_network()
            .configure_pair(&mut pair, &namespace, &config)
            .map_err(|error| refused(&error))?;
        let entered = self.arrived(present, (path, &namespace), pair.interface)?;
        let desired = self.shared.desired();
        let network = desired.network_by_vni(entered.vni);
        let subnets = network.map_or(&[][..], |it| &it.network.subnets);
        if let Err(error) = routes::unbar_subnets(&entered, subnets) {
            warn!(
                error = chain(&error),
                endpoint = entered.name,
                "could not remove the container's unreachable routes; restart it before you connect it to this network again"
            );
        }
        Ok(entered)
    }

    /// The endpoint whose interface has this name in its container now.
    fn arrived(
        &mut self,
        present: &Attachment,
        (path, namespace): (&Path, &Namespace),
        interface: String,
    ) -> Result<Attachment, ApiError> {
        // Its routes may come before theirs.
        let others: Vec<_> = self
            .shared
            .directory()
            .all_of_namespace(namespace.id())
            .cloned()
            .collect();
        for other in others {
            self.add_reply_routes(&other);
            self.route_port_replies(&other);
        }
        let moved = Attachment {
            netns: path.to_owned(),
            namespace: namespace.id(),
            cookie: namespace.cookie().ok(),
            interface,
            ..present.clone()
        };
        self.reconciler
            .register_namespace(&moved)
            .map_err(|error| refused(&error))?;
        Ok(moved)
    }

    pub(super) fn config_of(&self, present: &Attachment) -> Result<InterfaceConfig, ApiError> {
        let desired = self.shared.desired();
        let network = desired
            .network_by_vni(present.vni)
            .ok_or_else(|| refusals::no_network(&present.network))?;
        let allocation = Allocation {
            network: network.clone(),
            chosen: Chosen {
                ipv4: present.ipv4,
                ipv6: present.ipv6,
            },
            mac: present.mac,
            mtu: present.mtu,
            transit: present.transit,
        };
        let outside = match (present.has_docker_gateway(), present.has_clients()) {
            // Routing rules slow down all of the container's packets.
            (true, false) => return Ok(config(&allocation, Outside::None)),
            (true, true) => Outside::Replies,
            (false, _) => Outside::of(&allocation, present.service.is_some()),
        };
        let mut config = config(&allocation, outside);
        // The container may also be on the bridge that has the host's address.
        let gateway = present
            .ipv4
            .and_then(|(own, _)| gateway_of(&network.network, own.into()));
        let host = self
            .reconciler
            .transit_pools()
            .docker_host
            .filter(|_| !network.internal);
        config
            .reply_routes
            .extend(host.map(IpNet::from).zip(gateway));
        Ok(config)
    }

    pub(crate) fn remove_interface(&mut self, pair: &Pair) {
        let host_network = self.reconciler.host_network();
        if let Err(error) = host_network.remove(&pair.host_interface, pair.host_ifindex) {
            warn!(
                error = chain(&error),
                interface = pair.host_interface,
                "could not remove a partially created interface"
            );
        }
    }
}

/// Which packets to the outside leave through an endpoint's interface.
#[derive(Clone, Copy)]
enum Outside {
    All,
    /// Those to the clients of published ports.
    Replies,
    None,
}

impl Outside {
    /// With our gateway. `is_task`: the endpoint belongs to a service.
    fn of(allocation: &Allocation, is_task: bool) -> Self {
        match (allocation.network.internal, is_task) {
            (false, _) => Self::All,
            (true, true) => Self::Replies,
            (true, false) => Self::None,
        }
    }
}

fn config(allocation: &Allocation, outside: Outside) -> InterfaceConfig {
    let chosen = allocation.chosen;
    let subnets = allocation.network.network.subnets.iter().copied();
    let is_own = |subnet: &IpNet| chosen.addresses().any(|address| subnet.contains(&address));
    let config = InterfaceConfig {
        ipv4: chosen.ipv4,
        ipv6: chosen.ipv6,
        on_link: subnets.filter(|subnet| !is_own(subnet)).collect(),
        ..InterfaceConfig::default()
    };
    match allocation.transit {
        Some(_) => with_gateway_routes(config, allocation, outside),
        None => config,
    }
}

/// Routes through the network's gateway: to this node's DNS, and to the outside.
fn with_gateway_routes(
    mut config: InterfaceConfig,
    allocation: &Allocation,
    outside: Outside,
) -> InterfaceConfig {
    let network = &allocation.network.network;
    for own in allocation.chosen.addresses() {
        let Some(gateway) = gateway_of(network, own) else {
            continue;
        };
        let dns: IpAddr = match own {
            IpAddr::V4(_) => DNS_V4.into(),
            IpAddr::V6(_) => DNS_V6.into(),
        };
        // The programs answer ARP and neighbour discovery only for a network's first gateway of each family.
        let mut gateways = network.gateways.iter();
        if gateways.find(|first| first.is_ipv4() == own.is_ipv4()) != Some(&gateway) {
            config.silent_gateways.push(gateway);
        }
        config.via.push((dns.into(), gateway));
        match outside {
            Outside::All => config.via.push((everywhere(own), gateway)),
            Outside::Replies => config.reply_routes.push((everywhere(own), gateway)),
            Outside::None => {}
        }
    }
    config
}

/// The gateway of the subnet that has an address.
pub(super) fn gateway_of(network: &Network, address: IpAddr) -> Option<IpAddr> {
    let mut subnets = network.subnets.iter().zip(&network.gateways);
    let found = subnets.find(|(subnet, _)| subnet.contains(&address));
    found.map(|(_, gateway)| *gateway)
}

pub(super) fn refused(error: &OperationError) -> ApiError {
    match error.kind {
        OperationErrorKind::Full | OperationErrorKind::Gone => {
            ApiError::conflict(error.to_string())
        }
        OperationErrorKind::Taken => ApiError::conflict(error.source.to_string())
            .with_help("publish a different port, or free this one"),
        OperationErrorKind::NoAddress => ApiError::conflict(error.source.to_string())
            .with_help("publish the port on one of this host's addresses"),
        OperationErrorKind::Other => ApiError::internal(error),
    }
}
