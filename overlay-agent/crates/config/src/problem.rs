//! The errors in single values, and how to fix them.

use std::{net::IpAddr, path::PathBuf};

use ipnet::IpNet;
use overlay_model::{ParseMacError, VniError};

/// Why a value is invalid. The surrounding error names its key.
#[derive(Debug, thiserror::Error)]
pub enum Problem {
    #[error(
        "invalid name `{name}`: must be 1 to 64 letters, digits, `-`, `_` or `.`, starting with a letter or digit"
    )]
    Name { name: String },
    #[error("duplicate name {name}; rename or remove one of the entries")]
    NameTwice { name: String },
    #[error(
        "{name} is not listed in cluster.nodes ({known}); set `node:` to one of them, or add it"
    )]
    NotANode { name: String, known: String },
    #[error("`{text}` is not a valid IP address: expected an address such as {example}")]
    NotAnAddress { text: String, example: &'static str },
    #[error("{} must be an absolute path", .path.display())]
    NotAbsolute { path: PathBuf },
    #[error(
        "`{text}` is not a valid subnet: expected CIDR format, such as 10.1.0.0/24 or \"fd00:1::/64\""
    )]
    NotASubnet { text: String },
    #[error("{net} has host bits set; use {}", net.trunc())]
    HostBits { net: IpNet },
    #[error("an encrypted network cannot use direct routing; remove this key")]
    NeedsTunnel,
    #[error("no nodes are defined; list the hosts, or set cluster.mode to swarm")]
    NoNodes,
    #[error("this key requires cluster.mode: {mode}; remove it or change the mode")]
    OtherMode { mode: &'static str },
    #[error(
        "`{text}` is not a valid address: expected an IP address with an optional port, such as {example}"
    )]
    NotASocketAddress { text: String, example: &'static str },
    #[error("{address} is {what}; use the address at which other nodes can reach this node")]
    NotForUnderlay { address: IpAddr, what: &'static str },
    #[error("{net} contains {what}; use a private range such as 10.1.0.0/24 or fd00:1::/64")]
    NotForContainers { net: IpNet, what: &'static str },
    #[error(
        "{net} has no usable address for a container; use a larger range such as 250.111.0.0/16"
    )]
    PoolTooSmall { net: IpNet },
    #[error(
        "Docker's gateway gives containers outside access, but outside.enabled is false; remove one of the two settings"
    )]
    GatewayWithoutOutside,
    #[error(
        "{net} and {other} are in the same address family; specify at most one pool per family"
    )]
    PoolsOfOneFamily { net: IpNet, other: IpNet },
    #[error(
        "{net} overlaps the gateway range {other}; use a different range such as 250.111.0.0/16"
    )]
    PoolOverlapsGateway { net: IpNet, other: IpNet },
    #[error("{address} is already in use by node {other}; node addresses must be unique")]
    AddressTwice { address: IpAddr, other: String },
    #[error(
        "{address} is {family}, but node {other} has {other_address}; all nodes must use the same address family"
    )]
    MixedFamilies {
        address: IpAddr,
        family: &'static str,
        other: String,
        other_address: IpAddr,
    },
    #[error(transparent)]
    Vni(#[from] VniError),
    #[error("VNI {vni} is already in use by network {other}; VNIs must be unique")]
    VniTwice { vni: u32, other: String },
    #[error("at least one subnet is required, such as 10.1.0.0/24")]
    NoSubnets,
    #[error(
        "{net} is too small for a gateway and a container; use a prefix of /{longest} or shorter"
    )]
    SubnetTooSmall { net: IpNet, longest: u8 },
    #[error("{net} overlaps {other} in the same network; subnets must not overlap")]
    SubnetsOverlap { net: IpNet, other: IpNet },
    #[error(
        "{address} is outside the network's subnets ({subnets}); choose an address within one of them"
    )]
    OutsideSubnets { address: IpAddr, subnets: String },
    #[error(
        "{address} is the {what} address of {net} and cannot be assigned; choose another address"
    )]
    NotAHost {
        address: IpAddr,
        what: &'static str,
        net: IpNet,
    },
    #[error("{address} and {other} are both in {net}; specify only one gateway per subnet")]
    GatewaysInOneSubnet {
        address: IpAddr,
        other: IpAddr,
        net: IpNet,
    },
    #[error("{mtu} is too small: {family} requires at least {least}; increase it or omit `mtu`")]
    MtuTooSmall {
        mtu: u64,
        family: &'static str,
        least: u32,
    },
    #[error(
        "{mtu} is too large: with {overhead} bytes of outer headers the maximum is {most}; reduce it or omit `mtu`"
    )]
    MtuTooBig { mtu: u64, overhead: u32, most: u32 },
    #[error(
        "network {name} not found in cluster.networks ({known}); correct the name or add the network"
    )]
    NoNetwork { name: String, known: String },
    #[error(
        "{net} is outside the network's subnets ({subnets}); choose a range within one of them"
    )]
    BlockOutside { net: IpNet, subnets: String },
    #[error("{net} overlaps {other} of node {node} in the same network; blocks must not overlap")]
    BlocksOverlap {
        net: IpNet,
        other: IpNet,
        node: String,
    },
    #[error(transparent)]
    Mac(#[from] ParseMacError),
    #[error(
        "{mac} is a multicast or zero address; use a unicast address such as 02:42:0a:01:00:05"
    )]
    MacNotUnicast { mac: String },
    #[error("{address} is the gateway of {net}; choose another address or change `gateway`")]
    AtGateway { address: IpAddr, net: IpNet },
    #[error(
        "duplicate address {address} in network {network}, also listed at {other}; remove one of the entries"
    )]
    EndpointTwice {
        address: IpAddr,
        network: String,
        other: String,
    },
    #[error("invalid endpoint `{line}`: expected NETWORK ADDRESS or NETWORK ADDRESS MAC")]
    NotAnEndpoint { line: String },
    #[error("{number} is out of range: expected {least} to {most}")]
    OutOfRange { number: u64, least: u64, most: u64 },
    #[error(
        "invalid encryption mark {number:#010x}: expected 0x01000000 to 0xff000000 with only the highest byte set, \
         such as 0xe5000000"
    )]
    NotAMark { number: u64 },
    #[error(
        "a static cluster has no encryption keys; use a swarm, or set `encryption.keys: external` and create the \
         kernel's xfrm states with another program"
    )]
    NoKeys,
    #[error("{limit} is too small: must be at least {needed}, the number of {what} in this file")]
    LimitTooSmall {
        limit: u32,
        needed: usize,
        what: &'static str,
    },
    #[error(
        "`{text}` is not a valid duration: expected a number with a unit, such as 30s, 2m or 500ms"
    )]
    NotADuration { text: String },
    #[error("{text} is too short: must be at least 1s")]
    ShortTimeout { text: String },
    #[error("{text} is too short: must be at least 100ms")]
    TooShort { text: String },
}

#[derive(Debug)]
pub(super) enum Location {
    Key(String),
    /// A line, counted from 1, of a file of endpoints.
    Line {
        path: PathBuf,
        line: usize,
    },
}

/// A problem and where it is.
#[derive(Debug)]
pub(super) struct ValueError {
    pub(super) location: Location,
    pub(super) problem: Box<Problem>,
}

#[derive(Debug, Default)]
pub(super) struct ValueErrors(Vec<ValueError>);

impl ValueErrors {
    /// Returns the value, or records the error and returns `None`.
    pub(super) fn keep<T>(&mut self, checked: Result<T, ValueError>) -> Option<T> {
        checked.map_err(|error| self.add(error)).ok()
    }

    pub(super) fn add(&mut self, error: ValueError) {
        self.0.push(error);
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Discards errors that are only caused by others.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&Problem) -> bool) {
        self.0.retain(|error| is_kept(&error.problem));
    }

    /// All errors, in the order in which they were found.
    pub(super) fn into_vec(self) -> Vec<ValueError> {
        self.0
    }
}

impl Problem {
    pub(super) fn at_key(self, key: impl Into<String>) -> ValueError {
        ValueError {
            location: Location::Key(key.into()),
            problem: Box::new(self),
        }
    }

    pub(super) fn at(self, location: Location) -> ValueError {
        ValueError {
            location,
            problem: Box::new(self),
        }
    }
}

/// The first names of a list, for messages.
pub(super) fn names<'a>(all: impl IntoIterator<Item = &'a str>) -> String {
    const SHOWN: usize = 8;
    let mut all = all.into_iter();
    let mut shown: Vec<&str> = all.by_ref().take(SHOWN).collect();
    if all.next().is_some() {
        shown.push("…");
    }
    if shown.is_empty() {
        return "none defined".to_owned();
    }
    shown.join(", ")
}
