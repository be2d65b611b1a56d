//! How another node is reached over the underlay.

use crate::{address::Address, shared::shared};

shared! {
    /// Value, keyed by the peer's id (`u32`, given by the agent, never 0).
    pub struct Peer [64] {
        /// Outer source: the advertised data-path address of this node.
        pub local: Address,
        /// Outer destination.
        pub remote: Address,
        /// Next hop on the underlay: the remote itself, or a gateway; `::` lets the kernel look the route
        /// up for every packet.
        pub next_hop: Address,
        /// Index of the underlay device, or 0 while there is no route to the peer.
        pub ifindex: u32,
        /// MTU of the path: the largest outer layer-3 packet, bytes.
        pub mtu: u32,
        /// One of the `ENCAP_` numbers.
        pub encap: u32,
        /// Bytes between the outer IP header and ESP: those of a UDP header, or 0.
        pub before_esp: u32,
    }

    /// Key: a peer's address, and a device on which the programs accept its packets.
    pub struct PeerDeviceKey [24] {
        /// Outer source.
        pub address: Address,
        /// Index of a device that leads to the peer.
        pub ifindex: u32,
        /// Zero.
        pub _reserved: u32,
    }
}

impl PeerDeviceKey {
    /// The key of packets from `address` that the device `ifindex` receives.
    #[inline(always)]
    pub const fn new(address: Address, ifindex: u32) -> Self {
        Self {
            address,
            ifindex,
            _reserved: 0,
        }
    }
}

/// [`Peer::encap`]: the program writes the outer headers itself.
pub const ENCAP_NATIVE: u32 = 1;
/// [`Peer::encap`]: the kernel's collect-metadata vxlan device writes them.
pub const ENCAP_DEVICE: u32 = 2;
/// [`Peer::encap`]: the device writes them for containers' GSO packets of TCP, and the program for all others.
pub const ENCAP_GSO_BY_DEVICE: u32 = 3;
/// [`Peer::encap`]: the program writes them, and the NIC segments TCP, but not inside this tunnel. Busy connections are offered
/// [lanes](crate::lane), as with [`ENCAP_GSO_BY_DEVICE`].
pub const ENCAP_WITHOUT_OFFLOAD: u32 = 4;

/// Bytes that VXLAN adds to an inner layer-3 packet on an IPv4 underlay: outer IPv4, UDP, VXLAN and
/// inner Ethernet (RFC 7348).
pub const OVERHEAD_V4: u32 = 20 + 8 + 8 + 14;
/// The same on an IPv6 underlay.
pub const OVERHEAD_V6: u32 = 40 + 8 + 8 + 14;
