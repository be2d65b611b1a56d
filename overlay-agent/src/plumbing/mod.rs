//! The host's network: the devices, rules and settings that the agent creates, and the underlay that it reads.

#[cfg(test)]
mod datapath_tests;
mod dns;
mod gateway;
mod hops;
mod local_ports;
pub(crate) mod neighbour_limit;
mod pair;
mod pools;
mod port;
mod reserve;
mod routes;
mod rules;
pub(crate) mod socket_lists;
mod sysctl;
mod tc;
#[cfg(test)]
mod tests;
mod tunnel;
mod underlay;

use std::{collections::BTreeSet, path::Path, sync::Arc};

pub(crate) use dns::make_namespace as make_dns_namespace;
use gateway::HostGateway;
pub(crate) use gateway::{
    DNS_ADDRESSES, DNS_PORT, DNS_V4, DNS_V6, GatewayError, NEAR as GATEWAY_NAME,
};
pub(crate) use local_ports::local_ports;
use overlay_api::types::EndpointState;
use overlay_datapath::{
    bpf,
    control::{Action, Gateway, Plumbing, PortError, PortErrorKind, Repair, TakenPort},
};
use overlay_kernel::netlink::{self, Interface, Link, Namespace, Socket};
use overlay_model::{Attachment, Interfaces, MacAddress, PortKey, Protocol, TransitPools};
pub(crate) use pair::{InterfaceConfig, Pair, PairSpec};
use pools::Pools;
pub(crate) use pools::{Overlap, overlap, routes_into};
pub(crate) use reserve::MAX_SOCKETS;
use reserve::{ReserveError, Reserved};
pub(crate) use rules::{NFT, TABLE as RULES_TABLE};
pub(crate) use sysctl::make_writable as make_sysctls_writable;
pub(crate) use tc::KernelTraffic;
use tunnel::Tunnel;
pub(crate) use tunnel::{NAME as TUNNEL_NAME, TunnelError, holder_of};
pub(crate) use underlay::{KernelUnderlay, host_policies};

/// Prefix of the names of host ends; twelve digits of the endpoint's identifier follow.
const HOST_PREFIX: &str = "ov";
/// The same of container ends that Docker has not yet moved.
const WAITING_PREFIX: &str = "oc";
const HOST_DIGITS: usize = 12;

/// Creates devices over netlink.
#[derive(Debug)]
pub(crate) struct KernelPlumbing {
    socket: Socket,
    uses_netkit: bool,
    tunnel: Tunnel,
    reserved: Reserved,
    gateway: HostGateway,
}

impl KernelPlumbing {
    /// Works in the calling thread's network namespace, for the agent with this run directory.
    pub(crate) fn open(port: u16, run_dir: &Path) -> Result<Self, netlink::Error> {
        let tunnel = Tunnel {
            port,
            run_dir: run_dir.to_owned(),
            ifindex: None,
        };
        let gateway = HostGateway {
            pools: None,
            is_clean: false,
            dns: None,
            dns_error: None,
            port,
            run_dir: run_dir.to_owned(),
            rules: rules::Rules::default(),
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

    /// Reserves this port for DNS.
    pub(crate) fn reserve_dns_port(&mut self, port: u16) {
        self.reserved.dns_port = Some(port);
    }

    /// Relies on programs that keep the host's processes off the ports of published ranges.
    pub(crate) fn rely_on_checked_binds(&mut self) {
        self.reserved.are_binds_checked = true;
    }

    /// Gives the host back the ports of ranges that an earlier agent published.
    pub(crate) fn release_local_ports(&mut self) {
        self.reserved.reserve_local_ports();
    }

    /// Counts these ports as reserved though Docker's swarm listens there.
    pub(crate) fn lend(&mut self, ports: BTreeSet<(Protocol, u16)>) {
        self.reserved.lent = ports;
    }

    /// Enables the gateway to the outside. Returns the pools of its transit addresses: the configured ones, or else free
    /// ones.
    pub(crate) fn enable_gateway(
        &mut self,
        configured: Option<TransitPools>,
    ) -> Result<TransitPools, netlink::Error> {
        self.gateway.pools = Some(Pools::find(&mut self.socket, configured));
        Ok(self.settle_pools()?.unwrap_or_default())
    }

    /// Moves pools that the user has not chosen out of the way of other routes of the host. Returns the pools; `None`
    /// without a gateway.
    pub(crate) fn settle_pools(&mut self) -> Result<Option<TransitPools>, netlink::Error> {
        let Some(pools) = &mut self.gateway.pools else {
            return Ok(None);
        };
        let before = pools.now;
        pools.settle(&mut self.socket)?;
        self.gateway.is_clean &= pools.now == before;
        Ok(Some(pools.now))
    }

    /// Has the DNS server listen in a namespace of its own.
    pub(crate) fn use_dns_namespace(&mut self, namespace: Arc<netlink::Namespace>) {
        self.gateway.dns = Some(dns::DnsPair::new(namespace));
    }

    /// Removes the gateway and its rules; returns the names of what there was.
    pub(crate) fn remove_gateway(&mut self) -> Result<Vec<String>, GatewayError> {
        self.gateway.remove(&mut self.socket)
    }

    /// Makes sure that the vxlan device is there and up; returns its index and what had to be done.
    pub(crate) fn tunnel(&mut self) -> Result<(u32, Option<Action>), TunnelError> {
        self.tunnel.ensure(&mut self.socket)
    }

    /// Whether the vxlan device is there. Fails if the namespace belongs to another agent.
    pub(crate) fn has_tunnel(&mut self) -> Result<bool, TunnelError> {
        Ok(self.tunnel.find(&mut self.socket)?.is_some())
    }

    /// Removes the vxlan device; returns whether there was one.
    pub(crate) fn remove_tunnel(&mut self) -> Result<bool, TunnelError> {
        self.tunnel.remove(&mut self.socket)
    }
}

/// Containers' interfaces.
impl KernelPlumbing {
    /// Makes an interface pair whose container end is in `namespace`, not yet configured. Nothing is left behind when
    /// it fails.
    pub(crate) fn make(
        &mut self,
        spec: &PairSpec,
        namespace: &Namespace,
    ) -> Result<Pair, PortError> {
        pair::make(&mut self.socket, self.uses_netkit, spec, namespace)
            .map_err(|error| failed("make interface", &spec.host_interface, error))
    }

    /// Configures the container end of a pair in `namespace`, and moves it there first if it is still on the host.
    pub(crate) fn enter(
        &mut self,
        pair: &mut Pair,
        namespace: &Namespace,
        config: &InterfaceConfig,
    ) -> Result<(), PortError> {
        pair::enter(&mut self.socket, pair, namespace, config)
            .map_err(|error| failed("make interface", &pair.host_interface, error))
    }

    /// Configures a container end that Docker has moved into `namespace`; returns its name there. The pair is given by name
    /// and index of its host end. [`PortErrorKind::Gone`]: it has not arrived.
    pub(crate) fn settle(
        pair: (&str, u32),
        mac: MacAddress,
        namespace: &Namespace,
        config: &InterfaceConfig,
    ) -> Result<String, PortError> {
        let (host_interface, host_ifindex) = pair;
        let settled = pair::settle(host_ifindex, mac, namespace, config);
        let settled =
            settled.map_err(|error| failed("configure interface", host_interface, error))?;
        settled.ok_or_else(|| {
            let reason = "Docker has not moved the container's end yet";
            PortError::new(
                "configure interface",
                host_interface,
                PortErrorKind::Gone,
                reason,
            )
        })
    }

    /// Removes an interface pair by its host end; it is no error if it is gone.
    pub(crate) fn remove(
        &mut self,
        host_interface: &str,
        host_ifindex: u32,
    ) -> Result<(), PortError> {
        pair::remove(&mut self.socket, host_interface, host_ifindex)
            .map_err(|error| failed("remove interface", host_interface, error))
    }

    /// The host end with this index, if there is one.
    pub(crate) fn host_end(&mut self, ifindex: u32) -> Result<Option<Interface>, PortError> {
        match self.socket.link_by_index(ifindex) {
            Ok(link) => Ok(Some(link).filter(is_host_end).map(Interface::from)),
            Err(error) if error.is_not_found() => Ok(None),
            Err(error) => Err(failed("find", &format!("interface {ifindex}"), error)),
        }
    }

    /// Every interface with the name of a host end. [`Self::host_end`] also checks the kind of one.
    pub(crate) fn host_ends(&mut self) -> Result<Vec<Interface>, PortError> {
        let listed = self.socket.interfaces();
        let mut ends = listed.map_err(|error| failed("list", "the interfaces", error))?;
        ends.retain(|end| is_end(&end.name, HOST_PREFIX));
        Ok(ends)
    }

    /// Switches a host end on.
    pub(crate) fn raise(&mut self, end: &Interface) -> Result<(), PortError> {
        self.socket
            .set_up(end.ifindex)
            .map_err(|error| failed("switch on", &end.name, error))
    }
}

impl Plumbing for KernelPlumbing {
    fn hold_port(&mut self, key: &PortKey) -> Result<Vec<TakenPort>, PortError> {
        self.reserved.hold(key).map_err(|error| {
            let kind = match &error {
                ReserveError::Taken { .. } | ReserveError::NoAddress { .. } => PortErrorKind::Taken,
                ReserveError::TooMany { .. } | ReserveError::Refused { .. } => PortErrorKind::Other,
            };
            PortError::new("publish", key, kind, error)
        })
    }

    fn release_port(&mut self, key: &PortKey) {
        self.reserved.release(key);
    }

    fn ensure_tunnel(&mut self) -> Result<(u32, Option<Action>), PortError> {
        let outcome = self.tunnel();
        outcome.map_err(|error| PortError::new("restore", TUNNEL_NAME, PortErrorKind::Other, error))
    }

    fn ensure_gateway(&mut self, mtu: u32) -> Result<(Option<Gateway>, Vec<Repair>), PortError> {
        Ok(self.gateway.ensure(&mut self.socket, mtu)?)
    }
}

/// Whether the kernel has interfaces of this kind.
pub(crate) fn supports(interfaces: Interfaces) -> Result<bool, netlink::Error> {
    Ok(interfaces != Interfaces::Netkit || Socket::open()?.has_netkit())
}

pub(crate) fn no_netkit(kernel: &str) -> bpf::Error {
    bpf::Error::Unsupported {
        feature: "netkit interfaces with Ethernet addresses of one's choice",
        kernel: kernel.to_owned(),
        since: "6.12",
    }
}

/// The host end's name for an endpoint with this identifier.
pub(crate) fn host_interface(id: &str) -> String {
    let digits = id.get(..HOST_DIGITS).unwrap_or(id);
    format!("{HOST_PREFIX}{digits}")
}

/// The container end's name on the host, until Docker moves it.
pub(crate) fn waiting_interface(id: &str) -> String {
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

/// Whether agents make interfaces with this name.
pub(crate) fn is_our_name(name: &str) -> bool {
    [GATEWAY_NAME, gateway::FAR, TUNNEL_NAME, dns::NAME].contains(&name)
        || is_end(name, HOST_PREFIX)
        || is_end(name, WAITING_PREFIX)
}

fn is_end(name: &str, prefix: &str) -> bool {
    let digits = name.strip_prefix(prefix).unwrap_or_default();
    digits.len() == HOST_DIGITS && digits.bytes().all(|digit| digit.is_ascii_hexdigit())
}

fn failed(operation: &'static str, object: &str, error: netlink::Error) -> PortError {
    let kind = if error.is_not_found() {
        PortErrorKind::Gone
    } else {
        PortErrorKind::Other
    };
    PortError::new(operation, object, kind, error)
}
