//! Frames that do not go to the endpoint of their IP destination: those for a next hop, and those for a group.

use crate::{
    address::{Address, Mac},
    shared::shared,
};

shared! {
    /// Key: an Ethernet address in one network.
    pub struct StationKey [16] {
        /// See [`mac_number`].
        pub mac: u64,
        /// VXLAN network identifier, host byte order.
        pub vni: u32,
        /// Zero.
        pub _reserved: u32,
    }

    /// Value of `LEARNED`: where an Ethernet address is. Only one field is set.
    pub struct Learned [24] {
        /// It is that of the endpoint with this address on another node.
        pub address: Address,
        /// It is behind this host end.
        pub ifindex: u32,
        /// It is behind this peer.
        pub peer: u32,
    }

    /// Key of `LISTENER`: one place in a list of the listeners that get a copy of a group's frames. The value is a host end or a
    /// peer, or 0 for a gap. A list ends at its first missing place.
    pub struct ListenerKey [24] {
        /// A multicast address, or one of the `GROUP_` addresses.
        pub group: Address,
        /// VXLAN network identifier, host byte order.
        pub vni: u32,
        /// One of the `LIST_` numbers, plus the place.
        pub number: u32,
    }
}

/// The host ends of this node's listeners.
pub const LIST_ENDPOINTS: u32 = 0;
/// The peers that have listeners.
pub const LIST_NODES: u32 = 1 << 30;
/// The same peers, each at the place of its own number. Only [`GROUP_UNCHECKED`] has this list.
pub const LIST_NODES_BY_NUMBER: u32 = 2 << 30;

/// The most copies of one frame for the endpoints of one node. They wait in the kernel's queue of 1000 packets.
pub const MAX_ENDPOINTS: u32 = 512;
/// The most copies of one frame for other nodes.
pub const MAX_NODES: u32 = 64;

/// All endpoints.
pub const GROUP_BROADCAST: Address = Address::from_v4([255; 4]);
/// The endpoints without a source check. IANA never assigns this address.
pub const GROUP_UNCHECKED: Address = Address::from_v4([224, 0, 0, 0]);
/// All nodes of a network, also of one without multicast: they get announcements of addresses.
pub const GROUP_ANNOUNCEMENT: Address = Address::from_v4([0; 4]);

/// An Ethernet address as a number, its first byte lowest. The verifier refuses unaligned bytes on the stack.
#[inline(always)]
pub const fn mac_number(mac: &Mac) -> u64 {
    let low = u32::from_le_bytes([mac[0], mac[1], mac[2], mac[3]]);
    let high = u16::from_le_bytes([mac[4], mac[5]]);
    low as u64 | (high as u64) << 32
}

/// The inverse of [`mac_number`].
#[inline(always)]
pub const fn mac_bytes(number: u64) -> Mac {
    let [mac @ .., _, _] = number.to_le_bytes();
    mac
}

impl StationKey {
    /// The key of the address with this [`mac_number`].
    #[inline(always)]
    pub const fn new(vni: u32, mac: u64) -> Self {
        Self {
            mac,
            vni,
            _reserved: 0,
        }
    }
}
