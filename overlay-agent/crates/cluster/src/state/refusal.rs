//! Reasons to refuse a change.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_model::{NodeId, Vni};
use serde::{Deserialize, Serialize};

use super::services::ServiceRefusal;

/// The reason why a change was refused. [`Refusal::help`] says how to solve the problem.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error, Serialize, Deserialize)]
pub enum Refusal {
    /// There is no cluster yet.
    #[error("this node is not a swarm manager: no swarm has been initialised")]
    NoCluster,
    /// There is a cluster already.
    #[error("this node is already part of a swarm")]
    ClusterExists,
    /// A port that is out of range.
    #[error("data path port {port} is out of range")]
    DataPathPort {
        /// The given port.
        port: u16,
    },
    /// A pool with an invalid mask length.
    #[error("default address pool {net} cannot be divided into /{mask_length} subnets")]
    MaskLength {
        /// The pool.
        net: IpNet,
        /// The given mask length.
        mask_length: u8,
        /// The longest of its family.
        longest: u8,
    },
    /// Two pools overlap.
    #[error("default address pool {net} overlaps with pool {other}")]
    PoolsOverlap {
        /// The given pool.
        net: IpNet,
        /// The earlier pool.
        other: IpNet,
    },

    /// The node does not exist.
    #[error("node {node} not found")]
    NoNode {
        /// The given name or identifier.
        node: String,
    },
    /// Several nodes match the given name or part of an identifier.
    #[error("node {node} is ambiguous ({count} matches found)")]
    AmbiguousNode {
        /// The given name or part of an identifier.
        node: String,
        /// Number of matches.
        count: usize,
    },
    /// An invalid host name.
    #[error("invalid hostname `{hostname}`")]
    Hostname {
        /// The given name.
        hostname: String,
    },
    /// The node was removed.
    #[error("node {node} was removed from the swarm")]
    NodeRemoved {
        /// The node.
        node: NodeId,
    },
    /// An address that other nodes cannot send to.
    #[error("{purpose} address {address} is {what}")]
    NotForUnderlay {
        /// `data path`, `gossip` or `control`.
        purpose: String,
        /// The given address.
        address: IpAddr,
        /// Its kind.
        what: String,
    },
    /// Another node has this data-path address.
    #[error("data path address {address} is in use by active node {hostname} ({node})")]
    AddressTaken {
        /// The address.
        address: IpAddr,
        /// The other node.
        node: NodeId,
        /// Its host name.
        hostname: String,
    },
    /// The nodes' data-path addresses would be of both families.
    #[error(
        "data path address {address} is in a different address family than the other nodes ({other})"
    )]
    MixedFamilies {
        /// The address.
        address: IpAddr,
        /// The address of another node.
        other: IpAddr,
    },
    /// No manager would be left.
    #[error(
        "node {node} is the last manager of the swarm; without it, all swarm state would be lost"
    )]
    LastManager {
        /// The node.
        node: NodeId,
    },
    /// The managers would lose their majority.
    #[error(
        "without node {node} the swarm would lose quorum and accept no further changes (reachable managers: {up} of \
         {left})"
    )]
    QuorumLoss {
        /// The node.
        node: NodeId,
        /// Number of other managers that answer.
        up: usize,
        /// Number of other managers.
        left: usize,
    },
    /// A manager cannot be removed.
    #[error("node {node} is a cluster manager and is a member of the raft cluster")]
    IsManager {
        /// The node.
        node: NodeId,
    },
    /// The node still answers.
    #[error("node {node} is not down and can't be removed")]
    NotDown {
        /// The node.
        node: NodeId,
    },
    /// The label does not exist.
    #[error("label `{label}` not found on node {node}")]
    NoLabel {
        /// The node.
        node: NodeId,
        /// The given label.
        label: String,
    },
    /// A label or option has no name.
    #[error("invalid {what}: the name before `=` is empty")]
    NoKey {
        /// `label` or `option`.
        what: String,
    },
    /// A token secret that is too easy to guess.
    #[error("the {role} token's secret must not be empty or equal to the other token's")]
    WeakToken {
        /// The role that the token grants.
        role: String,
    },
    /// The new authority is the current one, or has no name.
    #[error("the new root CA must have a name and differ from the current one")]
    SameAuthority,
    /// The bundle lacks an authority that nodes trust now.
    #[error("another root CA rotation was started in the meantime")]
    AuthorityOvertaken,
    /// An interval or lifetime that is too short for the cluster to work.
    #[error("{what} of {seconds} s is too short: must be at least {least} s")]
    TooShort {
        /// Its name.
        what: String,
        /// The requested value.
        seconds: u64,
        /// The minimum.
        least: u64,
    },
    /// There is no rotation under way.
    #[error("no root CA rotation is in progress")]
    NoAuthorityRotation,
    /// Some nodes have no certificate of the new authority yet.
    #[error("{} from the old root CA", still_certified(*.count, *.node))]
    AuthorityRotationUnfinished {
        /// Their number.
        count: usize,
        /// One of them.
        node: NodeId,
    },
    /// The generation is still used for sending, or never existed.
    #[error("key {oldest} is newer than the primary key")]
    KeyInUse {
        /// The given generation.
        oldest: u32,
        /// The generation used for sending.
        primary: u32,
    },

    /// The network does not exist.
    #[error("network {network} not found")]
    NoNetwork {
        /// The given name or identifier.
        network: String,
    },
    /// Several networks match the given part of an identifier.
    #[error("network {network} is ambiguous ({count} matches found based on ID prefix)")]
    AmbiguousNetwork {
        /// The given part of an identifier.
        network: String,
        /// Number of matches.
        count: usize,
    },
    /// An invalid network name.
    #[error("invalid network name `{name}`")]
    NetworkName {
        /// The given name.
        name: String,
    },
    /// A name that Docker reserves.
    #[error("operation is not permitted on predefined {name} network")]
    PredefinedName {
        /// The given name.
        name: String,
    },
    /// Another network has this name.
    #[error("network with name {name} already exists")]
    NetworkExists {
        /// The given name.
        name: String,
    },
    /// Another network has this identifier.
    #[error("network ID {id} is in use by network {other}")]
    NetworkIdTaken {
        /// The given identifier.
        id: String,
        /// The other network's name.
        other: String,
    },
    /// An option has an invalid value.
    #[error("invalid option {option}={value}: {problem}")]
    NetworkOption {
        /// Its name.
        option: String,
        /// The given value.
        value: String,
        /// What is wrong, and what is valid.
        problem: String,
    },
    /// Another network has this VNI.
    #[error("VNI {vni} is in use by network {other}")]
    VniTaken {
        /// The given VNI.
        vni: Vni,
        /// The other network's name.
        other: String,
    },
    /// No VNI is left.
    #[error("all VNIs from 4096 to 16777215 are in use")]
    NoVni,
    /// The network would have no addresses.
    #[error("IPv4 or IPv6 must be enabled")]
    NoFamily,
    /// The subnet or range has host bits set.
    #[error("{net} has host bits set")]
    HostBits {
        /// The given subnet or range.
        net: IpNet,
    },
    /// The subnet has no room for a gateway and a container.
    #[error("subnet {net} is too small for a gateway and a container")]
    SubnetTooSmall {
        /// The given subnet.
        net: IpNet,
        /// The longest prefix of its family.
        longest: u8,
    },
    /// Containers cannot get addresses from this subnet.
    #[error("{net} contains {what}")]
    NotForContainers {
        /// The given subnet.
        net: IpNet,
        /// What it holds.
        what: String,
    },
    /// Two subnets of the network overlap.
    #[error("subnet {net} overlaps with subnet {other} of the same network")]
    SubnetsOverlap {
        /// The given subnet.
        net: IpNet,
        /// The earlier subnet.
        other: IpNet,
    },
    /// The subnet overlaps one of another network.
    #[error("subnet {net} overlaps with {other} of network {network}")]
    SubnetTaken {
        /// The given subnet.
        net: IpNet,
        /// The other network's subnet.
        other: IpNet,
        /// The other network's name.
        network: String,
    },
    /// The subnet overlaps a route of the host.
    #[error("subnet {net} overlaps with the host's route to {route}")]
    HostRoute {
        /// The given subnet.
        net: IpNet,
        /// The route.
        route: IpNet,
    },
    /// No subnet is left in the pools.
    #[error("all predefined address pools have been fully subnetted ({family})")]
    PoolsExhausted {
        /// `IPv4` or `IPv6`.
        family: String,
    },
    /// A range, gateway or excluded address is in no subnet.
    #[error("no matching subnet for {what} {given}")]
    NoMatchingSubnet {
        /// `range`, `gateway` or `aux-address`.
        what: String,
        /// The given value.
        given: String,
    },
    /// Two ranges in one subnet.
    #[error("cannot configure multiple ranges ({range}, {other}) on the same subnet ({net})")]
    RangesInOneSubnet {
        /// The given range.
        range: IpNet,
        /// The earlier range.
        other: IpNet,
        /// The subnet.
        net: IpNet,
    },
    /// Two gateways in one subnet.
    #[error("cannot configure multiple gateways ({address}, {other}) for the same subnet ({net})")]
    GatewaysInOneSubnet {
        /// The given address.
        address: IpAddr,
        /// The earlier gateway.
        other: IpAddr,
        /// The subnet.
        net: IpNet,
    },
    /// The address is the subnet's network or broadcast address.
    #[error("{address} is the {what} address of subnet {net} and cannot be assigned")]
    NotAHost {
        /// The given address.
        address: IpAddr,
        /// `network` or `broadcast`.
        what: String,
        /// The subnet.
        net: IpNet,
    },
    /// The network still has endpoints.
    #[error("network {network} has active endpoints ({endpoints})")]
    NetworkInUse {
        /// Its name.
        network: String,
        /// Their number.
        endpoints: u64,
    },

    /// A service uses the network.
    #[error("network {network} is in use by service {service}")]
    NetworkOfService {
        /// Its name.
        network: String,
        /// The service's name.
        service: String,
    },
    /// Services need the ingress network.
    #[error("ingress network cannot be removed because service {service} depends on it")]
    IngressInUse {
        /// One of them.
        service: String,
    },
    /// There is an ingress network already.
    #[error("ingress-network ({network}) is already present")]
    IngressPresent {
        /// Its name.
        network: String,
    },
    /// An ingress network cannot be attachable.
    #[error("ingress network cannot be attachable")]
    IngressAttachable,

    /// A request about a service was refused.
    #[error(transparent)]
    Service(#[from] ServiceRefusal),

    /// The request is empty.
    #[error("no {what} specified")]
    NothingAsked {
        /// What is missing.
        what: String,
    },
    /// The network has no subnet of this family.
    #[error("network {network} has no {family} subnet")]
    NoSubnetOfFamily {
        /// Its name.
        network: String,
        /// `IPv4` or `IPv6`.
        family: String,
    },
    /// All addresses of the network are leased.
    #[error("no available {family} addresses in network {network}: all are leased to nodes")]
    AddressesExhausted {
        /// Its name.
        network: String,
        /// `IPv4` or `IPv6`.
        family: String,
    },
    /// The address is in none of the network's subnets.
    #[error("{address} is not in any subnet of network {network}")]
    OutsideSubnets {
        /// The given address.
        address: IpAddr,
        /// The network's name.
        network: String,
        /// Its subnets.
        subnets: String,
    },
    /// No endpoint can have this address.
    #[error("{address} is {what} of network {network}")]
    Reserved {
        /// The given address.
        address: IpAddr,
        /// What it is.
        what: String,
        /// The network's name.
        network: String,
    },
    /// Another node has this address.
    #[error("address {address} of network {network} is already in use by node {node}")]
    AddressInUse {
        /// The given address.
        address: IpAddr,
        /// The network's name.
        network: String,
        /// The holder.
        node: NodeId,
    },
    /// The node has no lease of these addresses.
    #[error("{block} in network {network} is not leased to node {node}")]
    NotLeased {
        /// The node that returns them.
        node: NodeId,
        /// The given block.
        block: IpNet,
        /// The network's name.
        network: String,
    },
    /// The same addresses are returned twice in one request.
    #[error("released blocks {block} and {other} overlap")]
    GivenBackTwice {
        /// The given block.
        block: IpNet,
        /// The earlier block.
        other: IpNet,
    },
}

fn still_certified(count: usize, node: NodeId) -> String {
    match count {
        1 => format!("node {node} still has a certificate"),
        _ => format!("{count} nodes, including {node}, still have certificates"),
    }
}
