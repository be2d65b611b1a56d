//! Networks.

use std::{fmt, net::IpAddr, str::FromStr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

/// A VXLAN network identifier, 1 to 16 777 215 (RFC 7348: 24 bits).
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(try_from = "u32", into = "u32")]
pub struct Vni(u32);

/// The number does not fit the 24 bits of a VNI, or is 0.
#[derive(Debug, thiserror::Error)]
#[error("invalid VNI {number}: must be between 1 and 16777215")]
pub struct VniError {
    pub number: u32,
}

impl Vni {
    pub const LEAST: Self = Self(1);

    /// The number with which the agents test the paths between their nodes. No network can have it.
    pub const PROBES: Self = Self(0);
}

impl TryFrom<u32> for Vni {
    type Error = VniError;

    fn try_from(number: u32) -> Result<Self, VniError> {
        if (1..1 << 24).contains(&number) {
            Ok(Self(number))
        } else {
            Err(VniError { number })
        }
    }
}

impl From<Vni> for u32 {
    fn from(vni: Vni) -> Self {
        vni.0
    }
}

impl fmt::Display for Vni {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Whether an endpoint may only send from its own addresses.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum SourceCheck {
    On,
    /// It may also use addresses that belong to nobody else.
    Off,
}

impl SourceCheck {
    /// The name of the network's option, the flag and the label.
    pub const NAME: &str = "source-check";
}

impl FromStr for SourceCheck {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        crate::typed::switch(text).map(|is_on| if is_on { Self::On } else { Self::Off })
    }
}

/// Where a network's busy TCP connections leave the tunnel for a lane.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum LaneUse {
    Never,
    /// On a NIC that segments TCP, but not inside the tunnel.
    WithoutOffload,
    Always,
}

/// A network: one layer-2 segment over all nodes.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Network {
    /// Its name, unique in the cluster.
    pub name: String,
    /// Identifies its packets on the underlay.
    pub vni: Vni,
    /// Its subnets, of either family; none overlaps another of the same network.
    pub subnets: Vec<IpNet>,
    /// One gateway for each subnet, in the same order. The data plane answers for these addresses.
    pub gateways: Vec<IpAddr>,
    /// Largest layer-3 packet inside the network, bytes; `None`: the underlay's MTU less the outer headers.
    pub mtu: Option<u32>,
}

impl Network {
    /// The subnet that holds `address`.
    pub fn subnet_of(&self, address: IpAddr) -> Option<IpNet> {
        self.subnets
            .iter()
            .copied()
            .find(|subnet| subnet.contains(&address))
    }
}
