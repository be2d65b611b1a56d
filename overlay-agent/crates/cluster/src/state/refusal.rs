//! Reasons to refuse a change.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_model::{NodeId, Vni};
use serde::{Deserialize, Serialize};

use super::services::ServiceRefusal;

/// The reason why a change was refused. [`Refusal::help`] says how to solve the problem.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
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
    #[error("node {node} was removed from the swarm")]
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
        "node {node} is the last manager of the swarm; without it, all swarm state would be lost"
    )]
    LastManager { node: NodeId },
    #[error(
        "without node {node} the swarm would lose quorum and accept no further changes (reachable managers: {up} of \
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
    #[error("label `{label}` not found on node {node}")]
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

fn still_certified(count: usize, node: NodeId) -> String {
    match count {
        1 => format!("node {node} still has a certificate"),
        _ => format!("{count} nodes, including {node}, still have certificates"),
    }
}
