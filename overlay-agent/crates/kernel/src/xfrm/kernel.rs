//! The kernel's xfrm as the agent uses it.

use std::{collections::BTreeMap, net::IpAddr};

use super::{Error, KeyMaterial};

#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum Direction {
    /// Decrypts packets from the other node.
    In,
    /// Encrypts packets to the other node.
    Out,
}

/// Identifies a state in the kernel.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct StateId {
    /// The receiver of the packets.
    pub destination: IpAddr,
    /// The SPI in the packets.
    pub spi: u32,
}

/// The state that is wanted.
#[derive(Clone, Debug)]
pub struct StateSpec {
    pub id: StateId,
    /// The sender of the packets.
    pub source: IpAddr,
    /// The mark of decrypted packets; `None` for an outbound state.
    pub mark: Option<u32>,
    /// The ports, if ESP travels in UDP.
    pub udp: Option<UdpPorts>,
    pub material: KeyMaterial,
}

/// The state that exists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct StateInfo {
    /// The sender of the packets.
    pub source: IpAddr,
    /// The mark of decrypted packets.
    pub mark: Option<u32>,
    pub udp: Option<UdpPorts>,
}

/// The ports of ESP in UDP, as this host sees them.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct UdpPorts {
    pub source: u16,
    pub destination: u16,
}

/// The selector of a policy: marked packets of the data path, to one node or to any.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct PolicyKey {
    /// Family of the underlay.
    pub is_ipv6: bool,
    /// The node; `None`: any.
    pub destination: Option<IpAddr>,
    pub port: u16,
    /// Our part of packet marks.
    pub mark: u32,
}

/// What a policy does with a packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PolicyAction {
    /// The state with this SPI encrypts it. Without that state, it is dropped.
    Encrypt(u32),
    /// The packet is dropped.
    Block,
}

pub type Policy = (PolicyKey, PolicyAction);

/// The kernel's xfrm, restricted to our states and policies.
pub trait Kernel {
    fn states(&mut self) -> Result<BTreeMap<StateId, StateInfo>, Error>;

    fn policies(&mut self) -> Result<BTreeMap<PolicyKey, PolicyAction>, Error>;

    /// Adds a state. Fails if one with the same identity exists, also if it is not ours.
    fn add(&mut self, spec: &StateSpec) -> Result<(), Error>;

    /// How many packets each state has encrypted or decrypted.
    fn packets(&mut self) -> Result<BTreeMap<StateId, u64>, Error>;

    /// Changes the mark and the ports of a state. It cannot begin or cease to have ports.
    fn update(&mut self, spec: &StateSpec) -> Result<(), Error>;

    /// Removes a state; does nothing if there is none.
    fn remove(&mut self, id: StateId) -> Result<(), Error>;

    /// Adds a policy, or atomically replaces the one with the same selector.
    fn set_policy(&mut self, policy: Policy) -> Result<(), Error>;

    /// Removes a policy; does nothing if there is none.
    fn remove_policy(&mut self, key: PolicyKey) -> Result<(), Error>;
}
