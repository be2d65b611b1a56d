//! The host's network: the devices, rules and settings that the agent creates, and the underlay that it reads.

pub(crate) mod boot;
pub(crate) mod channel;
#[cfg(test)]
mod datapath_tests;
pub(crate) mod descriptors;
mod dns;
pub(crate) mod dns_server;
pub(crate) mod docker_bridges;
pub(crate) mod docker_gateway;
pub(crate) mod docker_ranges;
pub(crate) mod firewall;
pub(crate) mod foreign;
pub(crate) mod forwarding;
mod gateway;
pub(crate) mod gateway_port;
pub(crate) mod groups;
mod headroom;
pub(crate) mod helper;
mod hops;
pub(crate) mod ingress;
pub(crate) mod legacy;
mod local_ports;
pub(crate) mod lro;
mod mac;
pub(crate) mod neighbour_limit;
mod nft;
pub(crate) mod nics;
mod ownership;
mod pair;
mod pools;
pub(crate) mod port_users;
mod probes;
pub(crate) mod procfs;
pub(crate) mod reliance;
mod reserve;
pub(crate) mod resolver_rules;
pub(crate) mod routes;
mod rules;
pub(crate) mod socket_lists;
mod sysctl;
mod tc;
#[cfg(test)]
mod tests;
mod tunnel;
mod underlay;

use std::{collections::BTreeSet, net::IpAddr, path::Path, sync::Arc};

pub(crate) use dns::create_namespace as create_dns_namespace;
use gateway::GatewayPair;
pub(crate) use gateway::{
    DNS_ADDRESSES, DNS_PORT, DNS_V4, DNS_V6, GatewayError, NEAR as GATEWAY_NAME, at_front, front,
    gateway_name, host_address, own_front,
};
pub(crate) use local_ports::local_ports;
pub(crate) use nft::{NFT, text as nft_text};
use nix::net::if_::if_indextoname;
use overlay_api::types::EndpointState;
use overlay_datapath::{
    bpf,
    control::{
        Action, Gateway, HostNetwork, OperationError, OperationErrorKind, Repair, TakenPort,
        planner::probes::ProbeEndpoint,
    },
};
use overlay_kernel::netlink::{self, Interface, Link, Namespace, Socket, if_found};
use overlay_model::{
    Attachment, Forwarded, Interfaces, MacAddress, PortKey, Protocol, TransitPools,
};
pub(crate) use pair::{InterfaceConfig, Pair, PairSpec};
use pools::Pools;
pub(crate) use pools::{Overlap, PoolUsers, overlap, routed_pools, routes_into};
pub(crate) use reserve::MAX_SOCKETS;
use reserve::{ReserveError, Reserved};
pub(crate) use rules::{TABLE as RULES_TABLE, is_own_table, release as release_ports};
pub(crate) use sysctl::{has_ipv6, make_writable as make_sysctls_writable};
pub(crate) use tc::KernelTraffic;
use tunnel::Tunnel;
pub(crate) use tunnel::{NAME as TUNNEL_NAME, TunnelError, holder_of};
pub(crate) use underlay::{KernelUnderlay, bridge_port_indices, host_policies};

/// Name prefix of host ends; twelve digits of the endpoint ID follow.
const HOST_PREFIX: &str = "ov";
/// Name prefix of container ends that Docker has not moved yet.
const WAITING_PREFIX: &str = "oc";
const HOST_DIGITS: usize = 12;

/// Creates devices over netlink.
#[derive(Debug)]
pub(crate) struct KernelHostNetwork {
    socket: Socket,
    uses_netkit: bool,
    tunnel: Tunnel,
    reserved: Reserved,
    gateway: GatewayPair,
}

impl KernelHostNetwork {
    /// Works in the calling thread's network namespace, for the agent with this run directory.
    pub(crate) fn open(port: u16, run_dir: &Path) -> Result<Self, netlink::Error> {
        let tunnel = Tunnel {
            port,
            run_dir: run_dir.to_owned(),
            ifindex: None,
        };
        let gateway = GatewayPair {
            pools: None,
            is_clean: false,
            dns: None,
            dns_error: None,
            run_dir: run_dir.to_owned(),
            rules: rules::Rules::new(port),
            firewall_read_at: None,
            has_bans: [false; 2],
            front: None,
        };
        Ok(Self {
            socket: Socket::open()?,
            uses_netkit: false,
            tunnel,
            reserved: Reserved::new(run_dir),
            gateway,
        })
    }

    /// Sets the kind of new interfaces.
    pub(crate) fn set_interface_kind(&mut self, interfaces: Interfaces) {
        self.uses_netkit = match interfaces {
            Interfaces::Veth => false,
            Interfaces::Netkit => true,
            Interfaces::Auto => self.socket.has_netkit(),
        };
    }

    pub(crate) fn reserve_dns_port(&mut self, port: u16, is_on_host: bool) {
        self.reserved.dns_port = Some(port);
        self.reserved.is_dns_on_host = is_on_host;
    }

    /// Keeps masquerading from using the gossip's UDP port.
    pub(crate) fn reserve_gossip_port(&mut self, port: u16) {
        self.gateway.rules.gossip_port = Some(port);
    }

    /// Keeps containers from sending what other nodes would take for the packets of lanes with this port.
    pub(crate) fn guard_lanes(&mut self, port: u16) {
        self.gateway.rules.lane_port = port;
    }

    /// Relies on the eBPF programs to stop host processes from binding to ports in published ranges.
    pub(crate) fn rely_on_checked_binds(&mut self) {
        self.reserved.are_binds_checked = true;
    }

    /// Releases the ports of ranges that a previous agent published.
    pub(crate) fn release_local_ports(&mut self) {
        self.reserved.reserve_local_ports();
    }

    /// Publishes these ports of Docker's services even if a process listens on them.
    pub(crate) fn share_ports_with_docker(&mut self, ports: BTreeSet<(Protocol, u16)>) {
        self.reserved.shared_with_docker = ports;
    }

    /// Enables the gateway for outside access. Returns the transit pools: the configured ones, or else chosen ones. `this` is the
    /// node's underlay address.
    pub(crate) fn enable_gateway(
        &mut self,
        configured: Option<TransitPools>,
        are_legacy: bool,
        this: IpAddr,
        users: PoolUsers,
    ) -> Result<TransitPools, netlink::Error> {
        let mut pools = Pools::find(&mut self.socket, configured);
        pools.current.are_legacy = are_legacy;
        self.gateway.pools = Some(pools);
        self.gateway.rules.this = this;
        Ok(self.relocate_pools(users)?.unwrap_or_default())
    }

    /// Adapts the pools to Docker's bridges and to the host's routes. Returns the pools, or `None` if
    /// the gateway is disabled.
    pub(crate) fn relocate_pools(
        &mut self,
        users: PoolUsers,
    ) -> Result<Option<TransitPools>, netlink::Error> {
        let Some(pools) = &mut self.gateway.pools else {
            return Ok(None);
        };
        let before = pools.current;
        pools.relocate(&mut self.socket, users)?;
        self.gateway.is_clean &= pools.current == before;
        Ok(Some(pools.current))
    }

    /// Keeps the host's routing rules from leading packets for containers elsewhere.
    pub(crate) fn follow_routing_rules(
        &mut self,
        gateway: Gateway,
        pools: TransitPools,
    ) -> Result<(), OperationError> {
        hops::prefer_main_table(
            &mut self.socket,
            gateway.bridge.unwrap_or(gateway.near),
            pools,
        )
        .map_err(|error| failed("route", "the transit pools", error))
    }

    /// Has the next repair read the host's firewall, even if nftables is unchanged.
    pub(crate) fn forget_firewall(&mut self) {
        self.gateway.firewall_read_at = None;
    }

    /// Connects the gateway to the DNS server's namespace.
    pub(crate) fn use_dns_namespace(&mut self, namespace: Arc<netlink::Namespace>) {
        self.gateway.dns = Some(namespace);
    }

    /// Creates or repairs the pairs to the namespace of the probes. `this` is the node's underlay address.
    pub(crate) fn ensure_probes(
        &mut self,
        namespace: &Arc<Namespace>,
        this: IpAddr,
    ) -> Result<Vec<ProbeEndpoint>, GatewayError> {
        probes::ensure(&mut self.socket, &self.gateway.run_dir, namespace, this)
    }

    /// Removes the gateway and its rules; returns the names of what was removed.
    pub(crate) fn remove_gateway(&mut self) -> Result<Vec<String>, GatewayError> {
        self.gateway.remove(&mut self.socket)
    }

    /// Ensures that the vxlan device exists and is up; returns its index and what had to be done.
    pub(crate) fn tunnel(&mut self) -> Result<(u32, Option<Action>), TunnelError> {
        let (ifindex, action) = self.tunnel.ensure(&mut self.socket)?;
        if !self.uses_netkit {
            headroom::ensure(&mut self.socket);
        }
        Ok((ifindex, action))
    }

    /// Whether the vxlan device exists. Fails if the namespace belongs to another agent.
    pub(crate) fn has_tunnel(&mut self) -> Result<bool, TunnelError> {
        Ok(self.tunnel.find(&mut self.socket)?.is_some())
    }

    /// Removes the vxlan device and the devices for headroom; returns the names of those that were there.
    pub(crate) fn remove_tunnel(&mut self) -> Result<Vec<String>, TunnelError> {
        let tunnel = self.tunnel.remove(&mut self.socket)?.then_some(TUNNEL_NAME);
        Ok(tunnel
            .map(str::to_owned)
            .into_iter()
            .chain(headroom::remove(&mut self.socket)?)
            .collect())
    }
}

impl KernelHostNetwork {
    /// Creates an interface pair with an unconfigured container end in `namespace`. Leaves nothing behind on failure.
    pub(crate) fn create_pair(
        &mut self,
        spec: &PairSpec,
        namespace: &Namespace,
    ) -> Result<Pair, OperationError> {
        pair::create(&mut self.socket, self.uses_netkit, spec, namespace)
            .map_err(|error| failed("create interface", &spec.host_interface, error))
    }

    /// Configures the container end of a pair in `namespace`, and moves it there first if it is still on the host.
    pub(crate) fn configure_pair(
        &mut self,
        pair: &mut Pair,
        namespace: &Namespace,
        config: &InterfaceConfig,
    ) -> Result<(), OperationError> {
        pair::enter(&mut self.socket, pair, namespace, config)
            .map_err(|error| failed("configure interface", &pair.host_interface, error))
    }

    /// Configures a container end that Docker has moved into `namespace`, and returns its name there. `pair` is the
    /// name and index of the host end. Fails with [`OperationErrorKind::Gone`] if it has not been moved yet.
    pub(crate) fn configure_moved(
        pair: (&str, u32),
        mac: MacAddress,
        namespace: &Namespace,
        config: &InterfaceConfig,
    ) -> Result<String, OperationError> {
        let (host_interface, host_ifindex) = pair;
        pair::configure_moved(host_ifindex, mac, namespace, config)
            .map_err(|error| failed("configure interface", host_interface, error))?
            .ok_or_else(|| {
                let reason = "Docker has not moved the interface into the container yet";
                OperationError::new(
                    "configure interface",
                    host_interface,
                    OperationErrorKind::Gone,
                    reason,
                )
            })
    }

    /// Removes an interface pair by its host end. Succeeds if it is already gone.
    pub(crate) fn remove(
        &mut self,
        host_interface: &str,
        host_ifindex: u32,
    ) -> Result<(), OperationError> {
        pair::remove(&mut self.socket, host_interface, host_ifindex)
            .map_err(|error| failed("remove interface", host_interface, error))
    }

    /// The host end with this index, if there is one.
    pub(crate) fn host_end(&mut self, ifindex: u32) -> Result<Option<Interface>, OperationError> {
        let link = if_found(self.socket.link_by_index(ifindex))
            .map_err(|error| failed("find", &format!("interface {ifindex}"), error))?;
        Ok(link.filter(is_host_end).map(Interface::from))
    }

    /// Every interface with the name of a host end. [`Self::host_end`] also checks the kind of one.
    pub(crate) fn host_ends(&mut self) -> Result<Vec<Interface>, OperationError> {
        let mut ends = self
            .socket
            .interfaces()
            .map_err(|error| failed("list", "network interfaces", error))?;
        ends.retain(|end| is_end(&end.name, HOST_PREFIX));
        Ok(ends)
    }

    /// Whether an interface exists, and was set down.
    pub(crate) fn is_down(&mut self, ifindex: u32) -> bool {
        self.socket
            .link_by_index(ifindex)
            .is_ok_and(|link| !link.is_up())
    }

    pub(crate) fn set_up(&mut self, end: &Interface) -> Result<(), OperationError> {
        self.socket
            .set_up(end.ifindex)
            .map_err(|error| failed("bring up interface", &end.name, error))
    }
}

impl HostNetwork for KernelHostNetwork {
    fn hold_port(&mut self, key: &PortKey) -> Result<Vec<TakenPort>, OperationError> {
        self.reserved.hold(key).map_err(|error| {
            let kind = match &error {
                ReserveError::Taken { .. } => OperationErrorKind::Taken,
                ReserveError::NoAddress { .. } => OperationErrorKind::NoAddress,
                ReserveError::TooMany { .. } | ReserveError::Refused { .. } => {
                    OperationErrorKind::Other
                }
            };
            OperationError::new("publish", key, kind, error)
        })
    }

    fn leave_port_to_docker(&mut self, key: &PortKey) {
        self.reserved.leave_to_docker(key);
    }

    fn release_port(&mut self, key: &PortKey) {
        self.reserved.release(key);
    }

    fn ensure_tunnel(&mut self) -> Result<(u32, Option<Action>), OperationError> {
        self.tunnel().map_err(|error| {
            OperationError::new("restore", TUNNEL_NAME, OperationErrorKind::Other, error)
        })
    }

    fn ensure_gateway(
        &mut self,
        mtu: u32,
        forwarded: &Forwarded,
    ) -> Result<(Option<Gateway>, Vec<Repair>), OperationError> {
        Ok(self.gateway.ensure(&mut self.socket, mtu, forwarded)?)
    }

    fn forward(&mut self, forwarded: &Forwarded) -> Result<(), OperationError> {
        Ok(self.gateway.forward(forwarded)?)
    }
}

/// Fails if the kernel does not support interfaces of this kind.
pub(crate) fn require(
    socket: &mut Socket,
    interfaces: Interfaces,
    kernel: &str,
) -> Result<(), bpf::Error> {
    if interfaces == Interfaces::Netkit && !socket.has_netkit() {
        return Err(bpf::Error::Unsupported {
            feature: "netkit interfaces with custom MAC addresses",
            kernel: kernel.to_owned(),
            since: "6.12",
        });
    }
    Ok(())
}

/// The host end's name for an endpoint with this identifier.
pub(crate) fn host_interface(id: &str) -> String {
    let digits = id.get(..HOST_DIGITS).unwrap_or(id);
    format!("{HOST_PREFIX}{digits}")
}

/// The container end's name on the host, until Docker moves it.
pub(crate) fn temporary_interface(id: &str) -> String {
    let digits = id.get(..HOST_DIGITS).unwrap_or(id);
    format!("{WAITING_PREFIX}{digits}")
}

/// The state of each endpoint's interface pair.
pub(crate) fn endpoint_states(
    endpoints: &[Arc<Attachment>],
) -> Result<Vec<EndpointState>, netlink::Error> {
    let indexes = endpoints.iter().map(|endpoint| endpoint.host_ifindex);
    let ends = Socket::open()?.interfaces_at(indexes.collect())?;
    let states = endpoints.iter().map(|endpoint| {
        match ends
            .get(&endpoint.host_ifindex)
            .filter(|end| end.name == endpoint.host_interface)
        {
            Some(end) if end.is_connected => EndpointState::Up,
            Some(_) => EndpointState::Down,
            None => EndpointState::Gone,
        }
    });
    Ok(states.collect())
}

/// Whether a link is a host end of an agent.
fn is_host_end(link: &Link) -> bool {
    matches!(link.kind.as_deref(), Some("veth" | "netkit")) && is_end(&link.name, HOST_PREFIX)
}

/// The name of one of the host's interfaces, unless it is gone.
pub(crate) fn name_of(ifindex: u32) -> Option<String> {
    // nix 0.31 misses the error, and returns an empty name.
    let name = if_indextoname(ifindex).ok().filter(|it| !it.is_empty())?;
    Some(name.to_string_lossy().into_owned())
}

/// The same, or its index if it is gone.
pub(crate) fn interface_name(ifindex: u32) -> String {
    name_of(ifindex).unwrap_or_else(|| ifindex.to_string())
}

/// Whether this is the name of an interface that an agent creates.
pub(crate) fn is_our_name(name: &str) -> bool {
    [GATEWAY_NAME, gateway::FAR, TUNNEL_NAME, dns::NAME].contains(&name)
        || headroom::is_name(name)
        || probes::NAMES.contains(&name)
        || is_end(name, HOST_PREFIX)
        || is_end(name, WAITING_PREFIX)
}

fn is_end(name: &str, prefix: &str) -> bool {
    let digits = name.strip_prefix(prefix).unwrap_or_default();
    digits.len() == HOST_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn failed(operation: &'static str, object: &str, error: netlink::Error) -> OperationError {
    let kind = if error.is_not_found() {
        OperationErrorKind::Gone
    } else {
        OperationErrorKind::Other
    };
    OperationError::new(operation, object, kind, error)
}
