//! Entries of the data plane's tables, in the agent's types.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Encap, MacAddress, Vni};

/// A peer's number in the tables, assigned by the agent; never 0.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct PeerId(pub u32);

impl PeerId {
    /// In a route: the address belongs to the network, but to no node.
    pub const NOBODY: Self = Self(0);
}

/// One address inside one network.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
pub struct OverlayAddress {
    pub vni: Vni,
    pub address: IpAddr,
}

/// How to reach a peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct PeerEntry {
    /// Outer source.
    pub local: IpAddr,
    /// Outer destination.
    pub remote: IpAddr,
    /// Next hop; `None` while the host has no route to the peer.
    pub next_hop: Option<IpAddr>,
    /// Underlay device, or 0.
    pub ifindex: u32,
    /// Largest outer packet, bytes.
    pub mtu: u32,
    /// `Native` or `Device`; `Auto` is resolved before.
    pub encap: Encap,
    /// Whether ESP to it travels in UDP.
    #[serde(default)]
    pub is_esp_in_udp: bool,
    /// Whether containers' GSO packets take the vxlan device, although `encap` is `Native`.
    #[serde(default)]
    pub is_gso_by_device: bool,
    /// Whether the programs encapsulate them, and the NIC would only segment them without the tunnel.
    pub lacks_offload: bool,
}

/// A peer's address, and a device at which the programs decapsulate its packets.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct PeerDevice {
    /// Outer source.
    pub address: IpAddr,
    /// A device that leads to the peer.
    pub ifindex: u32,
}

/// The location of a remote address or block.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct RouteEntry {
    /// Its node.
    pub peer: PeerId,
    /// Its Ethernet address, if that is not derived from the IP address.
    pub mac: Option<MacAddress>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct NetworkEntry {
    /// IPv4 gateway.
    pub gateway_ipv4: Option<IpAddr>,
    /// IPv6 gateway.
    pub gateway_ipv6: Option<IpAddr>,
    /// Largest layer-3 packet, bytes.
    pub mtu: u32,
    /// Whether it has no external access.
    pub is_internal: bool,
    pub lanes: crate::LaneUse,
    /// Whether its traffic between nodes is encrypted.
    pub is_encrypted: bool,
}

/// How to deliver packets to a container of this node.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags of the map")]
pub struct EndpointEntry {
    /// Host end of the veth pair.
    pub ifindex: u32,
    /// Ethernet address of the container end.
    pub mac: MacAddress,
    /// Largest layer-3 packet, bytes.
    pub mtu: u32,
    /// Whether its network has virtual addresses, so that its replies may need translation.
    pub balanced: bool,
    /// Whether its network is encrypted between nodes.
    pub is_encrypted: bool,
    /// Whether its source check is off.
    pub is_unchecked: bool,
    /// Whether its packets must pass its host end, because it has a policy or a process captures there.
    pub passes_host_end: bool,
}

/// The source addresses that a container of this node may use.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags of the map")]
pub struct InterfaceEntry {
    pub vni: Vni,
    /// IPv4 source.
    pub ipv4: Option<IpAddr>,
    /// IPv6 source.
    pub ipv6: Option<IpAddr>,
    /// Ethernet source.
    pub mac: MacAddress,
    /// Its transit address for external traffic, IPv4.
    pub transit_ipv4: Option<IpAddr>,
    /// The same, IPv6.
    pub transit_ipv6: Option<IpAddr>,
    /// The gateway of its IPv4 subnet, unless that is the network's first.
    pub gateway: Option<Ipv4Addr>,
    /// Whether it may also use addresses that belong to nobody else.
    pub is_unchecked: bool,
    /// See [`Attachment::is_presumed_router`](crate::Attachment::is_presumed_router).
    pub is_presumed_router: bool,
    /// Whether its network is encrypted between nodes.
    pub is_encrypted: bool,
    pub has_policy: bool,
    /// Whether it has one, and nothing else needs its packets at its host end.
    pub has_shortcut: bool,
    /// Whether its container has Docker's gateway, so that ours only serves its DNS queries and published ports.
    #[serde(default)]
    pub has_docker_gateway: bool,
}

/// The rules of a container of this node. Names, lists and sets of ports are hashes here, and 0 is none.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PolicyEntry {
    /// The lists `allow-from` of its network and of its own.
    pub from: [u64; 2],
    /// The same of `allow-to`.
    pub to: [u64; 2],
    /// Its [`IdentityEntry::name`].
    pub name: u64,
    pub vni: Vni,
    pub is_audited: bool,
    /// Whether its rules are not known yet.
    pub is_pending: bool,
}

/// Whose packets pass a port of `docker_gwbridge`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BridgePortEntry {
    /// The host end of the endpoint whose policy and counters apply.
    pub endpoint: u32,
    /// A list that allows the ports which Docker publishes.
    pub published: u64,
    /// The last four bytes of the container's Ethernet address on the bridge; zeros if that is not known.
    pub mac_end: [u8; 4],
}

/// How the programs know the container that sends a packet, where they do not know its endpoint.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Replier {
    /// The cookie of its network namespace.
    Namespace(u64),
    /// The host end of its interface on `docker_gwbridge`.
    BridgePort(u32),
}

/// One of the endpoints at which a container has clients of published ports.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ReplyPathEntry {
    /// Its host end.
    pub ifindex: u32,
    /// The name of the container's end, padded with zeros.
    pub name: [u8; 16],
}

/// The names by which rules know an address.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct IdentityEntry {
    /// Its service, or else its container.
    pub name: u64,
    pub container: u64,
    pub stack: u64,
}

/// Whom a rule is about.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Target {
    Name(u64),
    Addresses(IpNet),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct RuleKey {
    pub list: u64,
    pub target: Target,
}

/// Those ports of a set that begin with the same bits.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct PortsKey {
    pub set: u64,
    /// IP protocol number.
    pub protocol: u8,
    pub port: u16,
    /// The number of bits.
    pub length: u8,
}

/// This node's own settings in the data plane.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NodeEntry {
    /// Index of the gateway pair's far end, or 0 without external access.
    #[serde(rename = "gateway_ifindex")]
    pub gateway_far: u32,
    /// Index of its near end, to which the programs are attached, or 0.
    pub gateway_near: u32,
    /// Ethernet address of the near end.
    pub gateway_mac: Option<MacAddress>,
    /// The IPv4 front address; `None` if the host keeps the addresses of 0.4.0.
    pub front: Option<Ipv4Addr>,
    /// Index of the device that leads to the DNS server's namespace, or 0 without one.
    #[serde(default)]
    pub dns_ifindex: u32,
    /// The ingress network, through which nodes forward traffic from outside.
    pub ingress: Option<Vni>,
    /// For IPv4 and IPv6.
    #[serde(default)]
    pub direct: [crate::DirectPath; 2],
    /// Whether XDP may redirect frames to the devices that lead to other nodes.
    #[serde(default)]
    pub may_redirect: bool,
}

/// Number of a namespace's networks that are load-balanced at sockets; the others are balanced per packet.
pub const NAMESPACE_NETWORKS: usize = 14;

/// A network namespace, for the programs at sockets.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct NamespaceEntry {
    /// Whether it is the host's own namespace.
    pub is_host: bool,
    /// Whether Docker has connected it, so that it has Docker's resolver.
    pub is_dockers: bool,
    /// Its networks in ascending order, padded with `None`.
    networks: [Option<Vni>; NAMESPACE_NETWORKS],
}

impl NamespaceEntry {
    /// The host's own namespace.
    pub const HOST: Self = Self {
        is_host: true,
        is_dockers: false,
        networks: [None; NAMESPACE_NETWORKS],
    };

    /// A container's namespace with these networks, as many as fit.
    pub fn new(networks: impl IntoIterator<Item = Vni>) -> Self {
        let sorted: BTreeSet<Vni> = networks.into_iter().collect();
        let mut entry = Self::default();
        for (slot, vni) in entry.networks.iter_mut().zip(sorted) {
            *slot = Some(vni);
        }
        entry
    }

    pub fn networks(&self) -> impl Iterator<Item = Vni> + '_ {
        self.networks.iter().copied().flatten()
    }

    /// The same namespace with one more endpoint.
    #[must_use]
    pub fn with(&self, vni: Vni, is_dockers: bool) -> Self {
        Self {
            networks: Self::new(self.networks().chain([vni])).networks,
            is_dockers: self.is_dockers || is_dockers,
            ..*self
        }
    }

    /// The same namespace without one network.
    #[must_use]
    pub fn without(&self, vni: Vni) -> Self {
        Self {
            networks: Self::new(self.networks().filter(|other| *other != vni)).networks,
            ..*self
        }
    }

    /// Whether it needs no entry.
    pub fn is_empty(&self) -> bool {
        !self.is_host && self.networks().next().is_none()
    }
}
