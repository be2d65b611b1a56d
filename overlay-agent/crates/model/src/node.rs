//! The hosts of a cluster.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::Vni;

/// How packets to peers are encapsulated.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[derive(strum::Display)]
#[strum(serialize_all = "lowercase")]
pub enum Encap {
    /// By the eBPF program.
    Native,
    /// By the kernel's collect-metadata vxlan device.
    Device,
    /// Natively if the kernel and the underlay device support it, else by the device.
    #[default]
    Auto,
}

/// How eBPF programs are attached to devices.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Attach {
    /// By TCX links (Linux 6.6).
    Tcx,
    /// By filters of a clsact queueing discipline.
    Clsact,
    /// By TCX links if the kernel has them, else by filters.
    #[default]
    Auto,
}

/// The kind of containers' interfaces.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Interfaces {
    #[default]
    Veth,
    /// netkit pairs (Linux 6.12), whose program runs while the container sends.
    Netkit,
    /// netkit pairs where the kernel has them, else veth pairs.
    Auto,
}

/// Whether published ports are handled by XDP, in the driver of the underlay device.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Xdp {
    /// If the driver of a physical card supports it.
    Auto,
    /// On virtual devices too.
    On,
    #[default]
    Off,
}

/// A host of the cluster.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// Its name; unique in a configuration file, not in a cluster with managers.
    pub name: String,
    /// Its unique VXLAN tunnel endpoint address on the underlay.
    pub address: IpAddr,
    /// Address blocks for its endpoints, by network.
    pub blocks: BTreeMap<Vni, Vec<IpNet>>,
}

impl Node {
    /// The addresses for a node that has lost `former` to another, in a cluster of this size. They are reserved (240.0.0.0/4),
    /// or for discarded packets (`100::/64`, RFC 6666). There are no more than needed, because some clouds use the former range.
    pub fn placeholders(former: IpAddr, nodes: usize) -> impl Iterator<Item = IpAddr> {
        (1..=u16::MAX).take(nodes).map(move |number| match former {
            IpAddr::V4(_) => IpAddr::from((240 << 24 | u32::from(number)).to_be_bytes()),
            IpAddr::V6(_) => IpAddr::from([0x100, 0, 0, 0, 0, 0, 0, number]),
        })
    }

    pub fn is_placeholder(address: IpAddr, nodes: usize) -> bool {
        Self::placeholders(address, nodes).any(|it| it == address)
    }
}
