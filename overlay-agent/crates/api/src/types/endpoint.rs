//! Endpoints on this node.

use std::{net::IpAddr, path::PathBuf};

use ipnet::{Ipv4Net, Ipv6Net};
use overlay_model::{
    Attachment, GatewayChoice, Joining, MacAddress, NamespaceId, PortSpec, PublishedPort,
    ServiceId, SourceCheck, TransitPools, Vni,
    policy::{EndpointPolicy, Rules},
};
use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::{ApiError, Call};

/// The options that every kind of attach has.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EndpointOptions {
    /// Additional DNS names.
    #[serde(default)]
    pub aliases: Vec<String>,
    /// Ports published on this node.
    #[serde(default)]
    pub ports: Vec<PortSpec>,
    /// `None`: as the network's option says.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_check: Option<SourceCheck>,
    /// Who may connect to it, and to whom it may connect.
    #[serde(default, skip_serializing_if = "Rules::is_empty")]
    pub rules: Rules,
}

/// Creates an endpoint, atomically. A network that is not attachable only accepts tasks.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct AttachRequest {
    /// Path of the network namespace, absolute, as the agent sees it. Its loopback device is brought
    /// up as well.
    pub netns: PathBuf,
    /// Name or identifier of the network.
    pub network: String,
    /// The name of the endpoint, also in DNS.
    pub name: String,
    /// Requested addresses, at most one per family; the agent allocates the others from this node's blocks.
    #[serde(default)]
    pub addresses: Vec<IpAddr>,
    /// `None`: derived from the IP address.
    #[serde(default)]
    pub mac: Option<MacAddress>,
    /// Name or identifier of the service of which it is a task; the service is on the network.
    #[serde(default)]
    pub service: Option<String>,
    #[serde(flatten)]
    pub options: EndpointOptions,
    /// The rest of its policy, as Docker or another endpoint of its container has it. Only within the agent.
    #[serde(skip)]
    pub inherited: EndpointPolicy,
    /// Its identifier, 64 hexadecimal digits, if Docker has chosen it. Docker then also moves the interface into the
    /// container. Only within the agent.
    #[serde(skip)]
    pub id: Option<String>,
    /// Only within the agent, and only with `id`.
    #[serde(skip)]
    pub joining: Option<Joining>,
}

impl Call for AttachRequest {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/endpoints";
    const BODY: Option<&str> = Some("to attach");
    type Reply = EndpointInfo;
}

/// Whether an endpoint can be reached.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum EndpointState {
    /// Both ends of its link are up.
    Up,
    /// An end of its link is down.
    Down,
    /// Its namespace or link is gone; the next audit removes the endpoint.
    Gone,
    /// It is disconnected, because another node won its address or its network was removed.
    Conflict,
}

/// An endpoint of this node.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct EndpointInfo {
    /// 64 hexadecimal digits, unique.
    pub id: String,
    pub name: String,
    pub network: String,
    pub vni: Vni,
    /// IPv4 address with the prefix length of its subnet.
    pub ipv4: Option<Ipv4Net>,
    /// IPv6 address with the prefix length of its subnet.
    pub ipv6: Option<Ipv6Net>,
    /// Ethernet address of the container end.
    pub mac: MacAddress,
    /// Largest layer-3 packet, bytes.
    pub mtu: u32,
    /// Path of the network namespace as it was given.
    pub netns: PathBuf,
    pub namespace: NamespaceId,
    /// Name of the host end.
    pub host_interface: String,
    /// Index of the host end.
    pub host_ifindex: u32,
    /// Name of the container end.
    pub interface: String,
    /// When it was attached, seconds since 1970.
    pub created: u64,
    pub state: EndpointState,
    /// The reason for the state `conflict`.
    pub conflict: Option<String>,
    /// Additional DNS names in this network.
    pub aliases: Vec<String>,
    /// The service of which it is a task.
    pub service: Option<ServiceId>,
    /// Ports published on this node.
    pub ports: Vec<PublishedPort>,
    /// Whose gateway gives its container outside access, and publishes the container's own ports. Only present for
    /// endpoints that Docker has made on a network that is not internal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<GatewayChoice>,
    /// The addresses of its container on `docker_gwbridge`, if its policy and its counters extend to that interface.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub bridge_addresses: Vec<IpAddr>,
    /// The rules that lead to Docker's resolver in its container. Only present in lists, for endpoints that Docker has made, from
    /// about a second after the container's start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dns_rules: Option<DnsRules>,
    /// Its transit addresses, used for outside access through `ovgw`; IPv4 first.
    pub transit: Vec<IpAddr>,
    /// Only present if it is off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source_check: Option<SourceCheck>,
    /// Its own rules, without those of its service and its network.
    #[serde(default, skip_serializing_if = "Rules::is_empty")]
    pub rules: Rules,
    /// The multicast groups that it has joined.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<IpAddr>,
    /// Only set in the reply to the attach request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

/// Docker's NAT rules for DNS make the kernel track every connection of a container, so the agent replaces them where it can.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct DnsRules {
    /// Whether they are replaced by rules that need no connection tracking.
    pub stateless: bool,
    /// Why they are not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

impl EndpointInfo {
    /// Describes an attachment whose link is in this state. A prefix length that its family does not have is left out
    /// with its address.
    pub fn new(attachment: &Attachment, state: EndpointState, pools: TransitPools) -> Self {
        let ipv4 = attachment.ipv4;
        let ipv6 = attachment.ipv6;
        Self {
            id: attachment.id.clone(),
            name: attachment.name.clone(),
            network: attachment.network.clone(),
            vni: attachment.vni,
            ipv4: ipv4.and_then(|(address, length)| Ipv4Net::new(address, length).ok()),
            ipv6: ipv6.and_then(|(address, length)| Ipv6Net::new(address, length).ok()),
            mac: attachment.mac,
            mtu: attachment.mtu,
            netns: attachment.netns.clone(),
            namespace: attachment.namespace,
            host_interface: attachment.host_interface.clone(),
            host_ifindex: attachment.host_ifindex,
            interface: attachment.interface.clone(),
            created: attachment.created,
            state: match attachment.conflict {
                Some(_) => EndpointState::Conflict,
                None => state,
            },
            conflict: attachment.conflict.clone(),
            aliases: attachment.aliases.clone(),
            service: attachment.service,
            ports: attachment.ports.clone(),
            gateway: attachment.gateway,
            bridge_addresses: (attachment.bridge_port.iter())
                .flat_map(|port| port.addresses.iter().copied())
                .collect(),
            dns_rules: None,
            transit: attachment
                .addresses()
                .filter_map(|address| pools.address_for(address, attachment.transit))
                .collect(),
            source_check: attachment.is_unchecked.then_some(SourceCheck::Off),
            rules: attachment.policy.container_rules(),
            groups: attachment.groups.iter().copied().collect(),
            warnings: Vec::new(),
        }
    }

    /// Its addresses, IPv4 first.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let v4 = self.ipv4.map(|net| IpAddr::V4(net.addr()));
        let v6 = self.ipv6.map(|net| IpAddr::V6(net.addr()));
        v4.into_iter().chain(v6)
    }
}

/// Asks for the endpoints of this node, sorted by network and name.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct ListEndpoints {
    /// Only those in the network namespace whose file has this device number; requires `inode`.
    device: Option<u64>,
    /// The inode number of that file; requires `device`.
    inode: Option<u64>,
}

impl ListEndpoints {
    /// Asks only for those of one network namespace.
    pub fn of(namespace: NamespaceId) -> Self {
        Self {
            device: Some(namespace.device),
            inode: Some(namespace.inode),
        }
    }

    /// The namespace; `None`: all. Fails if only one of its two numbers is given.
    pub fn namespace(self) -> Result<Option<NamespaceId>, ApiError> {
        match (self.device, self.inode) {
            (Some(device), Some(inode)) => Ok(Some(NamespaceId { device, inode })),
            (None, None) => Ok(None),
            (Some(_), None) | (None, Some(_)) => Err(ApiError::bad_request(
                "a namespace requires both `device` and `inode`",
            )),
        }
    }
}

impl Call for ListEndpoints {
    const METHOD: Method = Method::GET;
    const PATH: &str = "/endpoints";
    type Reply = Vec<EndpointInfo>;
}

/// Removes endpoints and returns them. Fails with status 404 if none matches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Detach {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
    /// Only in this network.
    pub network: Option<String>,
}

impl Call for Detach {
    const METHOD: Method = Method::DELETE;
    const PATH: &str = "/endpoints/{name}";
    type Reply = Vec<EndpointInfo>;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Changes the rules of the matching endpoints, and returns them. Fails with status 404 if none matches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct EndpointUpdate {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
    /// The lists that are replaced.
    #[serde(default)]
    pub rules: Rules,
    /// Remove the list `allow_from`, unless `rules` has one.
    #[serde(default)]
    pub remove_allow_from: bool,
    /// Remove the list `allow_to`, unless `rules` has one.
    #[serde(default)]
    pub remove_allow_to: bool,
}

impl Call for EndpointUpdate {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/endpoints/{name}/update";
    const BODY: Option<&str> = Some("to update an endpoint");
    type Reply = Vec<EndpointInfo>;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}

/// Stops new flows to the matching tasks, and returns them once their flows have ended or the drain time has expired.
/// They stay attached. Fails with status 404 if none matches.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Drain {
    /// Name, ID or unique ID prefix.
    #[serde(skip)]
    pub name: String,
    /// Only in this network.
    pub network: Option<String>,
    /// Only those in the network namespace with this inode number.
    pub inode: Option<u64>,
}

impl Call for Drain {
    const METHOD: Method = Method::POST;
    const PATH: &str = "/endpoints/{name}/drain";
    type Reply = Vec<EndpointInfo>;

    fn name(&mut self) -> Option<&mut String> {
        Some(&mut self.name)
    }
}
