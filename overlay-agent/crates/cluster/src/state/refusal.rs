//! Why the state machine refuses a change: the message, kind and remedy of each refusal.

use std::{borrow::Cow, net::IpAddr};

use ipnet::IpNet;
use overlay_model::{NodeId, Vni};
use serde::{Deserialize, Serialize};

use super::services::ServiceRefusal;

/// Why the state machine refused a [`Change`](super::Change). Refusals are stored in snapshots, so the names of
/// variants and fields must not change.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub enum ChangeRefusal {
    #[error("this node is not a swarm manager: no swarm has been initialised")]
    NoCluster,
    #[error("this node is already part of a swarm")]
    ClusterExists,
    #[error("data path port {port} is out of range")]
    DataPathPort { port: u16 },
    #[error("default address pool {net} cannot be divided into /{mask_length} subnets")]
    MaskLength {
        net: IpNet,
        mask_length: u8,
        /// The longest of its family.
        longest: u8,
    },
    #[error("default address pool {net} overlaps with pool {other}")]
    PoolsOverlap { net: IpNet, other: IpNet },

    #[error("node {node} not found")]
    NoNode { node: String },
    #[error("node {node} is ambiguous ({count} matches found)")]
    AmbiguousNode { node: String, count: usize },
    #[error("invalid hostname `{hostname}`")]
    Hostname { hostname: String },
    #[error("node {node} was removed from the cluster")]
    NodeRemoved { node: NodeId },
    #[error("{purpose} address {address} is {what}")]
    NotForUnderlay {
        /// `data path`, `gossip` or `control`.
        purpose: String,
        address: IpAddr,
        what: String,
    },
    #[error("data path address {address} is in use by active node {hostname} ({node})")]
    AddressTaken {
        address: IpAddr,
        node: NodeId,
        hostname: String,
    },
    #[error(
        "data path address {address} is in a different address family than the other nodes ({other})"
    )]
    MixedFamilies {
        address: IpAddr,
        /// The address of another node.
        other: IpAddr,
    },
    #[error(
        "node {node} is the last manager of the cluster; without it, all cluster state would be lost"
    )]
    LastManager { node: NodeId },
    #[error(
        "without node {node} the cluster would lose quorum and accept no further changes (reachable managers: {up} of \
         {left})"
    )]
    QuorumLoss {
        node: NodeId,
        /// Number of other managers that answer.
        up: usize,
        /// Number of other managers.
        left: usize,
    },
    #[error("node {node} is a cluster manager and is a member of the raft cluster")]
    IsManager { node: NodeId },
    #[error("node {node} is not down and can't be removed")]
    NotDown { node: NodeId },
    #[error("label {label} not found on node {node}")]
    NoLabel { node: NodeId, label: String },
    #[error("invalid {what}: the name before `=` is empty")]
    NoKey {
        /// `label` or `option`.
        what: String,
    },
    #[error("the {role} token's secret must not be empty or equal to the other token's")]
    WeakToken { role: String },
    #[error("the new root CA must have a name and differ from the current one")]
    SameAuthority,
    /// The bundle lacks an authority that nodes trust now.
    #[error("another root CA rotation was started in the meantime")]
    AuthorityOvertaken,
    #[error("{what} of {seconds} s is too short: must be at least {least} s")]
    TooShort {
        what: String,
        seconds: u64,
        least: u64,
    },
    #[error("no root CA rotation is in progress")]
    NoAuthorityRotation,
    #[error("{} from the old root CA", still_certified(*.count, *.node))]
    AuthorityRotationUnfinished { count: usize, node: NodeId },
    /// The generation is still used for sending, or never existed.
    #[error("key {oldest} is newer than the primary key")]
    KeyInUse {
        oldest: u32,
        /// The generation used for sending.
        primary: u32,
    },

    #[error("network {network} not found")]
    NoNetwork { network: String },
    #[error("network {network} is ambiguous ({count} matches found based on ID prefix)")]
    AmbiguousNetwork { network: String, count: usize },
    #[error("invalid network name `{name}`")]
    NetworkName { name: String },
    #[error("operation is not permitted on predefined {name} network")]
    PredefinedName { name: String },
    #[error("network with name {name} already exists")]
    NetworkExists { name: String },
    #[error("network ID {id} is in use by network {other}")]
    NetworkIdTaken {
        id: String,
        /// The other network's name.
        other: String,
    },
    #[error("invalid option {option}={value}: {problem}")]
    NetworkOption {
        option: String,
        value: String,
        /// What is wrong, and what is valid.
        problem: String,
    },
    #[error("VNI {vni} is in use by network {other}")]
    VniTaken {
        vni: Vni,
        /// The other network's name.
        other: String,
    },
    #[error("all VNIs from 4096 to 16777215 are in use")]
    NoVni,
    #[error("IPv4 or IPv6 must be enabled")]
    NoFamily,
    #[error("{net} has host bits set")]
    HostBits { net: IpNet },
    #[error("subnet {net} is too small for a gateway and a container")]
    SubnetTooSmall {
        net: IpNet,
        /// The longest prefix of its family.
        longest: u8,
    },
    #[error("{net} contains {what}")]
    NotForContainers { net: IpNet, what: String },
    #[error("subnet {net} overlaps with subnet {other} of the same network")]
    SubnetsOverlap { net: IpNet, other: IpNet },
    #[error("subnet {net} overlaps with {other} of network {network}")]
    SubnetTaken {
        net: IpNet,
        other: IpNet,
        /// The other network's name.
        network: String,
    },
    #[error("subnet {net} overlaps with the host's route to {route}")]
    HostRoute { net: IpNet, route: IpNet },
    #[error("all predefined address pools have been fully subnetted ({family})")]
    PoolsExhausted {
        /// `IPv4` or `IPv6`.
        family: String,
    },
    #[error("no matching subnet for {what} {given}")]
    NoMatchingSubnet {
        /// `range`, `gateway` or `aux-address`.
        what: String,
        given: String,
    },
    #[error("cannot configure multiple ranges ({range}, {other}) on the same subnet ({net})")]
    RangesInOneSubnet {
        range: IpNet,
        other: IpNet,
        net: IpNet,
    },
    #[error("cannot configure multiple gateways ({address}, {other}) for the same subnet ({net})")]
    GatewaysInOneSubnet {
        address: IpAddr,
        other: IpAddr,
        net: IpNet,
    },
    #[error("{address} is the {what} address of subnet {net} and cannot be assigned")]
    NotAHost {
        address: IpAddr,
        /// `network` or `broadcast`.
        what: String,
        net: IpNet,
    },
    #[error("network {network} has active endpoints ({endpoints})")]
    NetworkInUse { network: String, endpoints: u64 },

    #[error("network {network} is in use by service {service}")]
    NetworkOfService { network: String, service: String },
    #[error("ingress network cannot be removed because service {service} depends on it")]
    IngressInUse { service: String },
    #[error("ingress-network ({network}) is already present")]
    IngressPresent { network: String },
    #[error("ingress network cannot be attachable")]
    IngressAttachable,

    #[error(transparent)]
    Service(#[from] ServiceRefusal),

    #[error("no {what} specified")]
    NothingAsked { what: String },
    #[error("network {network} has no {family} subnet")]
    NoSubnetOfFamily {
        network: String,
        /// `IPv4` or `IPv6`.
        family: String,
    },
    #[error("no available {family} addresses in network {network}: all are leased to nodes")]
    AddressesExhausted {
        network: String,
        /// `IPv4` or `IPv6`.
        family: String,
    },
    #[error("{address} is not in any subnet of network {network}")]
    OutsideSubnets {
        address: IpAddr,
        network: String,
        subnets: String,
    },
    #[error("{address} is {what} of network {network}")]
    Reserved {
        address: IpAddr,
        what: String,
        network: String,
    },
    #[error("address {address} of network {network} is already in use by node {node}")]
    AddressInUse {
        address: IpAddr,
        network: String,
        node: NodeId,
    },
    #[error("{block} in network {network} is not leased to node {node}")]
    NotLeased {
        node: NodeId,
        block: IpNet,
        network: String,
    },
    #[error("released blocks {block} and {other} overlap")]
    GivenBackTwice { block: IpNet, other: IpNet },
}

/// The kind of a refusal; decides the status of the API's response.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RefusalKind {
    BadRequest,
    Forbidden,
    NotFound,
    Conflict,
}

impl ChangeRefusal {
    pub fn kind(&self) -> RefusalKind {
        use RefusalKind::{BadRequest, Conflict, Forbidden, NotFound};
        match self {
            Self::Service(refusal) => refusal.kind(),
            Self::DataPathPort { .. }
            | Self::MaskLength { .. }
            | Self::PoolsOverlap { .. }
            | Self::AmbiguousNode { .. }
            | Self::Hostname { .. }
            | Self::NotForUnderlay { .. }
            | Self::MixedFamilies { .. }
            | Self::NoKey { .. }
            | Self::WeakToken { .. }
            | Self::SameAuthority
            | Self::TooShort { .. }
            | Self::AmbiguousNetwork { .. }
            | Self::NetworkName { .. }
            | Self::NetworkOption { .. }
            | Self::NoFamily
            | Self::HostBits { .. }
            | Self::SubnetTooSmall { .. }
            | Self::NotForContainers { .. }
            | Self::SubnetsOverlap { .. }
            | Self::NoMatchingSubnet { .. }
            | Self::RangesInOneSubnet { .. }
            | Self::GatewaysInOneSubnet { .. }
            | Self::NotAHost { .. }
            | Self::NothingAsked { .. }
            | Self::NoSubnetOfFamily { .. }
            | Self::OutsideSubnets { .. }
            | Self::IngressAttachable
            | Self::GivenBackTwice { .. } => BadRequest,
            Self::NodeRemoved { .. } | Self::PredefinedName { .. } => Forbidden,
            Self::NoNode { .. }
            | Self::NoLabel { .. }
            | Self::NoNetwork { .. }
            | Self::NotLeased { .. } => NotFound,
            Self::NoCluster
            | Self::ClusterExists
            | Self::AddressTaken { .. }
            | Self::LastManager { .. }
            | Self::QuorumLoss { .. }
            | Self::IsManager { .. }
            | Self::NotDown { .. }
            | Self::NoAuthorityRotation
            | Self::AuthorityOvertaken
            | Self::AuthorityRotationUnfinished { .. }
            | Self::KeyInUse { .. }
            | Self::NetworkExists { .. }
            | Self::NetworkIdTaken { .. }
            | Self::VniTaken { .. }
            | Self::NoVni
            | Self::SubnetTaken { .. }
            | Self::HostRoute { .. }
            | Self::PoolsExhausted { .. }
            | Self::NetworkInUse { .. }
            | Self::NetworkOfService { .. }
            | Self::IngressInUse { .. }
            | Self::IngressPresent { .. }
            | Self::AddressesExhausted { .. }
            | Self::Reserved { .. }
            | Self::AddressInUse { .. } => Conflict,
        }
    }

    /// How to solve the problem.
    #[expect(clippy::too_many_lines, reason = "a table: one row for each refusal")]
    pub fn help(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::NoCluster => "run `overlay swarm init` or `overlay swarm join` first",
            Self::ClusterExists => "run `overlay swarm leave` first",
            Self::DataPathPort { .. } => "choose a port from 1024 to 49151",
            Self::MaskLength { net, longest, .. } => {
                let least = net.prefix_len();
                return format!("choose a mask length from {least} to {longest}").into();
            }
            Self::PoolsOverlap { .. } => "use pools that do not overlap",
            Self::NoNode { .. } => "run `overlay node ls` to list the nodes",
            Self::AmbiguousNode { .. } => "use the full ID shown by `overlay node ls`",
            Self::Hostname { .. } => "use 1 to 255 letters, digits, `-`, `_` and `.`",
            Self::NodeRemoved { .. } => {
                "run `overlay swarm leave --force` on that node, then join with a new token"
            }
            Self::NotForUnderlay { .. } => {
                "use an address at which the other nodes can reach this node (--advertise-addr, --data-path-addr)"
            }
            Self::AddressTaken { node, .. } => {
                return format!(
                    "use a different --data-path-addr; if that node no longer exists, remove it with `overlay node \
                     rm --force {node}`"
                )
                .into();
            }
            Self::MixedFamilies { .. } => "use the same address family on all nodes",
            Self::LastManager { .. } => {
                "promote another node first, or run `overlay swarm leave --force` to abandon the cluster"
            }
            Self::QuorumLoss { .. } => {
                "bring the unreachable managers back or promote other nodes first; `overlay swarm leave --force` \
                 leaves anyway, and the remaining managers lose quorum"
            }
            Self::IsManager { .. } => {
                "demote it to worker before removal, with `overlay node demote`"
            }
            Self::NotDown { .. } => {
                "stop the node or have it leave the cluster first, or use `overlay node rm --force`"
            }
            Self::NoLabel { .. } => "run `overlay node inspect` to see its labels",
            Self::NoKey { .. } => "use the format NAME=VALUE",
            Self::WeakToken { .. } => "generate a new random secret",
            Self::SameAuthority => "generate a new root CA",
            Self::AuthorityOvertaken => "check `overlay swarm ca`, and rotate again if necessary",
            Self::TooShort { .. } => "choose a longer duration",
            Self::NoAuthorityRotation => "start one with `overlay swarm ca --rotate`",
            Self::AuthorityRotationUnfinished { .. } => {
                "wait until all nodes have renewed their certificates, or remove nodes that no longer exist"
            }
            Self::KeyInUse { primary, .. } => {
                return format!("specify key {primary} or an older one").into();
            }
            Self::NoNetwork { .. } => "run `overlay network ls` to list the networks",
            Self::AmbiguousNetwork { .. } => {
                "use the name, or the full ID shown by `overlay network ls --no-trunc`"
            }
            Self::NetworkName { .. } => {
                "use 1 to 64 letters, digits, `-`, `_` and `.`, starting with a letter or digit"
            }
            Self::PredefinedName { .. } | Self::NetworkExists { .. } => "choose another name",
            Self::NetworkIdTaken { .. } => "try again with a new ID",
            Self::NetworkOption { .. } => "correct the value, or omit the option",
            Self::VniTaken { .. } => "choose another VNI, or omit the option to have one assigned",
            Self::NoVni => "remove unused networks with `overlay network prune`",
            Self::NoFamily => "enable at least one address family",
            Self::HostBits { net } => return format!("use {}", net.trunc()).into(),
            Self::SubnetTooSmall { longest, .. } => {
                return format!("use a prefix length of at most /{longest}").into();
            }
            Self::NotForContainers { .. } => {
                "use a private range such as 10.1.0.0/24 or fd00:1::/64"
            }
            Self::SubnetsOverlap { .. } => "use subnets that do not overlap",
            Self::SubnetTaken { .. } => {
                "choose another subnet, or omit --subnet to have one assigned"
            }
            Self::HostRoute { .. } => {
                "choose a subnet that this host does not use, or omit --subnet to have one assigned"
            }
            Self::PoolsExhausted { .. } => {
                "specify --subnet, or remove unused networks with `overlay network prune`"
            }
            Self::NoMatchingSubnet { .. } => {
                "choose a value inside a --subnet of the same address family"
            }
            Self::RangesInOneSubnet { .. } => "specify at most one --ip-range per subnet",
            Self::GatewaysInOneSubnet { .. } => "specify at most one --gateway per subnet",
            Self::NetworkInUse { .. } => {
                "disconnect the endpoints first; run `overlay network inspect --verbose` to list them"
            }
            Self::NetworkOfService { network, service } => {
                return format!(
                    "run `overlay service update --network-rm {network} {service}` or `overlay service rm {service}` \
                     first"
                )
                .into();
            }
            Self::IngressInUse { service } => {
                return format!(
                    "run `overlay service rm {service}` first, or attach the service to another network and stop \
                     publishing its ports in ingress mode"
                )
                .into();
            }
            Self::IngressPresent { .. } => {
                "remove the existing ingress network first; a cluster can have only one"
            }
            Self::IngressAttachable => "omit --attachable",
            Self::Service(refusal) => refusal.help(),
            Self::NothingAsked { what } => return format!("specify at least one {what}").into(),
            Self::NoSubnetOfFamily { .. } => {
                "create the network with a subnet of that address family (--subnet, --ipv6)"
            }
            Self::AddressesExhausted { .. } => {
                "try again after nodes have released their unused addresses, remove endpoints, or use a network with \
                 a larger subnet"
            }
            Self::OutsideSubnets { subnets, .. } => {
                return format!("choose an address in {subnets}").into();
            }
            Self::NotAHost { .. } | Self::Reserved { .. } => "choose another address",
            Self::AddressInUse { .. } => {
                "choose another address, or remove the endpoint that uses it first"
            }
            Self::NotLeased { .. } => "release only addresses that are leased to the node",
            Self::GivenBackTwice { .. } => "specify each address only once",
        })
    }
}

fn still_certified(count: usize, node: NodeId) -> String {
    match count {
        1 => format!("node {node} still has a certificate"),
        _ => format!("{count} nodes, including {node}, still have certificates"),
    }
}
