//! Endpoints of this node.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    path::PathBuf,
};

use serde::{Deserialize, Serialize};

use super::{
    MacAddress, OverlayAddress, PublishedPort, ServiceId, Vni,
    policy::{EndpointPolicy, Names},
    switch::UNCHECKED,
};
use crate::{BridgePort, GatewayChoice, SearchOrder};

/// Identifies the namespace of an endpoint. A path can be reused; this is unique as long as the namespace lives.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NamespaceId {
    /// Device number of the namespace's file.
    pub device: u64,
    /// Inode number of that file.
    pub inode: u64,
}

/// An endpoint of this node: one container's interface in one network. Saved on disk for a restarted agent.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub struct Attachment {
    /// 64 hexadecimal digits, unique.
    pub id: String,
    /// The container's name; unique on this node in its network.
    pub name: String,
    pub network: String,
    pub vni: Vni,
    /// IPv4 address and prefix length, if the network has an IPv4 subnet.
    pub ipv4: Option<(Ipv4Addr, u8)>,
    /// IPv6 address and prefix length, if the network has an IPv6 subnet.
    pub ipv6: Option<(Ipv6Addr, u8)>,
    pub mac: MacAddress,
    /// Largest layer-3 packet, bytes.
    pub mtu: u32,
    /// Path of the network namespace as given.
    pub netns: PathBuf,
    /// The namespace itself.
    pub namespace: NamespaceId,
    /// The cookie by which eBPF programs at sockets know the namespace; `None` if the kernel gave none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cookie: Option<u64>,
    /// Name of the host end (`ov…`).
    pub host_interface: String,
    /// Index of the host end in the agent's namespace.
    pub host_ifindex: u32,
    /// Name of the container end (`eth0`, …).
    pub interface: String,
    /// When it was attached, seconds since 1970.
    pub created: u64,
    /// Why the endpoint is cut off: another node won its address, or its network is gone. It keeps its interface, but
    /// no packet gets in or out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub conflict: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The service of which it is a task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceId>,
    /// Whether its container joins every network of its service.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_service: bool,
    /// Index of the managers' view by which it became a task. A service that an earlier view lacks was not removed:
    /// it had not been created yet.
    #[serde(default)]
    pub service_index: u64,
    /// Ports that this node publishes for it alone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PublishedPort>,
    /// Whether its network is encrypted between nodes. Saved here, so that its packets are never sent unencrypted
    /// while the agent has no view of the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub encrypted: bool,
    /// Whether Docker made it, and ends it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_dockers: bool,
    /// The position of its transit addresses in the pools, from 1 up; `None` if it has no external access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub transit: Option<u32>,
    /// Whether its source check is off.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_unchecked: bool,
    /// Whether it is only off because the container has `CAP_NET_ADMIN`. Policies then refuse the container's further addresses.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_presumed_router: bool,
    /// The multicast groups that its interface has joined. Saved, so that a restarted agent never withdraws one.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub groups: BTreeSet<IpAddr>,
    #[serde(default, skip_serializing_if = "EndpointPolicy::is_default")]
    pub policy: EndpointPolicy,
    #[serde(default, skip_serializing_if = "SearchOrder::is_default")]
    pub search_order: SearchOrder,
    /// `None` on an internal network, and unless Docker has made it with release 0.6.0 or later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<GatewayChoice>,
    /// The ports that Docker's gateway publishes for its container; 0 stands for a port that Docker chooses.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub docker_ports: Vec<PublishedPort>,
    /// The interface to which its policy and its counters extend. Only one endpoint of a container has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bridge_port: Option<BridgePort>,
}

impl Attachment {
    /// Whether it leaves its container's default route and ports to Docker.
    pub fn has_docker_gateway(&self) -> bool {
        self.gateway == Some(GatewayChoice::Docker)
    }

    /// Whether clients from outside reach it at ports that the agent publishes: its own, or those of its service.
    pub fn has_clients(&self) -> bool {
        let service = self.policy.service.as_ref();
        !self.ports.is_empty() || service.is_some_and(|it| !it.published.is_empty())
    }

    /// Whether it has such clients, and may have no way out for what its container sends from the same ports on its own.
    pub fn has_reply_path(&self) -> bool {
        let may_lack_egress =
            self.has_docker_gateway() || self.is_dockers && self.gateway.is_none();
        may_lack_egress && self.has_clients() && self.conflict.is_none()
    }

    /// Whether Docker has yet to move its interface into the container.
    pub fn is_unmoved(&self) -> bool {
        self.is_dockers && self.cookie.is_none()
    }

    /// The names by which rules know it; `None` while Docker has not told them.
    pub fn names(&self) -> Option<Names> {
        let service = self.policy.service.as_ref();
        let service = service.filter(|_| self.service.is_some());
        Names::of(&self.name, service, &self.policy.origin)
    }

    /// The groups whose frames it gets, besides broadcasts.
    pub fn listens_to(&self) -> impl Iterator<Item = IpAddr> {
        let unchecked = self.is_unchecked.then_some(UNCHECKED);
        let all = self.groups.iter().copied().chain(unchecked);
        all.filter(|_| self.conflict.is_none())
    }

    /// Its addresses, IPv4 first.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        let v4 = self.ipv4.map(|(address, _)| IpAddr::V4(address));
        let v6 = self.ipv6.map(|(address, _)| IpAddr::V6(address));
        v4.into_iter().chain(v6)
    }

    /// The same, each with its network.
    pub fn places(&self) -> impl Iterator<Item = OverlayAddress> {
        let vni = self.vni;
        self.addresses()
            .map(move |address| OverlayAddress { vni, address })
    }
}
