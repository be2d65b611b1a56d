//! Who gets frames for Ethernet addresses and for groups.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{MacAddress, OverlayAddress, Vni};

/// The group of all endpoints.
pub const BROADCAST: IpAddr = IpAddr::V4(Ipv4Addr::BROADCAST);

/// The groups that every host joins. Their frames go to [`BROADCAST`].
pub const ALL_HOSTS: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(224, 0, 0, 1)),
    IpAddr::V6(Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1)),
];

/// The group of the endpoints without a source check. They are asked for addresses that no endpoint has.
pub const UNCHECKED: IpAddr = IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0));

/// The group of all nodes of a network, which hear when an endpoint without a source check announces an address.
pub const ANNOUNCEMENT: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The most copies of one frame for the endpoints of a node.
pub const MAX_ENDPOINTS: u32 = 512;

/// The most copies of one frame for other nodes.
pub const MAX_NODES: u32 = 64;

/// The most multicast groups of one endpoint.
pub const MAX_GROUPS: usize = 256;

/// An Ethernet address inside one network.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct LocalMac {
    pub vni: Vni,
    pub mac: MacAddress,
}

/// The lists that a group has.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub enum List {
    /// The host ends of this node's listeners.
    Endpoints,
    /// The numbers of the peers that have listeners.
    Nodes,
    /// The same, each at the position of its number.
    NodesByNumber,
}

/// One position in a list of a group.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub struct ListenerKey {
    pub group: OverlayAddress,
    pub list: List,
    pub position: u32,
}
